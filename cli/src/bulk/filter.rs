//! Which messages a job takes, and how fast, as options of the command line.

use std::time::Duration;

use clap_complete::ArgValueCompleter;
use hub_core::id::ServiceName;
use hub_core::time::Timestamp;
use message_hub_client::{JobAction, JobFilter, JobInput, OutOfOrder};

use super::JobKind;
use crate::{completers, time_args};

/// Which messages, if no ids are given: those that meet all conditions.
#[derive(Debug, Default, clap::Args)]
#[group(id = "filter", multiple = true, conflicts_with = "ids")]
#[command(next_help_heading = "Instead of ids: all that match")]
pub(crate) struct FilterArgs {
    /// Only those for this service.
    #[arg(long, visible_alias = "target", value_name = "SERVICE", add = ArgValueCompleter::new(completers::services))]
    pub(crate) service: Option<ServiceName>,
    /// Only those from this service.
    #[arg(long, value_name = "SERVICE", add = ArgValueCompleter::new(completers::services))]
    sender: Option<ServiceName>,
    /// Only those of this type.
    #[arg(long = "type", value_name = "TYPE")]
    message_type: Option<String>,
    /// Only those of this tenant.
    #[arg(long, value_name = "TENANT", allow_hyphen_values = true)]
    tenant: Option<String>,
    /// Only those whose last error, its class, or the target's reason for a dead letter contains this text,
    /// such as timeout.
    #[arg(long, value_name = "TEXT")]
    error: Option<String>,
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

impl FilterArgs {
    /// The filter as the API takes it.
    pub(crate) fn to_filter(&self, kind: JobKind) -> JobFilter {
        let filter = JobFilter {
            service: self.service.clone(),
            sender: self.sender.clone(),
            message_type: self.message_type.clone(),
            tenant: self.tenant.clone(),
            error_contains: self.error.clone(),
            http_status: self.http_status,
            ..JobFilter::default()
        };

        let since = self.since.map(|seconds| time_args::now().minus(Duration::from_secs(seconds)));
        let (after, before) = (since.or(self.after), self.before);
        match kind {
            JobKind::DeadLetters => JobFilter { died_after: after, died_before: before, ..filter },
            JobKind::Messages => JobFilter { created_after: after, created_before: before, ..filter },
        }
    }
}

/// A job as the command line describes it.
#[derive(Debug)]
pub(crate) struct JobRequest<'a> {
    /// What to do.
    pub(crate) action: JobAction,
    /// Which messages.
    pub(crate) filter: JobFilter,
    /// The user's choice for a replay.
    pub(crate) out_of_order: Option<OutOfOrder>,
    /// How it runs.
    pub(crate) options: &'a JobOptions,
    /// Why, for the record.
    pub(crate) reason: Option<&'a str>,
}

impl JobRequest<'_> {
    /// The body of its dry run.
    pub(super) fn dry_run(&self) -> JobInput {
        JobInput {
            action: self.action,
            filter: self.filter.clone(),
            out_of_order: self.out_of_order,
            rate_per_second: self.options.rate,
            reason: self.reason.map(String::from),
            dry_run: Some(true),
        }
    }

    /// Most messages a second.
    pub(super) fn rate(&self) -> u32 {
        self.options.rate.unwrap_or(100)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_what_was_given_is_sent() {
        let choice = FilterArgs {
            service: Some("orders".parse().unwrap()),
            error: Some("timeout".into()),
            ..FilterArgs::default()
        };
        let options = JobOptions { rate: Some(50), ..JobOptions::default() };
        let filter = choice.to_filter(JobKind::DeadLetters);
        let request = JobRequest {
            action: JobAction::Replay,
            filter,
            out_of_order: None,
            options: &options,
            reason: None,
        };
        let expected = json!({
            "action": "replay",
            "filter": {"service": "orders", "error_contains": "timeout"},
            "dry_run": true,
            "rate_per_second": 50,
        });
        assert_eq!(json!(request.dry_run()), expected);
    }

    #[test]
    fn times_are_called_as_the_jobs_call_them() {
        let choice = FilterArgs { before: Some(Timestamp::EPOCH), ..FilterArgs::default() };
        for (kind, name) in [(JobKind::DeadLetters, "died_before"), (JobKind::Messages, "created_before")] {
            assert!(json!(choice.to_filter(kind))[name].is_string(), "{name}");
        }
    }
}
