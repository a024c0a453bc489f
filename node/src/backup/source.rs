//! Takes backups of a running node: copies its states, and sends them at a bounded rate.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use bytes::Bytes;
use hub_core::control::State;
use hub_core::history::MIN_HISTORY;
use hub_core::job::Action;
use hub_core::port::{
    Backup, BackupError, BackupScope, Backups, Clock, Replicator as _, SnapshotReader, StoreError,
};
use hub_core::reloadable::Reloadable;
use hub_raft::ControlGroup;
use hub_storage::sqlite::{DiskLimit, NeededHistory, Reader};
use hub_storage::{ServerUrl, postgres};
use prometheus::IntGauge;
use tokio::sync::mpsc::error::SendTimeoutError;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, watch};
use tokio::task::JoinSet;
use uuid::Uuid;

use super::format::{DatabasePosition, Encoder, GroupName, Header, MAX_FRAME_LEN, Part};
use crate::groups::MessageGroup;
use crate::history::folder_size;
use crate::telemetry::disk_space;

/// Bytes per second. A disk can sustain this while the hub works.
const MAX_BYTES_PER_SECOND: u64 = 64 << 20;
/// Pieces that wait for the reader.
const CHANNEL_CAPACITY: usize = 4;
/// Interval of empty chunks, which show that the node is still copying the messages.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(5);
/// A backup ends if its reader takes no chunk for this long. Until then, it blocks other backups, and its
/// copy fills the disk.
const READ_TIMEOUT: Duration = Duration::from_secs(60);
/// How often a growing copy looks at the disk, and about what it writes in that time.
const SPACE_POLL_INTERVAL: Duration = Duration::from_millis(50);
const MIN_SPARE_BYTES: u64 = 32 << 20;

/// The sources of a backup.
pub struct BackupPorts {
    pub control: ControlGroup,
    /// The messages, if the nodes store them.
    pub messages: Option<(MessageGroup, Reader)>,
    /// Otherwise, the URL of their database.
    pub database: Option<ServerUrl>,
    pub state: watch::Receiver<State>,
    pub folder: PathBuf,
    /// What must stay free on its disk.
    pub limit: Reloadable<DiskLimit>,
    pub generation: u64,
    pub version: &'static str,
    pub clock: Arc<dyn Clock>,
    /// Gets the time of each backup that was sent whole.
    pub last_backup: IntGauge,
}

impl BackupPorts {
    /// The disk space that a copy can take before this node refuses messages.
    fn spare_bytes(&self, group: &MessageGroup) -> Result<u64, BackupError> {
        let (free, size) = disk_space(&self.folder).map_err(failed)?;
        Ok(free
            .saturating_add(group.reclaimable_log_bytes())
            .saturating_sub(self.limit.get().required_free(size)))
    }
}

fn failed(error: impl std::fmt::Display) -> BackupError {
    BackupError::Failed(error.to_string())
}

/// Takes backups, one at a time.
pub struct BackupSource {
    ports: Arc<BackupPorts>,
    slot: Arc<Semaphore>,
}

impl BackupSource {
    #[must_use]
    pub fn new(ports: BackupPorts) -> Self {
        Self { ports: Arc::new(ports), slot: Arc::new(Semaphore::new(1)) }
    }

    /// A full copy of the messages may become as large as their database. The size of another is not known
    /// before.
    fn check_disk_space(&self, scope: BackupScope) -> Result<(), BackupError> {
        let (Some((group, _)), BackupScope::Full) = (&self.ports.messages, scope) else { return Ok(()) };

        let needed = folder_size(&self.ports.folder.join("messages").join("db")).map_err(failed)?;
        let free = self.ports.spare_bytes(group)?;
        if needed > free { Err(BackupError::NoSpace { needed, free }) } else { Ok(()) }
    }

    /// Begins to copy the messages, if the nodes store them. The copy ends before it takes the space of new
    /// messages.
    async fn copy_messages(
        &self,
        only: Option<NeededHistory>,
        deadline: Instant,
    ) -> Result<Option<SnapshotTask>, BackupError> {
        let Some((group, reader)) = self.ports.messages.clone() else { return Ok(None) };
        group.read_barrier(deadline).await?;

        let ports = Arc::clone(&self.ports);
        Ok(Some(spawn_owned(async move {
            let dir = ports.folder.join("messages").join("copies");
            let mut copy = Box::pin(reader.copy(&dir, only));
            loop {
                match tokio::time::timeout(SPACE_POLL_INTERVAL, &mut copy).await {
                    Ok(copied) => return Ok(copied.map_err(StoreError::from)?),
                    Err(_) if ports.spare_bytes(&group)? < MIN_SPARE_BYTES => {
                        return Err(failed("the node's disk has no room for a copy of the messages"));
                    }
                    Err(_) => {}
                }
            }
        })))
    }

