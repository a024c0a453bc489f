//! Draws a history as SVG: its faults, and below them rate, latency, memory, open files and disk.

use std::collections::{BTreeMap, HashMap};
use std::ops::Range;
use std::path::Path;

use plotters::coord::Shift;
use plotters::prelude::*;
use plotters::style::text_anchor::{HPos, Pos, VPos};

use crate::history::{Answer, Event, FaultKind, Record, SECOND, Time, Usage};

const WIDTH: u32 = 1_100;
const PANEL_HEIGHT: u32 = 150;
const LANE_HEIGHT: u32 = 15;
/// Room for the labels to the left of each panel, and for the legend to its right.
const MARGINS: (u32, u32) = (120, 100);
/// The most points of a line.
const POINTS: Time = 300;
const FONT: (&str, u32) = ("sans-serif", 15);
/// Distinct to the colour-blind, too (Okabe and Ito).
const COLOURS: [RGBColor; 3] = [RGBColor(0, 114, 178), RGBColor(230, 159, 0), RGBColor(0, 158, 115)];
const FAULT_COLOUR: RGBColor = RGBColor(213, 94, 0);
const MEBIBYTE: f64 = (1 << 20) as f64;

type Area<'a> = DrawingArea<SVGBackend<'a>, Shift>;

/// When each kind of fault was in effect.
type Faults = BTreeMap<FaultKind, Vec<Range<Time>>>;

struct Panel {
    title: &'static str,
    lines: Vec<Line>,
}

struct Line {
    label: String,
    /// One for each step of the time axis. The line has a gap where there is none.
    values: Vec<Option<f64>>,
}

/// The time axis, divided into steps of whole seconds.
#[derive(Clone, Copy)]
struct Axis {
    end: Time,
    step: Time,
}

/// Writes the picture of a history to this file.
///
/// # Errors
/// The file cannot be written.
pub fn draw(history: &[Record], path: &Path) -> anyhow::Result<()> {
    let end = history.last().map_or(SECOND, |record| record.at);
    let axis = Axis { end, step: end.div_ceil(POINTS * SECOND) * SECOND };
    let faults = faults(history);
    let panels = [
        rate(history, axis),
        latency(history, axis),
        usage("memory, MiB", history, axis, |usage| usage.memory as f64 / MEBIBYTE),
        usage("open files", history, axis, |usage| usage.files as f64),
        usage("disk, MiB", history, axis, |usage| usage.disk as f64 / MEBIBYTE),
    ];

    let lanes_height = LANE_HEIGHT * (faults.len() as u32 + 1);
    let height = lanes_height + PANEL_HEIGHT * panels.len() as u32;
    let page = SVGBackend::new(path, (WIDTH, height)).into_drawing_area();
    page.fill(&WHITE)?;

    let (top, rest) = page.split_vertically(lanes_height);
    draw_lanes(&top, axis, &faults)?;
    for (area, panel) in rest.split_evenly((panels.len(), 1)).iter().zip(&panels) {
        draw_panel(area, axis, panel, &faults)?;
    }
    Ok(page.present()?)
}

impl Axis {
    /// A line with one value for each step, which `summarise` makes of the samples in that step.
    fn line(
        self,
        label: impl Into<String>,
        samples: impl IntoIterator<Item = (Time, f64)>,
        summarise: impl Fn(&[f64]) -> Option<f64>,
    ) -> Line {
        // The last step is left out, because it is not whole.
        let mut steps = vec![Vec::new(); (self.end / self.step) as usize];
        for (at, value) in samples {
            if let Some(step) = steps.get_mut((at / self.step) as usize) {
                step.push(value);
            }
        }
        for step in &mut steps {
            step.sort_by(f64::total_cmp);
        }
        Line { label: label.into(), values: steps.iter().map(|sorted| summarise(sorted)).collect() }
    }
}

fn seconds(time: Time) -> f64 {
    time as f64 / SECOND as f64
}

fn faults(history: &[Record]) -> Faults {
    let mut faults = Faults::new();
    for Record { at, event } in history {
        match event {
            Event::FaultBegan { kind, since, .. } => faults.entry(*kind).or_default().push(*since..*at),
            Event::FaultEnded { kind } => {
                if let Some(period) = faults.get_mut(kind).and_then(|periods| periods.last_mut()) {
                    period.end = *at;
                }
            }
            _ => {}
        }
    }
    faults
}

fn rate(history: &[Record], axis: Axis) -> Panel {
    let line = |label, counts: fn(&Event) -> bool| {
        let samples = history.iter().filter(|record| counts(&record.event)).map(|record| (record.at, 1.0));
        axis.line(label, samples, |events| Some(events.len() as f64 / seconds(axis.step)))
    };
    let accepted = line("accepted", |event| matches!(event, Event::Accepted { .. }));
    let delivered = line("delivered", |event| matches!(event, Event::Answered { answer: Answer::Done, .. }));
    Panel { title: "messages a second", lines: vec![accepted, delivered] }
}

