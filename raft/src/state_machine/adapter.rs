//! Lets openraft drive a core `StateMachine`. Entries are decoded and applied in batches as they arrive. A
//! routine snapshot is only the machine's own checkpoint; the whole state is read only when a follower needs
//! one.

use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{FutureExt, Stream, StreamExt, TryFutureExt};
use hub_core::codec::CodecError;
use hub_core::error::code;
use hub_core::port::{AppliedMark, PendingSnapshot, SnapshotFile, SnapshotReader, StateMachineError};
use hub_core::replica::ReplicaComparison;
use openraft::storage::{ApplyResponder, EntryResponder, RaftStateMachine};
use parking_lot::Mutex;
use prost::Message;
use tokio::sync::watch;

use super::checkpoint::{LatestSnapshot, SnapshotBuilder};
use super::encoded::{ApplyError, ApplyOutput, EncodedEntry, EncodedMachine};
use super::mark::{mark_from_meta, read_mark};
use super::snapshot::{SnapshotSource, TempSnapshot, reset_snapshot_dir};
use crate::failure::FirstFault;
use crate::metrics::GroupMetrics;
use crate::proto::state_to_proto;
use crate::stall::StallDetector;
use crate::type_config::{self, C, EntryBytes, LogId, Payload, Snapshot, SnapshotMeta, StoredMembership};

/// Maximum size of one call of the machine's `apply`. A single larger entry is applied alone.
const MAX_APPLY_COMMANDS: usize = 1_000;
const MAX_APPLY_BYTES: usize = 1 << 20;

/// The last entry applied on this node, for tasks that wait for it.
pub(crate) type AppliedReceiver = watch::Receiver<Option<LogId>>;

/// The parts of an adapter other than the machine.
pub(crate) struct AdapterParts {
    pub(crate) metrics: Arc<GroupMetrics>,
    /// Set once openraft runs. Before that, it asks for a snapshot to learn what is durable.
    pub(crate) running: Arc<AtomicBool>,
    /// The folder for copies.
    pub(crate) snapshot_dir: PathBuf,
    /// Records the first error.
    pub(crate) fault: FirstFault,
    /// Receives the members of the group.
    pub(crate) members: Arc<Mutex<StoredMembership>>,
    /// Receives the hashes of the applied entries.
    pub(crate) replicas: Arc<Mutex<ReplicaComparison>>,
    pub(crate) stalls: Arc<StallDetector>,
}

/// Lets openraft share the adapter between threads even if the machine is not `Sync`. The machine is accessed
/// only through `&mut`.
struct Exclusive(Mutex<Box<dyn EncodedMachine>>);

impl Exclusive {
    fn get(&mut self) -> &mut dyn EncodedMachine {
        &mut **self.0.get_mut()
    }
}

/// A state machine driven by openraft.
pub(crate) struct Adapter {
    machine: Exclusive,
    parts: AdapterParts,
    applied: watch::Sender<Option<LogId>>,
    membership: StoredMembership,
    latest: LatestSnapshot,
    /// The last snapshot for a follower. While it is open, the machine may give the same one to the next.
    open_snapshot: Arc<Mutex<Option<Weak<dyn SnapshotReader>>>>,
}

impl Adapter {
    /// Wraps the machine in its current state.
    pub(crate) async fn open(
        mut machine: Box<dyn EncodedMachine>,
        parts: AdapterParts,
    ) -> Result<(Self, AppliedReceiver), io::Error> {
        reset_snapshot_dir(&parts.snapshot_dir)?;
        let (applied, membership) = read_mark(&machine.applied())?;
        // Only entries known to be durable may be purged from the log.
        let latest = LatestSnapshot::default();
        SnapshotBuilder::new(machine.begin_checkpoint().await, latest.clone(), parts.fault.clone())
            .finish()
            .await?;
        let (applied, watch) = watch::channel(applied);
        parts.replicas.lock().record(machine.hashes());
        let machine = Exclusive(Mutex::new(machine));
        parts.publish_membership(&membership);
        Ok((Self { machine, parts, applied, membership, latest, open_snapshot: Arc::default() }, watch))
    }

