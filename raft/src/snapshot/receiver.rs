//! The follower's side of a transfer. The status `Aborted` tells the leader that a repeat does not help, and
//! why.

use std::io;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use hub_core::membership::headroom::DiskHeadroom;
use hub_core::size::format_bytes;
use openraft::async_runtime::watch::WatchReceiver;
use tokio::sync::Mutex;
use tonic::Status;

use super::PEER_TIMEOUT;
use super::incoming::IncomingSnapshot;
use crate::consensus::Consensus;
use crate::log_store::LogHandle;
use crate::network::HeadroomTracker;
use crate::proto as pb;
use crate::state_machine::{SnapshotSource, TempSnapshot};
use crate::type_config::{Snapshot, SnapshotMeta};

/// How long a call waits for the install. The leader then asks again, and so knows that this node is alive.
const INSTALL_POLL_TIMEOUT: Duration = Duration::from_secs(1);

/// An install, which ends with this node's vote.
type Install = Shared<BoxFuture<'static, Result<pb::Vote, Status>>>;

/// Receives the snapshots of one group.
pub(crate) struct SnapshotReceiver {
    dir: PathBuf,
    headroom: HeadroomTracker,
    log: LogHandle,
    current: Mutex<Option<Transfer>>,
}

struct Transfer {
    /// The leader's vote, and its number for the transfer.
    id: (Option<pb::Vote>, u64),
    last_call: Instant,
    /// `None` once the install has begun.
    file: Option<IncomingSnapshot>,
    install: Option<Install>,
}

fn disk_error(error: io::Error) -> Status {
    Status::aborted(format!("it cannot store the snapshot: {error}"))
}

impl SnapshotReceiver {
    pub(crate) fn new(dir: PathBuf, headroom: HeadroomTracker, log: LogHandle) -> Self {
        Self { dir, headroom, log, current: Mutex::default() }
    }

    /// Takes a chunk, or its repeat. Returns this node's vote when the transfer is over. Cancel safe.
    pub(crate) async fn put_chunk(
        &self,
        raft: &Consensus,
        header: pb::SnapshotHeader,
        chunk: pb::SnapshotChunk,
        now: Instant,
    ) -> Result<Option<pb::Vote>, Status> {
        // A deposed leader must not replace the transfer of its successor.
        let own_vote = raft.server_metrics().borrow_watched().vote;
        if own_vote > pb::vote_from_proto(header.vote.as_ref())? {
            return Ok(Some(pb::vote_to_proto(&own_vote)));
        }

        let id = (header.vote, chunk.transfer);
        let mut current = self.current.lock().await;
        let transfer = match &mut *current {
            Some(transfer) if transfer.id == id => transfer,
            _ if chunk.offset > 0 => {
                return Err(Status::aborted("it has restarted or paused during the transfer"));
            }
            other => {
                let file = IncomingSnapshot::create(&self.dir).map_err(disk_error)?;
                other.insert(Transfer { id, last_call: now, file: Some(file), install: None })
            }
        };
        transfer.last_call = now;

        if let Err(status) = self.advance(raft, transfer, &header, chunk).await {
            *current = None;
            return Err(status);
        }
        let Some(install) = transfer.install.clone() else { return Ok(None) };
        tokio::time::timeout(INSTALL_POLL_TIMEOUT, install).await.ok().transpose()
    }

    /// Deletes what a leader has sent before it went away.
    pub(crate) fn expire(&self, now: Instant) {
        if let Ok(mut current) = self.current.try_lock() {
            current.take_if(|transfer| now.saturating_duration_since(transfer.last_call) > PEER_TIMEOUT);
        }
    }

    /// Stores the chunk, or begins the install after the last one.
    async fn advance(
        &self,
        raft: &Consensus,
        transfer: &mut Transfer,
        header: &pb::SnapshotHeader,
        chunk: pb::SnapshotChunk,
    ) -> Result<(), Status> {
        if let Some(file) = transfer.file.take_if(|_| chunk.data.is_empty()) {
            let copy = file.finish(header.bytes, chunk.crc32c).map_err(disk_error)?;
            transfer.install = Some(install(raft, header, copy)?);
        } else if let Some(file) = transfer.file.as_mut().filter(|file| file.len() == chunk.offset) {
            self.check_space(header, file.len())?;
            file.append(chunk.data).await.map_err(disk_error)?;
            hub_failpoint::hit("snapshot_chunk_stored");
        }
        Ok(())
    }

    /// Refuses a snapshot whose rest does not fit. It may use the space of the log, which gives way, and half
    /// the reserve.
    fn check_space(&self, header: &pb::SnapshotHeader, received: u64) -> Result<(), Status> {
        let disk = rustix::fs::statvfs(&self.dir).map_err(|error| disk_error(error.into()))?;
        let log = self.log.oldest_chunks(u64::MAX).map_or(0, |files| files.bytes);
        let available = disk.f_bavail.saturating_mul(disk.f_frsize).saturating_add(log);

        // A small snapshot is no danger to a disk that is low, but not full.
        let mut margin = self.headroom.space().reserve / 2;
        if self.headroom.current() < DiskHeadroom::Exhausted {
            margin = margin.min(header.bytes);
        }

        match header.bytes.saturating_sub(received).saturating_add(margin).saturating_sub(available) {
            0 => Ok(()),
            missing => Err(Status::aborted(format!(
                "its disk lacks {} for a snapshot of {}; give it more space, or stop it and empty its data folder",
                format_bytes(missing),
                format_bytes(header.bytes)
            ))),
        }
    }
}

fn install(raft: &Consensus, header: &pb::SnapshotHeader, copy: TempSnapshot) -> Result<Install, Status> {
    let vote = pb::vote_from_proto(header.vote.as_ref())?;
    let state = header.state.as_ref().ok_or_else(|| Status::invalid_argument("no state"))?;
    let (last_log_id, last_membership) = pb::state_from_proto(state)?;
    let meta = SnapshotMeta { last_log_id, last_membership };

    hub_failpoint::hit("snapshot_received");
    tracing::info!(group = %header.group, bytes = header.bytes, "installing a snapshot");
    let installed = raft.install_snapshot(vote, Snapshot { meta, snapshot: SnapshotSource::Received(copy) });
    let vote = installed.map(|result| match result {
        Ok(response) => Ok(pb::vote_to_proto(&response.vote)),
        Err(error) => Err(Status::aborted(format!("it cannot install the snapshot: {error}"))),
    });
    Ok(vote.boxed().shared())
}