    async fn position(&self, deadline: Instant) -> Result<Option<DatabasePosition>, BackupError> {
        let Some(url) = &self.ports.database else { return Ok(None) };
        let found = postgres::position(url.clone(), deadline).await.map_err(|error| {
            BackupError::Store(StoreError::Unavailable { reason: error.to_string(), retryable: true })
        })?;
        let (wal, timeline) = found.wal.unwrap_or_default();
        Ok(Some(DatabasePosition {
            id: Uuid::from_u128(found.id),
            server: found.server,
            at: found.clock,
            wal,
            timeline,
        }))
    }
}

#[async_trait]
impl Backups for BackupSource {
    /// Copies the control state first and then the messages, which are therefore a moment newer, never older.
    /// The store of the messages always knows first: a transaction's messages are held before they join it,
    /// they are released or dropped before it counts as settled, and it is archived before it is forgotten.
    /// In the other order, a transaction could be committed in the backup while its messages are missing. One
    /// case remains: a transaction that is decided between the two copies is undecided in the backup, and
    /// waits for an operator like every other open one.
    async fn begin(&self, scope: BackupScope, deadline: Instant) -> Result<Box<dyn Backup>, BackupError> {
        let permit = Arc::clone(&self.slot).try_acquire_owned().map_err(|_| BackupError::Busy)?;
        self.check_disk_space(scope)?;
        let now = self.ports.clock.moment();

        // Whatever the control state refers to after this moment finishes after it, too.
        self.ports.control.read_barrier(deadline).await?;
        let since = self.ports.clock.now().minus(MIN_HISTORY);
        let before = self.ports.state.borrow().clone();
        let control = self.ports.control.snapshot().await?.await.map_err(failed)?;
        let after = self.ports.state.borrow().clone();

        let only = (scope == BackupScope::WithoutHistory).then(|| NeededHistory {
            since,
            referenced: before.referenced_messages(),
            // A backfill may have begun or ended around the snapshot.
            backfills: [&before, &after].map(|state| state.jobs.needed_history(&[Action::Backfill])).concat(),
        });
        let messages = self.copy_messages(only, deadline).await?;
        // Later than the control state, for the same reason.
        let database = self.position(deadline).await?;
        let names = [Some(GroupName::Control), messages.as_ref().map(|_| GroupName::Messages)];
        let cluster = Uuid::from_u128(self.ports.state.borrow().cluster.unwrap_or_default());
        let holds = names.into_iter().flatten().collect();
        let header = Header::new(now, self.ports.version, cluster, self.ports.generation);
        let header = Header { holds, database, ..header };
        let (sender, chunks) = mpsc::channel(CHANNEL_CAPACITY);
        let clock = Arc::clone(&self.ports.clock);
        let sink = ThrottledSink {
            _permit: permit,
            next_send: clock.instant(),
            clock,
            sender,
            timeout: READ_TIMEOUT,
        };
        let (last_backup, seconds) =
            (self.ports.last_backup.clone(), self.ports.clock.wall().as_millis() / 1_000);
        let task = spawn_owned(send(header, control, messages, sink, move || last_backup.set(seconds)));
        Ok(Box::new(ChunkStream { chunks, _task: task }))
    }
}

/// A backup on its way to its reader.
struct ChunkStream {
    chunks: mpsc::Receiver<Bytes>,
    _task: JoinSet<()>,
}

#[async_trait]
impl Backup for ChunkStream {
    async fn next(&mut self) -> Option<Bytes> {
        self.chunks.recv().await
    }
}

/// Why no more is sent.
enum SendError {
    /// The reader has gone.
    Disconnected,
    /// The reader is still connected, but takes nothing.
    Stalled,
    Failed(String),
}

type SnapshotTask = JoinSet<Result<Arc<dyn SnapshotReader>, BackupError>>;

/// A task that ends with its handle.
fn spawn_owned<T: Send + 'static>(work: impl Future<Output = T> + Send + 'static) -> JoinSet<T> {
    let mut task = JoinSet::new();
    task.spawn(work);
    task
}

