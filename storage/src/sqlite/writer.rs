//! The state that entries are applied to, and when it is written and committed.
//!
//! The replicated log makes every entry durable and is applied again after a crash, so the database need not
//! commit each entry. A transaction stays open across entries, and a page that many messages change is
//! written only once. It is committed after [`MAX_TRANSACTION_AGE`], or when it is large, or as soon as
//! anyone reads more than a single message: a reader always sees everything that was applied before. Within
//! the transaction, changes wait in the [`WorkingSet`], and the [`WriteConnection`] writes them in the
//! background.
//!
//! An entry that reads the database waits for the running write, and all sends wait for that entry. So the
//! changes of thousands of messages in flight are written in slices before their commit.

use std::collections::{BTreeSet, HashMap};
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use hub_core::backlog::{Backlog, BacklogSize};
use hub_core::codec::Command as _;
use hub_core::fairness::FlowCounts;
use hub_core::id::{MessageId, NodeId, ServiceName};
use hub_core::message::{Message, Record, Summary};
use hub_core::port::{AppliedMark, Checkpoint, Entry};
use hub_core::replica::ReplicaHash;
use hub_core::time::Timestamp;
use sqlx::SqliteConnection;
use tokio::sync::{Mutex, OwnedMutexGuard};

use super::apply::{self, CacheLimits, Effects, MachineState, MessageLocations, WorkingSet, initial_summary};
use super::changes::ChangeSet;
use super::command::{Command, Reply};
use super::damaged::DamagedMessages;
use super::error::DbError;
use super::idempotency::IdempotencyIndex;
use super::recount::recount;
use super::spool::Spool;
use super::table::idempotency::{KeyRow, ScopedKey};
use super::table::retention::Retention;
use super::vacuum::{FreeBytes, Vacuum};
use super::wal_checkpoint::WalCheckpointer;
use super::write_connection::{PendingCommit, Session, SessionGuard, WriteConnection};
use super::{column, database, record, table};

/// How long a transaction may stay open, in the time of the entries. Each commit rewrites about a dozen pages
/// that every message changes, so fewer commits save most of the disk writes. A crash costs no more than
/// applying the entries again.
pub(super) const MAX_TRANSACTION_AGE: Duration = Duration::from_secs(2);
/// Maximum number of commands in a transaction, and of their bytes. More would not fit into the page cache.
const MAX_TRANSACTION_COMMANDS: usize = 4_000;
const MAX_TRANSACTION_BYTES: usize = 8 << 20;
/// A transaction that exceeds one of these limits by this factor no longer waits for its slices.
const OVERDUE_FACTOR: u32 = 2;
/// The number of slices that a reader or a checkpoint waits for before it commits the rest.
const MAX_SLICES: usize = 16;
/// Number of targets that are looked up at a time. Between two such steps, entries can be applied.
const TARGETS_PER_STEP: usize = 64;
/// How often free pages are released between two checkpoints.
const SHRINK_STEPS: usize = 4;

const EXPIRED: &str = "SELECT DISTINCT d.target AS target FROM deliveries d INDEXED BY deliveries_lease \
     WHERE d.owner IS NOT NULL AND d.lease_end <= ?";
const NEXT_EXPIRY: &str = "SELECT min(d.lease_end) FROM deliveries d INDEXED BY deliveries_lease \
     WHERE d.owner IS NOT NULL AND d.lease_end > ?";

/// The writer, shared by the state machine and the readers. Cheap to clone.
#[derive(Clone)]
pub(super) struct Writer {
    state: Arc<Mutex<State>>,
    connection: WriteConnection,
    applied_batches: Arc<AtomicU64>,
}

/// The replies to each entry, and their effects.
type Applied = (Vec<Vec<Reply>>, Effects);

/// The writer without an open transaction. Nothing is applied while this exists.
pub(super) struct PausedWriter {
    pub(super) state: OwnedMutexGuard<State>,
    session: SessionGuard,
}

/// What the applied entries have led to.
pub(super) struct State {
    connection: WriteConnection,
    mark: AppliedMark,
    machine: MachineState,
    set: WorkingSet,
    idempotency: IdempotencyIndex,
    transaction: Option<OpenTransaction>,
    applied_batches: Arc<AtomicU64>,
    /// Set during each step. If it stays set, the step has failed or was cancelled, and the state in memory
    /// may differ from the stored one.
    poisoned: bool,
    damaged: DamagedMessages,
    /// Gets the applied entries while a compaction runs.
    spool: Weak<Mutex<Spool>>,
}

