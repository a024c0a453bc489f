//! `backup`: saves the state of a running cluster, checks a backup, and restores one into a folder.

use std::fmt::Display;
use std::fs::{self, File, OpenOptions};
use std::io::{self, IsTerminal as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use clap::Subcommand;
use hub_core::error::{Code, code};
use hub_core::message::Status;
use hub_node::backup::{
    DatabaseHistory, DatabasePosition, Decoder, Header, Restored, Summary, restore, restore_from_database,
    verify,
};
use hub_node::config::{ServeFlags, file_name};
use hub_node::database::url_of;
use hub_node::error::CodedError;
use hub_node_workers::clock::HubClock;
use message_hub_client::{Call, Download};
use serde_json::json;

use super::config;
use super::dev::ShutdownSignal;
use crate::Failure;
use crate::arg_parsers;
use crate::args::ClientArgs;
use crate::output::{self, Column, Output, optional};

/// Take, check and restore backups.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    command: Command,
    #[command(flatten)]
    client: ClientArgs,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Save the running cluster: services with their secrets, breakers, transactions, and the messages unless
    /// a database has them.
    ///
    /// The backup holds everything that was accepted before it began. `--timeout` limits how long the node
    /// may be silent, not the whole backup.
    Save {
        /// The new file; `-` writes to standard output. Keep it like a password: it holds signing secrets.
        #[arg(value_name = "FILE")]
        file: PathBuf,
        /// Replace the file if there is one.
        #[arg(long)]
        force: bool,
        /// Leave out the finished messages that nothing needs. Open messages, dead letters and idempotency
        /// keys stay.
        #[arg(long)]
        without_history: bool,
    },
    /// Check a whole backup, and show its content.
    Verify {
        /// The backup; `-` reads standard input.
        #[arg(value_name = "FILE")]
        file: PathBuf,
        /// Folder to unpack it in; needs as much space as the backup [default: the backup's folder]
        #[arg(long, value_name = "DIR")]
        scratch: Option<PathBuf>,
    },
    /// Make a new cluster of one node from a backup, or from its database. It calls no service before
    /// `cluster resume`.
    Restore {
        /// The backup; `-` reads standard input.
        #[arg(value_name = "FILE", required_unless_present = "from_database")]
        file: Option<PathBuf>,
        /// Use the copy of the control state in PostgreSQL instead of a backup, and fence the old nodes.
        /// Needs DATABASE_URL and the old SECRET_KEY, set as for `serve`.
        #[arg(long, conflicts_with = "file")]
        from_database: bool,
        /// The database has every write: it is the same server, or was its synchronous standby. Open sagas
        /// then continue, instead of being stuck. Never use this with a dump.
        #[arg(long, conflicts_with = "file")]
        no_lost_writes: bool,
        /// The node's data folder, empty or new.
        #[arg(long, value_name = "DIR")]
        data: PathBuf,
        /// With --from-database: the node's configuration file [default: message-hub.toml, if it exists]
        #[arg(long, value_name = "FILE", env = "MESSAGE_HUB_CONFIG", hide_env_values = true, value_parser = file_name())]
        config: Option<PathBuf>,
    },
}

const BACKUP_PATH: &str = "/api/v1/cluster/backup";

const SUMMARY: &[Column<Summary>] = &[
    ("taken", |summary| summary.header.at.to_string()),
    ("cluster", |summary| summary.header.cluster.to_string()),
    ("generation", |summary| summary.header.generation.to_string()),
    ("version", |summary| summary.header.hub.clone()),
    ("nodes", |summary| summary.nodes.to_string()),
    ("services", |summary| summary.services.to_string()),
    ("open transactions", |summary| summary.open_transactions.to_string()),
    ("open sagas", |summary| summary.open_sagas.to_string()),
    ("schedules", |summary| summary.schedules.to_string()),
    ("messages", |summary| optional(message_count(summary))),
    ("database", |summary| optional(summary.header.database.as_ref().map(|database| &database.id))),
    ("database time", |summary| optional(summary.header.database.as_ref().map(|database| database.at))),
    ("database log", |summary| optional(log_position(summary).map(|position| &position.wal))),
    ("database timeline", |summary| optional(log_position(summary).map(|position| position.timeline))),
];
const MESSAGES: &[Column<(Status, u64)>] =
    &[("STATUS", |(status, _)| status.to_string()), ("MESSAGES", |(_, count)| count.to_string())];

