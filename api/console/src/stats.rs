//! Reads the traffic statistics, and prepares them for `traffic.html`.

use axum::http::StatusCode;
use hub_types::access::AccessMode;
use hub_types::time::Timestamp;
use minijinja::{Value, context};
use serde::Deserialize;

use crate::api::Problem;
use crate::chart::{DrawError, Line, TimeAxis, Tone, line_chart};
use crate::filters::figure;
use crate::map;
use crate::request::PageRequest;

/// The rate of a shorter step is mostly chance.
const MIN_STEP_SECONDS: f64 = 10.0;

/// The parts of `GET /stats` that are drawn.
#[derive(Deserialize)]
struct Stats {
    coverage: Coverage,
    series: Vec<Point>,
    flows: Vec<Flow>,
    services: Vec<Service>,
}

#[derive(Deserialize)]
struct Coverage {
    end: Timestamp,
}

#[derive(Deserialize)]
struct Point {
    start: Timestamp,
    seconds: f64,
    traffic: Traffic,
    backlog: Option<f64>,
}

#[derive(Default, Deserialize)]
pub(crate) struct Traffic {
    accepted: f64,
    delivered: f64,
    failed: f64,
    pub(crate) rate: f64,
    p95_ms: Option<f64>,
}

#[derive(Deserialize)]
pub(crate) struct Flow {
    pub(crate) sender: String,
    pub(crate) target: String,
    pub(crate) failing: bool,
    pub(crate) denied: Option<AccessMode>,
    pub(crate) traffic: Traffic,
}

#[derive(Default, Deserialize)]
pub(crate) struct Service {
    pub(crate) name: String,
    pub(crate) mode: Option<String>,
    pub(crate) paused: bool,
    pub(crate) traffic: Traffic,
}

/// The statistics of one service or of all, in the range of the page's query, with `map` and `charts`; undefined if the person may
/// not see them.
pub(crate) async fn load(request: &PageRequest, service: Option<&str>) -> Result<Value, Problem> {
    let query = request.query().select(&["range"], service.map(|name| ("service", name)).as_slice());
    let Some(response) = request.get_optional_response(&format!("/api/v1/stats?{query}")).await? else {
        return Ok(Value::UNDEFINED);
    };
    let stats: Stats = response.parse()?;
    let range = request.query().get("range").unwrap_or("15m");
    let charts = stats.charts(time_axis(range)).map_err(|error| {
        Problem::new(StatusCode::INTERNAL_SERVER_ERROR, "A chart cannot be drawn", &error.to_string())
    })?;
    Ok(
        context! { range, charts, map => map::layout(&stats.flows, &stats.services), ..Value::from_serialize(response.body) },
    )
}

fn time_axis(range: &str) -> TimeAxis {
    match range {
        "24h" => TimeAxis { length: 24.0, unit: "h", unit_seconds: 3_600.0 },
        "1h" => TimeAxis { length: 60.0, unit: "min", unit_seconds: 60.0 },
        _ => TimeAxis { length: 15.0, unit: "min", unit_seconds: 60.0 },
    }
}

impl Stats {
    fn charts(&self, axis: TimeAxis) -> Result<Vec<Value>, DrawError> {
        let is_busy =
            self.series.iter().any(|point| point.seconds >= MIN_STEP_SECONDS && point.traffic.rate >= 1.0);
        let (unit, seconds) = if is_busy { ("per second", 1.0) } else { ("per minute", 60.0) };
        let rate = |label, tone, count: fn(&Traffic) -> f64| {
            self.line(label, tone, |point| {
                (point.seconds >= MIN_STEP_SECONDS).then(|| count(&point.traffic) * seconds / point.seconds)
            })
        };
        let charts = [
            (
                "Messages",
                unit,
                vec![
                    rate("accepted", Tone::Main, |traffic| traffic.accepted),
                    rate("delivered", Tone::Good, |traffic| traffic.delivered),
                ],
            ),
            ("Failed attempts", unit, vec![rate("failed", Tone::Bad, |traffic| traffic.failed)]),
            (
                "Latency of attempts",
                "milliseconds",
                vec![self.line("p95", Tone::Main, |point| point.traffic.p95_ms)],
            ),
            ("Backlog", "messages", vec![self.line("open", Tone::Main, |point| point.backlog)]),
        ];
        let legend = |line: &Line| {
            let last = line.points.iter().rev().find_map(|(_, value)| *value).map(figure);
            context! { label => line.label, tone => line.tone, last, peak => figure(line.peak()) }
        };
        let draw = |(title, unit, lines): (&str, &str, Vec<Line>)| {
            let svg = line_chart(axis, &lines)?;
            Ok(context! { title, unit, svg, legend => Value::from_iter(lines.iter().map(legend)) })
        };
        charts.into_iter().map(draw).collect()
    }

    /// Each value stands at the end of its step.
    fn line(&self, label: &'static str, tone: Tone, value: impl Fn(&Point) -> Option<f64>) -> Line {
        let age = |point: &Point| self.coverage.end.since(point.start).as_secs_f64() - point.seconds;
        Line { label, tone, points: self.series.iter().map(|point| (age(point), value(point))).collect() }
    }
}
