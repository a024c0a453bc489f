//! Handles requests from other nodes for this node's part of a group.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use async_trait::async_trait;
use futures::stream::BoxStream;
use futures::{FutureExt, StreamExt};
use hub_core::codec::{Command, Decoded, Envelope};
use hub_core::id::NodeId;
use hub_core::membership::headroom::DiskHeadroom;
use hub_core::port::{ProposeError, StateMachine, Submitted};
use openraft::async_runtime::watch::WatchReceiver;
use openraft::raft::{
    AppendEntriesRequest, AppendResult, TransferLeaderRequest, TransferLeaderResponse, VoteRequest,
    VoteResponse,
};
use tokio::sync::oneshot;
use tonic::Status;

use super::core::Core;
use super::proposal::{Proposal, ProposalOutcome, QueueItem, Waiter, WriteState};
use crate::network::{GroupEndpoint, HeadroomTracker};
use crate::proto as pb;
use crate::type_config::C;

/// Upper limit on the time spent on a forwarded proposal or read, regardless of the caller's timeout.
const MAX_FORWARD_TIMEOUT: Duration = Duration::from_secs(60);

fn fatal_status(error: impl std::fmt::Display) -> Status {
    Status::unavailable(error.to_string())
}

fn clamp_timeout(timeout_ms: u32) -> Duration {
    Duration::from_millis(u64::from(timeout_ms)).min(MAX_FORWARD_TIMEOUT)
}

fn decode_proposal<Cmd: Command>(proposal: pb::Proposal) -> Result<Submitted<Cmd>, Status> {
    let mut bytes = proposal.command;
    let invalid = |error: hub_core::codec::CodecError| Status::invalid_argument(error.to_string());
    let (request, envelope) = Envelope::read(&mut bytes).map_err(invalid)?;
    match Cmd::decode(envelope).map_err(invalid)? {
        Decoded::Value(command) => Ok(Submitted { request, command }),
        Decoded::Ignorable => Err(Status::invalid_argument("the command is unknown to this version")),
    }
}

fn rejection_to_proto(error: &ProposeError) -> pb::Refused {
    use pb::refused::Reason;
    let (reason, bytes) = match error {
        ProposeError::Overloaded => (Reason::Overloaded, 0),
        ProposeError::TooLarge { bytes } => (Reason::TooLarge, *bytes as u64),
        ProposeError::Unsupported => (Reason::Unreadable, 0),
        ProposeError::Stopped => (Reason::Stopped, 0),
        ProposeError::NoLeader | ProposeError::LeadershipMoved | ProposeError::Unknown(_) => {
            (Reason::NoLeader, 0)
        }
    };
    pb::Refused { reason: reason.into(), bytes, leader: 0 }
}

/// The answer to a command whose version this node does not know.
fn unreadable_result() -> pb::ProposalResult {
    let refused = pb::Refused { reason: pb::refused::Reason::Unreadable.into(), bytes: 0, leader: 0 };
    pb::ProposalResult { result: Some(pb::proposal_result::Result::Refused(refused)) }
}

fn outcome_to_proto(outcome: Result<ProposalOutcome, oneshot::error::RecvError>) -> pb::ProposalResult {
    use pb::proposal_result::Result as R;
    let result = match outcome {
        Ok(ProposalOutcome::Applied { index, reply }) => R::Reply(pb::Reply { index, reply }),
        Ok(ProposalOutcome::Rejected(error)) => R::Refused(rejection_to_proto(&error)),
        Ok(ProposalOutcome::NotLeader(leader)) => R::Refused(pb::Refused {
            reason: pb::refused::Reason::NotLeader.into(),
            bytes: 0,
            leader: leader.map_or(0, |leader| leader.0),
        }),
        Ok(ProposalOutcome::Indeterminate(reason)) => R::Unknown(reason),
        Err(_) => R::Unknown("the leader is stopping".to_owned()),
    };
    pb::ProposalResult { result: Some(result) }
}

