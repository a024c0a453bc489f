//! `store copy`: moves the messages of a data folder into PostgreSQL.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use clap::ValueEnum;
use hub_core::error::code;
use hub_node::config::{ServeFlags, file_name};
use hub_node::database::url_of;
use hub_node::error::CodedError;
use hub_node::store_copy::{Options, Plan, inspect, run as copy};
use hub_node_workers::clock::{HubClock, SystemTimeSource, TimeSource as _};
use hub_storage::copy::{CopyProgress, Origin, SourceTotals};
use hub_storage::postgres::DestinationState;
use message_hub_client::source;
use secrecy::{ExposeSecret as _, SecretString};
use serde_json::{Value, json};

use super::progress::Progress;
use crate::args::OutputArgs;
use crate::commands::config;
use crate::{Failure, Output, output};

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// Where the messages are.
    #[arg(long, value_enum)]
    from: From,
    /// Where they go.
    #[arg(long, value_enum)]
    to: To,
    /// The node's data folder [default: as `serve` has it]
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    /// The database [default: DATABASE_URL]
    #[arg(long, value_name = "URL")]
    database_url: Option<SecretString>,
    /// Only say what would be copied, and whether it can be.
    #[arg(long)]
    dry_run: bool,
    /// Discard the remains of an unfinished copy in the database, and start over.
    #[arg(long)]
    start_over: bool,
    /// Configuration file [default: message-hub.toml, if it exists]
    #[arg(long, value_name = "FILE", env = "MESSAGE_HUB_CONFIG", hide_env_values = true, value_parser = file_name())]
    config: Option<PathBuf>,
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum From {
    /// The data folder of a node.
    Embedded,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum To {
    /// A PostgreSQL database.
    Postgres,
}

pub(super) async fn run(args: Args) -> Result<(), Failure> {
    let From::Embedded = args.from;
    let To::Postgres = args.to;
    let options = options(&args)?;
    let clock = Arc::new(HubClock::default());
    let printer = Output::new(args.output.output);
    if args.dry_run {
        return show_plan(printer, &inspect(&options, &*clock).await?);
    }
    let begun = source::instant();
    let mut progress = Progress::new(printer.is_table())?;
    let copied = copy(&options, clock, SystemTimeSource.wall(), |done, all| {
        progress.update(done.messages, all.messages)
    })
    .await;
    progress.finish();
    let report = copied?;
    show_done(printer, report.origin, report.done, report.already_copied, begun.elapsed())?;
    if report.already_copied {
        output::note("this was copied before");
    }
    for id in &report.damaged {
        output::note(&format!("message {id} is damaged and was not copied"));
    }
    if !report.damaged.is_empty() {
        output::note(&format!("damaged messages that were not copied: {}", report.damaged.len()));
    }
    if let Some(aside) = &report.aside {
        output::note(&format!("the old data is in {}", aside.display()));
    }
    output::note("start the node with the same DATABASE_URL: it goes on with these messages");
    Ok(())
}

fn options(args: &Args) -> Result<Options, Failure> {
    let set = args.database_url.iter().map(|url| format!("postgres.url={}", url.expose_secret())).collect();
    let flags =
        ServeFlags { config: args.config.clone(), data: args.data.clone(), set, ..ServeFlags::default() };
    let loaded = config::load(&flags)?.config;
    let Some(url) = &loaded.postgres.url else {
        let detail = "there is no database to copy into: set DATABASE_URL, or give --database-url";
        return Err(CodedError::new(code::CONFIG, detail).into());
    };
    Ok(Options { data: loaded.node.data.clone(), url: url_of(url).get(), start_over: args.start_over })
}

fn origin_document(origin: Origin) -> Value {
    json!({ "cluster": format!("{:032x}", origin.cluster), "node": origin.node, "entry": origin.entry })
}

fn show_plan(printer: Output, plan: &Plan) -> Result<(), Failure> {
    let SourceTotals { messages, open, dead_letters, keys } = plan.totals.unwrap_or_default();
    let counts = [messages, open, dead_letters, keys].map(|count| count.to_string());
    let begun = match plan.target_state {
        DestinationState::Partial(done) => Some(done.messages),
        _ => None,
    };
    let document = json!({
        "dry_run": true,
        "from": origin_document(plan.origin),
        "finished": matches!(plan.target_state, DestinationState::Finished(_)),
        "messages": messages,
        "open": open,
        "dead_letters": dead_letters,
        "idempotency_keys": keys,
        "messages_there": begun,
    });
    let row =
        [plan.origin.node.to_string(), plan.origin.entry.to_string()].into_iter().chain(counts).collect();
    let titles = ["NODE", "UP TO ENTRY", "MESSAGES", "OPEN", "DEAD LETTERS", "KEYS"];
    printer.rows(&titles, &[row], &document)?;
    output::note(&match (plan.target_state, begun) {
        (DestinationState::Finished(_), _) => "this was copied before".to_owned(),
        (_, Some(messages)) => format!("{messages} messages are there already; the copy would continue"),
        (standing, None) => format!("{standing}; the copy can begin"),
    });
    Ok(())
}

fn show_done(
    printer: Output,
    origin: Origin,
    done: CopyProgress,
    before: bool,
    took: Duration,
) -> Result<(), Failure> {
    let document = json!({
        "from": origin_document(origin),
        "copied_before": before,
        "messages": done.messages,
        "open": done.open,
        "dead_letters": done.dead_letters,
        "attempts": done.attempts,
        "idempotency_keys": done.keys,
        "seconds": took.as_secs_f64(),
    });
    let counts = [done.messages, done.open, done.dead_letters, done.attempts, done.keys];
    let row = counts.iter().map(ToString::to_string).chain([format!("{:.1}", took.as_secs_f64())]).collect();
    let titles = ["MESSAGES", "OPEN", "DEAD LETTERS", "ATTEMPTS", "KEYS", "SECONDS"];
    printer.rows(&titles, &[row], &document)
}
