//! Reads the traffic statistics, and prepares them for `traffic.html`.

use axum::http::StatusCode;
use hub_types::access::AccessMode;
use hub_types::time::Timestamp;
use minijinja::value::Serde;
use minijinja::{Value, context};
use serde::{Deserialize, Serialize};

use crate::api::Problem;
use crate::chart::{DrawError, Line, TimeAxis, Tone, line_chart};
use crate::filters::{figure, per_unit, rate_unit};
use crate::map;
use crate::request::PageRequest;

/// The rate of a shorter step is mostly chance.
const MIN_STEP_SECONDS: f64 = 10.0;
/// From this latency on, its chart counts seconds.
const MAX_CHART_MS: f64 = 4_000.0;

/// The parts of `GET /stats` that are drawn.
#[derive(Deserialize)]
struct Stats {
    coverage: Coverage,
    traffic: Traffic,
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
    in_flight: Option<f64>,
    concurrency_limit: Option<f64>,
}

#[derive(Default, Deserialize, Serialize)]
pub(crate) struct Traffic {
    accepted: f64,
    delivered: f64,
    failed: f64,
    pub(crate) rate: f64,
    p95_ms: Option<f64>,
}

/// How badly deliveries fail.
#[derive(Clone, Copy, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Severity {
    Warning,
    Critical,
}

#[derive(Deserialize)]
pub(crate) struct Flow {
    pub(crate) sender: String,
    pub(crate) target: String,
    pub(crate) severity: Option<Severity>,
    pub(crate) denied: Option<AccessMode>,
    pub(crate) traffic: Traffic,
}

#[derive(Default, Deserialize)]
pub(crate) struct Service {
    pub(crate) name: String,
    pub(crate) mode: Option<String>,
    pub(crate) paused: bool,
    pub(crate) severity: Option<Severity>,
    pub(crate) unpolled_since: Option<Timestamp>,
    pub(crate) traffic: Traffic,
}

/// The statistics of one service or of all, in the range of the page's query, with `map`, `charts` and the
/// `unit` of rates; undefined if the person may not see them.
pub(crate) async fn load(request: &PageRequest, service: Option<&str>) -> Result<Value, Problem> {
    let query = request.query().select(&["range"], service.map(|name| ("service", name)).as_slice());
    let Some(response) = request.get_optional_response(&format!("/api/v1/stats?{query}")).await? else {
        return Ok(Value::UNDEFINED);
    };
    let mut stats: Stats = response.parse()?;
    stats.add_hidden_senders();
    let range = request.query().get("range").unwrap_or("15m");
    let unit =
        rate_unit(stats.services.iter().map(|service| service.traffic.rate).chain([stats.traffic.rate]));
    let charts = stats.charts(time_axis(range), unit).map_err(|error| {
        Problem::new(StatusCode::INTERNAL_SERVER_ERROR, "A chart cannot be drawn", &error.to_string())
    })?;
    Ok(
        context! { range, unit, charts, map => Serde(map::layout(&stats.flows, &stats.services)), ..Value::from(Serde(response.body)) },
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
    /// A manager gets no figures of other teams' services, but the map needs a box at each end of an arrow.
    fn add_hidden_senders(&mut self) {
        for flow in &self.flows {
            if self.services.iter().all(|service| service.name != flow.sender) {
                self.services.push(Service { name: flow.sender.clone(), ..Service::default() });
            }
        }
    }

    fn charts(&self, axis: TimeAxis, rate_unit: &str) -> Result<Vec<Value>, DrawError> {
        let unit = if rate_unit == "min" { "per minute" } else { "per second" };
        let rate = |label, tone, count: fn(&Traffic) -> f64| {
            self.line(label, tone, |point| {
                let count = count(&point.traffic);
                (point.seconds >= MIN_STEP_SECONDS).then(|| per_unit(count, count / point.seconds, rate_unit))
            })
        };

        let is_slow = self.series.iter().any(|point| point.traffic.p95_ms >= Some(MAX_CHART_MS));
        let (time_unit, unit_ms) = if is_slow { ("seconds", 1_000.0) } else { ("milliseconds", 1.0) };

        let mut charts = vec![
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
                time_unit,
                vec![self.line("p95", Tone::Main, |point| point.traffic.p95_ms.map(|ms| ms / unit_ms))],
            ),
            ("Backlog", "messages", vec![self.line("open", Tone::Main, |point| point.backlog)]),
        ];
        if self.series.iter().any(|point| point.concurrency_limit.is_some()) {
            let lines = vec![
                self.line("limit", Tone::Good, |point| point.concurrency_limit),
                self.line("in flight", Tone::Main, |point| point.in_flight),
            ];
            // Beside the latency, which the limit follows.
            charts.swap(2, 3);
            charts.push(("Concurrency", "deliveries at a time", lines));
        }

        let legend = |line: &Line| {
            let last = line.points.iter().rev().find_map(|(_, value)| *value).map(figure);
            context! { label => line.label, tone => Serde(line.tone), last, peak => figure(line.peak()) }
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
