//! `schedules`: sends messages at fixed times.

use std::collections::BTreeMap;

use clap::Subcommand;
use clap_complete::ArgValueCompleter;
use hub_core::id::{ScheduleName, ServiceName};
use hub_core::schedule::MAX_INTERVAL_S;
use message_hub_client::{Answer, Call, Error};
use serde::{Deserialize, Serialize};
use serde_json::value::{RawValue, to_raw_value};

use super::messages::PageArgs;
use crate::arg_parsers::json_text;
use crate::args::ClientArgs;
use crate::output::Column;
use crate::{Failure, Output, completers, output, owners, time_args};

const BASE: &str = "/api/v1/schedules";

const LIST: &[Column] = &[
    ("SCHEDULE", "/name"),
    ("CRON", "/cron"),
    ("ZONE", "/time_zone"),
    ("EVERY (S)", "/every_seconds"),
    ("ENABLED", "/enabled"),
    ("NEXT RUN", "/next_runs/0"),
    ("LAST RUN", "/last_run/scheduled_at"),
    ("STATUS", "/last_run/status"),
];

const ITEM: &[Column] = &[
    ("schedule", "/name"),
    ("label", "/label"),
    ("cron", "/cron"),
    ("time zone", "/time_zone"),
    ("every (s)", "/every_seconds"),
    ("enabled", "/enabled"),
    ("overlap", "/overlap"),
    ("catch up", "/catch_up"),
    ("from", "/message/sender_service"),
    ("to", "/message/target_service"),
    ("topic", "/message/topic"),
    ("type", "/message/message_type"),
    ("content", "/message/content"),
    ("metadata", "/message/metadata"),
    ("ordering key", "/message/ordering_key"),
    ("tenant", "/message/tenant"),
    ("ttl (s)", "/message/ttl_seconds"),
    ("last run", "/last_run/scheduled_at"),
    ("last message", "/last_run/message_id"),
    ("its status", "/last_run/status"),
    ("last skipped", "/last_skip/scheduled_at"),
    ("why", "/last_skip/reason"),
    ("disabled by an operator", "/disabled_by_operator"),
    ("set by", "/owners"),
];

/// Send messages at fixed times.
#[derive(Debug, clap::Args)]
#[command(after_help = "To see earlier runs: message-hub messages list --correlation-id schedule:NAME")]
pub(crate) struct Args {
    #[command(subcommand)]
    command: Command,
    #[command(flatten)]
    client: ClientArgs,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Create a schedule, or change what you name.
    ///
    /// With the scope messages:admin, these values override those of a manifest and of the service itself,
    /// until you give them back with `schedules unset`.
    #[command(
        after_help = "Example:\n  message-hub schedules set nightly --cron '30 2 * * *' --time-zone Europe/Berlin --target demo --type report"
    )]
    Set(Box<SetArgs>),
    /// Give back fields that you have set; those of a manifest or of the service apply again.
    Unset {
        #[command(flatten)]
        name: ScheduleArg,
        /// The fields; timing stands for --cron, --time-zone and --every.
        #[arg(required = true, value_name = "FIELD", value_parser = ["timing", "message", "overlap", "catch_up", "enabled"])]
        fields: Vec<String>,
    },
    /// List schedules.
    List(PageArgs),
    /// Show a schedule with its next five runs.
    Get(ScheduleArg),
    /// Send its message now.
    Run(ScheduleArg),
    /// Stop it from firing, until you enable it.
    Disable(ScheduleArg),
    /// Let it fire again.
    Enable(ScheduleArg),
    /// Delete a schedule.
    Delete {
        #[command(flatten)]
        name: ScheduleArg,
        /// Delete it without a question.
        #[arg(long, short = 'y')]
        yes: bool,
    },
}

#[derive(Debug, clap::Args)]
struct ScheduleArg {
    /// The schedule.
    #[arg(add = ArgValueCompleter::new(completers::schedules))]
    name: ScheduleName,
}

impl ScheduleArg {
    fn path(&self, rest: &str) -> String {
        format!("{BASE}/{}{rest}", self.name)
    }
}

#[derive(Debug, clap::Args)]
struct SetArgs {
    #[command(flatten)]
    name: ScheduleArg,
    #[command(flatten)]
    timing: TimingArgs,
    /// Check it and show its next runs, but store nothing.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    message: MessageArgs,
}

#[derive(Debug, clap::Args)]
struct TimingArgs {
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
    #[arg(long, value_parser = ["allow", "skip"])]
    overlap: Option<String>,
    /// Which of the runs that are over a minute late is sent [default: as before, or last].
    #[arg(long, value_parser = ["last", "none"])]
    catch_up: Option<String>,
}

