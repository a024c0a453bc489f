//! Admits nodes on the leader of `control`; other nodes forward the request to it.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use async_trait::async_trait;
use hub_core::control::{Command, Machine, Refusal, Reply, State};
use hub_core::id::{NodeId, RequestId};
use hub_core::port::{ProposeError, Replicator, Submitted};
use openraft::errors::{ClientWriteError, RaftError};
use uuid::Uuid;

use super::join::{id_from_bytes, id_to_bytes};
use crate::group::Group;
use crate::network::JoinService;
use crate::proto as pb;
use crate::proto::join_refused::Reason;
use crate::state_machine::{MemoryState, View};
use crate::type_config::{C, NodeAddr};

/// The group that stores members, services and settings.
pub type ControlGroup = Group<MemoryState<Machine>>;

/// Maximum number of times a request is forwarded.
const MAX_HOPS: u32 = 2;
/// Time limit for handling a request.
const JOIN_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) struct JoinHandler {
    pub(super) control: ControlGroup,
    pub(super) view: View<Machine>,
    /// Whether a database stores the messages; then there is no group `messages`.
    pub(super) database: bool,
    /// The database's id, once this node has reached it.
    pub(super) database_id: Arc<OnceLock<u128>>,
}

fn rejection(reason: Reason, detail: impl Into<String>) -> pb::JoinReply {
    let refused = pb::JoinRefused { reason: reason.into(), detail: detail.into() };
    pb::JoinReply { result: Some(pb::join_reply::Result::Refused(refused)) }
}

#[async_trait]
impl JoinService for JoinHandler {
    async fn join(&self, mut request: pb::JoinRequest) -> pb::JoinReply {
        let transport = &self.control.core.transport;
        let cluster = id_from_bytes(&request.cluster);
        if cluster != 0 && cluster != transport.cluster() {
            return rejection(Reason::OtherCluster, "");
        }
        self.record_address(&request);
        let other =
            |own: &u128| !request.database_id.is_empty() && id_from_bytes(&request.database_id) != *own;
        if request.database != self.database || self.database_id.get().is_some_and(other) {
            return rejection(Reason::OtherStore, "");
        }
        if self.control.core.leading().is_some() {
            return self.admit(request).await;
        }
        let leader = self.control.core.leadership.borrow().leader;
        // The node that asks has only just started, so it cannot be the leader, whatever this node remembers.
        let cannot = |leader: NodeId| leader == transport.node() || leader.0 == request.node;
        let Some(leader) = leader.filter(|leader| !cannot(*leader) && request.hops < MAX_HOPS) else {
            return rejection(Reason::NoLeader, "no leader of control is known");
        };
        request.hops += 1;
        let limit = Duration::from_millis(request.timeout_ms.into()).min(JOIN_TIMEOUT);
        let client = transport.inner.client(leader);
        match tokio::time::timeout(limit, client.join(request)).await {
            Ok(Ok(reply)) => reply,
            Ok(Err(status)) => rejection(Reason::Unknown, status.message()),
            Err(_) => rejection(Reason::Unknown, "the leader did not answer in time"),
        }
    }
}

impl JoinHandler {
    /// Records a member's new address at once, even without a leader that could store it. After all nodes
    /// have moved, there is no leader until they find each other.
    fn record_address(&self, request: &pb::JoinRequest) {
        let node = NodeId(request.node);
        let is_member = self
            .view
            .view()
            .members
            .get(&node)
            .is_some_and(|member| member.incarnation == id_from_bytes(&request.incarnation));
        if is_member && node != self.control.core.transport.node() {
            self.control.core.transport.record_verified_address(node, &request.raft_addr);
        }
    }

    /// On the leader: assigns the node its id or records its new address, and adds it as a learner.
    async fn admit(&self, request: pb::JoinRequest) -> pb::JoinReply {
        let core = &self.control.core;
        let limit = Duration::from_millis(request.timeout_ms.into()).min(JOIN_TIMEOUT);
        let deadline = core.clock.instant() + limit;
        let command = Command::Admit {
            node: Some(NodeId(request.node)).filter(|node| node.0 != 0),
            incarnation: id_from_bytes(&request.incarnation),
            raft_addr: request.raft_addr.clone().into(),
            rest_url: request.rest_url.into(),
            version: request.version.into(),
        };
        // Admitting is an upsert by incarnation, so repeats need no deduplication.
        let proposal = Submitted { request: RequestId(Uuid::nil()), command };
        let (index, node) = match self.control.propose(proposal, deadline).await {
            Ok(done) => match done.reply {
                Reply::Admitted(node) => (done.index, node),
                Reply::Refused(Refusal::IdentityTaken) => return rejection(Reason::IdentityTaken, ""),
                Reply::Refused(Refusal::NoNode) => return rejection(Reason::Removed, ""),
                Reply::Refused(invalid @ Refusal::Invalid { .. }) => {
                    return rejection(Reason::Invalid, invalid.to_string());
                }
                other => return rejection(Reason::Unknown, format!("{other:?}")),
            },
            Err(ProposeError::NoLeader | ProposeError::LeadershipMoved) => {
                return rejection(Reason::NoLeader, "leadership moved");
            }
            Err(error) => return rejection(Reason::Unknown, error.to_string()),
        };
        let Some(state) = self.view.wait_for(index, deadline).await else {
            return rejection(Reason::Unknown, "this node is behind");
        };
        core.transport.set_address(node, &request.raft_addr);
        if let Err(error) = self.add_learner(node, &request.raft_addr, limit).await {
            return rejection(Reason::Unknown, error);
        }
        let joined = pb::Joined {
            node: node.0,
            cluster: id_to_bytes(core.transport.cluster()),
            nodes: node_infos(&state),
            generation: core.transport.generation(),
        };
        pb::JoinReply { result: Some(pb::join_reply::Result::Joined(joined)) }
    }

    /// Adds a new node as a learner; it becomes a voter later. If this fails, the reconciler does it.
    async fn add_learner(&self, node: NodeId, address: &str, limit: Duration) -> Result<(), String> {
        let core = &self.control.core;
        if node == core.transport.node() || core.status().has_member(node) {
            return Ok(());
        }
        let address = NodeAddr { addr: address.to_owned() };
        let added = tokio::time::timeout(limit, core.raft.add_learner(node.0, address)).await;
        match added {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(error)) => Err(describe_write_error(&error)),
            Err(_) => Err("the membership did not change in time".to_owned()),
        }
    }
}

/// Describes why a node could not be added. The library's own messages name its types.
fn describe_write_error(error: &RaftError<C, ClientWriteError<C>>) -> String {
    match error {
        RaftError::APIError(ClientWriteError::ChangeMembershipError(_)) => {
            "another node is joining at the moment".to_owned()
        }
        RaftError::APIError(ClientWriteError::ForwardToLeader(_)) => "leadership moved".to_owned(),
        error => error.to_string(),
    }
}

fn node_infos(state: &State) -> Vec<pb::NodeInfo> {
    let nodes = state.members.values();
    nodes.map(|member| pb::NodeInfo { id: member.id.0, addr: member.raft_addr.to_string() }).collect()
}