pub(crate) async fn run(args: Args) -> Result<(), Failure> {
    let output = args.client.output();
    match args.command {
        Command::Save { file, without_history, .. } if file == Path::new("-") => {
            if io::stdout().is_terminal() {
                let detail = "a backup is not for a terminal: name a file, or send the output to a program";
                return Err(Failure::Usage(detail.to_owned()));
            }
            let download = args.client.client()?.download(backup_call(without_history)).await?;
            copy_verified(download, &mut output::stdout()).await.map(drop)
        }
        Command::Save { file, force, without_history } => {
            let file = arg_parsers::expand_path(&file)?;
            let mut stop = ShutdownSignal::new()?;
            // If the work is dropped, the unfinished file is removed.
            tokio::select! {
                biased;
                saved = save(&args.client, backup_call(without_history), &file, force) => saved,
                () = stop.recv() => Err(Failure::failed(anyhow::anyhow!("stopped: nothing was saved"))),
            }
        }
        Command::Verify { file, scratch } => {
            let file = arg_parsers::expand_path(&file)?;
            let scratch = arg_parsers::optional_path(scratch.as_deref())?
                .unwrap_or_else(|| parent_dir(&file).to_owned());
            let summary = verify(&open(&file, &scratch)?, &scratch).await?;
            show(output, &summary)
        }
        Command::Restore { file: None, no_lost_writes, data, config, .. } => {
            let data = arg_parsers::expand_path(&data)?;
            let config = config::load(&ServeFlags { config, ..ServeFlags::default() })?.config;
            let url = config.postgres.url.as_ref().map(url_of).ok_or_else(|| {
                CodedError::new(code::CONFIG, "there is no database to restore from: set DATABASE_URL")
            })?;

            let history =
                if no_lost_writes { DatabaseHistory::Complete } else { DatabaseHistory::MayLackWrites };
            let restored = restore_from_database(url, &config, &data, history, &HubClock::default()).await?;
            print_restored(output, &restored, &restored.last_change, &data)
        }
        Command::Restore { file: Some(file), data, .. } => {
            let file = arg_parsers::expand_path(&file)?;
            let data = arg_parsers::expand_path(&data)?;
            let (header, restored) = restore(&open(&file, &data)?, &data).await?;
            print_restored(output, &restored, &header.at, &data)?;
            header.database.iter().for_each(print_database_position);
            Ok(())
        }
    }
}

fn backup_call(without_history: bool) -> Call {
    let query = if without_history { "?without_history=true" } else { "" };
    Call::get(format!("{BACKUP_PATH}{query}"))
}

async fn save(client: &ClientArgs, call: Call, file: &Path, force: bool) -> Result<(), Failure> {
    let new = AtomicFile::create(file, force)?;
    let download = client.client()?.download(call).await?;
    let (header, bytes) = new.write_and_commit(download).await?;
    output::note(&format!("saved {bytes} bytes, as of {}, to {}", header.at, file.display()));
    client.output().result(&json!({
        "file": file.to_string_lossy(),
        "bytes": bytes,
        "taken_at": header.at,
        "cluster_id": header.cluster.to_string(),
    }))
}

