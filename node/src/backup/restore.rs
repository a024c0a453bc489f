//! `backup restore`: a backup becomes a new cluster of one node, in a folder of its own.

use std::fs::File;
use std::path::Path;

use hub_core::control::{RestoreParams, State};
use hub_core::error::{Code, code};
use hub_core::id::NodeId;
use hub_core::port::{AppliedMark, Group, IdSource as _};
use hub_core::time::Timestamp;
use hub_node_workers::ids::Ids;
use hub_raft::Rebuild;
use uuid::Uuid;

use super::file::check;
use super::format::Header;
use super::unpack::unpack;
use crate::data_folder::{DataFolder, first_entry, has_only_failed_start};
use crate::error::CodedError;
use crate::identity::Identity;
use crate::store_kind::StoreKind;

/// The result of a restore.
#[derive(Clone, Debug)]
pub struct Restored {
    pub cluster: Uuid,
    pub node: NodeId,
    /// The time of the last change that its state has.
    pub last_change: Timestamp,
    /// Transactions that were open. They are paused.
    pub open_transactions: u64,
    /// The open sagas that are stuck.
    pub stuck_sagas: usize,
}

/// Restores the backup into `data`, which must be empty or not exist. If this ends early, no node can start
/// with the folder.
///
/// The new cluster has its own id, and its state names none of the old nodes. So neither cluster mistakes the
/// other for itself, and the new one calls no old node. Its generation is higher than the old one, so that it
/// replaces the copies that the old cluster wrote to a database.
///
/// # Errors
/// The backup is incomplete, the folder is not empty, or the disk fails.
pub async fn restore(backup: &File, data: &Path) -> Result<(Header, Restored), CodedError> {
    let header = check(backup)?;
    ensure_empty(data)?;
    let store = if header.database.is_some() { StoreKind::Database } else { StoreKind::Embedded };
    let database = header.database.as_ref().map(|database| database.id);
    let new = NewCluster::begin(data, header.generation + 1, store, database)?;
    let folder = &new.folder;

    let mut unpacked = unpack(backup, folder.path())?;
    let restore = new.params(header.cluster_time());
    let (state, applied, node) = unpacked.open_control(folder.path(), Some(&restore)).await?;
    init_log(folder, Group::Control, applied, node).await?;
    if let Some((_, applied)) = unpacked.open_messages(folder.path(), &state, Some(node)).await? {
        init_log(folder, Group::Messages, applied, node).await?;
    }

    Ok((header, new.finish(node, &state)?))
}

/// The folder of a restore, until a node may start with it.
pub(super) struct NewCluster {
    pub(super) folder: DataFolder,
    pub(super) cluster: u128,
    incarnation: u128,
    identity: Identity,
}

impl NewCluster {
    /// Marks the folder as unfinished. `database` is the id of the one that has the messages.
    pub(super) fn begin(
        data: &Path,
        generation: u64,
        store: StoreKind,
        database: Option<Uuid>,
    ) -> Result<Self, CodedError> {
        let mut folder = DataFolder::open(data)?;
        let (cluster, incarnation) = (random(), random());
        let identity = Identity::restoring(incarnation, cluster, generation, store);
        folder.save(identity.clone())?;

        folder.create_folders()?;
        if let Some(database) = database {
            folder.database_pin().remember(database)?;
        }
        Ok(Self { folder, cluster, incarnation, identity })
    }

    pub(super) const fn params(&self, backup_at: Timestamp) -> RestoreParams {
        RestoreParams { cluster: self.cluster, incarnation: self.incarnation, backup_at }
    }

    pub(super) fn finish(mut self, node: NodeId, state: &State) -> Result<Restored, CodedError> {
        self.folder.save(self.identity.restored(node))?;
        Ok(Restored {
            cluster: Uuid::from_u128(self.cluster),
            node,
            last_change: state.clock,
            open_transactions: state.transactions.open(),
            stuck_sagas: state.sagas.open().values().filter(|saga| saga.stuck_reason().is_some()).count(),
        })
    }
}

/// Begins a log that continues where the state ends, with one voter.
pub(super) async fn init_log(
    folder: &DataFolder,
    group: Group,
    applied: AppliedMark,
    node: NodeId,
) -> Result<(), CodedError> {
    let log_dir = folder.path().join(group.into_str()).join("log");
    Rebuild { log_dir, applied }.rebuild(node).await?;
    Ok(())
}

pub(super) fn ensure_empty(data: &Path) -> Result<(), CodedError> {
    let failed = |error: std::io::Error| {
        CodedError::new(Code::of_io(&error), format!("cannot read {}", data.display())).with_source(error)
    };
    match first_entry(data).map_err(failed)? {
        None => Ok(()),
        Some(_) if has_only_failed_start(data).map_err(failed)? => Ok(()),
        Some(name) if name == "identity.json" => {
            let detail = format!("{} already belongs to a node", data.display());
            Err(CodedError::new(code::FOLDER_NOT_EMPTY, detail))
        }
        Some(name) => {
            let detail = format!("{} is not empty: it holds {}", data.display(), name.display());
            Err(CodedError::new(code::FOLDER_NOT_EMPTY, detail))
        }
    }
}

fn random() -> u128 {
    let mut bytes = [0; 16];
    Ids::new().fill_secret(&mut bytes);
    u128::from_be_bytes(bytes)
}
