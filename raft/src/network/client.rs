//! openraft's network. Appends use a stream; heartbeats and votes have their own connection, and so do
//! snapshots.

use std::future::Future;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::task::AtomicWaker;
use futures::{Stream, StreamExt, TryFutureExt};
use hub_core::id::NodeId;
use hub_core::replica::Divergence;
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Timeout, Unreachable};
use openraft::network::{
    Backoff, NetBackoff, NetSnapshot, NetStreamAppend, NetTransferLeader, NetVote, RPCOption, RPCTypes,
};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse,
    VoteRequest, VoteResponse,
};
use openraft::{LogIdOptionExt as _, RaftNetworkFactory};
use parking_lot::Mutex;
use tokio::sync::watch;
use tonic::{Code, Request, Status};

use super::dial::TrafficClass;
use super::transport::TransportInner;
use crate::metrics::GroupMetrics;
use crate::proto::raft_client::RaftClient;
use crate::proto::{self as pb, Malformed};
use crate::snapshot::{Followers, SnapshotSender};
use crate::state_machine::SnapshotSource;
use crate::type_config::{C, LogId, NodeAddr, Snapshot, Vote};

type Client = RaftClient<tonic::transport::Channel>;

/// Creates the clients of one group.
#[derive(Clone)]
pub(crate) struct Network {
    pub(crate) transport: Arc<TransportInner>,
    pub(crate) group: Arc<str>,
    pub(crate) metrics: Arc<GroupMetrics>,
    pub(crate) followers: Followers,
    /// openraft suggests the heartbeat interval, which is less than the round trip between two regions.
    pub(crate) heartbeat_timeout: Duration,
    /// The last entry that must be purged now. openraft purges none that it may still send on an open stream.
    pub(crate) force_purge_index: watch::Receiver<u64>,
    /// Set while this node's replica may be wrong.
    pub(crate) divergence: watch::Receiver<Option<Divergence>>,
}

/// A client of one group for one node, for one class of traffic.
pub(crate) struct PeerClient {
    network: Network,
    target: NodeId,
    class: TrafficClass,
    snapshots: SnapshotSender,
}

impl RaftNetworkFactory<C> for Network {
    type Network = PeerClient;

    async fn new_client(&mut self, target: u64, node: &NodeAddr) -> PeerClient {
        self.peer(target, node, TrafficClass::Append)
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &NodeAddr) -> PeerClient {
        self.peer(target, node, TrafficClass::Heartbeat)
    }

    async fn new_snapshot_client(&mut self, target: u64, node: &NodeAddr) -> PeerClient {
        self.peer(target, node, TrafficClass::Snapshot)
    }
}

impl Network {
    fn peer(&self, target: u64, node: &NodeAddr, class: TrafficClass) -> PeerClient {
        let target = NodeId(target);
        self.transport.hint_address(target, &node.addr);
        PeerClient {
            network: self.clone(),
            target,
            class,
            snapshots: SnapshotSender::new(self.clone(), target),
        }
    }

    pub(crate) fn snapshot_channel(&self, target: NodeId) -> tonic::transport::Channel {
        self.transport.channel(target, TrafficClass::Snapshot)
    }
}

fn rpc_error(status: &Status) -> RPCError<C> {
    match status.code() {
        Code::DeadlineExceeded | Code::Cancelled | Code::Internal | Code::DataLoss => {
            RPCError::Network(NetworkError::from_string(status))
        }
        _ => RPCError::Unreachable(Unreachable::from_string(status)),
    }
}

fn malformed(error: Malformed) -> RPCError<C> {
    RPCError::Network(NetworkError::from_string(error))
}

impl PeerClient {
    fn client(&self, class: TrafficClass) -> Client {
        // Looked up for each call, because the connection is replaced when the node's address changes.
        let channel = self.network.transport.channel(self.target, class);
        RaftClient::new(channel)
            .max_decoding_message_size(pb::MAX_MESSAGE_SIZE)
            .max_encoding_message_size(pb::MAX_MESSAGE_SIZE)
    }

    fn timeout(&self, action: RPCTypes, timeout: Duration) -> Timeout<C> {
        Timeout { action, id: self.network.transport.node.0, target: self.target.0, timeout }
    }

