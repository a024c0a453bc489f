//! The calls that this node offers to other nodes.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use async_trait::async_trait;
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt};
use hub_core::history::Volume;
use hub_core::id::NodeId;
use hub_core::membership::headroom::DiskHeadroom;
use hub_core::port::Trouble;
use openraft::raft::{
    AppendEntriesRequest, AppendResult, TransferLeaderRequest, TransferLeaderResponse, VoteRequest,
    VoteResponse,
};
use tonic::{Request, Response, Status, Streaming};

use super::handshake::PeerRole;
use super::health;
use super::incoming::PeerIdentity;
use super::transport::TransportInner;
use super::{breaker, repair, stats};
use crate::proto::raft_server::Raft;
use crate::proto::{self as pb, Hub, Malformed};
use crate::type_config::C;

/// The server's interface to one group.
#[async_trait]
pub(crate) trait GroupEndpoint: Send + Sync {
    fn append(
        &self,
        requests: BoxStream<'static, AppendEntriesRequest<C>>,
    ) -> BoxStream<'static, Result<AppendResult<C>, Status>>;
    async fn heartbeat(&self, request: AppendEntriesRequest<C>) -> Result<AppendResult<C>, Status>;
    async fn vote(&self, request: VoteRequest<C>) -> Result<VoteResponse<C>, Status>;
    async fn pre_vote(&self, request: VoteRequest<C>) -> Result<VoteResponse<C>, Status>;
    async fn transfer(&self, request: TransferLeaderRequest<C>) -> Result<TransferLeaderResponse<C>, Status>;
    async fn put_snapshot_chunk(
        &self,
        header: pb::SnapshotHeader,
        chunk: pb::SnapshotChunk,
    ) -> Result<pb::SnapshotChunkReply, Status>;

    async fn propose(&self, request: pb::ProposeRequest) -> Result<pb::ProposeReply, Status>;
    async fn read_index(&self, request: pb::ReadIndexRequest) -> Result<pb::ReadIndexReply, Status>;
    async fn hand_over(&self, request: pb::CommandRequest) -> Result<pb::CommandReply, Status>;
    /// Tells a node that has started how far its log must reach.
    async fn recall(&self, node: NodeId) -> Result<pb::RecallReply, Status>;
    fn status(&self) -> pb::GroupStatus;
    /// Takes the report that came with another node's status.
    fn compare_replica(&self, node: NodeId, report: pb::ReplicaReport);
}

/// Handles requests to join.
#[async_trait]
pub(crate) trait JoinService: Send + Sync {
    async fn join(&self, request: pb::JoinRequest) -> pb::JoinReply;
}

#[derive(Clone)]
pub(super) struct PeerService {
    pub(super) transport: Arc<TransportInner>,
}

impl From<Malformed> for Status {
    fn from(malformed: Malformed) -> Self {
        Self::invalid_argument(malformed.to_string())
    }
}

impl PeerService {
    fn group(&self, name: &str) -> Result<Arc<dyn GroupEndpoint>, Status> {
        self.transport
            .group(name)
            .ok_or_else(|| Status::failed_precondition(format!("group {name} is not open here")))
    }

    fn require_member<T>(request: &Request<T>) -> Result<(), Status> {
        match request.extensions().get::<PeerIdentity>() {
            Some(PeerIdentity { role: PeerRole::Member, .. }) => Ok(()),
            _ => Err(Status::permission_denied("only members may make this call")),
        }
    }
}

fn vote_request(request: &pb::VoteRequest) -> Result<VoteRequest<C>, Malformed> {
    let transfer_from = request.transfer_from.as_ref().map(|vote| pb::vote_from_proto(Some(vote)));
    Ok(VoteRequest {
        vote: pb::vote_from_proto(request.vote.as_ref())?,
        last_log_id: request.last_log_id.as_ref().map(pb::log_id_from_proto),
        leadership_transfer_from: transfer_from.transpose()?,
    })
}

#[async_trait]
impl Raft for PeerService {
    type AppendStream = BoxStream<'static, Result<pb::AppendReply, Status>>;

