//! Draws line charts as SVG. They hold only figures, and no text from users.

use askama::filters::HtmlSafeOutput;
use plotters::prelude::*;

use crate::text::figure;

pub(crate) type Svg = HtmlSafeOutput<String>;
pub(crate) type DrawError = DrawingAreaErrorKind<std::io::Error>;

const CHART_SIZE: (u32, u32) = (420, 170);
const SPARKLINE_SIZE: (u32, u32) = (80, 24);

/// The colour of a line. The style sheet replaces each value with that of the reader's colour scheme.
#[derive(Clone, Copy)]
pub(crate) enum Tone {
    Main,
    Good,
    Bad,
}

impl Tone {
    /// Its class in a legend.
    pub(crate) const fn class(self) -> &'static str {
        match self {
            Self::Main => "main",
            Self::Good => "good",
            Self::Bad => "bad",
        }
    }

    const fn color(self) -> RGBColor {
        match self {
            Self::Main => BLUE,
            Self::Good => GREEN,
            Self::Bad => RED,
        }
    }
}

/// The end of a time axis is now.
#[derive(Clone, Copy)]
pub(crate) struct TimeAxis {
    pub(crate) length: f64,
    pub(crate) unit: &'static str,
    pub(crate) unit_seconds: f64,
}

pub(crate) struct Line {
    pub(crate) label: &'static str,
    pub(crate) tone: Tone,
    /// Seconds before now, and the value then. The line has a gap where there is none.
    pub(crate) points: Vec<(f64, Option<f64>)>,
}

impl Line {
    pub(crate) fn last(&self) -> Option<f64> {
        self.points.iter().rev().find_map(|(_, value)| *value)
    }

    pub(crate) fn peak(&self) -> f64 {
        self.points.iter().filter_map(|(_, value)| *value).fold(0.0, f64::max)
    }
}

/// A chart with both axes.
pub(crate) fn line_chart(axis: TimeAxis, lines: &[Line]) -> Result<Svg, DrawError> {
    draw(CHART_SIZE, |area| {
        // At least 4, so that the ticks are whole numbers.
        let top = lines.iter().map(Line::peak).fold(4.0, f64::max) * 1.1;
        let mut chart = ChartBuilder::on(area)
            .margin_top(8)
            .margin_right(18)
            .x_label_area_size(24)
            .y_label_area_size(22 + 7 * figure(top.floor()).len().max(2) as u32)
            .build_cartesian_2d(-axis.length..0.0, 0.0..top)?;
        let ago = |time: &f64| {
            if *time < 0.0 { format!("−{} {}", figure(-time), axis.unit) } else { "now".to_owned() }
        };
        chart
            .configure_mesh()
            .disable_x_mesh()
            .max_light_lines(0)
            .light_line_style(TRANSPARENT)
            .bold_line_style(BLACK)
            .x_labels(5)
            .y_labels(5)
            .x_label_formatter(&ago)
            .y_label_formatter(&|value| figure(value.abs()))
            .draw()?;
        for line in lines {
            let style = line.tone.color().filled().stroke_width(2);
            for run in line.points.split(|(_, value)| value.is_none()) {
                let points =
                    run.iter().filter_map(|(age, value)| Some((-age / axis.unit_seconds, (*value)?)));
                chart.draw_series(LineSeries::new(points, style).point_size(if run.len() == 1 {
                    3
                } else {
                    0
                }))?;
            }
        }
        Ok(())
    })
}

/// A small line without axes.
pub(crate) fn sparkline(values: &[f64]) -> Result<Svg, DrawError> {
    draw(SPARKLINE_SIZE, |area| {
        let top = values.iter().copied().fold(f64::EPSILON, f64::max);
        let mut chart =
            ChartBuilder::on(area).margin(2).build_cartesian_2d(0..values.len().max(2) - 1, 0.0..top)?;
        let style = Tone::Main.color().filled().stroke_width(2);
        chart.draw_series(LineSeries::new(values.iter().copied().enumerate(), style)).map(drop)
    })
}

fn draw(
    size: (u32, u32),
    paint: impl FnOnce(&DrawingArea<SVGBackend<'_>, plotters::coord::Shift>) -> Result<(), DrawError>,
) -> Result<Svg, DrawError> {
    let mut svg = String::new();
    {
        let area = SVGBackend::with_string(&mut svg, size).into_drawing_area();
        paint(&area)?;
        area.present()?;
    }
    Ok(HtmlSafeOutput(svg))
}
