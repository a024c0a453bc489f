//! Takes backups of a running node: copies its states as for a new follower, and sends them at a bounded rate.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use bytes::Bytes;
use hub_core::control::State;
use hub_core::current::Current;
use hub_core::port::{Backup, BackupError, Backups, Clock, StateMachineError, StoreError};
use hub_raft::{ControlGroup, Copy};
use hub_storage::postgres;
use hub_storage::sqlite::DiskLimit;
use secrecy::SecretString;
use tokio::fs::File;
use tokio::io::AsyncReadExt;
use tokio::sync::mpsc::error::SendTimeoutError;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, watch};
use tokio::task::JoinSet;
use uuid::Uuid;

use super::format::{Encoder, Header, MAX_FRAME, Name, Part, Position};
use crate::wiring::message_plane::MessageGroup;

/// Bytes per second. A disk can sustain this while the hub works.
const RATE: u64 = 64 << 20;
/// Pieces that wait for the reader.
const AHEAD: usize = 4;
/// Interval of empty pieces, which show that the node is still copying the messages.
const ALIVE: Duration = Duration::from_secs(5);
/// A backup ends if its reader takes no piece for this long. Until then, it blocks other backups, and its copy fills the disk.
const READ_TIMEOUT: Duration = Duration::from_secs(60);

/// The sources of a backup.
pub struct Parts {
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
    pub limit: Current<DiskLimit>,
    /// The cluster's generation.
    pub generation: u64,
    /// This program's version.
    pub version: &'static str,
    /// Time.
    pub clock: Arc<dyn Clock>,
}

/// Takes backups, one at a time.
pub struct Source {
    parts: Parts,
    place: Arc<Semaphore>,
}

impl Source {
    /// A new source.
    #[must_use]
    pub fn new(parts: Parts) -> Self {
        Self { parts, place: Arc::new(Semaphore::new(1)) }
    }

    /// The copy of the messages may become as large as their database.
    fn check_room(&self) -> Result<(), BackupError> {
        if self.parts.messages.is_none() {
            return Ok(());
        }
        let failed = |error: std::io::Error| BackupError::Failed(error.to_string());
        let needed = size_of(&self.parts.folder.join("messages").join("db")).map_err(failed)?;
        let found = rustix::fs::statvfs(&self.parts.folder).map_err(|error| failed(error.into()))?;
        let bytes = |blocks: u64| blocks.saturating_mul(found.f_frsize);
        let free = bytes(found.f_bavail).saturating_sub(self.parts.limit.get().of(bytes(found.f_blocks)));
        if needed > free { Err(BackupError::NoRoom { needed, free }) } else { Ok(()) }
    }

    async fn position(&self, deadline: Instant) -> Result<Option<Position>, BackupError> {
        let Some(url) = &self.parts.database else { return Ok(None) };
        let found = postgres::position(url, deadline).await.map_err(|error| {
            BackupError::Store(StoreError::Unavailable { reason: error.to_string(), retryable: true })
        })?;
        Ok(Some(Position {
            id: Uuid::from_u128(found.id),
            server: found.server,
            at: found.clock,
            wal: found.wal,
            timeline: found.timeline,
        }))
    }
}

#[async_trait]
impl Backups for Source {
    /// Copies the control state first and then the messages, which are therefore a moment newer, never older. The store of the
    /// messages always knows first: a transaction's messages are held before they join it, they are released or dropped before it
    /// counts as settled, and it is archived before it is forgotten. In the other order, a transaction could be committed in the
    /// backup while its messages are missing. One case remains: a transaction that is decided between the two copies is undecided
    /// in the backup, and waits for an operator like every other open one.
    async fn begin(&self, deadline: Instant) -> Result<Box<dyn Backup>, BackupError> {
        let place = Arc::clone(&self.place).try_acquire_owned().map_err(|_| BackupError::Busy)?;
        self.check_room()?;
        let now = self.parts.clock.moment();
        let control = self.parts.control.copy(deadline).await?.written().await;
        let control = control.map_err(|error| BackupError::Failed(error.to_string()))?;
        let messages = match &self.parts.messages {
            Some(group) => Some(alone(group.copy(deadline).await?.written())),
            None => None,
        };
        // Later than the control state, for the same reason.
        let database = self.position(deadline).await?;
        let names = [Some(Name::Control), messages.as_ref().map(|_| Name::Messages)];
        let cluster = Uuid::from_u128(self.parts.state.borrow().cluster.unwrap_or_default());
        let holds = names.into_iter().flatten().collect();
        let header = Header::new(now, self.parts.version, cluster, self.parts.generation);
        let header = Header { holds, database, ..header };
        let (out, pieces) = mpsc::channel(AHEAD);
        let clock = Arc::clone(&self.parts.clock);
        let outlet = Outlet { _place: place, next: clock.instant(), clock, out, timeout: READ_TIMEOUT };
        Ok(Box::new(Pieces { pieces, _work: alone(send(header, control, messages, outlet)) }))
    }
}

/// A backup on its way to its reader.
struct Pieces {
    pieces: mpsc::Receiver<Bytes>,
    _work: JoinSet<()>,
}

#[async_trait]
impl Backup for Pieces {
    async fn next(&mut self) -> Option<Bytes> {
        self.pieces.recv().await
    }
}

/// Why no more is sent.
enum Stop {
    /// The reader has gone.
    Gone,
    /// The reader is still connected, but takes nothing.
    Stalled,
    Failed(String),
}

