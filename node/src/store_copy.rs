//! `store copy`: moves the messages of a stopped node from its folder into a database, and the node with
//! them.
//!
//! The copy can be interrupted at any moment. First the rows are copied, in parts from which the next run
//! continues. Then the folder records in which database its messages are, and no longer starts on its own.
//! Then the database admits hubs. Then the old data is set aside. Between the first and the third step
//! neither side starts, and running the same command again continues. Even when everything is done, it finds
//! the damaged messages again, because a run that died may not have named them.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use hub_core::error::code;
use hub_core::id::{MessageId, NodeId};
use hub_core::port::{Clock, Group};
use hub_core::time::Timestamp;
use hub_node_workers::clock::HubClock;
use hub_raft::{Rebuild, RecoveredLog};
use hub_storage::copy::{self, CopyProgress, Origin, SourceTotals};
use hub_storage::postgres::{DestinationState, Import, ImportError};
use hub_storage::sqlite::Export;
use secrecy::SecretString;
use uuid::Uuid;

use crate::data_folder::DataFolder;
use crate::database;
use crate::error::CodedError;
use crate::identity::Identity;
use crate::recover::first_start;
use crate::store_kind::StoreKind;

/// The source and the target of a copy.
#[derive(Clone, Debug)]
pub struct Options {
    /// The node's data folder.
    pub data: PathBuf,
    /// The database.
    pub url: SecretString,
    /// Whether to discard the remains of an unfinished copy in the database.
    pub start_over: bool,
}

/// The plan of a copy.
#[derive(Clone, Debug)]
pub struct Plan {
    /// What would be copied.
    pub origin: Origin,
    /// How much there is to copy; `None` once the old data is set aside.
    pub totals: Option<SourceTotals>,
    /// The part of it that the database already holds.
    pub target_state: DestinationState,
}

/// The result of a copy.
#[derive(Clone, Debug)]
pub struct CopyReport {
    /// The store that was copied.
    pub origin: Origin,
    /// How much.
    pub done: CopyProgress,
    /// Whether everything was there already: at most the last steps were missing.
    pub already_copied: bool,
    /// Where the old data is now, if this run moved it.
    pub aside: Option<PathBuf>,
    /// The messages that were left out because they are damaged.
    pub damaged: Vec<MessageId>,
}

/// A folder from which messages can be copied, and its content.
struct Source {
    folder: DataFolder,
    identity: Identity,
    origin: Origin,
    /// `None` once the old data is set aside.
    export: Option<Export>,
}

/// Examines both sides, and changes nothing.
///
/// # Errors
/// The copy cannot begin because of the source (`HUB-2028`) or the database (`HUB-2029`), or for the same
/// reasons as a start of the node.
pub async fn inspect(options: &Options, clock: &dyn Clock) -> Result<Plan, CodedError> {
    let source = Source::open(&options.data).await?;
    let target_state = Import::inspect(&options.url, source.origin, clock).await.map_err(import_error)?;
    source.check(target_state, options.start_over)?;
    Ok(Plan { origin: source.origin, totals: source.export.map(|export| export.totals()), target_state })
}

