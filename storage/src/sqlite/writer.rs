//! The connection that writes, and its open transaction.
//!
//! The replicated log makes every entry durable and is applied again after a crash, so the database need not commit each entry. A
//! transaction stays open across entries, and a page that many messages change is written only once. It is committed after
//! [`MAX_TRANSACTION_AGE`], or when it is large, or as soon as anyone reads more than a single message: a reader always sees
//! everything that was applied before. Within the transaction, changes wait in the [`WorkingSet`], and are written after their
//! entries have been answered.

use std::collections::{BTreeSet, HashMap};
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use hub_core::codec::Command as _;
use hub_core::id::{MessageId, NodeId, ServiceName};
use hub_core::message::{Message, QueueStats, Record, Summary};
use hub_core::port::{AppliedMark, Checkpoint, Entry};
use hub_core::time::Timestamp;
use sqlx::SqliteConnection;
use tokio::sync::{Mutex, OwnedMutexGuard};
use tokio::task::JoinHandle;
use tokio_util::task::TaskTracker;

use super::apply::{self, Effects, MachineState, MessageLocations, WorkingSet, initial_summary};
use super::command::{Command, Reply};
use super::damaged::DamagedMessages;
use super::error::DbError;
use super::recount::recount;
use super::table::{self, backlog};
use super::vacuum::{FreeBytes, Vacuum};
use super::wal_checkpoint::{self, WalCheckpointer};
use super::{column, database, record};

/// How long a transaction may stay open, in the time of the entries. Each commit rewrites about a dozen pages that every message
/// changes, so fewer commits save most of the disk writes. A crash costs no more than applying the entries again.
pub(super) const MAX_TRANSACTION_AGE: Duration = Duration::from_secs(2);
/// Maximum number of commands in a transaction, and of their bytes. More would not fit into the page cache.
const MAX_TRANSACTION_COMMANDS: usize = 4_000;
const MAX_TRANSACTION_BYTES: usize = 8 << 20;
/// Number of targets that are looked up at a time. Between two such steps, entries can be applied.
const TARGETS_PER_STEP: usize = 64;

const EXPIRED: &str = "SELECT DISTINCT d.target AS target FROM deliveries d INDEXED BY deliveries_lease \
     WHERE d.owner IS NOT NULL AND d.lease_end <= ?";
const NEXT_EXPIRY: &str = "SELECT min(d.lease_end) FROM deliveries d INDEXED BY deliveries_lease \
     WHERE d.owner IS NOT NULL AND d.lease_end > ?";

/// The writer, shared by the state machine and the readers. Cheap to clone.
#[derive(Clone)]
pub(super) struct Writer {
    state: Arc<Mutex<State>>,
    progress: Arc<BatchCounters>,
    /// Writes and commits run as tasks, because a reader that gives up must not leave one half done.
    steps: TaskTracker,
}

/// How far the changes are taken.
#[derive(Clone, Copy)]
enum Step {
    /// Queries on the writing connection see them.
    Write,
    /// All readers see them.
    Commit,
}

/// Counts the batches of entries.
#[derive(Default)]
struct BatchCounters {
    applied: AtomicU64,
    /// Those that are committed, so that readers see them.
    visible: AtomicU64,
    /// Those before the last call of [`Writer::shrink`].
    shrunk: AtomicU64,
}

impl BatchCounters {
    fn applied(&self) -> u64 {
        self.applied.load(Ordering::Acquire)
    }

    fn is_visible(&self, batches: u64) -> bool {
        self.visible.load(Ordering::Acquire) >= batches
    }
}

/// The replies to each entry, and their effects.
type Applied = (Vec<Vec<Reply>>, Effects);

/// The writer without an open transaction. Nothing is applied while this exists.
pub(super) type PausedWriter = OwnedMutexGuard<State>;

/// The connection, and the uncommitted changes.
pub(super) struct State {
    connection: SqliteConnection,
    mark: AppliedMark,
    machine: MachineState,
    /// Empty while no transaction is open.
    set: WorkingSet,
    transaction: Option<OpenTransaction>,
    checkpointer: WalCheckpointer,
    vacuum: Vacuum,
    progress: Arc<BatchCounters>,
    /// Set during each step. If it stays set, the step has failed or was cancelled, and the state in memory may differ from the
    /// stored one.
    poisoned: bool,
    /// Why a write or a commit in a task failed. The next apply fails for the same reason, and ends the node.
    failure: Option<DbError>,
    damaged: DamagedMessages,
}

/// An open transaction.
struct OpenTransaction {
    since: Timestamp,
    commands: usize,
    bytes: usize,
}