    async fn apply_batch(&mut self, batch: Vec<EntryResponder<C>>) -> Result<(), io::Error> {
        let Some(last) = batch.last().map(|(entry, _)| entry.log_id) else { return Ok(()) };
        let mut entries = Vec::with_capacity(batch.len());
        let mut responders: Vec<Option<ApplyResponder<C>>> = Vec::with_capacity(batch.len());
        for (entry, responder) in batch {
            entries.push(self.convert_entry(entry, responder.is_some()));
            responders.push(responder);
        }

        let opaque = Bytes::from(state_to_proto(Some(&last), &self.membership).encode_to_vec());
        let mark = AppliedMark { index: last.index(), opaque };
        self.parts.stalls.begin();
        let applied = self.machine.get().apply(entries, mark).await;
        self.parts.stalls.end();
        let ApplyOutput { replies, skipped } = applied.map_err(|error| self.parts.apply_error(error))?;

        self.parts.metrics.skipped.inc_by(skipped);
        self.parts.replicas.lock().record(self.machine.get().hashes());
        self.applied.send_replace(Some(last));

        for (responder, replies) in responders.into_iter().zip(replies) {
            if let Some(responder) = responder {
                responder.send(replies);
            }
        }
        Ok(())
    }

    /// Batches are bounded by this size, because a megabyte of compressed entries can hold gigabytes.
    fn decoded_size(&mut self, payload: &Payload) -> usize {
        match payload {
            Payload::Normal(EntryBytes(bytes)) => self.machine.get().decoded_size(bytes.clone()),
            Payload::Blank | Payload::Membership(_) => 0,
        }
    }

    /// Converts an entry for the machine. A membership change takes effect here.
    fn convert_entry(&mut self, entry: type_config::Entry, wants_replies: bool) -> EncodedEntry {
        let index = entry.log_id.index();
        let term = entry.log_id.committed_leader_id().term;
        let commands = match entry.payload {
            Payload::Blank => None,
            Payload::Membership(membership) => {
                self.membership = StoredMembership::new(Some(entry.log_id), membership);
                self.parts.publish_membership(&self.membership);
                None
            }
            Payload::Normal(EntryBytes(bytes)) => Some(bytes),
        };
        EncodedEntry { index, term, commands, wants_replies }
    }

    /// Stores what is applied.
    pub(crate) fn close(&mut self) -> BoxFuture<'_, Result<(), StateMachineError>> {
        self.machine.get().close()
    }

    pub(crate) fn snapshot(&mut self) -> PendingSnapshot {
        self.machine.get().snapshot()
    }
}

impl AdapterParts {
    /// The parts of a group whose members are unknown.
    pub(crate) fn new(metrics: Arc<GroupMetrics>, snapshot_dir: PathBuf, fault: FirstFault) -> Self {
        Self {
            metrics,
            running: Arc::default(),
            snapshot_dir,
            fault,
            members: Arc::default(),
            replicas: Arc::default(),
            stalls: Arc::default(),
        }
    }

    fn publish_membership(&self, membership: &StoredMembership) {
        *self.members.lock() = membership.clone();
    }

    fn apply_error(&self, error: ApplyError) -> io::Error {
        match error {
            ApplyError::Unreadable { index, error } => self.decode_error(index, &error),
            ApplyError::Failed(error) => self.machine_error(error),
            ApplyError::ReplyCountMismatch(text) => io::Error::other(text),
        }
    }

    fn machine_error(&self, error: StateMachineError) -> io::Error {
        self.fault.machine_failed(error)
    }

    fn decode_error(&self, index: u64, error: &CodecError) -> io::Error {
        let newer = matches!(error, CodecError::Unknown { .. });
        self.fault.record(if newer { code::NEWER_DATA } else { code::DAMAGED });
        let text = format!("log entry {index} cannot be applied: {error}");
        io::Error::new(io::ErrorKind::InvalidData, text)
    }
}