struct OpenTransaction {
    /// The number of its first batch of entries.
    first_batch: u64,
    since: Timestamp,
    commands: usize,
    bytes: usize,
}

impl OpenTransaction {
    /// Whether it has reached `factor` times one of its limits.
    fn has_reached_limit(&self, factor: u32, now: Timestamp) -> bool {
        now.since(self.since) >= factor * MAX_TRANSACTION_AGE
            || self.commands >= factor as usize * MAX_TRANSACTION_COMMANDS
            || self.bytes >= factor as usize * MAX_TRANSACTION_BYTES
    }
}

impl Writer {
    /// Opens or creates the database, and checks it.
    pub(super) async fn open(
        path: &Path,
        cache: CacheLimits,
        free_bytes: FreeBytes,
        damaged: DamagedMessages,
    ) -> Result<Self, DbError> {
        let mut connection = database::open_writer(path).await?;
        let (mark, mut machine) = table::machine::read_state(&mut connection).await?;
        recount(&mut connection, &mut machine).await?;
        machine.claim_counts = table::deliveries::count_claims(&mut connection).await?;
        machine.tags = table::deliveries::count_tags(&mut connection).await?;
        let idempotency = IdempotencyIndex::load(&mut connection).await?;
        let vacuum = Vacuum::new(free_bytes);
        vacuum.measure(&mut connection).await?;
        let applied_batches = Arc::<AtomicU64>::default();
        let connection = WriteConnection::new(connection, WalCheckpointer::open(path)?, vacuum);
        let state = State {
            connection: connection.clone(),
            mark,
            machine,
            set: WorkingSet::new(cache),
            idempotency,
            transaction: None,
            applied_batches: Arc::clone(&applied_batches),
            poisoned: false,
            damaged,
            spool: Weak::new(),
        };
        Ok(Self { state: Arc::new(Mutex::new(state)), connection, applied_batches })
    }

    /// Applies entries. They become visible when anyone reads.
    pub(super) async fn apply(
        &self,
        node: NodeId,
        entries: Vec<Entry<Command>>,
        mark: &AppliedMark,
    ) -> Result<Applied, DbError> {
        let mut state = self.state.lock().await;
        state.begin_step()?;
        let applied = state.apply(node, entries, mark).await?;
        state.end_step();
        Ok(applied)
    }

    /// The newest time of any applied entry.
    pub(super) async fn clock(&self) -> Timestamp {
        self.state.lock().await.machine.clock
    }

    /// How many bytes of entries one transaction can take. The end of a message is small in the log, but
    /// rewrites its whole row. So a node that catches up on a drained backlog could otherwise fill its disk
    /// with one batch.
    pub(super) async fn max_batch_bytes(&self) -> usize {
        const LOG_BYTES_PER_END: usize = 100;

        let state = self.state.lock().await;
        let sizes =
            state.machine.backlog.values().filter_map(|counters| counters.bytes.checked_div(counters.depth));
        let largest = usize::try_from(sizes.max().unwrap_or(0)).unwrap_or(usize::MAX);
        MAX_TRANSACTION_BYTES / largest.max(1) * LOG_BYTES_PER_END
    }

    /// What the applied entries say about retention.
    pub(super) async fn retention(&self) -> Retention {
        self.state.lock().await.machine.retention.unwrap_or_default()
    }

    /// The first erasure since the file was last compacted.
    pub(super) async fn erased_since(&self) -> Option<Timestamp> {
        self.state.lock().await.machine.erased_since
    }

    /// Commits, and adds all later entries to `spool` for as long as that exists. Returns the index of the
    /// last committed entry.
    pub(super) async fn start_spooling(&self, spool: &Arc<Mutex<Spool>>) -> Result<u64, DbError> {
        let mut paused = self.commit().await?;
        paused.state.spool = Arc::downgrade(spool);
        Ok(paused.state.mark.index)
    }

    /// Waits for the running write or commit.
    #[cfg(test)]
    pub(super) async fn wait_idle(&self) -> Result<(), DbError> {
        self.connection.lock().await.map(drop)
    }

    /// Whether any message for the target is waiting without a claim.
    pub(super) async fn has_waiting(&self, target: &ServiceName) -> bool {
        self.state.lock().await.machine.has_waiting(target)
    }

    /// The claimed messages of each flow of a target.
    pub(super) async fn claim_counts(&self, target: &ServiceName) -> FlowCounts {
        self.state.lock().await.machine.claim_counts.get(target).cloned().unwrap_or_default()
    }

