//! `cluster recover`: turns the survivor of a lost majority, or of damage, into a cluster of one. No node may
//! run meanwhile.

pub(crate) mod first_start;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use hub_core::control::Machine;
use hub_core::error::code;
use hub_core::id::{MessageId, NodeId};
use hub_core::port::{AppliedMark, Group, StateMachine};
use hub_core::time::Timestamp;
use hub_raft::{MemoryOptions, OpenError, Rebuild, RecoveredLog};
use hub_storage::sqlite::{self, RepairReport};
use tokio::net::TcpStream;

use crate::data_folder::DataFolder;
use crate::error::CodedError;
use crate::store_kind::StoreKind;

/// How long a voter may take to answer.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

/// The result of a recovery.
#[derive(Clone, Debug)]
pub struct RecoveryReport {
    pub node: NodeId,
    /// The generation of the cluster after the recovery.
    pub generation: u64,
    /// Each group of the node.
    pub groups: Vec<(Group, GroupOutcome)>,
    /// Waiting messages whose records were damaged. They are due again, and may arrive a second time.
    pub renewed: Vec<MessageId>,
}

/// What to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Only report what can be recovered.
    Inspect,
    /// Make the node a cluster of one, unless another voter answers.
    Recover,
    /// Make it one even if others answer.
    Force,
}

/// The remains of a group.
#[derive(Clone, Debug)]
pub enum GroupOutcome {
    /// State and log up to an entry.
    Recovered(RecoveredLog),
    /// The state cannot be read: the group starts empty.
    Lost {
        damage: String,
        /// Where the old data is now, once it was moved.
        aside: Option<PathBuf>,
    },
}

impl RecoveryReport {
    fn has_lost_control(&self) -> bool {
        self.groups
            .iter()
            .any(|(group, found)| *group == Group::Control && matches!(found, GroupOutcome::Lost { .. }))
    }
}

/// Examines the folder and, if requested, makes its node the only one of a cluster of a new generation. If
/// interrupted, it must be run again: until then, the folder does not start.
///
/// # Errors
/// The folder is in use, belongs to no cluster, has less than its database, another voter answers, or the
/// disk fails.
pub async fn recover(data: &Path, now: Timestamp, action: Action) -> Result<RecoveryReport, CodedError> {
    let nothing = || CodedError::new(code::CONFIG, format!("{} holds no node of a cluster", data.display()));
    if !data.is_dir() {
        return Err(nothing());
    }
    let mut folder = DataFolder::open(data)?;
    let identity =
        folder.identity().filter(|identity| identity.cluster.is_some()).cloned().ok_or_else(nothing)?;
    // A partly restored backup has no id yet.
    let node = identity.node.ok_or_else(nothing)?;
    let begun = identity.recovering();
    folder.create_folders()?;
    let mut states = Vec::new();
    for group in begun.store.groups().iter().copied() {
        states.push((group, read_applied(&folder, group).await?));
    }
    let mut report =
        RecoveryReport { node, generation: begun.generation, groups: Vec::new(), renewed: Vec::new() };
    for (group, state) in &states {
        let found = inspect(&folder, *group, state).await?;
        if let (GroupOutcome::Recovered(_), StateHealth::Readable(state)) = (&found, state) {
            report.renewed.extend(&state.rebuilt);
        }
        report.groups.push((*group, found));
    }
    if action == Action::Inspect {
        return Ok(report);
    }
    if begun.store == StoreKind::Database && report.has_lost_control() {
        let detail = "the control state in this folder is lost, and a recovered node would serve without the services, \
                      access rules and revocations that its database has: restore from the database instead";
        return Err(CodedError::new(code::FOREIGN_CONTROL_STATE, detail));
    }
    if action == Action::Recover {
        ensure_no_voter_responds(&report).await?;
    }
    report.groups.clear();
    folder.save(begun.clone())?;
    for (group, state) in states {
        report.groups.push((group, salvage(&mut folder, group, state, node, now).await?));
    }
    folder.save(begun.rebuilt(report.has_lost_control()))?;
    Ok(report)
}

/// A voter that answers may be part of a majority that still works, or may be recovered separately. Two
/// clusters would then share one identity, and one would end the other when they meet.
async fn ensure_no_voter_responds(report: &RecoveryReport) -> Result<(), CodedError> {
    let kept = report.groups.iter().filter_map(|(_, found)| match found {
        GroupOutcome::Recovered(log) => Some(&log.voters),
        GroupOutcome::Lost { .. } => None,
    });
    let others: BTreeSet<_> = kept.flatten().filter(|(node, _)| **node != report.node).collect();
    let probes = others.into_iter().map(|(node, address)| async move {
        let connected = tokio::time::timeout(PROBE_TIMEOUT, TcpStream::connect(address.as_str())).await;
        matches!(connected, Ok(Ok(_))).then(|| format!("node {node} at {address}"))
    });
    let reachable: Vec<String> = futures::future::join_all(probes).await.into_iter().flatten().collect();
    if reachable.is_empty() {
        return Ok(());
    }
    let detail = format!("{} answers: a majority may still be there", reachable.join(", "));
    Err(CodedError::new(code::OTHERS_ANSWER, detail))
}