/// Copies everything that is still missing, then hands the messages over to the database. Reports its
/// progress to `on_progress`.
///
/// # Errors
/// As [`inspect`]; or it was interrupted (`HUB-2031`), and continues when it is run again.
pub async fn run(
    options: &Options,
    clock: Arc<HubClock>,
    wall: Timestamp,
    mut on_progress: impl FnMut(&CopyProgress, &SourceTotals) + Send,
) -> Result<CopyReport, CodedError> {
    let mut source = Source::open(&options.data).await?;
    let destination = Import::inspect(&options.url, source.origin, &*clock).await.map_err(import_error)?;
    source.check(destination, options.start_over)?;
    let Some(mut export) = source.export.take() else {
        let done = match destination {
            DestinationState::Finished(done) => done,
            other => return Err(import_error(ImportError::Refused(other))),
        };
        let damaged = match old_data(source.folder.path()) {
            Some(old) => damaged_in(&old, done).await,
            None => Vec::new(),
        };
        return Ok(CopyReport { origin: source.origin, done, already_copied: true, aside: None, damaged });
    };
    // The copied times are in the cluster's time, which may be ahead of the date.
    clock.advance_to(export.clock());
    let begun = Import::begin(&options.url, source.origin, clock, options.start_over).await;
    let (mut import, destination) = begun.map_err(import_error)?;
    let already_copied = matches!(destination, DestinationState::Finished(_));
    let done = if already_copied {
        find_damaged(&mut export, import.progress()).await;
        import.progress()
    } else {
        let totals = export.totals();
        copy::run(&mut export, &mut import, |done| on_progress(done, &totals)).await.map_err(copy_error)?
    };
    let damaged = export.damaged();
    export.close().await?;
    if !already_copied {
        // After a finished copy, the node may have gone on with another database.
        source.folder.database_pin().remember(Uuid::from_u128(import.database()))?;
    }
    source.folder.save(source.identity.moved(source.origin.entry))?;
    import.finish().await.map_err(import_error)?;
    let aside = source.folder.set_group_aside(Group::Messages.into_str(), wall)?;
    Ok(CopyReport { origin: source.origin, done, already_copied, aside: Some(aside), damaged })
}

impl Source {
    async fn open(data: &Path) -> Result<Self, CodedError> {
        let nothing =
            || CodedError::new(code::COPY_SOURCE, format!("{} holds no node of a cluster", data.display()));
        if !data.is_dir() {
            return Err(nothing());
        }
        let folder = DataFolder::open(data)?;
        first_start::ensure_not_interrupted(&folder)?;
        let identity = folder.identity().cloned().ok_or_else(nothing)?;
        let (Some(cluster), Some(node)) = (identity.cluster, identity.node) else { return Err(nothing()) };
        let origin = |entry| Origin { cluster, node: node.0, entry };
        match (identity.store, identity.copied) {
            (StoreKind::Database, None) => {
                let detail = format!("the node in {} keeps its messages in a database", data.display());
                return Err(CodedError::new(code::COPY_SOURCE, detail));
            }
            (StoreKind::Database, Some(entry)) if !folder.has_group(Group::Messages) => {
                return Ok(Self { origin: origin(entry), folder, identity, export: None });
            }
            _ => folder.create_folders()?,
        }
        let dir = folder.path().join(Group::Messages.into_str());
        let export = Export::open(&dir.join("db")).await?;
        let rebuild = Rebuild { log_dir: dir.join("log"), applied: export.applied().clone() };
        let surveyed = tokio::task::spawn_blocking(move || rebuild.inspect()).await;
        let log = surveyed.map_err(|error| CodedError::new(code::INTERNAL, error.to_string()))??;
        ensure_complete(&log, node, export.applied().index)?;
        Ok(Self { origin: origin(export.applied().index), folder, identity, export: Some(export) })
    }

    /// Messages that were handed over to one database must not go to another: both would deliver them.
    fn check(&self, destination: DestinationState, start_over: bool) -> Result<(), CodedError> {
        match destination {
            DestinationState::Occupied | DestinationState::FinishedOther(_) => {
                return Err(import_error(ImportError::Refused(destination)));
            }
            DestinationState::Outdated(_) | DestinationState::Foreign(_) if !start_over => {
                return Err(import_error(ImportError::Refused(destination)));
            }
            _ => {}
        }
        let has_copy = matches!(destination, DestinationState::Partial(_) | DestinationState::Finished(_));
        if self.identity.copied.is_none() || has_copy || (start_over && self.export.is_some()) {
            return Ok(());
        }
        let first = if self.export.is_some() {
            ""
        } else {
            "move `messages` back out of set-aside-… in the folder and "
        };
        let detail = format!(
            "the messages of {} were copied into another database; if that one is lost and no node ever worked with \
             it, {first}repeat this with --start-over",
            self.folder.path().display()
        );
        Err(CodedError::new(code::COPY_SOURCE, detail))
    }
}