    /// The target of each of these messages that has an ordering key, if other messages wait for that target.
    /// Knows only the messages in the working set.
    pub(super) async fn targets_of_heads(&self, ids: &[MessageId]) -> Vec<ServiceName> {
        let state = self.state.lock().await;
        let heads = ids.iter().filter_map(|id| state.set.delivery(*id)).filter(|row| row.position.is_some());
        heads.map(|row| &row.target).filter(|target| state.machine.has_waiting(target)).cloned().collect()
    }

    /// The state with everything that was applied, committed or not. Fails if an earlier step did not end.
    async fn lock(&self) -> Result<OwnedMutexGuard<State>, DbError> {
        let state = Arc::clone(&self.state).lock_owned().await;
        state.check()?;
        Ok(state)
    }

    /// The counters of all targets. Forces no commit.
    pub(super) async fn counters(&self) -> Result<HashMap<ServiceName, Backlog>, DbError> {
        let state = self.lock().await?;
        Ok(state
            .machine
            .backlog
            .iter()
            .map(|(target, counters)| (target.clone(), counters.backlog()))
            .collect())
    }

    /// What counts towards the limits of a target's backlog. Forces no commit.
    pub(super) async fn load(&self, target: &ServiceName) -> Result<BacklogSize, DbError> {
        Ok(self.lock().await?.machine.load(target))
    }

    /// Those of the idempotency keys that are stored, expired or not. Forces no commit.
    pub(super) async fn find_keys(&self, keys: &[ScopedKey]) -> Result<HashMap<ScopedKey, KeyRow>, DbError> {
        let state = self.lock().await?;
        let mut found = state.idempotency.find(self.connection.lock().await?.sql(), keys).await?;

        found.extend(keys.iter().filter_map(|key| Some((key.clone(), *state.set.keys.get(key)?))));
        Ok(found)
    }

    /// The dead letters that lock ordering keys, by target.
    pub(super) async fn dead_heads(&self) -> Result<HashMap<ServiceName, BacklogSize>, DbError> {
        Ok(self.lock().await?.machine.key_locks.dead_letters().clone())
    }

    /// When the first waiting message of each target became or becomes due. Forces no commit, because it is
    /// called up to 50 times a second while messages are retried.
    pub(super) async fn first_due(&self) -> Result<Vec<(ServiceName, Timestamp)>, DbError> {
        let targets = self.lock().await?.machine.waiting_targets();
        let mut all = Vec::with_capacity(targets.len());
        for chunk in targets.chunks(TARGETS_PER_STEP) {
            let mut state = self.lock().await?;
            let State { connection, machine, set, .. } = &mut *state;
            for target in chunk {
                let first = machine.first_due(connection, set, target).await?;
                all.extend(first.map(|first| (target.clone(), first)));
            }
        }
        Ok(all)
    }

    /// Whether a message of the target is due, or its claim has expired. Forces no commit.
    pub(super) async fn has_due(&self, target: &ServiceName, now: Timestamp) -> Result<bool, DbError> {
        if self.state.lock().await.machine.backlog.get(target).is_none_or(|counters| counters.depth == 0) {
            return Ok(false);
        }
        let mut state = self.lock().await?;
        let State { connection, machine, set, .. } = &mut *state;
        // The leader's clock may be ahead of this node's.
        let now = now.max(machine.clock);
        if machine.first_due(connection, set, target).await?.is_some_and(|first| first <= now) {
            return Ok(true);
        }
        drop(state);
        Ok(self.expired_claims(now).await?.0.contains(target))
    }

    /// The targets of claims that have expired, and when the next other claim expires. Forces no commit.
    pub(super) async fn expired_claims(
        &self,
        now: Timestamp,
    ) -> Result<(BTreeSet<ServiceName>, Option<Timestamp>), DbError> {
        let during = "looking for expired claims";
        let mut state = self.lock().await?;
        let State { connection, machine, set, .. } = &mut *state;
        let first = machine.scanner(connection, set).first_claim_end().await?;
        if first.is_none_or(|first| first > now) {
            return Ok((BTreeSet::new(), first));
        }
        // They may be too many for the working set.
        if state.transaction.is_some() {
            state.start_write(WorkingSet::take_all).await?;
        }
        let mut session = self.connection.lock().await?;
        let rows = sqlx::query(EXPIRED).bind(now.as_millis()).fetch_all(session.sql()).await;
        let targets = rows.map_err(DbError::sql(during))?;
        let targets = targets.iter().map(|row| column::parse(row, "target")).collect::<Result<_, _>>()?;
        let next = sqlx::query_scalar(NEXT_EXPIRY).bind(now.as_millis()).fetch_one(session.sql()).await;
        let next: Option<i64> = next.map_err(DbError::sql(during))?;
        Ok((targets, next.map(Timestamp::from_millis)))
    }