/// From a message's first request to its acknowledgement, with all repeats.
fn latency(history: &[Record], axis: Axis) -> Panel {
    let mut waiting = HashMap::new();
    let mut samples = Vec::new();
    for Record { at, event } in history {
        match event {
            Event::Sent(message) => drop(waiting.insert(&message.key, *at)),
            Event::Accepted { key, .. } => {
                samples.extend(waiting.remove(key).map(|sent| (sent, seconds(at - sent))));
            }
            _ => {}
        }
    }

    let line = |label, percent: usize| {
        axis.line(label, samples.iter().copied(), |sorted| sorted.get(sorted.len() * percent / 100).copied())
    };
    Panel { title: "seconds until accepted", lines: vec![line("median", 50), line("p99", 99)] }
}

fn usage(title: &'static str, history: &[Record], axis: Axis, measure: fn(&Usage) -> f64) -> Panel {
    let mut nodes = BTreeMap::<_, Vec<_>>::new();
    for Record { at, event } in history {
        let Event::Sampled(sample) = event else { continue };
        for (number, usage) in (1..).zip(sample) {
            nodes.entry(number).or_default().extend(usage.map(|usage| (*at, measure(&usage))));
        }
    }

    let line =
        |(number, samples)| axis.line(format!("node {number}"), samples, |sorted| sorted.last().copied());
    Panel { title, lines: nodes.into_iter().map(line).collect() }
}

/// One lane for each kind of fault.
fn draw_lanes(area: &Area<'_>, axis: Axis, faults: &Faults) -> anyhow::Result<()> {
    let (left, right) = MARGINS;
    let x = |time: Time| (Time::from(left) + time * Time::from(WIDTH - left - right) / axis.end) as i32;
    let label = TextStyle::from(FONT).pos(Pos::new(HPos::Right, VPos::Center));

    for (lane, (kind, periods)) in (1..).zip(faults) {
        let y = (lane * LANE_HEIGHT) as i32;
        area.draw_text(&format!("{kind:?}"), &label, (x(0) - 8, y))?;
        area.draw(&PathElement::new([(x(0), y), (x(axis.end), y)], BLACK.mix(0.1)))?;
        for period in periods {
            let corners = [(x(period.start), y - 4), (x(period.end) + 1, y + 4)];
            area.draw(&Rectangle::new(corners, FAULT_COLOUR.filled()))?;
        }
    }
    Ok(())
}

fn draw_panel(area: &Area<'_>, axis: Axis, panel: &Panel, faults: &Faults) -> anyhow::Result<()> {
    let (left, right) = MARGINS;
    let peak = panel.lines.iter().flat_map(|line| &line.values).flatten().copied().fold(1.0, f64::max);
    let top = peak * 1.05;
    let mut chart = ChartBuilder::on(area)
        .margin_top(24)
        .margin_right(right)
        .x_label_area_size(22)
        .y_label_area_size(left)
        .build_cartesian_2d(0.0..seconds(axis.end), 0.0..top)?;

    area.draw_text(panel.title, &FONT.into(), (left as i32, 8))?;
    chart
        .configure_mesh()
        .disable_x_mesh()
        .max_light_lines(0)
        .bold_line_style(BLACK.mix(0.1))
        .label_style(FONT)
        .y_labels(5)
        .x_label_formatter(&|time| format!("{}:{:02}", *time as u64 / 60, *time as u64 % 60))
        .y_label_formatter(&|value| format!("{}", (value * 10.0).round() / 10.0))
        .draw()?;

    // Where faults overlap, the shade is darker.
    chart.draw_series(faults.values().flatten().map(|period| {
        Rectangle::new(
            [(seconds(period.start), 0.0), (seconds(period.end), top)],
            FAULT_COLOUR.mix(0.06).filled(),
        )
    }))?;

    for ((line, colour), row) in panel.lines.iter().zip(COLOURS.iter().cycle()).zip(0..) {
        let points: Vec<_> =
            (0..).map(|step| seconds(step * axis.step + axis.step / 2)).zip(&line.values).collect();
        for stretch in points.split(|(_, value)| value.is_none()) {
            let stretch = stretch.iter().filter_map(|(time, value)| Some((*time, (**value)?)));
            chart.draw_series(LineSeries::new(stretch, colour))?;
        }
        area.draw_text(
            &line.label,
            &TextStyle::from(FONT).color(colour),
            ((WIDTH - right + 10) as i32, 30 + 18 * row),
        )?;
    }
    Ok(())
}
