//! Which messages a job takes, and how fast, as options of the command line.

use std::time::Duration;

use clap_complete::ArgValueCompleter;
use hub_core::id::ServiceName;
use hub_core::time::Timestamp;
use serde_json::{Map, Value, json};

use super::JobKind;
use crate::{completers, time_args};

/// Which messages, if no ids are given: those that meet all conditions.
#[derive(Debug, Default, clap::Args)]
#[group(id = "filter", multiple = true, conflicts_with = "ids")]
#[command(next_help_heading = "Instead of ids: all that match")]
pub(crate) struct JobFilter {
    /// Only those for this service.
    #[arg(long, visible_alias = "target", value_name = "SERVICE", add = ArgValueCompleter::new(completers::services))]
    pub(crate) service: Option<ServiceName>,
    /// Only those from this service.
    #[arg(long, value_name = "SERVICE", add = ArgValueCompleter::new(completers::services))]
    sender: Option<ServiceName>,
    /// Only those of this type.
    #[arg(long = "type", value_name = "TYPE")]
    message_type: Option<String>,
    /// Only those whose last error, its class, or the target's reason for a dead letter contains this text, such as timeout.
    #[arg(long, value_name = "TEXT")]
    error: Option<String>,
    /// Only dead letters with exactly this error; `none` for those without one.
    #[arg(long, value_name = "TEXT", allow_hyphen_values = true)]
    exact_error: Option<String>,
    /// Only dead letters for which the target gave exactly this reason; `none` for those without one.
    #[arg(long, value_name = "TEXT", allow_hyphen_values = true)]
    target_reason: Option<String>,
    /// Only those whose target last answered with this HTTP status.
    #[arg(long, value_name = "STATUS")]
    http_status: Option<u16>,
    /// Only those that died, or were accepted, within this time, e.g. 1h.
    #[arg(long, value_parser = time_args::parse_seconds, conflicts_with = "after", value_name = "DURATION")]
    since: Option<u64>,
    /// Only those that died, or were accepted, at this time or later (RFC 3339).
    #[arg(long, value_parser = time_args::parse_timestamp, value_name = "TIME")]
    after: Option<Timestamp>,
    /// Only those that died, or were accepted, before this time (RFC 3339).
    #[arg(long, value_parser = time_args::parse_timestamp, value_name = "TIME")]
    before: Option<Timestamp>,
}

/// How a job is begun.
#[derive(Debug, Default, clap::Args)]
#[command(next_help_heading = "Instead of ids: all that match")]
pub(crate) struct JobOptions {
    /// Most messages a second [default: 100].
    #[arg(long, value_name = "N", conflicts_with = "ids", value_parser = clap::value_parser!(u32).range(1..=10_000))]
    rate: Option<u32>,
    /// Begin without a question.
    #[arg(long, short = 'y', conflicts_with = "ids")]
    pub(super) yes: bool,
    /// Only count and show them.
    #[arg(long, conflicts_with_all = ["ids", "yes"])]
    pub(super) dry_run: bool,
}

impl JobFilter {
    /// The filter as the API takes it, with `more` that only some jobs know.
    fn to_json(&self, kind: JobKind, more: (&str, Option<&str>)) -> Value {
        let since = self.since.map(|seconds| time_args::now().minus(Duration::from_secs(seconds)));
        let time = |time: Option<Timestamp>| time.map(|time| json!(time.to_string()));
        let [after, before] = kind.time_filters();
        let fields = [
            ("service", self.service.as_ref().map(|name| json!(name.as_str()))),
            ("sender", self.sender.as_ref().map(|name| json!(name.as_str()))),
            ("message_type", self.message_type.as_ref().map(|text| json!(text))),
            ("error_contains", self.error.as_ref().map(|text| json!(text))),
            ("error", self.exact_error.as_ref().map(|text| json!(text))),
            ("target_reason", self.target_reason.as_ref().map(|text| json!(text))),
            ("http_status", self.http_status.map(|status| json!(status))),
            (after, time(since.or(self.after))),
            (before, time(self.before)),
            (more.0, more.1.map(|text| json!(text))),
        ];
        let given = fields.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?)));
        Value::Object(given.collect::<Map<_, _>>())
    }
}

/// A job as the command line describes it.
#[derive(Debug)]
pub(crate) struct JobRequest<'a> {
    /// What to do.
    pub(crate) action: &'static str,
    /// Which messages.
    pub(crate) filter: &'a JobFilter,
    /// A condition that only some jobs know.
    pub(crate) extra_filter: (&'static str, Option<&'a str>),
    /// How it runs.
    pub(crate) options: &'a JobOptions,
    /// Why, for the record.
    pub(crate) reason: Option<&'a str>,
}

impl JobRequest<'_> {
    /// The body of the request.
    pub(super) fn body(&self, kind: JobKind, dry_run: bool) -> Value {
        let mut body = json!({
            "action": self.action,
            "filter": self.filter.to_json(kind, self.extra_filter),
            "dry_run": dry_run,
        });
        if let Some(rate) = self.options.rate {
            body["rate_per_second"] = rate.into();
        }
        if let Some(reason) = self.reason {
            body["reason"] = reason.into();
        }
        body
    }

    /// Most messages a second.
    pub(super) fn rate(&self) -> u32 {
        self.options.rate.unwrap_or(100)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_was_given_is_sent() {
        let choice = JobFilter {
            service: Some("orders".parse().unwrap()),
            error: Some("timeout".into()),
            ..JobFilter::default()
        };
        let options = JobOptions { rate: Some(50), ..JobOptions::default() };
        let request = JobRequest {
            action: "replay",
            filter: &choice,
            extra_filter: ("reason", None),
            options: &options,
            reason: None,
        };
        let expected = json!({
            "action": "replay",
            "filter": {"service": "orders", "error_contains": "timeout"},
            "dry_run": true,
            "rate_per_second": 50,
        });
        assert_eq!(request.body(JobKind::DeadLetters, true), expected);
    }

    #[test]
    fn times_are_called_as_the_jobs_call_them() {
        let choice = JobFilter { before: Some(Timestamp::EPOCH), ..JobFilter::default() };
        for (kind, name) in [(JobKind::DeadLetters, "died_before"), (JobKind::Messages, "created_before")] {
            assert!(choice.to_json(kind, ("status", None))[name].is_string(), "{name}");
        }
    }
}