    async fn append(
        &self,
        request: Request<Streaming<pb::AppendRequest>>,
    ) -> Result<Response<Self::AppendStream>, Status> {
        Self::require_member(&request)?;
        let mut stream = request.into_inner();
        let service = self.clone();
        // Do not wait for a message here: the caller sends nothing until it has received the header of the
        // response.
        let replies = futures::stream::once(async move {
            let first = stream.message().await?.ok_or_else(|| Status::invalid_argument("empty stream"))?;
            let group = service.group(&first.group)?;
            // An unreadable message ends the stream, and therefore the answers.
            let requests =
                futures::stream::once(async { Ok(first) }).chain(stream).scan((), |(), request| {
                    let request = request.and_then(|request| Ok(pb::append_request_from_proto(request)?));
                    if let Err(status) = &request {
                        tracing::debug!(%status, "append stream ended");
                    }
                    futures::future::ready(request.ok())
                });
            let replies = group.append(requests.boxed());
            Ok::<_, Status>(replies.map_ok(|result| pb::append_reply_to_proto(&result)))
        });
        Ok(Response::new(replies.try_flatten().boxed()))
    }

    async fn heartbeat(
        &self,
        request: Request<pb::AppendRequest>,
    ) -> Result<Response<pb::AppendReply>, Status> {
        Self::require_member(&request)?;
        let request = request.into_inner();
        let group = self.group(&request.group)?;
        let result = group.heartbeat(pb::append_request_from_proto(request)?).await?;
        Ok(Response::new(pb::append_reply_to_proto(&result)))
    }

    async fn vote(&self, request: Request<pb::VoteRequest>) -> Result<Response<pb::VoteReply>, Status> {
        Self::require_member(&request)?;
        let request = request.into_inner();
        let group = self.group(&request.group)?;
        let reply = group.vote(vote_request(&request)?).await?;
        Ok(Response::new(pb::vote_reply_to_proto(&reply)))
    }

    async fn pre_vote(&self, request: Request<pb::VoteRequest>) -> Result<Response<pb::VoteReply>, Status> {
        Self::require_member(&request)?;
        let request = request.into_inner();
        let group = self.group(&request.group)?;
        let reply = group.pre_vote(vote_request(&request)?).await?;
        Ok(Response::new(pb::vote_reply_to_proto(&reply)))
    }

    async fn transfer(
        &self,
        request: Request<pb::TransferRequest>,
    ) -> Result<Response<pb::TransferReply>, Status> {
        Self::require_member(&request)?;
        let request = request.into_inner();
        let group = self.group(&request.group)?;
        let from = pb::vote_from_proto(request.from_leader.as_ref())?;
        let last = request.last_log_id.as_ref().map(pb::log_id_from_proto);
        let reply = group.transfer(TransferLeaderRequest::new(from, request.to, last)).await?;
        Ok(Response::new(pb::transfer_reply_to_proto(&reply)))
    }
}

#[async_trait]
impl Hub for PeerService {
    async fn propose(&self, request: Request<pb::ProposeRequest>) -> Result<pb::ProposeReply, Status> {
        Self::require_member(&request)?;
        let request = request.into_inner();
        let group = self.group(&request.group)?;
        group.propose(request).await
    }

    async fn read_index(&self, request: Request<pb::ReadIndexRequest>) -> Result<pb::ReadIndexReply, Status> {
        Self::require_member(&request)?;
        let request = request.into_inner();
        let group = self.group(&request.group)?;
        group.read_index(request).await
    }

    async fn join(&self, request: Request<pb::JoinRequest>) -> Result<pb::JoinReply, Status> {
        let admission = self.transport.join_service.get();
        let admission =
            admission.ok_or_else(|| Status::unavailable("this node does not admit other nodes yet"))?;
        Ok(admission.join(request.into_inner()).await)
    }

    async fn invite(&self, request: Request<pb::InviteRequest>) -> Result<pb::InviteReply, Status> {
        self.transport.invited(request.into_inner().into());
        Ok(pb::InviteReply {})
    }

    async fn copy(&self, request: Request<pb::CopyRequest>) -> Result<pb::CopyReply, Status> {
        Self::require_member(&request)?;
        let replicas = self.transport.repair_handler()?;
        Ok(repair::handle_copy_request(&replicas, &request.into_inner()).await)
    }

