//! The connection that writes, and its open transaction.
//!
//! The replicated log makes every entry durable and is applied again after a crash, so the database need not commit each entry. A
//! transaction stays open across entries, and a page that many messages change is written only once. It is committed after
//! [`LONGEST`], or when it is large, or as soon as anyone reads more than a single message: a reader always sees everything that
//! was applied before. Within the transaction, changes wait in the [`WorkingSet`], and are written after their entries have been
//! answered.

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use hub_core::codec::Command as _;
use futures::future::BoxFuture;
use hub_core::id::{MessageId, NodeId, ServiceName};
use hub_core::message::{Line, Record};
use hub_core::port::{AppliedMark, Checkpoint, Entry};
use hub_core::time::Timestamp;
use sqlx::SqliteConnection;
use tokio::sync::{Mutex, OwnedMutexGuard};
use tokio::task::JoinHandle;
use tokio_util::task::TaskTracker;

use super::apply::{self, Effects, Ledger, WorkingSet};
use super::command::{Command, Reply};
use super::damaged::Damaged;
use super::database;
use super::fault::Fault;
use super::record;
use super::recount::recount;
use super::row;
use super::space::{Space, Spare};
use super::write_back::{self, WriteBack};

/// How long a transaction may stay open, in the time of the entries. Each commit rewrites about a dozen pages that every message
/// changes, so fewer commits save most of the disk writes. A crash costs no more than applying the entries again.
pub(super) const LONGEST: Duration = Duration::from_secs(2);
/// Maximum number of commands in a transaction, and of their bytes. More would not fit into the page cache.
const COMMANDS: usize = 4_000;
const BYTES: usize = 8 << 20;
/// Number of targets that are looked up at a time. Between two such steps, entries can be applied.
const TARGETS: usize = 64;

const EXPIRED: &str = "SELECT DISTINCT d.target FROM deliveries d INDEXED BY deliveries_lease \
     WHERE d.owner IS NOT NULL AND d.lease_end <= ?";
const NEXT_EXPIRY: &str = "SELECT min(d.lease_end) FROM deliveries d INDEXED BY deliveries_lease \
     WHERE d.owner IS NOT NULL AND d.lease_end > ?";

/// The writer, shared by the state machine and the readers. Cheap to clone.
#[derive(Clone)]
pub(super) struct Writer {
    state: Arc<Mutex<State>>,
    progress: Arc<Progress>,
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
struct Progress {
    applied: AtomicU64,
    /// Those that are committed, so that readers see them.
    visible: AtomicU64,
    /// Those before the last call of [`Writer::shrink`].
    shrunk: AtomicU64,
}

impl Progress {
    fn applied(&self) -> u64 {
        self.applied.load(Ordering::Acquire)
    }

