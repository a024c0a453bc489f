//! The leader's side of a transfer.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use hub_core::backoff::Backoff;
use hub_core::id::NodeId;
use hub_core::port::{PendingSnapshot, SnapshotReader, StateMachineError};
use hub_core::size::format_bytes;
use prost::Message as _;
use tonic::transport::Channel;
use tonic::{Code, Status};

use super::PEER_TIMEOUT;
use crate::network::Network;
use crate::proto::{self as pb, HubClient};
use crate::type_config::Vote;

/// The size of the chunks adapts so that each takes about this long. On a slow link, larger ones would hold
/// up the keepalives.
const TARGET_CHUNK_TIME: Duration = Duration::from_millis(250);
const MIN_CHUNK_BYTES: usize = 16 << 10;
const MAX_CHUNK_BYTES: usize = 4 << 20;
/// The backoff before a chunk is repeated, and that before a whole transfer is.
const CHUNK_BACKOFF: Duration = Duration::from_millis(200);
const TRANSFER_BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(10));

static NEXT_TRANSFER_ID: AtomicU64 = AtomicU64::new(0);

/// Why a transfer failed, in words about the follower.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TransferError {
    #[error("the leader cannot open a snapshot for it: {}", cause(.0))]
    Open(#[from] StateMachineError),
    #[error("the leader cannot read the snapshot for it: {0}")]
    Read(#[from] io::Error),
    #[error("the leader sends it no snapshot, because the leader's replica differs from another node's")]
    Diverged,
    #[error("{}", .0.message())]
    Refused(#[from] Status),
    #[error("it has stopped answering during the transfer of a snapshot")]
    Timeout,
    #[error("its snapshot was given up with {} left to send, because {reason}", format_bytes(*.missing))]
    Aborted { missing: u64, reason: String },
}

fn cause(error: &dyn std::error::Error) -> String {
    error.source().unwrap_or(error).to_string()
}

/// Sends the snapshots of one group to one follower.
pub(crate) struct SnapshotSender {
    network: Network,
    target: NodeId,
    backoff: Backoff,
    sent_bytes: u64,
}

impl SnapshotSender {
    pub(crate) const fn new(network: Network, target: NodeId) -> Self {
        Self { network, target, backoff: TRANSFER_BACKOFF, sent_bytes: 0 }
    }

    /// Sends a snapshot, after which the follower needs the log from `next_index` on. Returns the follower's
    /// vote. After a failure, reports it and backs off.
    pub(crate) async fn send(
        &mut self,
        vote: Vote,
        next_index: u64,
        snapshot: PendingSnapshot,
    ) -> Result<pb::Vote, TransferError> {
        self.sent_bytes = 0;
        let result = self.transfer(vote, next_index, snapshot).await;

        if let Err(error) = &result {
            tracing::warn!(group = %self.network.group, to = %self.target, %error, "a follower did not get its snapshot; trying again");
            self.network.followers.record_failure(self.target, error.to_string(), self.sent_bytes);
            tokio::time::sleep(self.backoff.next_delay()).await;
        }
        result
    }

    async fn transfer(
        &mut self,
        vote: Vote,
        next_index: u64,
        snapshot: PendingSnapshot,
    ) -> Result<pb::Vote, TransferError> {
        // The follower would agree with this node, and the two would outvote a node that may be right.
        if self.network.divergence.borrow().is_some() {
            return Err(TransferError::Diverged);
        }

        let reader = snapshot.await?;
        if reader.mark().index + 1 < next_index {
            return Err(io::Error::other("another follower has just opened an older one").into());
        }

        let bytes = reader.size();
        let header = pb::SnapshotHeader {
            group: self.network.group.to_string(),
            vote: Some(pb::vote_to_proto(&vote)),
            state: Some(pb::AppliedState::decode(reader.mark().opaque.clone()).map_err(io::Error::other)?),
            bytes,
        };

        let mut aborted = self.network.followers.begin_transfer(self.target, next_index, &reader);
        hub_failpoint::hit("snapshot_opened");
        tracing::info!(group = %header.group, to = %self.target, bytes, index = reader.mark().index, "sending a snapshot");
        let vote = tokio::select! {
            vote = self.send_chunks(header, reader) => vote?,
            reason = &mut aborted => {
                let reason = reason.unwrap_or_else(|_| "the members or the leader changed".to_owned());
                return Err(TransferError::Aborted { missing: bytes - self.sent_bytes, reason });
            }
        };

        hub_failpoint::hit("snapshot_acknowledged");
        self.network.followers.record_install(self.target, self.network.transport.clock.instant());
        self.network.metrics.snapshots_sent.inc();
        Ok(vote)
    }

    async fn send_chunks(
        &mut self,
        header: pb::SnapshotHeader,
        reader: Arc<dyn SnapshotReader>,
    ) -> Result<pb::Vote, TransferError> {
        let clock = Arc::clone(&self.network.transport.clock);
        let transfer = NEXT_TRANSFER_ID.fetch_add(1, Ordering::Relaxed);
        let mut chunk = pb::SnapshotChunk { header: Some(header.clone()), transfer, ..Default::default() };
        let mut size = MIN_CHUNK_BYTES;

        while chunk.offset < header.bytes {
            chunk.data = read_chunk(&reader, chunk.offset, size).await?;
            chunk.crc32c = crc32c::crc32c_append(chunk.crc32c, &chunk.data);

            let started = clock.instant();
            if let Some(vote) = self.put(&chunk).await? {
                return Ok(vote);
            }
            size = next_chunk_size(size, clock.instant().saturating_duration_since(started));

            chunk.offset += std::mem::take(&mut chunk.data).len() as u64;
            self.sent_bytes = chunk.offset;
            self.network.followers.record_progress(self.target, self.sent_bytes);
            hub_failpoint::hit("snapshot_chunk_sent");
        }

        // The state need not stay pinned during the install.
        drop(reader);
        hub_failpoint::hit("snapshot_sent");
        loop {
            if let Some(vote) = self.put(&chunk).await? {
                return Ok(vote);
            }
        }
    }

    /// Repeats the call until the follower takes or refuses the chunk.
    async fn put(&self, chunk: &pb::SnapshotChunk) -> Result<Option<pb::Vote>, TransferError> {
        let attempts = async {
            loop {
                match HubClient::new(self.channel()).put_snapshot_chunk(chunk.clone()).await {
                    Ok(reply) => return Ok(reply.vote),
                    Err(status) if status.code() == Code::Aborted => return Err(status.into()),
                    Err(status) => tracing::debug!(%status, "repeating a chunk of a snapshot"),
                }
                tokio::time::sleep(CHUNK_BACKOFF).await;
            }
        };
        tokio::time::timeout(PEER_TIMEOUT, attempts).await.map_err(|_| TransferError::Timeout)?
    }

    fn channel(&self) -> Channel {
        self.network.snapshot_channel(self.target)
    }
}

async fn read_chunk(reader: &Arc<dyn SnapshotReader>, offset: u64, limit: usize) -> io::Result<Bytes> {
    let reader = Arc::clone(reader);
    tokio::task::spawn_blocking(move || reader.read_chunk(offset, limit)).await?
}

fn next_chunk_size(size: usize, took: Duration) -> usize {
    let next = match took {
        _ if took < TARGET_CHUNK_TIME => size * 2,
        _ if took > TARGET_CHUNK_TIME * 2 => size / 2,
        _ => size,
    };
    next.clamp(MIN_CHUNK_BYTES, MAX_CHUNK_BYTES)
}
