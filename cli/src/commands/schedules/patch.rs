//! The options of `schedules set`, and the merge patch that they make.

use std::sync::Arc;

use clap_complete::ArgValueCompleter;
use hub_core::id::ServiceName;
use hub_core::schedule::MAX_INTERVAL_S;
use hub_types::enums::{CatchUpPolicy, OverlapPolicy};
use hub_types::message::MessageInput;
use hub_types::schedule::SchedulePatch;

use crate::arg_parsers::{json_text, one_of};
use crate::{Failure, completers, time_args};

#[derive(Debug, clap::Args)]
pub(super) struct TimingArgs {
    /// Minute, hour, day of month, month and day of week, in quotes; or @hourly, @daily, @weekly, @monthly,
    /// @yearly.
    #[arg(long, group = "when", value_name = "EXPRESSION")]
    cron: Option<String>,
    /// The time zone of --cron, e.g. Europe/Berlin [default: as before, or UTC].
    #[arg(long, conflicts_with = "every_seconds", value_name = "ZONE")]
    time_zone: Option<String>,
    /// An interval instead, e.g. 15m.
    #[arg(long = "every", group = "when", value_parser = time_args::seconds_between(1, MAX_INTERVAL_S), value_name = "DURATION")]
    every_seconds: Option<u32>,
    /// Whether a run is sent while an earlier one is open [default: as before, or allow].
    #[arg(long, value_parser = one_of::<OverlapPolicy>(OverlapPolicy::WORDS))]
    overlap: Option<OverlapPolicy>,
    /// Which of the runs that are over a minute late is sent [default: as before, or last].
    #[arg(long, value_parser = one_of::<CatchUpPolicy>(CatchUpPolicy::WORDS))]
    catch_up: Option<CatchUpPolicy>,
}

#[derive(Debug, clap::Args)]
#[command(next_help_heading = "Message")]
pub(super) struct MessageArgs {
    /// Target service.
    #[arg(long, group = "to", value_name = "SERVICE", add = ArgValueCompleter::new(completers::services))]
    target: Option<ServiceName>,
    /// Publish to this topic instead.
    #[arg(long, group = "to", add = ArgValueCompleter::new(completers::topics))]
    topic: Option<ServiceName>,
    /// Message type, e.g. report.build.
    #[arg(long = "type", value_name = "TYPE")]
    message_type: Option<String>,
    /// JSON; @FILE reads a file, - reads standard input [default: as before, or {}].
    #[arg(long, value_name = "JSON|@FILE|-", allow_hyphen_values = true)]
    content: Option<String>,
    /// A JSON object; @FILE reads a file.
    #[arg(long, value_name = "JSON|@FILE")]
    metadata: Option<String>,
    /// Sending service, to which the schedule belongs [default: as before, or the token's service].
    #[arg(long, value_name = "SERVICE", add = ArgValueCompleter::new(completers::services))]
    sender: Option<ServiceName>,
    /// With a key, a run waits until the one before it has ended.
    #[arg(long, value_name = "KEY", allow_hyphen_values = true)]
    ordering_key: Option<String>,
    /// On whose behalf the message is sent.
    #[arg(long, value_name = "TENANT", allow_hyphen_values = true)]
    tenant: Option<String>,
    /// Give a run up this long after it was due, e.g. 2h.
    #[arg(long, value_parser = time_args::parse_seconds, value_name = "DURATION")]
    ttl: Option<u64>,
}

impl MessageArgs {
    fn into_input(self) -> Result<MessageInput, Failure> {
        let json = |option, text: Option<String>| {
            text.map(|text| json_text(option, &text).map(|json| Arc::from(json.get()))).transpose()
        };

        Ok(MessageInput {
            sender_service: self.sender.map(|name| name.to_string()),
            target_service: self.target.map(|name| name.to_string()),
            topic: self.topic.map(|name| name.to_string()),
            message_type: self.message_type,
            content: json("--content", self.content)?,
            metadata: json("--metadata", self.metadata)?,
            ordering_key: self.ordering_key,
            tenant: self.tenant,
            // The hub refuses a time that is too long, and names its limit.
            ttl_seconds: self.ttl.map(|seconds| i64::try_from(seconds).unwrap_or(i64::MAX)),
            ..MessageInput::default()
        })
    }
}

/// The merge patch with what the options name. A `null` would give a field back.
pub(super) fn patch(timing: TimingArgs, message: MessageArgs) -> Result<String, Failure> {
    let TimingArgs { cron, time_zone, every_seconds, overlap, catch_up } = timing;
    let message = Some(message.into_input()?).filter(|message| *message != MessageInput::default());
    let patch = SchedulePatch { cron, time_zone, every_seconds, message, overlap, catch_up, enabled: None };

    if patch == SchedulePatch::default() {
        let cure =
            "name what changes. A new schedule needs --cron or --every, --target or --topic, and --type";
        return Err(Failure::Usage(cure.to_owned()));
    }
    serde_json::to_string(&patch).map_err(Failure::failed)
}
