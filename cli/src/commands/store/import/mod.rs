//! `store import`: sends the unfinished messages in another hub's database to a running hub.

mod batch;
mod importer;
mod journal;
mod report;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context as _;
use hub_core::history::DEFAULT_KEY_RETENTION;
use hub_core::parse;
use hub_node::config::file_name;
use hub_storage::postgres::{LegacyCursor, LegacyDatabase, LegacyError, SetupError};
use hub_types::shell::one_line;
use importer::Importer;
use journal::Journal;
use message_hub_client::{Client, source};
use report::Report;
use secrecy::{ExposeSecret as _, SecretString};
use serde::Serialize;
use serde_json::json;
use uuid::Uuid;

use super::progress::Progress;
use crate::args::ClientArgs;
use crate::commands::{cluster, token};
use crate::{Failure, Output, arg_parsers, output};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// The old hub's database. Its password may also be in PGPASSWORD or ~/.pgpass.
    #[arg(long, value_name = "URL")]
    from: SecretString,
    /// The values of `status` that mean unfinished.
    #[arg(long, value_name = "LIST", default_value = "pending,processing,retrying")]
    status: Vec<String>,
    /// The record of the accepted rows [default: ~/.local/state/message-hub/import.jsonl]
    #[arg(long, value_name = "FILE", value_parser = file_name())]
    journal: Option<PathBuf>,
    /// Accept messages for targets that are not registered; they wait until the target registers.
    #[arg(long)]
    allow_unregistered: bool,
    /// Also send the rows whose outcome is unknown. They may arrive twice.
    #[arg(long)]
    resend_unknown: bool,
    /// Only count the rows by their status. Needs no hub.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    client: ClientArgs,
}

#[derive(Serialize)]
struct StatusCount {
    status: String,
    rows: u64,
    selected: bool,
}

impl From<LegacyError> for Failure {
    fn from(error: LegacyError) -> Self {
        match error {
            LegacyError::Connect(SetupError::Url(detail)) => Self::Usage(format!("--from: {detail}")),
            error => Self::failed(anyhow::anyhow!("--from: {error}")),
        }
    }
}

pub(super) async fn run(args: Args) -> Result<(), Failure> {
    let printer = args.client.output();
    let statuses: Vec<String> =
        arg_parsers::split_list(&args.status).into_iter().map(str::to_lowercase).collect();
    let url = parse::value(args.from.expose_secret()).into();
    let mut database = LegacyDatabase::open(&url, source::instant() + CONNECT_TIMEOUT).await?;
    let counts = database.count_by_status().await?.into_iter();
    let counts: Vec<_> = counts
        .map(|(status, rows)| StatusCount { selected: statuses.contains(&status), status, rows })
        .collect();
    if database.count_other_sessions().await? > 0 {
        output::note(
            "warning: other clients are connected to the old database. Its hub must be stopped, or both hubs deliver",
        );
    }
    let cursor = database.select(&statuses).await?;
    if args.dry_run {
        return print_counts(printer, &counts);
    }

    // The importer repeats requests itself, so that its journal knows of every lost response.
    let client = args.client.client()?.once();
    let (cluster, key_retention) = describe_cluster(&client).await?;
    let mut importer = Importer {
        journal: open_journal(&args, cluster)?,
        key_retention,
        client,
        caller: args.client.token().await?.as_ref().and_then(token::subject),
        allow_unregistered: args.allow_unregistered,
        resend_unknown: args.resend_unknown,
        report: Report::new(counts.iter().filter(|count| count.selected).map(|count| count.rows).sum()),
        progress: Progress::new(printer.is_table())?,
    };
    let imported = import_all(cursor, &mut importer).await;
    importer.progress.finish();
    for StatusCount { status, rows, .. } in counts.iter().filter(|count| !count.selected) {
        output::note(&format!("left out by --status: {rows} with the status {status:?}"));
    }
    importer.report.print(printer)?;
    imported.inspect_err(|_| {
        output::note("not all was sent. Run the same command again: it sends only what is missing")
    })?;
    importer.report.into_result()
}

async fn import_all(mut cursor: LegacyCursor, importer: &mut Importer) -> Result<(), Failure> {
    importer.progress.update(0, importer.report.selected);
    while let Some(rows) = cursor.next_page().await? {
        importer.import(rows).await?;
    }
    Ok(())
}

/// The cluster's id, and how long it remembers an idempotency key.
async fn describe_cluster(client: &Client) -> Result<(Uuid, Duration), Failure> {
    let cluster = cluster::read(client).await?;
    let id = cluster.cluster_id.context("the cluster has not formed yet").map_err(Failure::failed)?;
    Ok((
        id,
        cluster.store.map_or(DEFAULT_KEY_RETENTION, |store| Duration::from_secs(store.key_retention_seconds)),
    ))
}

fn open_journal(args: &Args, cluster: Uuid) -> Result<Journal, Failure> {
    let path = arg_parsers::optional_path(args.journal.as_deref())?.or_else(default_journal);
    let path =
        path.ok_or_else(|| Failure::Usage("HOME is not set: name a file with --journal".to_owned()))?;
    let journal = Journal::open(&path, cluster).with_context(|| format!("--journal {}", path.display()));
    let journal = journal.map_err(Failure::failed)?;
    output::note(&format!("the journal is {}: keep it for as long as the old database", path.display()));
    Ok(journal)
}

/// The same file in every working directory.
fn default_journal() -> Option<PathBuf> {
    let folder = |name| std::env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
    let state = folder("XDG_STATE_HOME").or_else(|| Some(folder("HOME")?.join(".local/state")))?;
    Some(state.join("message-hub/import.jsonl"))
}

fn print_counts(printer: Output, counts: &[StatusCount]) -> Result<(), Failure> {
    let row = |count: &StatusCount| {
        let selected = if count.selected { "yes" } else { "no" };
        vec![one_line(&count.status), count.rows.to_string(), selected.to_owned()]
    };
    let rows: Vec<_> = counts.iter().map(row).collect();
    printer.rows(&["STATUS", "ROWS", "SELECTED"], &rows, &json!({ "dry_run": true, "statuses": counts }))
}