impl Writer {
    /// Opens or creates the database, and checks it.
    pub(super) async fn open(
        path: &Path,
        free_bytes: FreeBytes,
        damaged: DamagedMessages,
    ) -> Result<Self, DbError> {
        let mut connection = database::open_writer(path).await?;
        let (mark, mut machine) = table::machine::read_state(&mut connection).await?;
        recount(&mut connection, &mut machine).await?;
        let vacuum = Vacuum::new(free_bytes);
        vacuum.measure(&mut connection).await?;
        let progress = Arc::<BatchCounters>::default();
        let state = State {
            connection,
            mark,
            machine,
            set: WorkingSet::default(),
            transaction: None,
            checkpointer: WalCheckpointer::open(path)?,
            vacuum,
            progress: Arc::clone(&progress),
            poisoned: false,
            failure: None,
            damaged,
        };
        Ok(Self { state: Arc::new(Mutex::new(state)), progress, steps: TaskTracker::new() })
    }

    /// Applies entries. They become visible when anyone reads.
    pub(super) async fn apply(
        &self,
        node: NodeId,
        entries: Vec<Entry<Command>>,
        mark: &AppliedMark,
    ) -> Result<Applied, DbError> {
        let mut state = Arc::clone(&self.state).lock_owned().await;
        state.begin_step()?;
        let applied = state.apply(node, entries, mark).await?;
        state.end_step();
        if state.set.should_flush() {
            // The replies need not wait. If this fails, the next apply reports it.
            drop(self.spawn_step(state, Step::Write));
        }
        Ok(applied)
    }

    /// The newest time of any applied entry.
    pub(super) async fn clock(&self) -> Timestamp {
        self.state.lock().await.machine.clock
    }

    /// Whether any message for the target is waiting without a claim.
    pub(super) async fn has_waiting(&self, target: &ServiceName) -> bool {
        let state = self.state.lock().await;
        state.machine.backlog.get(target).is_some_and(|counters| counters.depth > counters.in_flight)
    }

    /// The state with everything that was applied, committed or not. Fails if an earlier step did not end.
    async fn lock_flushed(&self) -> Result<OwnedMutexGuard<State>, DbError> {
        let state = Arc::clone(&self.state).lock_owned().await;
        state.check()?;
        if state.set.is_flushed() { Ok(state) } else { join_step(self.spawn_step(state, Step::Write)).await }
    }

    /// How many messages for a target are waiting without a claim, and since when; `None` if there are none.
    pub(super) async fn queue_stats(&self, target: &ServiceName) -> Result<Option<QueueStats>, DbError> {
        if !self.has_waiting(target).await {
            return Ok(None);
        }
        let mut state = self.lock_flushed().await?;
        let State { connection, machine, .. } = &mut *state;
        let counters = machine.backlog.get(target).copied().unwrap_or_default();
        let waiting = counters.depth.saturating_sub(counters.in_flight);
        let head_due_at = machine.first_due(connection, target).await?;
        Ok(head_due_at.map(|head_due_at| QueueStats { head_due_at, waiting }))
    }