type Written = JoinSet<Result<Copy, Arc<StateMachineError>>>;

/// A task that ends with its handle.
fn alone<T: Send + 'static>(work: impl Future<Output = T> + Send + 'static) -> JoinSet<T> {
    let mut task = JoinSet::new();
    task.spawn(work);
    task
}

async fn send(header: Header, control: Copy, messages: Option<Written>, mut outlet: Outlet) {
    let (mut encoder, start) = Encoder::begin(&header);
    let sent = async {
        outlet.give(start).await?;
        outlet.part(&mut encoder, Name::Control, &control).await?;
        if let Some(written) = messages {
            let copy = outlet.wait(&mut encoder, written).await?;
            outlet.part(&mut encoder, Name::Messages, &copy).await?;
        }
        Ok(())
    };
    let last = match sent.await {
        Ok(()) => encoder.end(),
        Err(Stop::Gone) => {
            tracing::info!("a backup's client disconnected");
            return;
        }
        Err(Stop::Stalled) => {
            tracing::warn!(
                seconds = outlet.timeout.as_secs(),
                "a backup was cancelled: its client stopped reading"
            );
            return;
        }
        Err(Stop::Failed(reason)) => {
            tracing::warn!(%reason, "a backup could not be finished");
            encoder.fail(&reason)
        }
    };
    // A reader that has gone by now misses the end, and knows it.
    let _heard = outlet.give(last).await;
}

/// Where pieces go, no faster than [`RATE`].
struct Outlet {
    /// Keeps other backups out. It is released before `out` closes, so a reader that has seen the end can begin the next one.
    _place: OwnedSemaphorePermit,
    out: mpsc::Sender<Bytes>,
    clock: Arc<dyn Clock>,
    /// No piece is sent before this time.
    next: Instant,
    /// How long a piece waits for the reader.
    timeout: Duration,
}

impl Outlet {
    async fn give(&mut self, piece: Bytes) -> Result<(), Stop> {
        tokio::time::sleep_until(self.next.into()).await;
        let takes = Duration::from_micros(piece.len() as u64 * 1_000_000 / RATE);
        self.next = self.next.max(self.clock.instant()) + takes;
        self.out.send_timeout(piece, self.timeout).await.map_err(|error| match error {
            SendTimeoutError::Closed(_) => Stop::Gone,
            SendTimeoutError::Timeout(_) => Stop::Stalled,
        })
    }

    /// Waits for a copy. Meanwhile, shows the reader that the work continues.
    async fn wait(&mut self, encoder: &mut Encoder, mut written: Written) -> Result<Copy, Stop> {
        loop {
            match tokio::time::timeout(ALIVE, written.join_next()).await {
                Ok(Some(Ok(Ok(copy)))) => return Ok(copy),
                Ok(Some(Ok(Err(error)))) => return Err(Stop::Failed(error.to_string())),
                Ok(Some(Err(error))) => return Err(Stop::Failed(error.to_string())),
                Ok(None) => return Err(Stop::Failed("the messages were not copied".to_owned())),
                Err(_) => self.give(encoder.data(&[])).await?,
            }
        }
    }

    async fn part(&mut self, encoder: &mut Encoder, name: Name, copy: &Copy) -> Result<(), Stop> {
        let found = copy.file();
        let failed = |error: std::io::Error| Stop::Failed(format!("reading the copy of {name:?}: {error}"));
        let part =
            Part { name, bytes: found.bytes, index: found.mark.index, mark: found.mark.opaque.clone() };
        self.give(encoder.part(&part)).await?;
        let mut file = File::open(&found.path).await.map_err(failed)?;
        let mut buffer = vec![0; MAX_FRAME];
        let mut sum = 0;
        let mut left = found.bytes;
        while left > 0 {
            let count = file.read(&mut buffer).await.map_err(failed)?;
            let bytes = buffer.get(..count).unwrap_or_default();
            left = match left.checked_sub(count as u64) {
                Some(left) if count > 0 => left,
                _ => {
                    return Err(Stop::Failed(format!("the copy of {name:?} has the wrong length on disk")));
                }
            };
            sum = crc32c::crc32c_append(sum, bytes);
            self.give(encoder.data(bytes)).await?;
        }
        if sum == found.crc32c {
            return Ok(());
        }
        Err(Stop::Failed(format!("the copy of {name:?} was damaged on disk")))
    }
}

/// Total size of a folder's files.
fn size_of(folder: &Path) -> std::io::Result<u64> {
    let sizes = std::fs::read_dir(folder)?.map(|entry| Ok(entry?.metadata()?.len()));
    sizes.sum()
}

#[cfg(test)]
mod tests {
    use hub_node_workers::clock::HubClock;

    use super::*;

    #[tokio::test]
    async fn a_reader_that_takes_nothing_ends_the_backup_and_frees_its_place() {
        let place = Arc::new(Semaphore::new(1));
        let clock = Arc::new(HubClock::default());
        let (out, _reader) = mpsc::channel(1);
        let permit = Arc::clone(&place).try_acquire_owned().unwrap();
        let timeout = Duration::from_millis(1);
        let mut outlet = Outlet { _place: permit, next: clock.instant(), clock, out, timeout };
        assert!(outlet.give(Bytes::new()).await.is_ok());
        assert!(matches!(outlet.give(Bytes::new()).await, Err(Stop::Stalled)));
        assert_eq!(place.available_permits(), 0);
        drop(outlet);
        assert_eq!(place.available_permits(), 1, "the reader is still connected");
    }
}