    async fn call_with_timeout<T>(
        &self,
        action: RPCTypes,
        limit: Duration,
        call: impl Future<Output = Result<tonic::Response<T>, Status>>,
    ) -> Result<T, RPCError<C>> {
        match tokio::time::timeout(limit, call).await {
            Ok(Ok(response)) => Ok(response.into_inner()),
            Ok(Err(status)) => Err(rpc_error(&status)),
            Err(_) => Err(self.timeout(action, limit).into()),
        }
    }

    fn vote_request(&self, request: &VoteRequest<C>) -> pb::VoteRequest {
        pb::VoteRequest {
            group: self.network.group.to_string(),
            vote: Some(pb::vote_to_proto(&request.vote)),
            last_log_id: request.last_log_id.as_ref().map(pb::log_id_to_proto),
            leadership_transfer: request.leadership_transfer_from.is_some(),
            transfer_from: request.leadership_transfer_from.as_ref().map(pb::vote_to_proto),
        }
    }

    /// Sends one request at a time and waits for its answer: for heartbeats.
    fn send_sequentially<'s, S>(&'s self, input: S, limit: Duration) -> ResponseStream<'s>
    where
        S: Stream<Item = AppendEntriesRequest<C>> + Send + Unpin + 'static,
    {
        let responses = futures::stream::unfold(Some(input), move |input| async move {
            let mut input = input?;
            let request = pb::append_request_to_proto(&self.network.group, input.next().await?);
            let mut client = self.client(TrafficClass::Heartbeat);
            let reply =
                self.call_with_timeout(RPCTypes::AppendEntries, limit, client.heartbeat(request)).await;
            let result = reply.and_then(|reply| pb::append_reply_from_proto(&reply).map_err(malformed));
            let more = matches!(result, Ok(Ok(_))).then_some(input);
            Some((result, more))
        });
        responses.boxed()
    }
}

type ResponseStream<'s> = BoxStream<'s, Result<AppendResult<C>, RPCError<C>>>;

/// Opening a stream may include connecting, so it gets this long even if the heartbeat interval is short.
const OPEN_STREAM_TIMEOUT: Duration = Duration::from_secs(2);

impl NetStreamAppend<C> for PeerClient {
    fn stream_append<'s, S>(
        &'s mut self,
        mut input: S,
        _: RPCOption,
    ) -> BoxFuture<'s, Result<ResponseStream<'s>, RPCError<C>>>
    where
        S: Stream<Item = AppendEntriesRequest<C>> + Send + Unpin + 'static,
    {
        Box::pin(async move {
            if self.class == TrafficClass::Heartbeat {
                return Ok(self.send_sequentially(input, self.network.heartbeat_timeout));
            }

            // Take a request before connecting: after a node was unreachable, openraft backs off in this
            // call. If the connection were refused first, openraft would retry without a backoff for as long
            // as the node is away.
            let Some(first) = input.next().await else { return Ok(futures::stream::empty().boxed()) };
            let matched = first.prev_log_id.as_ref().map(LogId::index);

            let group = Arc::clone(&self.network.group);
            let requests = futures::stream::iter([first]).chain(input);
            let requests = requests.map(move |request| pb::append_request_to_proto(&group, request));
            let (requests, sending) = abortable(requests.boxed());

            let mut client = self.client(self.class);
            let call = client.append(Request::new(requests));
            let replies = self.call_with_timeout(RPCTypes::AppendEntries, OPEN_STREAM_TIMEOUT, call).await?;
            let responses = replies.map(|reply| match reply {
                Ok(reply) => pb::append_reply_from_proto(&reply).map_err(malformed),
                Err(status) => Err(rpc_error(&status)),
            });

            let mut force_purge_index = self.network.force_purge_index.clone();
            // Nothing that had to be purged before is sent on a new stream.
            force_purge_index.mark_unchanged();
            Ok(AppendStream { responses: responses.boxed(), _abort: sending, matched, force_purge_index }
                .responses())
        })
    }
}