    /// When the first waiting message of each target became or becomes due. Forces no commit, because it is called up to 50 times
    /// a second while messages are retried.
    pub(super) async fn first_due(&self) -> Result<Vec<(ServiceName, Timestamp)>, DbError> {
        let targets = self.lock_flushed().await?.machine.waiting_targets();
        let mut all = Vec::with_capacity(targets.len());
        for chunk in targets.chunks(TARGETS_PER_STEP) {
            let mut state = self.lock_flushed().await?;
            let State { connection, machine, .. } = &mut *state;
            for target in chunk {
                let first = machine.first_due(connection, target).await?;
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
        let mut state = self.lock_flushed().await?;
        let State { connection, machine, .. } = &mut *state;
        // The leader's clock may be ahead of this node's.
        let now = now.max(machine.clock);
        if machine.first_due(connection, target).await?.is_some_and(|first| first <= now) {
            return Ok(true);
        }
        drop(state);
        Ok(self.expired_leases(now).await?.0.contains(target))
    }

    /// The targets of claims that have expired, and when the next other claim expires. Forces no commit.
    pub(super) async fn expired_leases(
        &self,
        now: Timestamp,
    ) -> Result<(BTreeSet<ServiceName>, Option<Timestamp>), DbError> {
        let during = "looking for expired claims";
        let mut state = self.lock_flushed().await?;
        let rows = sqlx::query(EXPIRED).bind(now.as_millis()).fetch_all(&mut state.connection).await;
        let targets = rows.map_err(DbError::sql(during))?;
        let targets = targets.iter().map(|row| column::parse(row, "target")).collect::<Result<_, _>>()?;
        let next =
            sqlx::query_scalar(NEXT_EXPIRY).bind(now.as_millis()).fetch_one(&mut state.connection).await;
        let next: Option<i64> = next.map_err(DbError::sql(during))?;
        Ok((targets, next.map(Timestamp::from_millis)))
    }

    /// Makes everything applied before this call visible to readers.
    pub(super) async fn make_visible(&self) -> Result<(), DbError> {
        let applied = self.progress.applied();
        if self.progress.is_visible(applied) {
            return Ok(());
        }
        let state = Arc::clone(&self.state).lock_owned().await;
        // Readers that have waited together share one commit.
        if self.progress.is_visible(applied) {
            return Ok(());
        }
        join_step(self.spawn_step(state, Step::Commit)).await.map(drop)
    }

    /// Answers for a message that the open transaction has changed, without a write or a commit. For all others, the caller
    /// continues with the committed state, so that readers of old messages do not hold up the entries.
    pub(super) async fn record(&self, id: MessageId) -> Result<ControlFlow<Option<Record>>, DbError> {
        if self.progress.is_visible(self.progress.applied()) {
            return Ok(ControlFlow::Continue(()));
        }
        let mut state = self.state.lock().await;
        state.check()?;
        let State { connection, set, damaged, .. } = &mut *state;
        if !set.has_changed(id) {
            return Ok(ControlFlow::Continue(()));
        }
        let found = match set.unwritten_record(id) {
            None => record::with_attempts(connection, id, damaged).await?,
            unwritten => unwritten,
        };
        Ok(ControlFlow::Break(found.map(|record| set.overlay(record))))
    }

    /// Reads those of the messages that the open transaction has changed. Returns the ids of the others, too.
    pub(super) async fn uncommitted_messages(
        &self,
        ids: &[MessageId],
    ) -> Result<(HashMap<MessageId, Message>, Vec<MessageId>), DbError> {
        let mut state = self.state.lock().await;
        state.check()?;
        let State { connection, set, damaged, .. } = &mut *state;
        let MessageLocations { unwritten, written, committed } = set.locate(ids);
        let mut found = record::messages(connection, &written, damaged).await?;
        found.extend(unwritten.into_iter().map(|message| (message.id, message.to_message())));
        Ok((found, committed))
    }

    /// Like [`Self::uncommitted_messages`], for their summaries.
    pub(super) async fn uncommitted_summaries(
        &self,
        ids: &[MessageId],
    ) -> Result<(HashMap<MessageId, Summary>, Vec<MessageId>), DbError> {
        let mut state = self.state.lock().await;
        state.check()?;
        let State { connection, set, .. } = &mut *state;
        let MessageLocations { unwritten, written, committed } = set.locate(ids);
        let mut found = record::summaries(connection, &written).await?;
        found.extend(unwritten.into_iter().map(|message| (message.id, initial_summary(message))));
        for (id, summary) in &mut found {
            set.overlay_summary(*id, summary);
        }
        Ok((found, committed))
    }

    /// Returns some free pages of the database file to the file system, unless entries were applied since the last call.
    pub(super) async fn shrink(&self) -> Result<(), DbError> {
        let applied = self.progress.applied();
        if self.progress.shrunk.swap(applied, Ordering::Relaxed) != applied {
            return Ok(());
        }
        let mut paused = self.pause().await?;
        let State { connection, checkpointer, vacuum, .. } = &mut *paused;
        // A file of an earlier version that was too large to rewrite keeps its pages.
        if database::pragma(connection, "PRAGMA auto_vacuum").await? == 0 {
            return Ok(());
        }
        checkpointer.wait_idle().await?;
        // Releasing pages writes to the write-ahead log. While a long read prevents a checkpoint, that log would only grow.
        if !wal_checkpoint::checkpoint(connection).await?.is_complete() {
            return Ok(());
        }
        vacuum.release(connection).await?;
        // The file gets smaller once the log is written back.
        wal_checkpoint::checkpoint(connection).await.map(drop)
    }

    /// Commits, and begins to write everything to the database file. Entries are applied again before that has ended.
    pub(super) async fn begin_checkpoint(&self) -> Result<Checkpoint, DbError> {
        let mut paused = self.pause().await?;
        let synced = paused.checkpointer.sync(&self.steps);
        let mark = paused.mark.clone();
        Ok(Box::pin(async move { Ok(synced.await?.then_some(mark)) }) as Checkpoint)
    }

    /// Commits, and waits until nothing writes to the database file any more.
    pub(super) async fn close(&self) -> Result<(), DbError> {
        self.pause().await?.checkpointer.wait_idle().await
    }

    /// Commits the open transaction, and lets none begin while the result exists.
    pub(super) async fn pause(&self) -> Result<PausedWriter, DbError> {
        join_step(self.spawn_step(Arc::clone(&self.state).lock_owned().await, Step::Commit)).await
    }

    fn spawn_step(&self, mut state: OwnedMutexGuard<State>, step: Step) -> RunningStep {
        self.steps.spawn(async move {
            state.begin_step()?;
            let done = match step {
                Step::Write => state.write().await,
                Step::Commit => state.commit().await,
            };
            if let Err(error) = done {
                return Err(state.failure.insert(error).duplicate());
            }
            state.end_step();
            Ok(state)
        })
    }
}

/// A step that holds the state, and returns it. If this is dropped, the step goes on, and releases the state at its end.
type RunningStep = JoinHandle<Result<OwnedMutexGuard<State>, DbError>>;

async fn join_step(step: RunningStep) -> Result<OwnedMutexGuard<State>, DbError> {
    let during = "writing the applied entries";
    step.await.map_err(|error| DbError::File { during, source: std::io::Error::other(error) })?
}

impl State {
    pub(super) const fn mark(&self) -> &AppliedMark {
        &self.mark
    }

    /// The connection, with which tests damage the database.
    #[cfg(test)]
    pub(super) const fn connection(&mut self) -> &mut SqliteConnection {
        &mut self.connection
    }

    /// Fails if an earlier step did not end.
    fn check(&self) -> Result<(), DbError> {
        if let Some(failure) = &self.failure {
            return Err(failure.duplicate());
        }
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
        let commands = entries.iter().flat_map(|entry| &entry.commands);
        let (count, bytes) = commands
            .fold((0, 0), |(count, bytes), submitted| (count + 1, bytes + submitted.command.size_hint()));
        if self.transaction.is_none() {
            let begin = sqlx::query("BEGIN IMMEDIATE").execute(&mut self.connection);
            begin.await.map_err(DbError::sql("beginning to apply"))?;
        }
        let Self { connection, machine, set, .. } = self;
        let (replies, mut effects) = apply::entries(connection, machine, set, node, entries).await?;
        // A reader would have to commit first, so read the messages to deliver here.
        for grant in &mut effects.granted {
            let ids: Vec<MessageId> = grant.claims.iter().map(|claim| claim.message).collect();
            grant.messages = record::messages(&mut self.connection, &ids, &self.damaged).await?;
        }
        self.mark = mark.clone();
        self.progress.applied.fetch_add(1, Ordering::AcqRel);
        let clock = self.machine.clock;
        let transaction =
            self.transaction.get_or_insert(OpenTransaction { since: clock, commands: 0, bytes: 0 });
        transaction.commands += count;
        transaction.bytes += bytes;
        if clock.since(transaction.since) >= MAX_TRANSACTION_AGE
            || transaction.commands >= MAX_TRANSACTION_COMMANDS
            || transaction.bytes >= MAX_TRANSACTION_BYTES
        {
            self.commit().await?;
        }
        Ok((replies, effects))
    }

    async fn write(&mut self) -> Result<(), DbError> {
        self.set.flush(&mut self.connection).await?;
        self.set.trim();
        Ok(())
    }

    async fn commit(&mut self) -> Result<(), DbError> {
        let Some(transaction) = self.transaction.take() else { return Ok(()) };
        // Between two transactions, a repair or a copy may change any row.
        let mut set = std::mem::take(&mut self.set);
        set.flush(&mut self.connection).await?;
        backlog::upsert(&mut self.connection, &self.machine.backlog, set.dirty_counters).await?;
        table::machine::write_mark(&mut self.connection, &self.mark, &self.machine).await?;
        let commit = sqlx::query("COMMIT").execute(&mut self.connection);
        commit.await.map_err(DbError::sql("committing the applied entries"))?;
        self.progress.visible.store(self.progress.applied(), Ordering::Release);
        if self.checkpointer.after_commit(transaction.commands)? {
            wal_checkpoint::checkpoint(&mut self.connection).await?;
        }
        self.vacuum.after_commit(&mut self.connection, self.machine.clock).await
    }

    /// Switches to another database; returns the connection to the old one.
    pub(super) async fn switch(&mut self, path: &Path) -> Result<SqliteConnection, DbError> {
        self.checkpointer.wait_idle().await?;
        self.checkpointer = WalCheckpointer::open(path)?;
        let mut connection = database::open_writer(path).await?;
        (self.mark, self.machine) = table::machine::read_state(&mut connection).await?;
        recount(&mut connection, &mut self.machine).await?;
        self.vacuum.measure(&mut connection).await?;
        Ok(std::mem::replace(&mut self.connection, connection))
    }
}
