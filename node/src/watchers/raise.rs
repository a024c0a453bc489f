//! Raises formats that are too old to [serve](crate::serving) with, as soon as every member can read newer
//! ones. The raise is one entry of the control log, and any node may propose it any number of times. So a
//! node that dies here leaves nothing to repair.

use std::time::Duration;

use hub_core::control::State;
use hub_core::formats::Formats;
use hub_core::port::{Clock as _, Replicator as _, Submitted};
use hub_node_workers::lifecycle::{OnCancel, OnError, Stage, TaskKind};
use hub_raft::ControlGroup;
use tokio::sync::watch;
use tracing::{debug, warn};

use crate::context::NodeContext;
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
pub(crate) async fn start(context: &NodeContext, groups: &Groups, startup: &StartupServer) {
    if !groups.state.borrow().has_served_formats() {
        startup.report_waiting("waiting for the cluster to raise its formats");
        let raiser = FormatsRaiser {
            context: context.clone(),
            control: groups.control.clone(),
            state: groups.state.clone(),
        };
        context.tasks.spawn_once(TASK, |_| async move {
            raiser.run().await;
            Ok(())
        });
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
}

impl FormatsRaiser {
    /// Tries until the formats are raised, by this node or another.
    async fn run(self) {
        while !self.state.borrow().has_served_formats() {
            self.attempt().await;
            tokio::time::sleep(RETRY_BACKOFF).await;
        }
    }

    async fn attempt(&self) {
        // This node's copy may lack a rollback of a member, or an upgrade that an operator has finished.
        let deadline = self.context.clock.instant() + ATTEMPT_TIMEOUT;
        if let Err(error) = self.control.read_barrier(deadline).await {
            debug!(%error, "the formats cannot be raised without a leader");
            return;
        }
        let state = self.state.borrow().clone();

        // The state machine would refuse the command, too, but an old member could not even read it.
        if let Some(command) = state.pending_raise()
            && state.too_old_for(Formats::OLDEST_SERVED).next().is_none()
        {
            let proposal = Submitted { request: self.context.ids.request_id(), command };
            if let Err(error) = self.control.propose(proposal, deadline).await {
                warn!(%error, "the formats could not be raised yet");
            }
        }
    }
}