    /// Makes everything applied before this call visible to readers.
    pub(super) async fn make_visible(&self) -> Result<(), DbError> {
        let applied = self.applied_batches.load(Ordering::Acquire);
        if self.connection.has_committed(applied) {
            return Ok(());
        }
        self.commit_through(applied).await
    }

    /// Waits until this many batches of entries are committed. Further ones are applied meanwhile.
    async fn commit_through(&self, batches: u64) -> Result<(), DbError> {
        let mut slices = 0;
        loop {
            // Waits without the state, which the next entries need.
            drop(self.connection.lock().await?);
            if self.connection.has_committed(batches) {
                return Ok(());
            }

            // Readers that have waited together share one commit.
            let mut state = self.lock().await?;
            if state.transaction.as_ref().is_none_or(|transaction| transaction.first_batch > batches) {
                continue;
            }
            if state.set.exceeds_slice() && slices < MAX_SLICES {
                slices += 1;
                state.start_write(WorkingSet::take_slice).await?;
            } else {
                state.start_commit().await?;
            }
        }
    }

    /// Answers for a message that the open transaction has changed, without a write or a commit. For all
    /// others, the caller continues with the committed state, so that readers of old messages do not hold up
    /// the entries.
    pub(super) async fn record(&self, id: MessageId) -> Result<ControlFlow<Option<Record>>, DbError> {
        if self.connection.has_committed(self.applied_batches.load(Ordering::Acquire)) {
            return Ok(ControlFlow::Continue(()));
        }
        let mut state = self.lock().await?;
        let State { connection, set, damaged, .. } = &mut *state;
        if !set.has_changed(id) {
            return Ok(ControlFlow::Continue(()));
        }
        let found = match set.unwritten_record(id) {
            None => record::with_attempts(connection.lock().await?.sql(), id, damaged).await?,
            unwritten => unwritten,
        };
        Ok(ControlFlow::Break(found.map(|record| set.overlay(record))))
    }

    /// Reads those of the messages that the open transaction has changed. Returns the ids of the others, too.
    pub(super) async fn uncommitted_messages(
        &self,
        ids: &[MessageId],
    ) -> Result<(HashMap<MessageId, Message>, Vec<MessageId>), DbError> {
        self.lock().await?.uncommitted_messages(ids).await
    }

    /// Like [`Self::uncommitted_messages`], for their summaries.
    pub(super) async fn uncommitted_summaries(
        &self,
        ids: &[MessageId],
    ) -> Result<(HashMap<MessageId, Summary>, Vec<MessageId>), DbError> {
        let mut state = self.lock().await?;
        let State { connection, set, .. } = &mut *state;
        let MessageLocations { cached, written, committed } = set.locate(ids);
        let mut found = HashMap::new();
        if !written.is_empty() {
            found = record::summaries(connection.lock().await?.sql(), &written).await?;
        }
        found.extend(cached.into_iter().map(|message| (message.id, initial_summary(message))));
        for (id, summary) in &mut found {
            set.overlay_summary(*id, summary);
        }
        Ok((found, committed))
    }

    /// Returns some free pages of the database file to the file system. Entries are applied between the
    /// steps.
    pub(super) async fn shrink(&self) -> Result<(), DbError> {
        // A file of an earlier version that was too large to rewrite keeps its pages.
        if database::pragma(self.connection.lock().await?.sql(), "PRAGMA auto_vacuum").await? == 0 {
            return Ok(());
        }

        // Releasing pages writes to the write-ahead log. While a long read prevents a checkpoint, that log
        // would only grow.
        if !self.write_back().await? {
            return Ok(());
        }
        for _ in 0..SHRINK_STEPS {
            let mut paused = self.commit().await?;
            let Session { connection, vacuum, .. } = &mut *paused.session;
            vacuum.release(connection).await?;
        }

        // The file gets smaller once the log is written back.
        self.write_back().await.map(drop)
    }

    /// Writes what is applied to the database file, while further entries are applied. `false` if a reader
    /// prevents that.
    pub(super) async fn write_back(&self) -> Result<bool, DbError> {
        self.write_back_through(self.applied_batches.load(Ordering::Acquire)).await
    }

