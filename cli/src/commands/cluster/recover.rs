//! `cluster recover`: reports what a damaged or isolated data folder still holds, and makes its node a
//! cluster of one.

use std::fmt::Write as _;
use std::path::PathBuf;

use hub_core::error::code;
use hub_core::port::Group;
use hub_node::config::{ServeFlags, file_name};
use hub_node::error::CodedError;
use hub_node::recover::{Action, GroupOutcome, RecoveryReport, recover};
use hub_node_workers::clock::{SystemTimeSource, TimeSource as _};
use serde_json::{Value, json};

use crate::commands::config;
use crate::{Exit, Failure, Output, output};

/// Make a stopped node a cluster of one, after a majority is lost or data is damaged.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Recover, and accept the losses in the report.
    #[arg(long)]
    accept_loss: bool,
    /// Recover even though other voters, or something at their addresses, answer. If they are a majority, you
    /// end up with two clusters.
    #[arg(long, requires = "accept_loss")]
    others_answer: bool,
    /// The node's data folder [default: as `serve` has it]
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    /// Configuration file [default: message-hub.toml, if it exists]
    #[arg(long, value_name = "FILE", env = "MESSAGE_HUB_CONFIG", hide_env_values = true, value_parser = file_name())]
    config: Option<PathBuf>,
}

pub(crate) async fn run(args: Args, printer: Output) -> Result<(), Failure> {
    let flags = ServeFlags { config: args.config, data: args.data, ..ServeFlags::default() };
    let data = config::load(&flags)?.config.node.data;
    if !data.is_dir() {
        let detail = format!("there is no folder {}", data.display());
        return Err(CodedError::new(code::CONFIG, detail).into());
    }
    let action = match (args.accept_loss, args.others_answer) {
        (false, _) => Action::Inspect,
        (true, false) => Action::Recover,
        (true, true) => Action::Force,
    };
    let report = recover(&data, SystemTimeSource.wall(), action).await?;
    if printer.is_table() {
        output::print(describe(&report, args.accept_loss).as_bytes())?;
    }
    printer.result(&document(&report, args.accept_loss))?;
    if args.accept_loss {
        output::note(
            "done: start the node. When it is ready, start the others with `serve --rejoin` and `--join` naming it",
        );
        output::note(
            "transactions stay paused until you start their participants and run `message-hub transactions resume`",
        );
        return Ok(());
    }
    output::note("nothing was changed: repeat it with --accept-loss to do it");
    Err(Failure::Reported(Exit::Refused))
}

fn document(report: &RecoveryReport, done: bool) -> Value {
    let group = |(group, found): &(Group, GroupOutcome)| match found {
        GroupOutcome::Recovered(remains) => json!({
            "group": group.into_str(),
            "lost": false,
            "last_index": remains.last_index,
            "voters": remains.voters.keys().collect::<Vec<_>>(),
            "damage": remains.lost,
        }),
        GroupOutcome::Lost { damage, aside } => json!({
            "group": group.into_str(),
            "lost": true,
            "damage": damage,
            "set_aside": aside.as_ref().map(|path| path.to_string_lossy()),
        }),
    };

    json!({
        "recovered": done,
        "node_id": report.node,
        "generation": report.generation,
        "groups": report.groups.iter().map(group).collect::<Vec<_>>(),
        "due_again": report.renewed,
    })
}

fn describe(report: &RecoveryReport, done: bool) -> String {
    let mut text = String::new();
    let becomes = if done { "is" } else { "would be" };
    let _ = writeln!(
        text,
        "node {} {becomes} the only one of its cluster, of generation {}; all others are kept out from then on",
        report.node, report.generation
    );
    for (group, found) in &report.groups {
        let _ = writeln!(text, "{}", line(*group, found));
    }
    if !report.renewed.is_empty() {
        let are = if done { "are" } else { "would be" };
        let _ = writeln!(
            text,
            "messages whose records are damaged: {}; they {are} due again, and may arrive a second time",
            report.renewed.len()
        );
    }
    text
}

fn line(group: Group, found: &GroupOutcome) -> String {
    let (name, what) = match group {
        Group::Control => ("control", "services, settings and nodes"),
        Group::Messages => ("messages", "messages"),
    };
    match found {
        GroupOutcome::Recovered(remains) => {
            let voters: Vec<String> = remains.voters.keys().map(ToString::to_string).collect();
            let mut text = format!(
                "{name}: kept up to entry {}; voters were {}. What the others have acknowledged after it is lost.",
                remains.last_index,
                if voters.is_empty() { "none".to_owned() } else { voters.join(", ") },
            );
            if let Some(lost) = &remains.lost {
                let _ = write!(text, " The log is damaged: {lost}.");
            }
            text
        }
        GroupOutcome::Lost { damage, aside } => {
            let mut text = format!("{name}: all {what} are lost: {damage}.");
            if let Some(aside) = aside {
                let _ = write!(text, " The damaged data is in {}.", aside.display());
            }
            text
        }
    }
}
