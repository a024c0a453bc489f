//! Read barriers. Many readers share one quorum check.

use std::sync::Arc;
use std::time::{Duration, Instant};

use hub_core::id::NodeId;
use hub_core::port::{ReadError, StateMachine};
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::core::Core;
use crate::proto as pb;

/// Time limit of one quorum check.
const READ_INDEX_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY_BACKOFF: Duration = Duration::from_millis(20);

/// Readers waiting for the next quorum check, and whether one is running.
#[derive(Debug, Default)]
pub(super) struct ReadIndexQueue(Mutex<ReadQueueState>);

#[derive(Debug, Default)]
struct ReadQueueState {
    in_flight: bool,
    readers: Vec<oneshot::Sender<Result<u64, ReadError>>>,
}

impl<M: StateMachine> Core<M> {
    /// The index that must be applied before a read. Waits for a quorum check that begins after the call.
    async fn read_index(self: &Arc<Self>, deadline: Instant) -> Result<u64, ReadError> {
        let (reader, response) = oneshot::channel();
        let starts_round = {
            let mut waiting = self.reads.0.lock();
            waiting.readers.push(reader);
            !std::mem::replace(&mut waiting.in_flight, true)
        };
        if starts_round {
            let core = Arc::clone(self);
            self.tasks.spawn(async move { core.run_read_index_rounds().await });
        }
        match tokio::time::timeout_at(deadline.into(), response).await {
            Ok(Ok(response)) => response,
            Ok(Err(_)) => Err(ReadError::Stopped),
            Err(_) => Err(ReadError::NoLeader),
        }
    }

    /// Repeats the quorum check while readers are waiting.
    async fn run_read_index_rounds(self: Arc<Self>) {
        loop {
            // Requests that have already arrived join this check.
            tokio::task::yield_now().await;
            let readers = {
                let mut waiting = self.reads.0.lock();
                waiting.readers.retain(|reader| !reader.is_closed());
                waiting.in_flight = !waiting.readers.is_empty();
                std::mem::take(&mut waiting.readers)
            };
            if readers.is_empty() {
                return;
            }
            let response = self.request_read_index().await;
            // Wait for an election to end. Readers enforce their own deadlines.
            if matches!(response, Err(ReadError::NoLeader)) && !self.leader_contact.is_quorum_lost() {
                self.reads.0.lock().readers.extend(readers);
                tokio::time::sleep(RETRY_BACKOFF).await;
                continue;
            }
            for reader in readers {
                drop(reader.send(response.clone()));
            }
        }
    }

    async fn request_read_index(self: &Arc<Self>) -> Result<u64, ReadError> {
        if self.is_stopped() {
            return Err(ReadError::Stopped);
        }
        if self.leader_contact.is_quorum_lost() {
            return Err(ReadError::NoLeader);
        }
        if self.leading().is_some() {
            return self.local_read_index(READ_INDEX_TIMEOUT).await;
        }
        let leader = self.leadership.borrow().leader;
        match leader {
            Some(leader) if leader != self.transport.node() => self.remote_read_index(leader).await,
            _ => Err(ReadError::NoLeader),
        }
    }

    /// On the leader: asks a quorum to confirm that this node still leads. This sends heartbeats, which a
    /// leader without a majority must not do ([`super::check_quorum`]).
    pub(super) async fn local_read_index(&self, limit: Duration) -> Result<u64, ReadError> {
        if self.leader_contact.is_quorum_lost() {
            return Err(ReadError::NoLeader);
        }
        let result = tokio::time::timeout(limit, self.raft.read_index()).await;
        result.ok().flatten().ok_or(ReadError::NoLeader)
    }

    async fn remote_read_index(&self, leader: NodeId) -> Result<u64, ReadError> {
        let client = self.transport.inner.client(leader);
        let request = pb::ReadIndexRequest {
            group: self.options.name.to_string(),
            timeout_ms: u32::try_from(READ_INDEX_TIMEOUT.as_millis()).unwrap_or(u32::MAX),
        };
        let result = tokio::time::timeout(READ_INDEX_TIMEOUT, client.read_index(request)).await;
        let reply = result.map_err(|_| ReadError::NoLeader)?.map_err(|_| ReadError::NoLeader)?;
        match reply.result {
            Some(pb::read_index_reply::Result::LogId(id)) => Ok(id.index),
            _ => Err(ReadError::NoLeader),
        }
    }

    /// Waits until this node's state includes everything acknowledged by any node before the call, and its
    /// clock has settled.
    pub(super) async fn barrier(self: &Arc<Self>, deadline: Instant) -> Result<u64, ReadError> {
        if self.is_stopped() {
            return Err(ReadError::Stopped);
        }

        let index = self.read_index(deadline).await?;
        let catch_up = async {
            let mut applied = self.applied.clone();
            let reached = applied.wait_for(|id| id.as_ref().is_some_and(|id| id.index() >= index));
            reached.await.map_err(|_| ReadError::Stopped)?;

            // Readers compare the state's times with this node's.
            while !self.settle_clock().await {
                tokio::time::sleep(RETRY_BACKOFF).await;
            }
            Ok(index)
        };
        tokio::time::timeout_at(deadline.into(), catch_up).await.unwrap_or(Err(ReadError::Behind))
    }
}
