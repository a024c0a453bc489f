//! Takes backups of a running node: copies its states as for a new follower, and sends them at a bounded rate.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use bytes::Bytes;
use hub_core::control::State;
use hub_core::port::{Backup, BackupError, Backups, Clock, StateMachineError, StoreError};
use hub_core::reloadable::Reloadable;
use hub_raft::{ControlGroup, ExportedSnapshot};
use hub_storage::postgres;
use hub_storage::sqlite::DiskLimit;
use secrecy::SecretString;
use tokio::fs::File;
use tokio::io::AsyncReadExt;
use tokio::sync::mpsc::error::SendTimeoutError;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, watch};
use tokio::task::JoinSet;
use uuid::Uuid;

use super::format::{DatabasePosition, Encoder, GroupName, Header, MAX_FRAME_LEN, Part};
use crate::groups::MessageGroup;

/// Bytes per second. A disk can sustain this while the hub works.
const MAX_BYTES_PER_SECOND: u64 = 64 << 20;
/// Pieces that wait for the reader.
const CHANNEL_CAPACITY: usize = 4;
/// Interval of empty chunks, which show that the node is still copying the messages.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(5);
/// A backup ends if its reader takes no chunk for this long. Until then, it blocks other backups, and its copy fills the disk.
const READ_TIMEOUT: Duration = Duration::from_secs(60);

/// The sources of a backup.
pub struct BackupPorts {
    /// The control group.
    pub control: ControlGroup,
    /// The messages, if the nodes store them.
    pub messages: Option<MessageGroup>,
    /// Otherwise, the URL of their database.
    pub database: Option<SecretString>,
    /// The control state.
    pub state: watch::Receiver<State>,
    /// The data folder.
    pub folder: PathBuf,
    /// What must stay free on its disk.
    pub limit: Reloadable<DiskLimit>,
    /// The cluster's generation.
    pub generation: u64,
    /// This program's version.
    pub version: &'static str,
    /// Time.
    pub clock: Arc<dyn Clock>,
}

/// Takes backups, one at a time.
pub struct BackupSource {
    ports: BackupPorts,
    slot: Arc<Semaphore>,
}

impl BackupSource {
    /// A new source.
    #[must_use]
    pub fn new(ports: BackupPorts) -> Self {
        Self { ports, slot: Arc::new(Semaphore::new(1)) }
    }

    /// The copy of the messages may become as large as their database.
    fn check_disk_space(&self) -> Result<(), BackupError> {
        if self.ports.messages.is_none() {
            return Ok(());
        }
        let failed = |error: std::io::Error| BackupError::Failed(error.to_string());
        let needed = folder_size(&self.ports.folder.join("messages").join("db")).map_err(failed)?;
        let found = rustix::fs::statvfs(&self.ports.folder).map_err(|error| failed(error.into()))?;
        let bytes = |blocks: u64| blocks.saturating_mul(found.f_frsize);
        let free =
            bytes(found.f_bavail).saturating_sub(self.ports.limit.get().required_free(bytes(found.f_blocks)));
        if needed > free { Err(BackupError::NoSpace { needed, free }) } else { Ok(()) }
    }

    async fn position(&self, deadline: Instant) -> Result<Option<DatabasePosition>, BackupError> {
        let Some(url) = &self.ports.database else { return Ok(None) };
        let found = postgres::position(url, deadline).await.map_err(|error| {
            BackupError::Store(StoreError::Unavailable { reason: error.to_string(), retryable: true })
        })?;
        Ok(Some(DatabasePosition {
            id: Uuid::from_u128(found.id),
            server: found.server,
            at: found.clock,
            wal: found.wal,
            timeline: found.timeline,
        }))
    }
}

#[async_trait]
impl Backups for BackupSource {
    /// Copies the control state first and then the messages, which are therefore a moment newer, never older. The store of the
    /// messages always knows first: a transaction's messages are held before they join it, they are released or dropped before it
    /// counts as settled, and it is archived before it is forgotten. In the other order, a transaction could be committed in the
    /// backup while its messages are missing. One case remains: a transaction that is decided between the two copies is undecided
    /// in the backup, and waits for an operator like every other open one.
    async fn begin(&self, deadline: Instant) -> Result<Box<dyn Backup>, BackupError> {
        let permit = Arc::clone(&self.slot).try_acquire_owned().map_err(|_| BackupError::Busy)?;
        self.check_disk_space()?;
        let now = self.ports.clock.moment();
        let control = self.ports.control.export_snapshot(deadline).await?.finish().await;
        let control = control.map_err(|error| BackupError::Failed(error.to_string()))?;
        let messages = match &self.ports.messages {
            Some(group) => Some(spawn_owned(group.export_snapshot(deadline).await?.finish())),
            None => None,
        };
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
        Ok(Box::new(ChunkStream { chunks, _task: spawn_owned(send(header, control, messages, sink)) }))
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

type SnapshotTask = JoinSet<Result<ExportedSnapshot, Arc<StateMachineError>>>;

/// A task that ends with its handle.
fn spawn_owned<T: Send + 'static>(work: impl Future<Output = T> + Send + 'static) -> JoinSet<T> {
    let mut task = JoinSet::new();
    task.spawn(work);
    task
}

async fn send(
    header: Header,
    control: ExportedSnapshot,
    messages: Option<SnapshotTask>,
    mut sink: ThrottledSink,
) {
    let (mut encoder, start) = Encoder::begin(&header);
    let sent = async {
        sink.send(start).await?;
        sink.send_part(&mut encoder, GroupName::Control, &control).await?;
        if let Some(written) = messages {
            let copy = sink.wait_for_snapshot(&mut encoder, written).await?;
            sink.send_part(&mut encoder, GroupName::Messages, &copy).await?;
        }
        Ok(())
    };
    let last = match sent.await {
        Ok(()) => encoder.end(),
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
    /// Keeps other backups out. It is released before `out` closes, so a reader that has seen the end can begin the next one.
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
    ) -> Result<ExportedSnapshot, SendError> {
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
        copy: &ExportedSnapshot,
    ) -> Result<(), SendError> {
        let found = copy.file();
        let failed =
            |error: std::io::Error| SendError::Failed(format!("reading the copy of {name:?}: {error}"));
        let part =
            Part { name, bytes: found.bytes, index: found.mark.index, mark: found.mark.opaque.clone() };
        self.send(encoder.part(&part)).await?;
        let mut file = File::open(&found.path).await.map_err(failed)?;
        let mut buffer = vec![0; MAX_FRAME_LEN];
        let mut sum = 0;
        let mut left = found.bytes;
        while left > 0 {
            let count = file.read(&mut buffer).await.map_err(failed)?;
            let bytes = buffer.get(..count).unwrap_or_default();
            left = match left.checked_sub(count as u64) {
                Some(left) if count > 0 => left,
                _ => {
                    return Err(SendError::Failed(format!(
                        "the copy of {name:?} has the wrong length on disk"
                    )));
                }
            };
            sum = crc32c::crc32c_append(sum, bytes);
            self.send(encoder.data(bytes)).await?;
        }
        if sum == found.crc32c {
            return Ok(());
        }
        Err(SendError::Failed(format!("the copy of {name:?} was damaged on disk")))
    }
}

/// Total size of a folder's files.
fn folder_size(folder: &Path) -> std::io::Result<u64> {
    let sizes = std::fs::read_dir(folder)?.map(|entry| Ok(entry?.metadata()?.len()));
    sizes.sum()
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