/// The requests of one stream that are still to be sent.
struct PendingRequests {
    remaining: Mutex<Option<BoxStream<'static, pb::AppendRequest>>>,
    waker: AtomicWaker,
}

impl PendingRequests {
    fn poll(&self, cx: &mut Context<'_>) -> Poll<Option<pb::AppendRequest>> {
        self.waker.register(cx.waker());
        let mut left = self.remaining.lock();
        left.as_mut().map_or(Poll::Ready(None), |left| left.poll_next_unpin(cx))
    }
}

/// Ends the requests when it is dropped.
struct AbortOnDrop(Arc<PendingRequests>);

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        let left = self.0.remaining.lock().take();
        drop(left);
        self.0.waker.wake();
    }
}

/// Lets requests end at any time. Otherwise the connection goes on reading them after the answers have ended,
/// and by then openraft may have purged their entries.
fn abortable(
    requests: BoxStream<'static, pb::AppendRequest>,
) -> (impl Stream<Item = pb::AppendRequest> + Send + 'static, AbortOnDrop) {
    let requests =
        Arc::new(PendingRequests { remaining: Mutex::new(Some(requests)), waker: AtomicWaker::new() });
    let sending = AbortOnDrop(Arc::clone(&requests));
    (futures::stream::poll_fn(move |cx| requests.poll(cx)), sending)
}

/// An open stream of entries.
struct AppendStream<'s> {
    responses: ResponseStream<'s>,
    /// Dropped with the stream.
    _abort: AbortOnDrop,
    /// The last entry that the follower is known to have.
    matched: Option<u64>,
    force_purge_index: watch::Receiver<u64>,
}

impl<'s> AppendStream<'s> {
    /// The follower's answers. The requests end before openraft learns of an error.
    fn responses(self) -> ResponseStream<'s> {
        let responses = futures::stream::unfold(Some(self), |stream| async move {
            let mut stream = stream?;
            let next_response = tokio::select! {
                // An answer that has arrived may show that the follower has those entries by now.
                biased;
                next_response = stream.responses.next() => next_response?,
                () = purge_forced(&mut stream.force_purge_index, stream.matched) => {
                    Err(RPCError::Network(NetworkError::from_string("the follower is too far behind")))
                }
            };
            let next = match &next_response {
                Ok(Ok(matched)) => {
                    stream.matched = matched.as_ref().map(LogId::index);
                    Some(stream)
                }
                _ => None,
            };
            Some((next_response, next))
        });
        responses.boxed()
    }
}

/// Waits until entries after `matched` must be purged.
async fn purge_forced(force_purge_index: &mut watch::Receiver<u64>, matched: Option<u64>) {
    while force_purge_index.changed().await.is_ok() {
        if Some(*force_purge_index.borrow_and_update()) > matched {
            return;
        }
    }
    std::future::pending().await
}

impl NetVote<C> for PeerClient {
    async fn vote(&mut self, rpc: VoteRequest<C>, option: RPCOption) -> Result<VoteResponse<C>, RPCError<C>> {
        let mut client = self.client(TrafficClass::Heartbeat);
        let call = client.vote(self.vote_request(&rpc));
        let reply = self.call_with_timeout(RPCTypes::Vote, option.soft_ttl(), call).await?;
        pb::vote_reply_from_proto(&reply).map_err(malformed)
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<C>,
        option: RPCOption,
    ) -> Result<VoteResponse<C>, RPCError<C>> {
        let mut client = self.client(TrafficClass::Heartbeat);
        let call = client.pre_vote(self.vote_request(&rpc));
        let reply = self.call_with_timeout(RPCTypes::Vote, option.soft_ttl(), call).await?;
        pb::vote_reply_from_proto(&reply).map_err(malformed)
    }
}