/// An error if the disk has no room for writes. The node uses its reserve to keep running, and follows again
/// once there is more room.
fn disk_full_error(headroom: &HeadroomTracker) -> Option<Status> {
    (headroom.current() == DiskHeadroom::Exhausted)
        .then(|| Status::resource_exhausted("this node's disk is full"))
}

impl<M: StateMachine> Core<M> {
    /// Records contact with the leader when its request arrives, because the answer may have to wait for the
    /// disk.
    fn leader_contact_recorder(&self) -> impl Fn(&AppendEntriesRequest<C>) + Send + 'static + use<M> {
        let servers = self.raft.server_metrics();
        let clock = Arc::clone(&self.clock);
        let contact = Arc::clone(&self.leader_contact);
        move |request| {
            let current_vote = servers.borrow_watched().vote;
            if request.vote.is_committed() && request.vote >= current_vote {
                contact.record(clock.instant());
            }
        }
    }

    async fn handle_forwarded(&self, request: pb::ProposeRequest) -> Result<pb::ProposeReply, Status> {
        let deadline = self.clock.instant() + clamp_timeout(request.timeout_ms);
        let mut responses = Vec::with_capacity(request.proposals.len());
        for proposal in request.proposals {
            let (reply, outcome) = oneshot::channel();
            let Ok(submitted) = decode_proposal::<M::Command>(proposal) else {
                responses.push(async { unreadable_result() }.boxed());
                continue;
            };
            let bytes = submitted.command.size_hint();
            let write_state = Arc::new(WriteState::default());
            let waiter = Waiter { write_state: Arc::clone(&write_state), reply, deadline, forwarded: true };
            let permit = self.limiter.try_acquire(bytes);
            if self.is_stopped() {
                waiter.complete(ProposalOutcome::Rejected(ProposeError::Stopped));
            } else if permit.is_none() {
                waiter.complete(ProposalOutcome::Rejected(ProposeError::Overloaded));
            } else if let Err(closed) = self.queue.send(QueueItem::Single(Proposal { submitted, waiter })) {
                drop(closed);
            }
            let response = async move {
                let ended = tokio::time::timeout_at(deadline.into(), outcome).await;
                drop(permit);
                match ended {
                    Ok(outcome) => outcome_to_proto(outcome),
                    Err(_) if write_state.cancel() => {
                        outcome_to_proto(Ok(ProposalOutcome::Rejected(self.timeout_error(&write_state))))
                    }
                    Err(_) => outcome_to_proto(Ok(ProposalOutcome::Indeterminate(
                        "no answer before the deadline".to_owned(),
                    ))),
                }
            };
            responses.push(response.boxed());
        }
        Ok(pb::ProposeReply { results: futures::future::join_all(responses).await })
    }
}

#[async_trait]
impl<M: StateMachine> GroupEndpoint for Core<M> {
    fn append(
        &self,
        requests: BoxStream<'static, AppendEntriesRequest<C>>,
    ) -> BoxStream<'static, Result<AppendResult<C>, Status>> {
        // The stream ends at the first request of a deposed leader.
        let vote_hold = Arc::clone(&self.vote_hold);
        let deposed = Arc::new(OnceLock::new());
        let was_deposed = Arc::clone(&deposed);
        let requests = requests.take_while(move |request| {
            let checked = vote_hold.check_leader(&request.vote).map_err(|refusal| deposed.set(refusal));
            futures::future::ready(checked.is_ok())
        });

        // It also ends at the first entries for which the disk has no room.
        let record_contact = self.leader_contact_recorder();
        let headroom = self.transport.headroom().clone();
        let taken = requests.inspect(record_contact).take_while(move |request| {
            futures::future::ready(request.entries.is_empty() || disk_full_error(&headroom).is_none())
        });
        let responses = self.raft.append(taken.boxed()).map(|result| result.map_err(fatal_status));

