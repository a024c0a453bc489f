//! A pure in-memory state machine. Its state is stored as a snapshot file plus the log after it, and readers
//! share consistent views.

use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use futures::FutureExt;
use hub_core::port::{
    AppliedMark, Checkpoint, Entry, MemoryMachine, PendingSnapshot, SnapshotFile, SnapshotReader,
    StateMachine, StateMachineError,
};
use hub_core::replica::ReplicaHash;
use tokio::sync::{Mutex, watch};

use super::snapshot_format;
use crate::durable;
use crate::log_store::OpenError;

const FILE_NAME: &str = "state.snapshot";

/// Where an in-memory machine stores its snapshots.
#[derive(Clone, Debug)]
pub struct MemoryOptions {
    /// The folder; created if it does not exist.
    pub dir: PathBuf,
}

impl MemoryOptions {
    /// Loads the newest snapshot. The log after it is applied when the group opens. Blocks.
    pub fn build<M: MemoryMachine>(self) -> Result<(MemoryState<M>, View<M>), OpenError> {
        let io_error = |path: &Path, source| OpenError::Io { path: path.to_owned(), source };
        std::fs::create_dir_all(&self.dir).map_err(|error| io_error(&self.dir, error))?;
        let path = self.dir.join(FILE_NAME);
        let found = durable::read(&path).map_err(|error| io_error(&path, error))?;
        let (machine, mark) = match found {
            None => (M::default(), AppliedMark::default()),
            Some(bytes) => load::<M>(bytes).map_err(|detail| OpenError::Damaged {
                what: "snapshot",
                path: path.clone(),
                detail,
            })?,
        };
        let (views, view) = watch::channel(Published { index: mark.index, view: machine.view() });
        let (states, follow) = watch::channel(machine.view());
        let saved = Arc::new(Mutex::new((!mark.opaque.is_empty()).then(|| mark.clone())));
        let dir = self.dir.into();
        let hashes = Vec::from_iter(hash_at(&machine, mark.index));
        let state = MemoryState { machine, mark, hashes, saved, is_closed: false, dir, views, states };
        Ok((state, View { published: view, states: follow }))
    }
}

fn load<M: MemoryMachine>(bytes: Bytes) -> Result<(M, AppliedMark), String> {
    let (mark, body) = snapshot_format::decode(bytes).map_err(|error| error.to_string())?;
    let machine = M::decode(body).map_err(|error| error.to_string())?;
    Ok((machine, mark))
}

fn hash_at(machine: &impl MemoryMachine, index: u64) -> Option<ReplicaHash> {
    machine.replica_hash().map(|value| ReplicaHash { index, value })
}

struct Published<V> {
    index: u64,
    view: V,
}

/// Turns a pure machine into a `StateMachine`.
pub struct MemoryState<M: MemoryMachine> {
    machine: M,
    mark: AppliedMark,
    hashes: Vec<ReplicaHash>,
    /// The mark of the stored state. Locked while the file is written, so that an older state never replaces
    /// a newer one.
    saved: Arc<Mutex<Option<AppliedMark>>>,
    /// Nothing may be written any more, because the folder may be opened again.
    is_closed: bool,
    dir: Arc<Path>,
    views: watch::Sender<Published<M::View>>,
    states: watch::Sender<M::View>,
}

/// A reader's handle: gives the newest consistent view of an in-memory machine.
pub struct View<M: MemoryMachine> {
    published: watch::Receiver<Published<M::View>>,
    states: watch::Receiver<M::View>,
}

impl<M: MemoryMachine> Clone for View<M> {
    fn clone(&self) -> Self {
        Self { published: self.published.clone(), states: self.states.clone() }
    }
}

impl<M: MemoryMachine> View<M> {
    #[must_use]
    pub fn view(&self) -> M::View {
        self.published.borrow().view.clone()
    }

    /// The current state and its log index.
    #[must_use]
    pub fn view_at(&self) -> (u64, M::View) {
        let published = self.published.borrow();
        (published.index, published.view.clone())
    }

    /// A receiver of the states alone, for callers that wait for changes. It is never older than a state that
    /// this handle has already returned.
    #[must_use]
    pub fn subscribe(&self) -> watch::Receiver<M::View> {
        self.states.clone()
    }

    /// Waits until `index` has been applied. `None` if the deadline passes or the machine is gone first.
    pub async fn wait_for(&self, index: u64, deadline: Instant) -> Option<M::View> {
        let mut published = self.published.clone();
        let reached = published.wait_for(|published| published.index >= index);
        let reached = tokio::time::timeout_at(deadline.into(), reached).await.ok()?.ok()?;
        Some(reached.view.clone())
    }
}

