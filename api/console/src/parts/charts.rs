//! The charts of the traffic, with their legends.

use askama::Template;
use askama::filters::HtmlSafe;
use hub_types::stats::{StatsPoint, TrafficStats};

use super::traffic::{self, Traffic};
use crate::chart::{self, Line, TimeAxis, Tone};
use crate::text;

/// The rate of a shorter step is mostly chance.
const MIN_STEP_SECONDS: f64 = 10.0;
/// From this latency on, its chart counts seconds.
const MAX_CHART_MS: f64 = 4_000.0;

#[derive(Template)]
#[template(path = "parts/charts.html")]
pub(crate) struct Charts<'a> {
    source: &'a Traffic,
}

impl HtmlSafe for Charts<'_> {}

pub(crate) const fn of(source: &Traffic) -> Charts<'_> {
    Charts { source }
}

struct Figure {
    title: &'static str,
    unit: &'static str,
    lines: Vec<Line>,
}

impl Charts<'_> {
    fn axis(&self) -> TimeAxis {
        match self.source.range.as_str() {
            "24h" => TimeAxis { length: 24.0, unit: "h", unit_seconds: 3_600.0 },
            "1h" => TimeAxis { length: 60.0, unit: "min", unit_seconds: 60.0 },
            _ => TimeAxis { length: 15.0, unit: "min", unit_seconds: 60.0 },
        }
    }

    fn missing_nodes(&self) -> Vec<u64> {
        let nodes = self.source.stats.coverage.nodes.iter();
        nodes.filter(|node| node.error.is_some()).map(|node| node.id).collect()
    }

    fn figures(&self) -> Vec<Figure> {
        let unit = self.source.unit.name();
        let accepted = self.rate("accepted", Tone::Main, |traffic| traffic.accepted);
        let delivered = self.rate("delivered", Tone::Good, |traffic| traffic.delivered);
        let failed = self.rate("failed", Tone::Bad, |traffic| traffic.failed);
        let open = self.line("open", Tone::Main, |point| point.backlog.map(|count| count as f64));

        let messages = Figure { title: "Messages", unit, lines: vec![accepted, delivered] };
        let failures = Figure { title: "Failed attempts", unit, lines: vec![failed] };
        let backlog = Figure { title: "Backlog", unit: "messages", lines: vec![open] };
        match self.concurrency() {
            // Beside the latency, which the limit follows.
            Some(concurrency) => vec![messages, failures, backlog, self.latency(), concurrency],
            None => vec![messages, failures, self.latency(), backlog],
        }
    }

    fn latency(&self) -> Figure {
        let is_slow = self.source.stats.series.iter().any(|point| point.traffic.p95_ms >= Some(MAX_CHART_MS));
        let (unit, unit_ms) = if is_slow { ("seconds", 1_000.0) } else { ("milliseconds", 1.0) };
        let p95 = self.line("p95", Tone::Main, |point| point.traffic.p95_ms.map(|ms| ms / unit_ms));
        Figure { title: "Latency of attempts", unit, lines: vec![p95] }
    }

    fn concurrency(&self) -> Option<Figure> {
        let has_limit = self.source.stats.series.iter().any(|point| point.concurrency_limit.is_some());
        has_limit.then(|| Figure {
            title: "Concurrency",
            unit: "deliveries at a time",
            lines: vec![
                self.line("limit", Tone::Good, |point| point.concurrency_limit.map(f64::from)),
                self.line("in flight", Tone::Main, |point| point.in_flight.map(f64::from)),
            ],
        })
    }

    fn rate(&self, label: &'static str, tone: Tone, count: fn(&TrafficStats) -> u64) -> Line {
        self.line(label, tone, |point| {
            let count = count(&point.traffic);
            let per_second = count as f64 / point.seconds;
            (point.seconds >= MIN_STEP_SECONDS).then(|| self.source.unit.convert(count, per_second))
        })
    }

    /// Each value stands at the end of its step.
    fn line(&self, label: &'static str, tone: Tone, value: impl Fn(&StatsPoint) -> Option<f64>) -> Line {
        let stats = &self.source.stats;
        let age = |point: &StatsPoint| stats.coverage.end.since(point.start).as_secs_f64() - point.seconds;
        Line { label, tone, points: stats.series.iter().map(|point| (age(point), value(point))).collect() }
    }
}