    async fn write_back_through(&self, batches: u64) -> Result<bool, DbError> {
        self.commit_through(batches).await?;

        let mut session = self.connection.lock().await?;
        if session.is_closed {
            return Ok(false);
        }
        let synced = session.checkpointer.sync();
        drop(session);
        synced.await
    }

    /// Pauses at a moment at which the database file alone holds the whole state. `None` if a reader prevents
    /// that.
    pub(super) async fn pause_written_back(&self) -> Result<Option<PausedWriter>, DbError> {
        // The second pass takes what was applied during the first, which may be long.
        if !(self.write_back().await? && self.write_back().await?) {
            return Ok(None);
        }

        let mut paused = self.commit().await?;
        let Session { connection, checkpointer, .. } = &mut *paused.session;
        let is_complete = checkpointer.run_inline(connection).await?.is_complete();
        Ok(is_complete.then_some(paused))
    }

    /// The checkpoint of what is applied by now. It commits only when it is awaited, so no entry waits for
    /// that.
    pub(super) async fn begin_checkpoint(&self) -> Result<Checkpoint, DbError> {
        let state = self.lock().await?;
        let (mark, batches) = (state.mark.clone(), self.applied_batches.load(Ordering::Acquire));

        let writer = self.clone();
        Ok(Box::pin(async move { Ok(writer.write_back_through(batches).await?.then_some(mark)) }))
    }

    /// Commits, and waits until nothing writes to the database file any more.
    pub(super) async fn close(&self) -> Result<(), DbError> {
        let mut paused = self.pause().await?;
        paused.session.is_closed = true;
        paused.session.checkpointer.wait_idle().await
    }

    /// Commits the open transaction, and lets none begin while the result exists.
    async fn commit(&self) -> Result<PausedWriter, DbError> {
        let mut state = self.lock().await?;
        state.start_commit().await?;
        Ok(PausedWriter { session: self.connection.lock().await?, state })
    }

    /// Like [`Self::commit`], for a repair or a copy, which may change any row.
    pub(super) async fn pause(&self) -> Result<PausedWriter, DbError> {
        let mut paused = self.commit().await?;
        paused.state.set.clear();
        Ok(paused)
    }
}

impl State {
    pub(super) const fn mark(&self) -> &AppliedMark {
        &self.mark
    }

    pub(super) fn replica_hash(&self) -> Option<ReplicaHash> {
        self.machine.replica_hash.map(|value| ReplicaHash { index: self.mark.index, value })
    }

    /// Fails if an earlier step did not end.
    fn check(&self) -> Result<(), DbError> {
        self.connection.check()?;
        if self.poisoned {
            let source = std::io::Error::other("an earlier failure left the state unknown");
            return Err(DbError::File { during: "applying", source });
        }
        Ok(())
    }

    /// Must be called before each step.
    pub(super) fn begin_step(&mut self) -> Result<(), DbError> {
        self.check()?;
        self.poisoned = true;
        Ok(())
    }

    /// Ends a step that has succeeded.
    pub(super) const fn end_step(&mut self) {
        self.poisoned = false;
    }

    async fn apply(
        &mut self,
        node: NodeId,
        entries: Vec<Entry<Command>>,
        mark: &AppliedMark,
    ) -> Result<Applied, DbError> {
        if let Some(spool) = self.spool.upgrade() {
            spool.lock().await.push(&entries, mark).await;
        }

        let commands = entries.iter().flat_map(|entry| &entry.commands);
        let (count, bytes) = commands
            .fold((0, 0), |(count, bytes), submitted| (count + 1, bytes + submitted.command.size_hint()));
        let Self { connection, machine, set, idempotency, .. } = self;
        let (replies, mut effects) =
            apply::entries(connection, machine, set, idempotency, node, entries).await?;

        // A reader would have to commit first, so read the messages to deliver here. Each is in the set, so
        // none is left over.
        for grant in &mut effects.granted {
            let ids: Vec<MessageId> = grant.claims.iter().map(|claim| claim.message).collect();
            (grant.messages, _) = self.uncommitted_messages(&ids).await?;
        }

        self.mark = mark.clone();
        let first_batch = self.applied_batches.fetch_add(1, Ordering::AcqRel) + 1;
        let clock = self.machine.clock;
        let transaction = self.transaction.get_or_insert(OpenTransaction {
            first_batch,
            since: clock,
            commands: 0,
            bytes: 0,
        });
        transaction.commands += count;
        transaction.bytes += bytes + usize::try_from(effects.ended_bytes).unwrap_or(MAX_TRANSACTION_BYTES);

        if transaction.has_reached_limit(OVERDUE_FACTOR, clock) {
            self.start_commit().await?;
        } else if transaction.has_reached_limit(1, clock) {
            self.approach_commit().await?;
        } else if self.set.advance_writable(clock) {
            self.start_write(WorkingSet::take_writable).await?;
        }
        Ok((replies, effects))
    }

