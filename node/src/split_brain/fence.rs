//! Detects a founder that should have joined another cluster. A node that started empty while no other node
//! could invite it founds its own cluster. When the cluster that expects it calls, the node accepts no more
//! writes and reports why. It deletes nothing.

use std::sync::Arc;

use hub_core::id::NodeId;
use hub_core::parse::value;
use hub_node_workers::lifecycle::{OnCancel, OnError, Stage, TaskKind};
use hub_raft::{Invitation, Transport};
use tokio::sync::watch;
use tracing::error;

use crate::context::NodeContext;
use crate::groups::Groups;
use crate::identity::Identity;

const TASK: TaskKind =
    TaskKind { name: "claim", stage: Stage::Base, on_error: OnError::StopNode, on_cancel: OnCancel::Drop };

/// Why this node accepts no writes, once another cluster has claimed its place.
pub(crate) type FenceReason = watch::Receiver<Option<Arc<str>>>;

pub(crate) fn watch(
    context: &NodeContext,
    transport: &Transport,
    groups: &Groups,
    identity: &Identity,
) -> FenceReason {
    let (fence, fenced) = watch::channel(None);
    if !identity.founder {
        return fenced;
    }
    let mut invitations = transport.invitations();
    let me = transport.node();
    let control = groups.control.clone();
    let messages = groups.messages.group.clone();
    let name = context.config.raft.cluster_name.clone().unwrap_or_default();
    context.tasks.spawn_once(TASK, |_| async move {
        while invitations.changed().await.is_ok() {
            let invitation = invitations.borrow_and_update().clone();
            // If other nodes have joined this one, it is a cluster in its own right, at an address that was
            // used before.
            let alone = control.status().voters == [me];
            let Some(invitation) = invitation.filter(|found| alone && value(&found.name) == name) else {
                continue;
            };
            control.close();
            if let Some(messages) = &messages {
                messages.close();
            }
            let reason: Arc<str> = reason(&invitation).into();
            if fence.send_replace(Some(Arc::clone(&reason))) != Some(Arc::clone(&reason)) {
                error!(%reason, "this node accepts no more writes");
            }
        }
        Ok(())
    });
    fenced
}

fn reason(invitation: &Invitation) -> String {
    let Invitation { node: NodeId(node), peers, .. } = invitation;
    let peers: Vec<&str> = peers.iter().map(String::as_str).collect();
    format!(
        "this node has founded a cluster of its own, and another cluster ({}) expects its node {node} here: \
         stop this node and start it with an empty folder, so that it joins; what it accepted on its own stays in the old folder",
        peers.join(", ")
    )
}
