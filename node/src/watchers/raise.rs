//! Raises formats that are too old to [serve](crate::serving) with, as soon as every member can read newer
//! ones. The raise is one entry of the control log, and any node may propose it any number of times. So a
//! node that dies here leaves nothing to repair.

use std::time::Duration;

use hub_core::control::{Formats, FormatsRaise, State};
use hub_core::error::code;
use hub_core::id::NodeId;
use hub_core::port::{Clock as _, Replicator as _, Submitted};
use hub_node_workers::lifecycle::{OnCancel, OnError, Stage, TaskKind};
use hub_raft::{ControlGroup, Peers};
use tokio::sync::watch;
use tracing::{debug, warn};

use crate::context::NodeContext;
use crate::error::CodedError;
use crate::groups::Groups;
use crate::startup_server::StartupServer;

const TASK: TaskKind =
    TaskKind { name: "raise", stage: Stage::Base, on_error: OnError::StopNode, on_cancel: OnCancel::Drop };

/// Time limit for one attempt.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);
/// The backoff between two attempts.
const RETRY_BACKOFF: Duration = Duration::from_millis(250);
/// How long the start waits for the raise. Then the node comes up unready, so that an operator can use it to
/// remove a member.
const START_TIMEOUT: Duration = Duration::from_secs(5);

/// Starts to raise the formats if they are too old, and waits a little for that.
pub(crate) async fn start(context: &NodeContext, groups: &Groups, peers: &Peers, startup: &StartupServer) {
    if !groups.state.borrow().has_served_formats() {
        startup.report_waiting("waiting for the cluster to raise its formats");
        let raiser = FormatsRaiser {
            context: context.clone(),
            control: groups.control.clone(),
            state: groups.state.clone(),
            peers: peers.clone(),
            me: groups.node,
        };
        context.tasks.spawn_once(TASK, |_| async move { Ok(raiser.run().await?) });
    }

    let _elapsed = tokio::time::timeout(START_TIMEOUT, context.serving.opened()).await;
    if let Some(check) = context.serving.check(&groups.state, groups.node) {
        warn!(reason = check.detail, "this node does not serve yet");
    }
}

struct FormatsRaiser {
    context: NodeContext,
    control: ControlGroup,
    state: watch::Receiver<State>,
    peers: Peers,
    me: NodeId,
}

impl FormatsRaiser {
    /// Tries until the formats are raised, by this node or another.
    async fn run(self) -> Result<(), CodedError> {
        while !self.state.borrow().has_served_formats() {
            self.attempt().await?;
            tokio::time::sleep(RETRY_BACKOFF).await;
        }
        Ok(())
    }

    async fn attempt(&self) -> Result<(), CodedError> {
        // This node's copy may lack a rollback of a member, or an upgrade that an operator has finished.
        let deadline = self.context.clock.instant() + ATTEMPT_TIMEOUT;
        if let Err(error) = self.control.read_barrier(deadline).await {
            debug!(%error, "the formats cannot be raised without a leader");
            return Ok(());
        }
        let state = self.state.borrow().clone();
        let Some(FormatsRaise { to, command }) = state.pending_raise() else { return Ok(()) };

        if to > Formats::OLDEST_SERVED {
            self.refuse_beside_last_release(&state).await?;
        }

        // The state machine would refuse the command, too, but an old member could not even read it.
        if state.too_old_for(to).next().is_none() {
            let proposal = Submitted { request: self.context.ids.request_id(), command };
            if let Err(error) = self.control.propose(proposal, deadline).await {
                warn!(%error, "the formats could not be raised yet");
            }
        }
        Ok(())
    }

    /// Ends a rolling upgrade at its first node, while the others still serve: no upgraded node would serve
    /// before the last one is upgraded. Only members that answer count. The recorded version of the others
    /// says nothing, because a stopped cluster may come back with this version on all nodes.
    async fn refuse_beside_last_release(&self, state: &State) -> Result<(), CodedError> {
        let others = state.members.keys().copied().filter(|node| *node != self.me).collect();
        let running = self.peers.probe_available(others).await;
        let last_release: Vec<String> = running
            .into_iter()
            .filter_map(|node| Some((node, self.peers.version(node)?)))
            .filter(|(_, version)| Formats::supported_by(version) == Formats::OLDEST_SERVED)
            .map(|(node, version)| format!("{node} ({version})"))
            .collect();
        if last_release.is_empty() {
            return Ok(());
        }

        let detail = format!(
            "the cluster still writes the formats of {}, and these nodes run the last release: {}",
            state.formats.min_version(),
            last_release.join(", ")
        );
        Err(CodedError::new(code::UNFINISHED_UPGRADE, detail))
    }
}