async fn send(
    header: Header,
    control: Arc<dyn SnapshotReader>,
    messages: Option<SnapshotTask>,
    mut sink: ThrottledSink,
    on_complete: impl FnOnce(),
) {
    let (mut encoder, start) = Encoder::begin(&header);
    let sent = async {
        sink.send(start).await?;
        sink.send_part(&mut encoder, GroupName::Control, &control).await?;
        if let Some(written) = messages {
            let copy = sink.wait_for_snapshot(&mut encoder, written).await?;
            let sent = sink.send_part(&mut encoder, GroupName::Messages, &copy).await;
            // Deleting gigabytes takes seconds.
            tokio::task::spawn_blocking(|| drop(copy))
                .await
                .map_err(|error| SendError::Failed(error.to_string()))?;
            sent?;
        }
        Ok(())
    };
    let last = match sent.await {
        Ok(()) => {
            on_complete();
            encoder.end()
        }
        Err(SendError::Disconnected) => {
            tracing::info!("a backup's client disconnected");
            return;
        }
        Err(SendError::Stalled) => {
            tracing::warn!(
                seconds = sink.timeout.as_secs(),
                "a backup was cancelled: its client stopped reading"
            );
            return;
        }
        Err(SendError::Failed(reason)) => {
            tracing::warn!(%reason, "a backup could not be finished");
            encoder.fail(&reason)
        }
    };
    // A reader that has gone by now misses the end, and knows it.
    let _heard = sink.send(last).await;
}

/// Where chunks go, no faster than [`MAX_BYTES_PER_SECOND`].
struct ThrottledSink {
    /// Keeps other backups out. It is released before `out` closes, so a reader that has seen the end can
    /// begin the next one.
    _permit: OwnedSemaphorePermit,
    sender: mpsc::Sender<Bytes>,
    clock: Arc<dyn Clock>,
    /// No chunk is sent before this time.
    next_send: Instant,
    /// How long a chunk waits for the reader.
    timeout: Duration,
}

impl ThrottledSink {
    async fn send(&mut self, chunk: Bytes) -> Result<(), SendError> {
        tokio::time::sleep_until(self.next_send.into()).await;
        let takes = Duration::from_micros(chunk.len() as u64 * 1_000_000 / MAX_BYTES_PER_SECOND);
        self.next_send = self.next_send.max(self.clock.instant()) + takes;
        self.sender.send_timeout(chunk, self.timeout).await.map_err(|error| match error {
            SendTimeoutError::Closed(_) => SendError::Disconnected,
            SendTimeoutError::Timeout(_) => SendError::Stalled,
        })
    }

    /// Waits for a copy. Meanwhile, shows the reader that the work continues.
    async fn wait_for_snapshot(
        &mut self,
        encoder: &mut Encoder,
        mut written: SnapshotTask,
    ) -> Result<Arc<dyn SnapshotReader>, SendError> {
        loop {
            match tokio::time::timeout(KEEPALIVE_INTERVAL, written.join_next()).await {
                Ok(Some(Ok(Ok(copy)))) => return Ok(copy),
                Ok(Some(Ok(Err(error)))) => return Err(SendError::Failed(error.to_string())),
                Ok(Some(Err(error))) => return Err(SendError::Failed(error.to_string())),
                Ok(None) => return Err(SendError::Failed("the messages were not copied".to_owned())),
                Err(_) => self.send(encoder.data(&[])).await?,
            }
        }
    }

    async fn send_part(
        &mut self,
        encoder: &mut Encoder,
        name: GroupName,
        copy: &Arc<dyn SnapshotReader>,
    ) -> Result<(), SendError> {
        let mark = copy.mark();
        let part = Part { name, bytes: copy.size(), index: mark.index, mark: mark.opaque.clone() };
        self.send(encoder.part(&part)).await?;

        for offset in (0..part.bytes).step_by(MAX_FRAME_LEN) {
            let copy = Arc::clone(copy);
            let read = tokio::task::spawn_blocking(move || copy.read_chunk(offset, MAX_FRAME_LEN)).await;
            let chunk = read.map_err(std::io::Error::from).flatten();
            let chunk =
                chunk.map_err(|error| SendError::Failed(format!("reading the copy of {name:?}: {error}")))?;
            self.send(encoder.data(&chunk)).await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use hub_node_workers::clock::HubClock;

    use super::*;

    #[tokio::test]
    async fn a_reader_that_takes_nothing_ends_the_backup_and_frees_its_place() {
        let slot = Arc::new(Semaphore::new(1));
        let clock = Arc::new(HubClock::default());
        let (sender, _reader) = mpsc::channel(1);
        let permit = Arc::clone(&slot).try_acquire_owned().unwrap();
        let timeout = Duration::from_millis(1);
        let mut sink = ThrottledSink { _permit: permit, next_send: clock.instant(), clock, sender, timeout };
        assert!(sink.send(Bytes::new()).await.is_ok());
        assert!(matches!(sink.send(Bytes::new()).await, Err(SendError::Stalled)));
        assert_eq!(slot.available_permits(), 0);
        drop(sink);
        assert_eq!(slot.available_permits(), 1, "the reader is still connected");
    }
}