    async fn promise(&self, request: Request<pb::PromiseRequest>) -> Result<pb::PromiseReply, Status> {
        let given = self.transport.promise(&request.into_inner().founder);
        Ok(pb::PromiseReply { given })
    }

    async fn recall(&self, request: Request<pb::RecallRequest>) -> Result<pb::RecallReply, Status> {
        Self::require_member(&request)?;
        let node = request.extensions().get::<PeerIdentity>().map_or(NodeId(0), |peer| peer.node);
        self.group(&request.into_inner().group)?.recall(node).await
    }

    async fn put_snapshot_chunk(
        &self,
        request: Request<pb::SnapshotChunk>,
    ) -> Result<pb::SnapshotChunkReply, Status> {
        Self::require_member(&request)?;
        let mut chunk = request.into_inner();
        let header = chunk.header.take().ok_or_else(|| Status::invalid_argument("a chunk has no header"))?;
        self.group(&header.group)?.put_snapshot_chunk(header, chunk).await
    }

    async fn wall_clock(&self, request: Request<pb::WallClockRequest>) -> Result<pb::WallClockReply, Status> {
        Self::require_member(&request)?;

        let clock = &self.transport.clock;
        let moment = clock.is_settled().then(|| clock.moment());
        Ok(pb::WallClockReply {
            wall_ms: clock.wall().as_millis(),
            hub_time_ms: moment.map(|moment| moment.time.as_millis()),
            date_ms: moment.map(|moment| moment.date.as_millis()),
        })
    }

    async fn status(&self, _: Request<pb::StatusRequest>) -> Result<pb::StatusReply, Status> {
        let trouble = |Trouble { check, detail, failing }| pb::Trouble { check, detail, failing };
        let volume = |Volume { usable_bytes, available_bytes }| pb::Volume { usable_bytes, available_bytes };
        Ok(pb::StatusReply {
            node: self.transport.node.0,
            cluster: self.transport.cluster.to_be_bytes().to_vec().into(),
            generation: self.transport.generation,
            version: self.transport.version.to_string(),
            groups: self.transport.groups().iter().map(|group| group.status()).collect(),
            disk_low: self.transport.headroom.current() > DiskHeadroom::Enough,
            volume: self.transport.headroom.volume(self.transport.node).map(volume),
            tls: self.transport.tls_mode().into_str().to_owned(),
            leaving: self.transport.leaving.load(Ordering::Relaxed),
            troubles: self.transport.troubles().into_iter().map(trouble).collect(),
            wall_ms: Some(self.transport.clock.wall().as_millis()),
        })
    }

    async fn transfer_leader(
        &self,
        request: Request<pb::CommandRequest>,
    ) -> Result<pb::CommandReply, Status> {
        Self::require_member(&request)?;
        let request = request.into_inner();
        let group = self.group(&request.group)?;
        group.hand_over(request).await
    }

    async fn heartbeat(&self, request: Request<pb::HeartbeatRequest>) -> Result<pb::HeartbeatReply, Status> {
        Self::require_member(&request)?;
        let responses = self.transport.health_handler()?;
        Ok(health::handle_heartbeat(&*responses, &request.into_inner()))
    }

    async fn check(&self, request: Request<pb::CheckRequest>) -> Result<pb::CheckReply, Status> {
        Self::require_member(&request)?;
        let responses = self.transport.health_handler()?;
        Ok(health::handle_check_request(&*responses, &request.into_inner()).await)
    }

    async fn see_window(&self, request: Request<pb::WindowRequest>) -> Result<pb::WindowReply, Status> {
        Self::require_member(&request)?;
        let breakers = self.transport.breakers()?;
        Ok(breaker::handle_window_request(&*breakers, &request.into_inner()))
    }

    async fn stats(&self, request: Request<pb::StatsRequest>) -> Result<pb::StatsReply, Status> {
        Self::require_member(&request)?;
        stats::handle_stats_request(&self.transport, &request.into_inner()).await
    }

    async fn see_checks(&self, request: Request<pb::ChecksRequest>) -> Result<pb::ChecksReply, Status> {
        Self::require_member(&request)?;
        let responses = self.transport.health_handler()?;
        Ok(health::handle_checks_request(&*responses, &request.into_inner()))
    }
}