impl RaftStateMachine<C> for Adapter {
    type SnapshotData = SnapshotSource;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        Ok((*self.applied.borrow(), self.membership.clone()))
    }

    async fn apply<Strm>(&mut self, mut entries: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<EntryResponder<C>, io::Error>> + Unpin + Send,
    {
        let mut carried = None;
        loop {
            let first = match carried.take() {
                Some(first) => first,
                None => match entries.next().await {
                    Some(first) => first?,
                    None => return Ok(()),
                },
            };

            let mut max_bytes = MAX_APPLY_BYTES;
            let mut bytes = self.decoded_size(&first.0.payload);
            let mut batch = vec![first];
            while batch.len() < MAX_APPLY_COMMANDS && bytes < max_bytes {
                let Some(Some(next)) = entries.next().now_or_never() else { break };
                let next = next?;
                // Most batches have one entry, and need not ask.
                if batch.len() == 1 {
                    max_bytes = max_bytes.min(self.machine.get().max_batch_bytes().await);
                }
                bytes += self.decoded_size(&next.0.payload);
                if bytes > max_bytes {
                    carried = Some(next);
                    break;
                }
                batch.push(next);
            }

            self.parts.metrics.apply_batch.observe(batch.len() as f64);
            self.apply_batch(batch).await?;
        }
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        SnapshotBuilder::new(
            self.machine.get().begin_checkpoint().await,
            self.latest.clone(),
            self.parts.fault.clone(),
        )
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: SnapshotSource,
    ) -> Result<(), io::Error> {
        let copy = match snapshot {
            SnapshotSource::Received(copy) => copy,
            // openraft's contract includes this, although only its test suite makes use of it.
            SnapshotSource::Local(state) => {
                TempSnapshot::write(&self.parts.snapshot_dir, &*state.await.map_err(io::Error::other)?)?
            }
            SnapshotSource::Mark => return Err(io::Error::other("a mark alone cannot be installed")),
        };

        hub_failpoint::hit("snapshot_installing");
        let file = SnapshotFile { mark: mark_from_meta(meta), ..copy.file.clone() };
        let installed = self.machine.get().install(file).await;
        installed.map_err(|error| self.parts.machine_error(error))?;
        hub_failpoint::hit("snapshot_installed");

        self.membership = meta.last_membership.clone();
        self.parts.publish_membership(&self.membership);
        self.parts.replicas.lock().record(self.machine.get().hashes());
        self.latest.advance(meta.clone());
        self.applied.send_replace(meta.last_log_id);
        self.parts.metrics.snapshots_installed.inc();
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, io::Error> {
        let checkpoint = self.latest.checkpoint();
        if checkpoint.last_log_id.is_none() {
            return Ok(None);
        }

        // The state that is sent may be newer than this says. The follower then skips the entries that it has
        // already.
        let is_shared = self.open_snapshot.lock().as_ref().is_some_and(|reader| reader.strong_count() > 0);
        let applied =
            SnapshotMeta { last_log_id: *self.applied.borrow(), last_membership: self.membership.clone() };
        let meta =
            if is_shared || !self.parts.running.load(Ordering::Acquire) { checkpoint } else { applied };

        let open_snapshot = Arc::clone(&self.open_snapshot);
        let state =
            self.snapshot().inspect_ok(move |reader| *open_snapshot.lock() = Some(Arc::downgrade(reader)));
        Ok(Some(Snapshot { meta, snapshot: SnapshotSource::Local(state.boxed()) }))
    }
}

#[cfg(test)]
mod tests {
    use hub_core::codec::encode_batch;
    use hub_core::id::RequestId;
    use hub_core::port::{StateMachine, Submitted};
    use hub_core::time::Timestamp;
    use openraft::storage::RaftSnapshotBuilder;
    use prometheus::Registry;
    use uuid::Uuid;

    use super::*;
    use crate::state_machine::{Encoded, MemoryOptions};
    use crate::toy::{Set, Toy};
    use crate::type_config::log_id;

    async fn apply(adapter: &mut Adapter, index: u64) {
        let command = Set::Key(index.to_string(), "value".to_owned());
        let submitted = Submitted { request: RequestId(Uuid::from_u128(index.into())), command };
        let payload = Payload::Normal(EntryBytes(encode_batch(Timestamp::EPOCH, &[submitted])));
        let entry = type_config::Entry { log_id: log_id(1, 1, index), payload };
        adapter.apply(futures::stream::iter([Ok((entry, None))])).await.unwrap();
    }

    #[tokio::test]
    async fn entries_are_applied_while_a_checkpoint_is_written() {
        let dir = tempfile::tempdir().unwrap();
        let options = MemoryOptions { dir: dir.path().join("state") };
        let stored = || {
            let (machine, view) = options.clone().build::<Toy>().unwrap();
            (machine.applied().index, view.view().keys.len())
        };
        let (machine, _) = options.clone().build::<Toy>().unwrap();
        let metrics = Arc::new(GroupMetrics::register(&Registry::new(), "toys").unwrap());
        let parts = AdapterParts::new(metrics, dir.path().join("copies"), FirstFault::default());
        let (mut adapter, _) = Adapter::open(Box::new(Encoded(machine)), parts).await.unwrap();
        apply(&mut adapter, 1).await;
        let mut checkpoint = adapter.get_snapshot_builder().await;
        assert_eq!(stored(), (0, 0), "the state was written before the next entry could be applied");
        apply(&mut adapter, 2).await;
        let snapshot = checkpoint.build_snapshot().await.unwrap();
        assert_eq!(snapshot.meta.last_log_id, Some(log_id(1, 1, 1)));
        assert_eq!(stored(), (1, 1), "it holds what was applied when it began");
        // At the end, the folder is left to the next process.
        adapter.close().await.unwrap();
        let last = adapter.get_snapshot_builder().await.build_snapshot().await.unwrap();
        assert_eq!((last.meta.last_log_id, stored()), (Some(log_id(1, 1, 1)), (1, 1)));
    }
}