    /// Commits if that is a short write. Otherwise writes the next slice, unless the last is still running.
    async fn approach_commit(&mut self) -> Result<(), DbError> {
        if !self.set.exceeds_slice() {
            self.start_commit().await
        } else if self.connection.is_idle() {
            self.start_write(WorkingSet::take_slice).await
        } else {
            Ok(())
        }
    }

    async fn uncommitted_messages(
        &self,
        ids: &[MessageId],
    ) -> Result<(HashMap<MessageId, Message>, Vec<MessageId>), DbError> {
        let MessageLocations { cached, written, committed } = self.set.locate(ids);
        let mut found = HashMap::new();
        if !written.is_empty() {
            found = record::messages(self.connection.lock().await?.sql(), &written, &self.damaged).await?;
        }
        found.extend(cached.into_iter().map(|message| (message.id, message.to_message())));
        Ok((found, committed))
    }

    /// Starts a write once the last one has ended, which bounds the changes in memory. Cancel safe.
    async fn start_write(&mut self, take: fn(&mut WorkingSet) -> ChangeSet) -> Result<(), DbError> {
        let session = self.connection.lock().await?;
        self.connection.spawn_write(session, take(&mut self.set), None);
        self.set.trim();
        Ok(())
    }

    /// Like [`Self::start_write`], for all changes and their commit.
    async fn start_commit(&mut self) -> Result<(), DbError> {
        let session = self.connection.lock().await?;
        let Some(transaction) = self.transaction.take() else { return Ok(()) };
        let changes = self.set.take_all();
        let commit = PendingCommit {
            mark: self.mark.clone(),
            machine: self.machine.to_commit(self.set.begin_commit()),
            commands: transaction.commands,
            batches: self.applied_batches.load(Ordering::Acquire),
        };
        self.connection.spawn_write(session, changes, Some(commit));
        self.set.trim();
        Ok(())
    }
}

impl PausedWriter {
    pub(super) fn path(&self) -> &Path {
        self.session.checkpointer.path()
    }

    /// The database file. Do not open it again: closing any descriptor of a file releases all of SQLite's
    /// locks on it.
    pub(super) fn file(&self) -> Arc<std::fs::File> {
        self.session.checkpointer.file()
    }

    /// The connection, with which tests damage the database.
    #[cfg(test)]
    pub(super) fn connection(&mut self) -> &mut SqliteConnection {
        self.session.sql()
    }

    /// Exchanges the databases of two writers that have applied the same entries. The working set must be
    /// empty.
    pub(super) async fn swap(&mut self, other: &mut Self) -> Result<(), DbError> {
        self.state.spool = Weak::new();
        std::mem::swap(&mut self.state.machine, &mut other.state.machine);
        std::mem::swap(&mut self.state.idempotency, &mut other.state.idempotency);

        let Session { connection, checkpointer, vacuum, .. } = &mut *self.session;
        std::mem::swap(connection, &mut other.session.connection);
        std::mem::swap(checkpointer, &mut other.session.checkpointer);
        vacuum.measure(connection).await.map(drop)
    }

    /// Switches to another database; returns the connection to the old one.
    pub(super) async fn switch(&mut self, path: &Path) -> Result<SqliteConnection, DbError> {
        let Self { state, session } = self;
        state.spool = Weak::new();
        session.checkpointer.wait_idle().await?;
        session.checkpointer = WalCheckpointer::open(path)?;
        let mut connection = database::open_writer(path).await?;
        (state.mark, state.machine) = table::machine::read_state(&mut connection).await?;
        recount(&mut connection, &mut state.machine).await?;
        state.machine.claim_counts = table::deliveries::count_claims(&mut connection).await?;
        state.machine.tags = table::deliveries::count_tags(&mut connection).await?;
        state.idempotency = IdempotencyIndex::load(&mut connection).await?;
        session.vacuum.measure(&mut connection).await?;
        Ok(std::mem::replace(session.sql(), connection))
    }
}
