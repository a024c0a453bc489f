//! The first start after a recovery removes the nodes that were left behind from the cluster, pauses
//! transactions, and makes the open sagas stuck.

use std::time::{Duration, Instant};

use hub_core::control::{Command, Refusal, Reply, SagaCommand, TransactionCommand};
use hub_core::error::code;
use hub_core::id::NodeId;
use hub_core::port::{Clock, ProposeError, Replicator, Submitted};
use hub_core::transaction::Pause;
use tracing::warn;

use crate::VERSION;
use crate::context::NodeContext;
use crate::data_folder::{DataFolder, IdentityWriter};
use crate::error::CodedError;
use crate::groups::Groups;
use crate::identity::{Identity, Recovery};

/// Time limit for the first election: a node that is the only voter leads within moments.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(30);

/// Refuses a folder whose recovery was interrupted.
///
/// # Errors
/// The recovery was interrupted (`HUB-2006`).
pub(crate) fn ensure_not_interrupted(folder: &DataFolder) -> Result<(), CodedError> {
    match folder.identity().and_then(|identity| identity.recovery) {
        Some(Recovery::Begun) => {
            let detail = "the recovery of this folder was not completed: run it again";
            Err(CodedError::new(code::DAMAGED, detail))
        }
        Some(Recovery::Restoring) => {
            let detail = "a backup was being restored into this folder, and a part of it is missing: empty the folder and \
                          restore again";
            Err(CodedError::new(code::DAMAGED, detail))
        }
        Some(Recovery::Rebuilt) | None => Ok(()),
    }
}

/// Removes all other members and stops transactions and sagas, if this is the first start after a recovery.
///
/// # Errors
/// The group did not start, or the disk failed. The next start tries again.
pub(crate) async fn finish(
    context: &NodeContext,
    groups: &Groups,
    identity: Identity,
    identity_writer: &IdentityWriter,
) -> Result<Identity, CodedError> {
    if identity.recovery != Some(Recovery::Rebuilt) {
        return Ok(identity);
    }
    let failed = |error: &dyn std::fmt::Display| {
        CodedError::new(code::INTERNAL, format!("the recovery could not be completed: {error}"))
    };
    let deadline = context.clock.instant() + ELECTION_TIMEOUT;
    groups.control.read_barrier(deadline).await.map_err(|error| failed(&error))?;
    let state = groups.view.view();
    let others: Vec<NodeId> =
        state.members.keys().copied().filter(|node| Some(*node) != identity.node).collect();
    for node in others {
        let removed = propose(context, groups, Command::Remove { node }, deadline).await;
        match removed.map_err(|error| failed(&error))? {
            Reply::Refused(Refusal::NoNode) => {}
            Reply::Refused(refusal) => return Err(failed(&refusal)),
            _ => warn!(%node, "the recovery leaves this node behind; it can only join as a new node"),
        }
    }
    raise_formats(context, groups, deadline).await.map_err(|error| failed(&error))?;
    pause_transactions(context, groups, deadline).await.map_err(|error| failed(&error))?;

    // This also records the time of the recovery.
    let mark_restored = Command::Saga(SagaCommand::MarkRestored);
    propose(context, groups, mark_restored, deadline).await.map_err(|error| failed(&error))?;
    if !state.sagas.open().is_empty() {
        warn!(
            "the open sagas are stuck until you have checked them: `message-hub sagas list --status stuck`"
        );
    }
    let identity = identity.recovered();
    identity_writer.save(&identity)?;
    Ok(identity)
}

/// Raises old formats ahead of the [usual time](crate::watchers::raise), because those before 0.4 cannot
/// record the recovery. This node is the only member by now, so only its own recorded version is in the way.
async fn raise_formats(
    context: &NodeContext,
    groups: &Groups,
    deadline: Instant,
) -> Result<(), ProposeError> {
    let state = groups.view.view();
    let Some((raise, member)) = state.pending_raise().zip(state.members.get(&groups.node)) else {
        return Ok(());
    };

    let admit = Command::Admit {
        node: Some(member.id),
        incarnation: member.incarnation,
        raft_addr: member.raft_addr.clone(),
        rest_url: member.rest_url.clone(),
        version: VERSION.into(),
    };
    for command in [admit, raise] {
        if let Reply::Refused(refusal) = propose(context, groups, command, deadline).await? {
            warn!(%refusal, "the formats are raised only after the recovery");
            break;
        }
    }
    Ok(())
}

/// Pauses transactions, even if none is open here: the lost nodes may have known others, whose participants
/// still hold locks. Once the participants run, an operator resumes transactions. The hub then asks the
/// participants of the open ones whether they know a decision that was lost.
async fn pause_transactions(
    context: &NodeContext,
    groups: &Groups,
    deadline: Instant,
) -> Result<(), ProposeError> {
    let pause = Command::Transaction(TransactionCommand::Pause { by: Pause::BY_RECOVERY.into() });
    propose(context, groups, pause, deadline).await?;
    warn!("transactions are paused: start their participants, then run `message-hub transactions resume`");
    Ok(())
}

async fn propose(
    context: &NodeContext,
    groups: &Groups,
    command: Command,
    deadline: Instant,
) -> Result<Reply, ProposeError> {
    let proposal = Submitted { request: context.ids.request_id(), command };
    Ok(groups.control.propose(proposal, deadline).await?.reply)
}
