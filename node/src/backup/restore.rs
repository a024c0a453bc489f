//! `backup restore`: a backup becomes a new cluster of one node, in a folder of its own.

use std::fs::File;
use std::path::Path;

use hub_core::control::RestoreParams;
use hub_core::error::{Code, code};
use hub_core::id::NodeId;
use hub_core::port::{AppliedMark, Group, IdSource as _};
use hub_node_workers::ids::Ids;
use hub_raft::Rebuild;
use uuid::Uuid;

use super::file::check;
use super::format::Header;
use super::unpack::unpack;
use crate::data_folder::{DataFolder, first_entry};
use crate::error::CodedError;
use crate::identity::Identity;
use crate::store_kind::StoreKind;

/// The result of a restore.
#[derive(Clone, Debug)]
pub struct Restored {
    /// The backup's description.
    pub header: Header,
    /// The new cluster.
    pub cluster: Uuid,
    /// Its node.
    pub node: NodeId,
    /// Transactions that were open. They are paused.
    pub open_transactions: u64,
    /// Sagas that were open. They are stuck.
    pub open_sagas: usize,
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
pub async fn restore(backup: &File, data: &Path) -> Result<Restored, CodedError> {
    let header = check(backup)?;
    ensure_empty(data)?;
    let mut folder = DataFolder::open(data)?;
    let cluster = random();
    let incarnation = random();
    let store = if header.database.is_some() { StoreKind::Database } else { StoreKind::Embedded };
    let identity = Identity::restoring(incarnation, cluster, header.generation + 1, store);
    // From here on the folder is known to be unfinished.
    folder.save(identity.clone())?;
    folder.create_folders()?;
    if let Some(database) = &header.database {
        folder.database_pin().remember(database.id)?;
    }
    let mut unpacked = unpack(backup, folder.path())?;
    let restore = RestoreParams { cluster, incarnation, backup_at: header.cluster_time() };
    let (state, applied, node) = unpacked.open_control(folder.path(), Some(&restore)).await?;
    init_log(&folder, Group::Control, applied, node).await?;
    if let Some((_, applied)) = unpacked.open_messages(folder.path(), &state, Some(node)).await? {
        init_log(&folder, Group::Messages, applied, node).await?;
    }
    folder.save(identity.restored(node))?;
    let open_transactions = state.transactions.open();
    Ok(Restored {
        header,
        cluster: Uuid::from_u128(cluster),
        node,
        open_transactions,
        open_sagas: state.sagas.open().len(),
    })
}

/// Begins a log that continues where the state ends, with one voter.
async fn init_log(
    folder: &DataFolder,
    group: Group,
    applied: AppliedMark,
    node: NodeId,
) -> Result<(), CodedError> {
    let log_dir = folder.path().join(group.as_str()).join("log");
    Rebuild { log_dir, applied }.rebuild(node).await?;
    Ok(())
}

fn ensure_empty(data: &Path) -> Result<(), CodedError> {
    let failed = |error: std::io::Error| {
        CodedError::new(Code::of_io(&error), format!("cannot read {}", data.display())).with_source(error)
    };
    match first_entry(data).map_err(failed)? {
        None => Ok(()),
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