        // The error makes the leader back off.
        let at_end = self.transport.headroom().clone();
        let refusal = async move { was_deposed.get().cloned().or_else(|| disk_full_error(&at_end)).map(Err) };
        responses.chain(futures::stream::once(refusal).filter_map(futures::future::ready)).boxed()
    }

    async fn heartbeat(&self, request: AppendEntriesRequest<C>) -> Result<AppendResult<C>, Status> {
        self.vote_hold.check_leader(&request.vote)?;
        self.leader_contact_recorder()(&request);
        if let Some(refusal) =
            disk_full_error(self.transport.headroom()).filter(|_| !request.entries.is_empty())
        {
            return Err(refusal);
        }
        let one = futures::stream::once(async move { request }).boxed();
        let mut responses = self.raft.append(one);
        match responses.next().await {
            Some(response) => response.map_err(fatal_status),
            None => Err(Status::unavailable("group is stopping")),
        }
    }

    async fn vote(&self, request: VoteRequest<C>) -> Result<VoteResponse<C>, Status> {
        self.vote_hold.check_candidate(request.last_log_id)?;
        self.raft.vote(request).await.map_err(fatal_status)
    }

    async fn pre_vote(&self, request: VoteRequest<C>) -> Result<VoteResponse<C>, Status> {
        self.vote_hold.check_candidate(request.last_log_id)?;
        self.raft.pre_vote(request).await.map_err(fatal_status)
    }

    async fn transfer(&self, request: TransferLeaderRequest<C>) -> Result<TransferLeaderResponse<C>, Status> {
        // The next leader stands for election only once its log ends there.
        self.vote_hold.check_candidate(request.last_log_id().copied())?;
        self.leader_history.lock().note_transfer(request.from_leader().leader_id().term);
        self.raft.handle_transfer_leader(request).await.map_err(fatal_status)
    }

    async fn put_snapshot_chunk(
        &self,
        header: pb::SnapshotHeader,
        chunk: pb::SnapshotChunk,
    ) -> Result<pb::SnapshotChunkReply, Status> {
        self.vote_hold.check_leader(&pb::vote_from_proto(header.vote.as_ref())?)?;
        let vote = self.snapshots.put_chunk(&self.raft, header, chunk, self.clock.instant()).await?;
        Ok(pb::SnapshotChunkReply { vote })
    }

    async fn propose(&self, request: pb::ProposeRequest) -> Result<pb::ProposeReply, Status> {
        self.handle_forwarded(request).await
    }

    async fn read_index(&self, request: pb::ReadIndexRequest) -> Result<pb::ReadIndexReply, Status> {
        use pb::read_index_reply::Result as R;
        let result = match self.local_read_index(clamp_timeout(request.timeout_ms)).await {
            Ok(index) => R::LogId(pb::LogId { term: 0, node: 0, index }),
            Err(_) => R::Refused(pb::Refused {
                reason: pb::refused::Reason::NotLeader.into(),
                bytes: 0,
                leader: self.leadership.borrow().leader.map_or(0, |leader| leader.0),
            }),
        };
        Ok(pb::ReadIndexReply { result: Some(result) })
    }

    async fn hand_over(&self, request: pb::CommandRequest) -> Result<pb::CommandReply, Status> {
        let to = Some(NodeId(request.transfer_to)).filter(|to| to.0 != 0);
        let deadline = self.clock.instant() + clamp_timeout(request.timeout_ms);
        Ok(match self.transfer_local(to, deadline).await {
            Ok(leader) => pb::CommandReply { leader: leader.0, error: String::new() },
            Err(error) => pb::CommandReply { leader: 0, error: error.to_string() },
        })
    }

    async fn recall(&self, node: NodeId) -> Result<pb::RecallReply, Status> {
        self.handle_recall(node).await.map_err(fatal_status)
    }

    fn status(&self) -> pb::GroupStatus {
        let status = Self::status(self);
        pb::GroupStatus { replica: self.replica_report(&status.voters), ..(&status).into() }
    }

    fn compare_replica(&self, node: NodeId, report: pb::ReplicaReport) {
        self.handle_replica_report(node, report);
    }
}
