//! `backup restore --from-database`: the copy of the control state in a database becomes a new cluster of one
//! node, and the old cluster is fenced.

use std::path::Path;
use std::time::Duration;

use hub_core::control::Machine;
use hub_core::error::code;
use hub_core::id::NodeId;
use hub_core::port::{Clock, CopySource, Group, StateMachine as _};
use hub_raft::{MemoryOptions, mark_at};
use hub_storage::ServerUrl;
use hub_storage::postgres::{StoredCopy, Takeover, TakeoverError};
use uuid::Uuid;

use super::restore::{NewCluster, Restored, ensure_empty, init_log};
use super::unpack::make_sole_member;
use crate::auth::copy_keys;
use crate::config::Config;
use crate::data_folder::DataFolder;
use crate::database::coded_error;
use crate::error::CodedError;
use crate::store_kind::StoreKind;

/// The copy can have some hundred megabytes.
pub(crate) const COPY_TIMEOUT: Duration = Duration::from_secs(600);

/// Whether a database has every write of the old cluster. Only an operator can know.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DatabaseHistory {
    /// It is the same server, or was its synchronous standby. Open sagas continue.
    Complete,
    /// It may be a dump, or a standby that lagged. Open sagas are stuck, because they may have gone on since.
    MayLackWrites,
}

impl From<TakeoverError> for CodedError {
    fn from(error: TakeoverError) -> Self {
        match error {
            TakeoverError::Setup(error) => coded_error(error),
            refusal => Self::new(code::NO_RESTORE_FROM_DATABASE, refusal.to_string()),
        }
    }
}

/// Restores the cluster whose copy the database has into `data`, which must be empty or not exist. `config`
/// has the keys. If this ends early, no node can start with the folder, and the restore can be repeated.
///
/// # Errors
/// The database or the key is not fit for it (`HUB-2040`), the folder is not empty, or the disk fails.
pub async fn restore_from_database(
    url: ServerUrl,
    config: &Config,
    data: &Path,
    history: DatabaseHistory,
    clock: &dyn Clock,
) -> Result<Restored, CodedError> {
    ensure_empty(data)?;
    let takeover = Takeover::new(url).map_err(coded_error)?;
    let copy = takeover.read(clock.instant() + COPY_TIMEOUT).await?;
    let old = decrypt_copy(&copy, config)?;

    let source = copy.header.source;
    let generation = source.generation + 1;
    let new = NewCluster::begin(data, generation, StoreKind::Database, Some(copy.database))?;
    let restore = new.params(old.state().clock);

    let (machine, node) = match history {
        DatabaseHistory::Complete => old.restored_without_loss(&restore),
        DatabaseHistory::MayLackWrites => old.restored(&restore),
    };
    let state = machine.state().clone();
    write_control(&new.folder, machine, node, source).await?;

    // The new node must not be able to start while the old ones still can.
    let claimed = CopySource { cluster: Uuid::from_u128(new.cluster), generation, ..source };
    takeover.claim(&copy, claimed, clock.instant() + COPY_TIMEOUT).await?;
    new.finish(node, &state)
}

/// Creates the group `control` with a state that comes from `source`, and with `node` as its only voter.
pub(crate) async fn write_control(
    folder: &DataFolder,
    state: Machine,
    node: NodeId,
    source: CopySource,
) -> Result<(), CodedError> {
    let dir = folder.path().join(Group::Control.into_str()).join("snapshot");
    let (mut machine, _view) = MemoryOptions { dir }.build::<Machine>()?;
    machine.change(|_| (state, ()));
    make_sole_member(&mut machine, &mark_at(source.term, source.revision), node).await?;
    init_log(folder, Group::Control, machine.applied(), node).await
}

/// Reads the copy with one of the keys in `config`.
pub(crate) fn decrypt_copy(copy: &StoredCopy, config: &Config) -> Result<Machine, CodedError> {
    let refused = |detail: &str| CodedError::new(code::NO_RESTORE_FROM_DATABASE, detail);

    let keys = copy_keys(config)?;
    let Some((key, root)) = keys.iter().find_map(|key| Some((key, key.decrypt(&copy.root)?))) else {
        return Err(refused(if keys.is_empty() {
            "the copy of the control state is encrypted: set the SECRET_KEY of the old cluster"
        } else {
            "the copy of the control state was encrypted with another key: set the SECRET_KEY of the old cluster, or its \
             CLUSTER_KEY if it had none"
        }));
    };

    let records: Option<Vec<_>> = copy.records.iter().map(|record| key.decrypt(record)).collect();
    let records = records.ok_or_else(|| refused("a record in the table control_records is damaged"))?;
    Machine::from_records(root, records).map_err(|error| {
        refused("the copy of the control state cannot be read: a newer version may have written it")
            .with_source(error)
    })
}