    fn shows(&self, batches: u64) -> bool {
        self.visible.load(Ordering::Acquire) >= batches
    }
}

/// The replies to each entry, and their effects.
type Applied = (Vec<Vec<Reply>>, Effects);

/// The writer without an open transaction. Nothing is applied while this exists.
pub(super) type Paused = OwnedMutexGuard<State>;

/// The connection, and the uncommitted changes.
pub(super) struct State {
    connection: SqliteConnection,
    mark: AppliedMark,
    ledger: Ledger,
    /// Empty while no transaction is open.
    set: WorkingSet,
    open: Option<Open>,
    write_back: WriteBack,
    space: Space,
    progress: Arc<Progress>,
    /// Set during each step. If it stays set, the step has failed or was cancelled, and the state in memory may differ from the
    /// stored one.
    uncertain: bool,
    /// Why a write or a commit in a task failed. The next apply fails for the same reason, and ends the node.
    failure: Option<Fault>,
    damaged: Damaged,
}

/// An open transaction.
struct Open {
    since: Timestamp,
    commands: usize,
    bytes: usize,
}

impl Writer {
    /// Opens or creates the database, and checks it.
    pub(super) async fn open(path: &Path, spare: Spare, damaged: Damaged) -> Result<Self, Fault> {
        let mut connection = database::open_writer(path).await?;
        let (mark, mut ledger) = database::read_state(&mut connection).await?;
        recount(&mut connection, &mut ledger).await?;
        let space = Space::new(spare);
        space.measure(&mut connection).await?;
        let progress = Arc::<Progress>::default();
        let state = State {
            connection,
            mark,
            ledger,
            set: WorkingSet::default(),
            open: None,
            write_back: WriteBack::open(path)?,
            space,
            progress: Arc::clone(&progress),
            uncertain: false,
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
    ) -> Result<Applied, Fault> {
        let mut state = Arc::clone(&self.state).lock_owned().await;
        state.begin_step()?;
        let applied = state.apply(node, entries, mark).await?;
        state.end_step();
        if state.set.is_worth_writing() {
            // The replies need not wait. If this fails, the next apply reports it.
            drop(self.start(state, Step::Write));
        }
        Ok(applied)
    }

    /// The newest time of any applied entry.
    pub(super) async fn clock(&self) -> Timestamp {
        self.state.lock().await.ledger.clock
    }

    /// Whether any message for the target is waiting without a claim.
    pub(super) async fn any_waits(&self, target: &ServiceName) -> bool {
        let state = self.state.lock().await;
        state.ledger.backlog.get(target).is_some_and(|counters| counters.depth > counters.in_flight)
    }

    /// The state with everything that was applied, committed or not. Fails if an earlier step did not end.
    async fn latest(&self) -> Result<OwnedMutexGuard<State>, Fault> {
        let state = Arc::clone(&self.state).lock_owned().await;
        state.check()?;
        if state.set.is_written() { Ok(state) } else { finish(self.start(state, Step::Write)).await }
    }

    /// How many messages for a target are waiting without a claim, and since when; `None` if there are none.
    pub(super) async fn line(&self, target: &ServiceName) -> Result<Option<Line>, Fault> {
        if !self.any_waits(target).await {
            return Ok(None);
        }
        let mut state = self.latest().await?;
        let State { connection, ledger, .. } = &mut *state;
        let counters = ledger.backlog.get(target).copied().unwrap_or_default();
        let waiting = counters.depth.saturating_sub(counters.in_flight);
        let first = ledger.first_due(connection, target).await?;
        Ok(first.map(|first| Line { first, waiting }))
    }

    /// When the first waiting message of each target became or becomes due. Forces no commit, because it is called up to 50 times
    /// a second while messages are retried.
    pub(super) async fn first_due(&self) -> Result<Vec<(ServiceName, Timestamp)>, Fault> {
        let targets = self.latest().await?.ledger.waiting_targets();
        let mut all = Vec::with_capacity(targets.len());
        for some in targets.chunks(TARGETS) {
            let mut state = self.latest().await?;
            let State { connection, ledger, .. } = &mut *state;
            for target in some {
                let first = ledger.first_due(connection, target).await?;
                all.extend(first.map(|first| (target.clone(), first)));
            }
        }
        Ok(all)
    }

    /// The targets of claims that have expired, and when the next other claim expires. Forces no commit.
    pub(super) async fn expired(
        &self,
        now: Timestamp,
    ) -> Result<(BTreeSet<ServiceName>, Option<Timestamp>), Fault> {
        let during = "looking for expired claims";
        let mut state = self.latest().await?;
        let rows = sqlx::query(EXPIRED).bind(now.as_millis()).fetch_all(&mut state.connection).await;
        let targets = rows.map_err(Fault::sql(during))?;
        let targets =
            targets.iter().map(|found| row::service(found, 0, "target")).collect::<Result<_, _>>()?;
        let next =
            sqlx::query_scalar(NEXT_EXPIRY).bind(now.as_millis()).fetch_one(&mut state.connection).await;
        let next: Option<i64> = next.map_err(Fault::sql(during))?;
        Ok((targets, next.map(Timestamp::from_millis)))
    }

    /// Makes everything applied before this call visible to readers.
    pub(super) async fn show(&self) -> Result<(), Fault> {
        let applied = self.progress.applied();
        if self.progress.shows(applied) {
            return Ok(());
        }
        let state = Arc::clone(&self.state).lock_owned().await;
        // Readers that have waited together share one commit.
        if self.progress.shows(applied) {
            return Ok(());
        }
        finish(self.start(state, Step::Commit)).await.map(drop)
    }

    /// Answers for a message that the open transaction has changed, without a write or a commit. For all others, the caller
    /// continues with the committed state, so that readers of old messages do not hold up the entries.
    pub(super) async fn record(&self, id: MessageId) -> Result<ControlFlow<Option<Record>>, Fault> {
        if self.progress.shows(self.progress.applied()) {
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

    /// Returns some free pages of the database file to the file system, unless entries were applied since the last call.
    pub(super) async fn shrink(&self) -> Result<(), Fault> {
        let applied = self.progress.applied();
        if self.progress.shrunk.swap(applied, Ordering::Relaxed) != applied {
            return Ok(());
        }
        let mut paused = self.pause().await?;
        let State { connection, write_back, space, .. } = &mut *paused;
        // A file of an earlier version that was too large to rewrite keeps its pages.
        if database::pragma(connection, "PRAGMA auto_vacuum").await? == 0 {
            return Ok(());
        }
        write_back.settle().await?;
        // Releasing pages writes to the write-ahead log. While a long read prevents the write-back, that log would only grow.
        if !write_back::pass(connection).await?.complete() {
            return Ok(());
        }
        space.release(connection).await?;
        // The file gets smaller once the log is written back.
        write_back::pass(connection).await.map(drop)
    }

    /// Commits, and begins to write everything to the database file. Entries are applied again before that has ended.
    pub(super) fn begin_checkpoint(&self) -> BoxFuture<'_, Result<Checkpoint, Fault>> {
        Box::pin(async move {
            let mut paused = self.pause().await?;
            let synced = paused.write_back.sync(&self.steps);
            let mark = paused.mark.clone();
            Ok(Box::pin(async move { Ok(synced.await?.then_some(mark)) }) as Checkpoint)
        })
    }

    /// Commits, and waits until nothing writes to the database file any more.
    pub(super) fn close(&self) -> BoxFuture<'_, Result<(), Fault>> {
        Box::pin(async move { self.pause().await?.write_back.settle().await })
    }

    /// Commits the open transaction, and lets none begin while the result exists.
    pub(super) async fn pause(&self) -> Result<Paused, Fault> {
        finish(self.start(Arc::clone(&self.state).lock_owned().await, Step::Commit)).await
    }

    fn start(&self, mut state: OwnedMutexGuard<State>, step: Step) -> Running {
        self.steps.spawn(async move {
            state.begin_step()?;
            let done = match step {
                Step::Write => state.write().await,
                Step::Commit => state.commit().await,
            };
            if let Err(fault) = done {
                return Err(state.failure.insert(fault).again());
            }
            state.end_step();
            Ok(state)
        })
    }
}

/// A step that holds the state, and returns it. If this is dropped, the step goes on, and releases the state at its end.
type Running = JoinHandle<Result<OwnedMutexGuard<State>, Fault>>;

async fn finish(step: Running) -> Result<OwnedMutexGuard<State>, Fault> {
    let during = "writing the applied entries";
    step.await.map_err(|error| Fault::File { during, source: std::io::Error::other(error) })?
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
    fn check(&self) -> Result<(), Fault> {
        if let Some(failure) = &self.failure {
            return Err(failure.again());
        }
        if self.uncertain {
            let source = std::io::Error::other("an earlier failure left the state unknown");
            return Err(Fault::File { during: "applying", source });
        }
        Ok(())
    }

    /// Must be called before each step.
    pub(super) fn begin_step(&mut self) -> Result<(), Fault> {
        self.check()?;
        self.uncertain = true;
        Ok(())
    }

    /// Ends a step that has succeeded.
    pub(super) const fn end_step(&mut self) {
        self.uncertain = false;
    }

    async fn apply(
        &mut self,
        node: NodeId,
        entries: Vec<Entry<Command>>,
        mark: &AppliedMark,
    ) -> Result<Applied, Fault> {
        let commands = entries.iter().flat_map(|entry| &entry.commands);
        let (count, bytes) = commands
            .fold((0, 0), |(count, bytes), submitted| (count + 1, bytes + submitted.command.size_hint()));
        if self.open.is_none() {
            let begin = sqlx::query("BEGIN IMMEDIATE").execute(&mut self.connection);
            begin.await.map_err(Fault::sql("beginning to apply"))?;
        }
        let Self { connection, ledger, set, .. } = self;
        let (replies, mut effects) = apply::entries(connection, ledger, set, node, entries).await?;
        // A reader would have to commit first, so read the messages to deliver here.
        for grant in &mut effects.granted {
            let ids: Vec<MessageId> = grant.claims.iter().map(|claim| claim.message).collect();
            grant.messages = record::messages(&mut self.connection, &ids, &self.damaged).await?;
        }
        self.mark = mark.clone();
        self.progress.applied.fetch_add(1, Ordering::AcqRel);
        let clock = self.ledger.clock;
        let open = self.open.get_or_insert(Open { since: clock, commands: 0, bytes: 0 });
        open.commands += count;
        open.bytes += bytes;
        if clock.since(open.since) >= LONGEST || open.commands >= COMMANDS || open.bytes >= BYTES {
            self.commit().await?;
        }
        Ok((replies, effects))
    }

    async fn write(&mut self) -> Result<(), Fault> {
        self.set.flush(&mut self.connection).await?;
        self.set.trim();
        Ok(())
    }

    async fn commit(&mut self) -> Result<(), Fault> {
        let Some(open) = self.open.take() else { return Ok(()) };
        // Between two transactions, a repair or a copy may change any row.
        let mut set = std::mem::take(&mut self.set);
        set.flush(&mut self.connection).await?;
        apply::write_counters(&mut self.connection, &self.ledger, &mut set.counted).await?;
        database::write_state(&mut self.connection, &self.mark, &self.ledger).await?;
        let commit = sqlx::query("COMMIT").execute(&mut self.connection);
        commit.await.map_err(Fault::sql("committing the applied entries"))?;
        self.progress.visible.store(self.progress.applied(), Ordering::Release);
        if self.write_back.committed(open.commands)? {
            write_back::pass(&mut self.connection).await?;
        }
        self.space.committed(&mut self.connection, self.ledger.clock).await
    }

    /// Switches to another database; returns the connection to the old one.
    pub(super) async fn switch(&mut self, path: &Path) -> Result<SqliteConnection, Fault> {
        self.write_back.settle().await?;
        self.write_back = WriteBack::open(path)?;
        let mut connection = database::open_writer(path).await?;
        (self.mark, self.ledger) = database::read_state(&mut connection).await?;
        recount(&mut connection, &mut self.ledger).await?;
        self.space.measure(&mut connection).await?;
        Ok(std::mem::replace(&mut self.connection, connection))
    }
}