async fn inspect(folder: &DataFolder, group: Group, state: &StateHealth) -> Result<GroupOutcome, CodedError> {
    let damage = match state {
        StateHealth::Readable(state) => {
            let rebuild = rebuild(folder, group, state.applied.clone());
            let surveyed = tokio::task::spawn_blocking(move || rebuild.inspect()).await;
            match surveyed.map_err(|error| CodedError::new(code::INTERNAL, error.to_string()))? {
                Ok(log) => return Ok(GroupOutcome::Recovered(log)),
                Err(error @ OpenError::Damaged { .. }) => error.to_string(),
                Err(error) => return Err(error.into()),
            }
        }
        StateHealth::Damaged(damage) => damage.clone(),
    };
    Ok(GroupOutcome::Lost { damage, aside: None })
}

/// Rebuilds a group from its remains, or from nothing if those are inconsistent.
async fn salvage(
    folder: &mut DataFolder,
    group: Group,
    state: StateHealth,
    node: NodeId,
    now: Timestamp,
) -> Result<GroupOutcome, CodedError> {
    let damage = match state {
        StateHealth::Readable(state) => {
            if group == Group::Messages {
                sqlite::repair(&database_folder(folder), true).await?;
            }
            match rebuild(folder, group, state.applied).rebuild(node).await {
                Ok(log) => return Ok(GroupOutcome::Recovered(log)),
                Err(error @ OpenError::Damaged { .. }) => error.to_string(),
                Err(error) => return Err(error.into()),
            }
        }
        StateHealth::Damaged(damage) => damage,
    };
    if group == Group::Control
        && let Some(mut founding) = folder.identity().cloned()
    {
        // If the recovery is interrupted from here on, the next one finds an empty group and no damage.
        (founding.founder, founding.established) = (true, false);
        folder.save(founding)?;
    }
    let aside = Some(folder.set_group_aside(group.into_str(), now)?);
    rebuild(folder, group, AppliedMark::default()).rebuild(node).await?;
    Ok(GroupOutcome::Lost { damage, aside })
}

enum StateHealth {
    Readable(RepairReport),
    Damaged(String),
}

fn rebuild(folder: &DataFolder, group: Group, applied: AppliedMark) -> Rebuild {
    Rebuild { log_dir: folder.path().join(group.into_str()).join("log"), applied }
}

/// The folder of the message database.
fn database_folder(folder: &DataFolder) -> PathBuf {
    folder.path().join(Group::Messages.into_str()).join("db")
}

/// The state of a group: the last log entry that it includes, and what has to be repaired in it. Changes
/// nothing.
async fn read_applied(folder: &DataFolder, group: Group) -> Result<StateHealth, CodedError> {
    match group {
        Group::Control => {
            let dir = folder.path().join(group.into_str()).join("snapshot");
            match (MemoryOptions { dir }).build::<Machine>() {
                Ok((machine, _)) => Ok(StateHealth::Readable(RepairReport {
                    applied: machine.applied(),
                    rebuilt: Vec::new(),
                })),
                Err(error @ OpenError::Damaged { .. }) => Ok(StateHealth::Damaged(error.to_string())),
                Err(error) => Err(error.into()),
            }
        }
        Group::Messages => match sqlite::repair(&database_folder(folder), false).await {
            Ok(found) => Ok(StateHealth::Readable(found)),
            Err(sqlite::DbError::Corrupt(damage)) => Ok(StateHealth::Damaged(damage)),
            Err(fault) => Err(fault.into()),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::identity::Identity;

    #[tokio::test]
    async fn a_lost_control_state_does_not_replace_that_of_the_database() {
        let data = tempfile::tempdir().unwrap();
        let member = Identity::joiner(1, StoreKind::Database).admitted(7, NodeId(1), 1).established();
        DataFolder::open(data.path()).unwrap().save(member.clone()).unwrap();
        let snapshots = data.path().join("control/snapshot");
        std::fs::create_dir_all(&snapshots).unwrap();
        std::fs::write(snapshots.join("state.snapshot"), "damaged").unwrap();
        assert!(recover(data.path(), Timestamp::EPOCH, Action::Inspect).await.unwrap().has_lost_control());

        let refusal = recover(data.path(), Timestamp::EPOCH, Action::Force).await.err().unwrap();

        assert_eq!(refusal.code, code::FOREIGN_CONTROL_STATE);
        assert_eq!(DataFolder::open(data.path()).unwrap().identity(), Some(&member));
    }

    #[tokio::test]
    async fn an_interrupted_recovery_of_a_lost_group_founds_it_again() {
        let data = tempfile::tempdir().unwrap();
        let mut folder = DataFolder::open(data.path()).unwrap();
        let member = Identity::joiner(1, StoreKind::Embedded).admitted(7, NodeId(1), 1).established();
        folder.save(member.recovering()).unwrap();
        folder.create_folders().unwrap();
        let damaged = StateHealth::Damaged("unreadable".to_owned());
        salvage(&mut folder, Group::Control, damaged, NodeId(1), Timestamp::EPOCH).await.unwrap();
        drop(folder);
        recover(data.path(), Timestamp::EPOCH, Action::Recover).await.unwrap();
        let folder = DataFolder::open(data.path()).unwrap();
        let recovered = folder.identity().unwrap();
        assert!(recovered.founder && !recovered.established, "{recovered:?}");
    }
}