/// Opens a backup. One from standard input is first copied into `scratch`, since it is read twice.
fn open(file: &Path, scratch: &Path) -> Result<File, Failure> {
    if file != Path::new("-") {
        reject_directory(file)?;
        return File::open(file).map_err(|error| Failure::Usage(describe_open_error(file, &error)));
    }
    let spool = || {
        fs::create_dir_all(scratch)?;
        let path = scratch.join(format!(".backup.{}.part", std::process::id()));
        let mut copy = OpenOptions::new().read(true).write(true).create_new(true).mode(0o600).open(&path)?;
        // A file without a name disappears with this process, and the folder counts as empty.
        fs::remove_file(&path)?;
        io::copy(&mut io::stdin().lock(), &mut copy)?;
        Ok(copy)
    };
    spool().map_err(|error| io_failure(format!("cannot copy the backup into {}", scratch.display()), error))
}

/// Why a file cannot be opened. The cause is its name or its permissions, so this is wrong use, and no error
/// of a node's disk.
fn describe_open_error(file: &Path, error: &io::Error) -> String {
    if error.kind() == io::ErrorKind::NotFound {
        format!("there is no file {}", file.display())
    } else {
        format!("cannot read {}: {error}", file.display())
    }
}

fn reject_directory(name: &Path) -> Result<(), Failure> {
    if !name.is_dir() {
        return Ok(());
    }
    Err(Failure::Usage(format!("{} is a folder: name a file in it", name.display())))
}

fn io_failure(detail: String, error: io::Error) -> Failure {
    CodedError::new(Code::of_io(&error), detail).with_source(error).into()
}

fn parent_dir(file: &Path) -> &Path {
    file.parent().filter(|above| !above.as_os_str().is_empty()).unwrap_or_else(|| Path::new("."))
}

/// A file that gets its name once it is complete.
struct AtomicFile {
    path: PathBuf,
    temp_path: PathBuf,
    file: File,
    force: bool,
}

impl AtomicFile {
    fn create(name: &Path, force: bool) -> Result<Self, Failure> {
        reject_directory(name)?;
        if !force {
            Self::ensure_absent(name)?;
        }
        let mut temp_path = name.as_os_str().to_owned();
        temp_path.push(format!(".{}.part", std::process::id()));
        let temp_path = PathBuf::from(temp_path);
        let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&temp_path);
        let file = file.map_err(|error| Failure::Usage(format!("{}: {error}", temp_path.display())))?;
        Ok(Self { path: name.to_owned(), temp_path, file, force })
    }

    fn ensure_absent(name: &Path) -> Result<(), Failure> {
        if fs::symlink_metadata(name).is_err() {
            return Ok(());
        }
        Err(Failure::Usage(format!("{} already exists: name another file, or add --force", name.display())))
    }

    async fn write_and_commit(mut self, download: Download) -> Result<(Header, u64), Failure> {
        let copied = copy_verified(download, &mut self.file).await?;
        self.file.sync_all().map_err(Failure::failed)?;
        if self.force {
            fs::rename(&self.temp_path, &self.path).map_err(Failure::failed)?;
        } else {
            // Unlike a rename, this never replaces a file that was created in the meantime.
            fs::hard_link(&self.temp_path, &self.path).or_else(|error| match error.kind() {
                io::ErrorKind::AlreadyExists => Self::ensure_absent(&self.path),
                // Some file systems have no hard links.
                _ => fs::rename(&self.temp_path, &self.path).map_err(Failure::failed),
            })?;
        }
        let folder = parent_dir(&self.path);
        File::open(folder).and_then(|folder| folder.sync_all()).map_err(Failure::failed)?;
        Ok(copied)
    }
}

impl Drop for AtomicFile {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_file(&self.temp_path)
            && error.kind() != io::ErrorKind::NotFound
        {
            output::note(&format!("remove {}: {error}", self.temp_path.display()));
        }
    }
}

/// Writes the download, and checks its header and length on the way.
async fn copy_verified(mut download: Download, out: &mut impl io::Write) -> Result<(Header, u64), Failure> {
    let mut decoder = Decoder::default();
    let mut bytes = 0;
    while let Some(chunk) = download.next().await? {
        out.write_all(&chunk).map_err(Failure::failed)?;
        bytes += chunk.len() as u64;
        decoder.feed(&chunk);
        while decoder.next_item().map_err(Failure::failed)?.is_some() {}
    }
    out.flush().map_err(Failure::failed)?;
    Ok((decoder.finish().map_err(Failure::failed)?, bytes))
}