#[derive(Debug, clap::Args)]
#[command(next_help_heading = "Message")]
struct MessageArgs {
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

/// The members of a JSON object. Their values stay as they were written.
type Members = BTreeMap<&'static str, Box<RawValue>>;

/// Those of the members that have a value.
fn named<const N: usize>(members: [(&'static str, Option<Box<RawValue>>); N]) -> Members {
    members.into_iter().filter_map(|(name, value)| Some((name, value?))).collect()
}

fn raw(value: Option<impl Serialize>) -> Result<Option<Box<RawValue>>, Failure> {
    value.map(|value| to_raw_value(&value)).transpose().map_err(Failure::failed)
}

impl MessageArgs {
    fn into_members(self) -> Result<Members, Failure> {
        let json =
            |option, text: Option<String>| raw(text.map(|text| json_text(option, &text)).transpose()?);
        Ok(named([
            ("sender_service", raw(self.sender)?),
            ("target_service", raw(self.target)?),
            ("topic", raw(self.topic)?),
            ("message_type", raw(self.message_type)?),
            ("content", json("--content", self.content)?),
            ("metadata", json("--metadata", self.metadata)?),
            ("ordering_key", raw(self.ordering_key)?),
            ("tenant", raw(self.tenant)?),
            ("ttl_seconds", raw(self.ttl)?),
        ]))
    }
}

/// The merge patch with what the options name. A `null` would give a field back.
fn patch(timing: TimingArgs, message: MessageArgs) -> Result<String, Failure> {
    let message = Some(message.into_members()?).filter(|members| !members.is_empty());
    let members = named([
        ("cron", raw(timing.cron)?),
        ("time_zone", raw(timing.time_zone)?),
        ("every_seconds", raw(timing.every_seconds)?),
        ("overlap", raw(timing.overlap)?),
        ("catch_up", raw(timing.catch_up)?),
        ("message", raw(message)?),
    ]);

    if members.is_empty() {
        let cure =
            "name what changes. A new schedule needs --cron or --every, --target or --topic, and --type";
        return Err(Failure::Usage(cure.to_owned()));
    }
    serde_json::to_string(&members).map_err(Failure::failed)
}

pub(crate) async fn run(args: Args) -> Result<(), Failure> {
    let client = args.client.client()?;
    let output = args.client.output();
    match args.command {
        Command::Set(set) => {
            let SetArgs { name, timing, dry_run, message } = *set;
            let path = name.path(if dry_run { "?dry_run=true" } else { "" });
            show(output, &client.send(Call::patch(path).json(patch(timing, message)?)).await?)?;
            if dry_run {
                output::note("dry run: nothing was stored");
            }
            Ok(())
        }
        Command::Unset { name, fields } => {
            let fields = fields.iter().map(|field| if field == "timing" { "cron" } else { field.as_str() });
            show(output, &client.send(Call::patch(name.path("")).json(owners::unset_patch(fields))).await?)
        }
        Command::List(page) => {
            let mut path = BASE.to_owned();
            page.push(&mut path);
            output.page(&client.send(Call::get(path)).await?.body, LIST)
        }
        Command::Get(name) => show(output, &client.send(Call::get(name.path(""))).await?),
        Command::Disable(name) => show(output, &client.send(Call::post(name.path("/disable"))).await?),
        Command::Enable(name) => show(output, &client.send(Call::post(name.path("/enable"))).await?),
        Command::Run(name) => output
            .item(&client.send(Call::post(name.path("/run"))).await?.body, &[("message", "/message_id")]),
        Command::Delete { name, yes } => {
            if !yes
                && output::can_prompt()
                && !output::confirm(&format!("Delete the schedule {}?", name.name))?
            {
                return Err(output::report_declined());
            }
            client.send(Call::delete(name.path(""))).await?;
            output::note(&format!("deleted {}. The messages of earlier runs are still delivered", name.name));
            Ok(())
        }
    }
}

/// Prints the warnings of the schedule in a response.
pub(crate) fn print_warnings(response: &Answer) -> Result<(), Error> {
    #[derive(Deserialize)]
    struct Warned {
        name: String,
        #[serde(default)]
        warnings: Vec<String>,
    }

    let Warned { name, warnings } = response.json()?;
    for warning in warnings {
        output::note(&format!("warning: schedule {name}: {warning}"));
    }
    Ok(())
}

fn show(output: Output, response: &Answer) -> Result<(), Failure> {
    print_warnings(response)?;
    output.item(&response.body, ITEM)?;
    if !output.is_table() {
        return Ok(());
    }
    let schedule = output::parse(&response.body)?;
    if let Some(name) = schedule["name"].as_str().filter(|_| schedule["enabled"] == false) {
        output::note(&format!("it does not fire until you run: message-hub schedules enable {name}"));
    }
    output.nested_list(&response.body, "/next_runs", &[("NEXT RUNS", "")])
}
