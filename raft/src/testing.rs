//! What the tests in this crate share: clocks, connections between nodes, and a follower that behaves as a
//! test wants.

#[path = "../tests/cluster/clock.rs"]
mod clock;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use futures::StreamExt;
use futures::stream::BoxStream;
use hub_core::id::NodeId;
use hub_core::port::Clock;
use openraft::raft::{
    AppendEntriesRequest, AppendResult, TransferLeaderRequest, TransferLeaderResponse, VoteRequest,
    VoteResponse,
};
use tokio::net::TcpListener;
use tokio::sync::Notify;
use tonic::Status;

pub(crate) use self::clock::SystemClock;
use crate::network::{ClusterKey, GroupEndpoint, Transport, TransportOptions};
use crate::proto as pb;
use crate::type_config::C;

/// Generous: tests run on loaded machines.
pub(crate) const TEST_TIMEOUT: Duration = Duration::from_secs(60);

/// Repeats the question until the answer is yes.
pub(crate) async fn wait_until(what: &str, mut condition: impl AsyncFnMut() -> bool) {
    let deadline = SystemClock.instant() + TEST_TIMEOUT;
    while !condition().await {
        assert!(SystemClock.instant() < deadline, "{what} did not happen");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// The connections of a node, and its address.
pub(crate) async fn transport(node: u64) -> (Transport, String) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let options = TransportOptions {
        key: ClusterKey::new(b"the key of the tests"),
        cluster: 1,
        generation: 1,
        node: NodeId(node),
        version: "0.1.0".into(),
        boot: node.into(),
        cluster_name: "".into(),
        address: address.as_str().into(),
        tls: Arc::default(),
    };
    (options.build(listener, Arc::new(SystemClock)), address)
}

/// A follower without a log, which never votes.
#[derive(Default)]
pub(crate) struct FakeFollower {
    /// It takes entries. Otherwise, the stream of entries stays open without an answer.
    pub(crate) accepts_entries: bool,
    /// It does not answer heartbeats.
    pub(crate) is_slow: AtomicBool,
    /// How many heartbeats it has received.
    pub(crate) heartbeats: AtomicU64,
    /// Notified when it is sent a copy of the state.
    pub(crate) snapshot_received: Notify,
}

fn refused<T>() -> Result<T, Status> {
    Err(Status::unavailable("this follower cannot do that"))
}

#[async_trait]
impl GroupEndpoint for FakeFollower {
    fn append(
        &self,
        requests: BoxStream<'static, AppendEntriesRequest<C>>,
    ) -> BoxStream<'static, Result<AppendResult<C>, Status>> {
        if !self.accepts_entries {
            return requests.filter_map(|_| std::future::pending()).boxed();
        }
        let last = |request: AppendEntriesRequest<C>| {
            request.entries.last().map(|entry| entry.log_id).or(request.prev_log_id)
        };
        requests.map(move |request| Ok(Ok(last(request)))).boxed()
    }

    async fn heartbeat(&self, request: AppendEntriesRequest<C>) -> Result<AppendResult<C>, Status> {
        self.heartbeats.fetch_add(1, Ordering::Relaxed);
        if self.is_slow.load(Ordering::Relaxed) {
            std::future::pending::<()>().await;
        }
        Ok(Ok(request.prev_log_id))
    }

    async fn vote(&self, _: VoteRequest<C>) -> Result<VoteResponse<C>, Status> {
        refused()
    }

    async fn pre_vote(&self, _: VoteRequest<C>) -> Result<VoteResponse<C>, Status> {
        refused()
    }

    async fn transfer(&self, _: TransferLeaderRequest<C>) -> Result<TransferLeaderResponse<C>, Status> {
        refused()
    }

    async fn put_snapshot_chunk(
        &self,
        _: pb::SnapshotHeader,
        _: pb::SnapshotChunk,
    ) -> Result<pb::SnapshotChunkReply, Status> {
        self.snapshot_received.notify_one();
        refused()
    }

    async fn propose(&self, _: pb::ProposeRequest) -> Result<pb::ProposeReply, Status> {
        refused()
    }

    async fn read_index(&self, _: pb::ReadIndexRequest) -> Result<pb::ReadIndexReply, Status> {
        refused()
    }

    async fn hand_over(&self, _: pb::CommandRequest) -> Result<pb::CommandReply, Status> {
        refused()
    }

    async fn recall(&self, _: NodeId) -> Result<pb::RecallReply, Status> {
        Ok(pb::RecallReply::default())
    }

    fn status(&self) -> pb::GroupStatus {
        pb::GroupStatus::default()
    }

    fn compare_replica(&self, _: NodeId, _: pb::ReplicaReport) {}
}