impl<M: MemoryMachine> MemoryState<M> {
    /// Replaces the state with the result of `change`, before a group runs on it. The next checkpoint stores
    /// it.
    pub fn change<T>(&mut self, change: impl FnOnce(M) -> (M, T)) -> T {
        let (machine, result) = change(std::mem::take(&mut self.machine));
        self.machine = machine;
        self.saved = Arc::default();
        self.publish();
        result
    }

    fn publish(&self) {
        let view = self.machine.view();
        self.states.send_replace(view.clone());
        self.views.send_replace(Published { index: self.mark.index, view });
    }
}

struct EncodedState {
    mark: AppliedMark,
    bytes: Bytes,
}

impl SnapshotReader for EncodedState {
    fn mark(&self) -> &AppliedMark {
        &self.mark
    }

    fn size(&self) -> u64 {
        self.bytes.len() as u64
    }

    fn read_exact_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        let mut cursor = io::Cursor::new(&self.bytes);
        cursor.set_position(offset);
        cursor.read_exact(buffer)
    }
}

fn io_failed(during: &'static str) -> impl FnOnce(io::Error) -> StateMachineError {
    move |source| StateMachineError::Io { during, source: Box::new(source) }
}

async fn blocking<T: Send + 'static>(
    during: &'static str,
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> Result<T, StateMachineError> {
    let done = tokio::task::spawn_blocking(work).await.map_err(io::Error::other);
    done.and_then(|result| result).map_err(io_failed(during))
}

impl<M: MemoryMachine + Clone> StateMachine for MemoryState<M> {
    type Command = M::Command;
    type Reply = M::Reply;

    fn applied(&self) -> AppliedMark {
        self.mark.clone()
    }

    async fn apply(
        &mut self,
        entries: Vec<Entry<M::Command>>,
        mark: AppliedMark,
    ) -> Result<Vec<Vec<M::Reply>>, StateMachineError> {
        let mut replies = Vec::with_capacity(entries.len());
        self.hashes.clear();
        for entry in &entries {
            replies.push(self.machine.apply(entry));
            self.hashes.extend(hash_at(&self.machine, entry.index));
        }

        self.mark = mark;
        self.publish();
        Ok(replies)
    }

    fn hashes(&self) -> &[ReplicaHash] {
        &self.hashes
    }

    async fn begin_checkpoint(&mut self) -> Result<Checkpoint, StateMachineError> {
        let mut saved = Arc::clone(&self.saved).lock_owned().await;
        let is_newest = saved.as_ref().is_some_and(|saved| saved.index == self.mark.index);
        if is_newest || self.is_closed || self.mark.opaque.is_empty() {
            return Ok(std::future::ready(Ok(saved.clone())).boxed());
        }
        let dir = Arc::clone(&self.dir);
        let mark = self.mark.clone();
        let machine = self.machine.clone();
        let write = blocking("checkpoint", move || {
            durable::write_durably(&dir, FILE_NAME, &snapshot_format::encode(&mark, &machine.encode()))?;
            *saved = Some(mark);
            Ok(saved.clone())
        });
        Ok(write.boxed())
    }

    fn snapshot(&self) -> PendingSnapshot {
        let mark = self.mark.clone();
        let machine = self.machine.clone();
        Box::pin(blocking("snapshot", move || {
            let bytes = snapshot_format::encode(&mark, &machine.encode());
            Ok(Arc::new(EncodedState { mark, bytes }) as Arc<dyn SnapshotReader>)
        }))
    }

    async fn install(&mut self, file: SnapshotFile) -> Result<(), StateMachineError> {
        let dir = Arc::clone(&self.dir);
        let mut saved = Arc::clone(&self.saved).lock_owned().await;
        let read = blocking("install", move || {
            let Some(bytes) = durable::read(&file.path)? else {
                return Err(io::Error::from(io::ErrorKind::NotFound));
            };
            if (bytes.len() as u64, crc32c::crc32c(&bytes)) != (file.bytes, file.crc32c) {
                return Ok(Err("checksum of the received file does not match".to_owned()));
            }
            let loaded = match load::<M>(bytes.clone()) {
                Ok(loaded) => loaded,
                Err(detail) => return Ok(Err(detail)),
            };
            durable::write_durably(&dir, FILE_NAME, &bytes)?;
            *saved = Some(loaded.1.clone());
            Ok(Ok(loaded))
        });
        let (machine, mark) = read.await?.map_err(StateMachineError::Corrupt)?;
        self.hashes = Vec::from_iter(hash_at(&machine, mark.index));
        self.machine = machine;
        self.mark = mark;
        self.publish();
        Ok(())
    }

    async fn close(&mut self) -> Result<(), StateMachineError> {
        self.is_closed = true;
        // Wait for a checkpoint that is being written.
        drop(self.saved.lock().await);
        Ok(())
    }
}