fn message_count(summary: &Summary) -> Option<u64> {
    Some(summary.messages.as_ref()?.iter().map(|(_, count)| count).sum())
}

/// The position of the database, if its log's position is known.
fn log_position(summary: &Summary) -> Option<&DatabasePosition> {
    summary.header.database.as_ref().filter(|database| !database.wal.is_empty())
}

fn show(output: Output, summary: &Summary) -> Result<(), Failure> {
    if output.is_table() {
        output::print_item(summary, SUMMARY)?;
        return output::print_list(summary.messages.as_deref().unwrap_or_default(), MESSAGES);
    }

    let Summary { header, services, nodes, open_transactions, open_sagas, schedules, messages } = summary;
    let counts = messages.as_ref().map(|counts| {
        counts
            .iter()
            .map(|(status, count)| (status.to_string(), json!(count)))
            .collect::<serde_json::Map<_, _>>()
    });
    let database = header.database.as_ref().map(|database| match database.wal.as_str() {
        "" => json!({ "id": database.id, "server": database.server, "at": database.at }),
        _ => json!(database),
    });
    let document = json!({
        "taken_at": header.at,
        "cluster_id": header.cluster.to_string(),
        "generation": header.generation,
        "version": header.hub,
        "nodes": nodes,
        "services": services,
        "open_transactions": open_transactions,
        "open_sagas": open_sagas,
        "schedules": schedules,
        "message_count": message_count(summary),
        "messages": counts,
        "database": database,
    });
    output.raw(&document.to_string().into())
}

fn print_restored(
    output: Output,
    restored: &Restored,
    as_of: &dyn Display,
    data: &Path,
) -> Result<(), Failure> {
    let Restored { cluster, node, open_transactions, stuck_sagas, .. } = restored;
    output::note(&format!(
        "restored the state of {as_of} as node {node} of the new cluster {cluster}\n\
         start it with `message-hub serve --data {}`: it takes messages, but calls no service before `message-hub cluster resume`",
        hub_types::shell::quote(&data.to_string_lossy()),
    ));
    if *open_transactions > 0 {
        output::note(&format!(
            "{open_transactions} transactions were open and stay paused: after `message-hub cluster resume`, start their \
             participants, then run `message-hub transactions resume`"
        ));
    }
    if *stuck_sagas > 0 {
        output::note(&format!(
            "stuck until you have checked the participants: {}; see `message-hub sagas list`. A retry sends finished \
             actions again, under new ids but with the same Idempotency-Key",
            hub_devtools::pluralize(*stuck_sagas, "open saga")
        ));
    }
    output.result(&json!({
        "cluster_id": cluster.to_string(),
        "node_id": node,
        "as_of": as_of.to_string(),
        "open_transactions": open_transactions,
        "stuck_sagas": stuck_sagas,
    }))
}

fn print_database_position(database: &DatabasePosition) {
    let position = match database.wal.as_str() {
        "" => "the server did not tell its log position".to_owned(),
        wal => format!("log position {wal}, timeline {}", database.timeline),
    };
    output::note(&format!(
        "the messages are in the database {}: restore it to {} or a little later ({position})",
        database.id, database.at,
    ));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wrong_name_is_no_disk_error() {
        let folder = tempfile::tempdir().unwrap();
        let refused = |file: &Path| open(file, folder.path()).unwrap_err().to_string();
        let missing = folder.path().join("hub.bakup");
        assert_eq!(refused(&missing), format!("there is no file {}", missing.display()));
        assert_eq!(
            refused(folder.path()),
            format!("{} is a folder: name a file in it", folder.path().display())
        );
    }
}