impl NetTransferLeader<C> for PeerClient {
    async fn transfer_leader(
        &mut self,
        req: TransferLeaderRequest<C>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<C>, RPCError<C>> {
        let mut client = self.client(TrafficClass::Heartbeat);
        let call = client.transfer(pb::TransferRequest {
            group: self.network.group.to_string(),
            from_leader: Some(pb::vote_to_proto(req.from_leader())),
            to: *req.to_node_id(),
            last_log_id: req.last_log_id().map(pb::log_id_to_proto),
        });
        let reply = self
            .call_with_timeout(RPCTypes::TransferLeader, option.soft_ttl().max(OPEN_STREAM_TIMEOUT), call)
            .await?;
        pb::transfer_reply_from_proto(&reply, req.from_leader()).map_err(malformed)
    }
}

impl NetBackoff<C> for PeerClient {
    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(std::iter::repeat(Duration::from_millis(100))))
    }
}

impl NetSnapshot<C> for PeerClient {
    type SnapshotData = SnapshotSource;

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<C>, StreamingError<C>> {
        let send = self.send_snapshot(vote, snapshot);
        tokio::select! {
            closed = cancel => Err(closed.into()),
            sent = send => sent,
        }
    }
}

impl PeerClient {
    /// Checks that the node answers. No state is pinned for an absent node, no matter how often openraft
    /// retries.
    async fn ping(&self) -> Result<(), RPCError<C>> {
        let client = self.network.transport.client(self.target);
        let call = client.wall_clock(pb::WallClockRequest {}).map_ok(tonic::Response::new);
        self.call_with_timeout(RPCTypes::InstallSnapshot, OPEN_STREAM_TIMEOUT, call).await.map(drop)
    }

    async fn send_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
    ) -> Result<SnapshotResponse<C>, StreamingError<C>> {
        let SnapshotSource::Local(state) = snapshot.snapshot else {
            return Err(NetworkError::from_string("there is no state to send").into());
        };
        self.ping().await?;

        let sent = self.snapshots.send(vote, snapshot.meta.last_log_id.next_index(), state).await;
        let vote = sent.map_err(NetworkError::from_string)?;
        Ok(SnapshotResponse::new(pb::vote_from_proto(Some(&vote)).map_err(malformed)?))
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;
    use crate::type_config::log_id;

    /// A stream whose follower has entry 5 and is silent.
    fn silent(
        force_purge_index: &watch::Sender<u64>,
    ) -> (impl Stream<Item = pb::AppendRequest> + use<>, AppendStream<'static>) {
        let (requests, sending) = abortable(futures::stream::pending().boxed());
        let responses = futures::stream::pending().boxed();
        (
            requests,
            AppendStream {
                responses,
                _abort: sending,
                matched: Some(5),
                force_purge_index: force_purge_index.subscribe(),
            },
        )
    }

    #[tokio::test]
    async fn a_stream_ends_when_entries_must_be_purged_that_its_follower_lacks() {
        let force_purge_index = watch::Sender::new(0);
        let (mut requests, appending) = silent(&force_purge_index);
        let mut responses = appending.responses();
        force_purge_index.send_replace(5);
        assert!(responses.next().now_or_never().is_none(), "it has that one");
        assert!(requests.next().now_or_never().is_none());
        force_purge_index.send_replace(6);
        assert!(matches!(responses.next().await, Some(Err(RPCError::Network(_)))));
        assert_eq!(requests.next().now_or_never(), Some(None), "no entry is read any more");
        assert!(responses.next().await.is_none());
    }

    #[tokio::test]
    async fn a_follower_that_goes_on_is_left_alone() {
        let force_purge_index = watch::Sender::new(0);
        // Repeated, because a choice at random between the answer and the purge would often be right.
        for _ in 0..16 {
            let (_requests, appending) = silent(&force_purge_index);
            let next_response = futures::stream::iter([Ok(Ok(Some(log_id(1, 1, 9))))]);
            let responses = next_response.chain(futures::stream::pending()).boxed();
            let mut responses = AppendStream { responses, ..appending }.responses();
            force_purge_index.send_replace(9);
            assert!(matches!(responses.next().await, Some(Ok(Ok(Some(_))))));
            assert!(responses.next().now_or_never().is_none());
        }
    }

    #[tokio::test]
    async fn the_stream_of_requests_ends_when_its_append_is_dropped() {
        let (mut requests, appending) = silent(&watch::Sender::new(0));
        let (last, ()) = tokio::join!(requests.next(), async { drop(appending) });
        assert!(last.is_none());
    }
}