/// Finds the damaged messages that a finished copy has left out. Nothing else needs the old data any more, so
/// the command goes on if it cannot be read.
async fn find_damaged(export: &mut Export, done: CopyProgress) {
    if let Err(error) = export.intact_totals(done).await {
        tracing::warn!(%error, "the old data cannot be read: more messages may have been left out");
    }
}

/// The same for data that was set aside.
async fn damaged_in(old: &Path, done: CopyProgress) -> Vec<MessageId> {
    match Export::open(old).await {
        Ok(mut export) => {
            find_damaged(&mut export, done).await;
            export.damaged()
        }
        Err(error) => {
            tracing::warn!(%error, "the old data cannot be read: messages may have been left out");
            Vec::new()
        }
    }
}

/// The newest message database that was set aside in the folder.
fn old_data(folder: &Path) -> Option<PathBuf> {
    let entries = fs::read_dir(folder).ok()?.flatten();
    let aside = entries.filter(|entry| entry.file_name().to_string_lossy().starts_with("set-aside-"));
    let old = aside.map(|entry| entry.path().join(Group::Messages.into_str()).join("db"));
    old.filter(|old| old.is_dir()).max()
}

/// Only a node that is the sole voter certainly has everything that was accepted, and only applied entries
/// can be copied.
fn ensure_complete(log: &RecoveredLog, node: NodeId, applied: u64) -> Result<(), CodedError> {
    if let Some(lost) = &log.lost {
        return Err(CodedError::new(code::DAMAGED, format!("the log of the messages is damaged: {lost}")));
    }
    let voters: BTreeSet<NodeId> = log.voters.keys().copied().collect();
    let names = || voters.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
    let detail = if !voters.contains(&node) {
        format!("node {node} does not vote in its cluster, only {}: copy from there", names())
    } else if voters.len() > 1 {
        format!(
            "the voters of the cluster are {}: another one may hold messages that node {node} does not have yet. Start \
             the nodes, remove the others (`message-hub cluster remove ID`), wait until `message-hub cluster status` \
             shows node {node} as the only voter, stop it and copy. The others come back with `serve --rejoin`",
            names()
        )
    } else if log.last_index > applied {
        format!(
            "the log of node {node} reaches entry {}, but its database only {applied}: start the node once without \
             a database, stop it with SIGTERM when it is ready, then copy",
            log.last_index
        )
    } else {
        return Ok(());
    };
    Err(CodedError::new(code::COPY_SOURCE, detail))
}

fn import_error(error: ImportError) -> CodedError {
    let code = match &error {
        ImportError::Setup(_) => code::DATABASE_SILENT,
        ImportError::Refused(_) | ImportError::InUse(_) | ImportError::Mismatch(_) => code::COPY_TARGET,
        ImportError::Interrupted(_) => code::COPY_INTERRUPTED,
    };
    match error {
        ImportError::Setup(error) => database::coded_error(error),
        other => CodedError::new(code, other.to_string()),
    }
}

fn copy_error(error: copy::Error) -> CodedError {
    match error {
        copy::Error::Source(fault) => fault.into(),
        copy::Error::Target(error) => import_error(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn log(voters: &[u64], last_index: u64, lost: Option<&str>) -> RecoveredLog {
        let voters = voters.iter().map(|id| (NodeId(*id), String::new())).collect();
        RecoveredLog { voters, last_index, lost: lost.map(str::to_owned) }
    }

    #[test]
    fn only_the_whole_state_of_a_lone_voter_is_copied() {
        ensure_complete(&log(&[4], 9, None), NodeId(4), 9).unwrap();
        let refused = |log: &RecoveredLog, applied| ensure_complete(log, NodeId(4), applied).unwrap_err();
        let others = refused(&log(&[1, 4], 9, None), 9);
        assert!(others.code == code::COPY_SOURCE && others.detail.contains("cluster remove"), "{others}");
        let removed = refused(&log(&[1, 2], 9, None), 9);
        assert!(removed.detail.contains("does not vote"), "{removed}");
        let behind = refused(&log(&[4], 10, None), 9);
        assert!(behind.detail.contains("start the node once"), "{behind}");
        assert_eq!(refused(&log(&[4], 9, Some("a hole")), 9).code, code::DAMAGED);
    }
}
