//! The message store and delivery queue over a replicated group of [`SqliteMachine`](super::SqliteMachine)s.

mod audit;
mod backfills;
mod consumers;
mod disk;
mod expedite;
mod history;
mod queue;
mod scrub;
mod service;
mod successors;
mod takes;
mod transactions;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use async_trait::async_trait;
pub use disk::{DiskGuard, DiskLimit};
use futures::future::join_all;
use hub_core::backlog::{Backlog, BacklogLimits, BacklogSize};
use hub_core::control::ArchiveRow;
use hub_core::fairness::{FlowCounts, FlowSample};
use hub_core::id::{MessageId, ServiceName};
use hub_core::membership::headroom::DiskHeadroom;
use hub_core::message::{
    Attempt, Cursor, DeadGroups, DeadReason, Filter, IdempotencyKey, NewMessage, Page, Record, Status,
};
use hub_core::port::{
    AcceptMode, AcceptRefusal, Accepted, CancelOutcome, Clock, Consistency, DeadLetterOutcome, Erasure,
    IdSource, KeyUse, MessageReplicas, MessageStore, ProposeError, ReadError, Replicator, RetryScope,
    StoreError, Submitted, SweepReport,
};
use hub_core::reloadable::Reloadable;
pub use service::StoreService;
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use uuid::Uuid;

use self::takes::AbandonedTake;
use super::command::{Command, Insert, Item, Reply, Sweep};
use super::compression::CompressedContent;
use super::feed::Feed;
use super::read::Reader;
use crate::ScheduledLimit;
use crate::queue_reader::QueueReader;

/// How long before its end a key no longer counts as known: it could expire before the message that repeats
/// it is written.
const KEY_EXPIRY_MARGIN: Duration = Duration::from_secs(60);
/// Maximum size of the messages or settlements in one command, in bytes, if the batch can be split.
const MAX_COMMAND_BYTES: usize = 512 << 10;
/// Backoff before a command is proposed again.
const PROPOSE_BACKOFF: Duration = Duration::from_millis(20);

#[derive(Clone, Debug)]
pub struct StoreOptions {
    /// The backlog limits of each target; messages above them are refused.
    pub backlog: Reloadable<BacklogLimits>,
    /// The limit on its scheduled messages.
    pub scheduled_limit: ScheduledLimit,
    /// How long a sender is asked to wait when a backlog is full.
    pub backlog_retry_after: Duration,
    /// The data folder, whose file system is monitored.
    pub data_folder: std::path::PathBuf,
    /// The free space below which new messages are refused.
    pub disk_limit: Reloadable<DiskLimit>,
}

/// The ports that the store depends on.
pub struct StorePorts {
    /// The group of [`SqliteMachine`](super::SqliteMachine)s.
    pub replicator: Arc<dyn Replicator<Command, Reply>>,
    /// The reader of this node's machine.
    pub reader: Reader,
    /// Bytes of the group's log that are about to be deleted.
    pub purgeable_log_bytes: Arc<dyn Fn() -> u64 + Send + Sync>,
    /// Replicas of messages on other nodes.
    pub replicas: Arc<dyn MessageReplicas>,
    /// The feed that receives the machine's effects and stamps entries for the group.
    pub feed: Arc<Feed>,
    pub clock: Arc<dyn Clock>,
    /// Request ids.
    pub ids: Arc<dyn IdSource>,
}

/// The store; cheap to clone. Signals need its [`StoreService`] to run.
#[derive(Clone)]
pub struct Store {
    inner: Arc<Inner>,
}

struct Inner {
    options: StoreOptions,
    ports: StorePorts,
    disk: DiskGuard,
    /// Whether new messages would not reach a majority, even if this node has room for them.
    quorum_disk_low: AtomicBool,
    abandoned_takes: UnboundedSender<AbandonedTake>,
}

impl StoreOptions {
    /// The default backlog limits, and the default disk limit for the file system of `data_folder`.
    #[must_use]
    pub fn new(data_folder: std::path::PathBuf) -> Self {
        Self {
            backlog: BacklogLimits::default().into(),
            scheduled_limit: ScheduledLimit::default(),
            backlog_retry_after: Duration::from_secs(5),
            data_folder,
            disk_limit: DiskLimit::default().into(),
        }
    }

    /// Creates the store, and the service that must run for it.
    #[must_use]
    pub fn build(self, ports: StorePorts) -> (StoreService, Store) {
        ports.feed.watch_scheduled_limit(self.scheduled_limit.clone());
        let disk = DiskGuard::new(self.data_folder.clone(), self.disk_limit.clone());
        let (abandoned_takes, abandoned) = unbounded_channel();
        let quorum_disk_low = AtomicBool::new(false);
        let inner = Arc::new(Inner { options: self, ports, disk, quorum_disk_low, abandoned_takes });
        (StoreService::new(Arc::clone(&inner), abandoned), Store { inner })
    }
}

impl Inner {
    fn headroom(&self) -> Result<DiskHeadroom, StoreError> {
        let reusable =
            || self.ports.reader.free_bytes().bytes().saturating_add((self.ports.purgeable_log_bytes)());
        self.disk.headroom(self.ports.clock.instant(), reusable)
    }

    fn accepts_messages(&self) -> Result<bool, StoreError> {
        Ok(self.headroom()? == DiskHeadroom::Enough && !self.quorum_disk_low.load(Ordering::Relaxed))
    }
}

impl Store {
    /// This node's disk space. If it is unknown, it counts as enough, and the next write shows whether it is.
    #[must_use]
    pub fn headroom(&self) -> DiskHeadroom {
        self.inner.headroom().unwrap_or_default()
    }

    /// Sets whether too few other nodes have room for new messages to form a majority. New messages are then
    /// refused here, too.
    pub fn set_quorum_disk_low(&self, is_low: bool) {
        self.inner.quorum_disk_low.store(is_low, Ordering::Relaxed);
    }
}

/// Answers other nodes whose copy is damaged.
#[async_trait]
impl MessageReplicas for Store {
    async fn fetch(&self, id: MessageId) -> Option<Record> {
        self.inner.ports.reader.record(id).await.ok()?
    }
}

fn read_error(error: ReadError) -> StoreError {
    let retryable = error != ReadError::Stopped;
    StoreError::Unavailable { reason: error.to_string(), retryable }
}

#[async_trait]
impl MessageStore for Store {
    async fn accept(
        &self,
        messages: Vec<NewMessage>,
        mode: AcceptMode,
        deadline: Instant,
    ) -> Result<Vec<Result<Accepted, AcceptRefusal>>, StoreError> {
        let inner = &self.inner;
        if !inner.accepts_messages()? {
            return Err(StoreError::DiskLow);
        }

        let mut items: Vec<_> = messages.into_iter().map(Item::from).collect();
        compress(&mut items);

        // A large batch becomes a few commands, which the group writes together with those of other callers.
        let commands = insert_commands(items, mode, *inner.options.backlog.get());
        let inserts = commands.into_iter().map(|(count, command)| inner.insert(count, command, deadline));
        join_results(join_all(inserts).await)
    }

    async fn find_repeats(
        &self,
        keys: &[IdempotencyKey],
        deadline: Instant,
    ) -> Result<Vec<KeyUse>, StoreError> {
        let ports = &self.inner.ports;
        ports.replicator.read_barrier(deadline).await.map_err(read_error)?;
        let retention = ports.reader.retention().await.keys;
        let since = ports.clock.now().minus(retention.saturating_sub(KEY_EXPIRY_MARGIN));
        Ok(ports.reader.repeats(keys, since).await?)
    }

    async fn get(
        &self,
        id: MessageId,
        consistency: Consistency,
        deadline: Instant,
    ) -> Result<Option<Record>, StoreError> {
        let ports = &self.inner.ports;
        if consistency == Consistency::Linearizable {
            ports.replicator.read_barrier(deadline).await.map_err(read_error)?;
        }
        Ok(ports.reader.record(id).await?)
    }

    async fn get_many(
        &self,
        ids: &[MessageId],
        consistency: Consistency,
        deadline: Instant,
    ) -> Vec<Result<Option<Record>, StoreError>> {
        if consistency == Consistency::Linearizable
            && let Err(error) = self.inner.ports.replicator.read_barrier(deadline).await
        {
            return vec![Err(read_error(error)); ids.len()];
        }

        // In turn, so that users' reads find a free connection.
        let mut records = Vec::new();
        for id in ids {
            records.push(self.get(*id, Consistency::Stale, deadline).await);
        }
        records
    }

    async fn list(&self, filter: &Filter, after: Option<Cursor>, limit: u32) -> Result<Page, StoreError> {
        Ok(self.inner.ports.reader.list(filter, after, limit).await?)
    }

    async fn last_attempts(
        &self,
        ids: &[MessageId],
        _: Instant,
    ) -> Result<HashMap<MessageId, Attempt>, StoreError> {
        Ok(self.inner.ports.reader.last_attempts(ids).await?)
    }

    async fn senders(&self) -> Result<Vec<ServiceName>, StoreError> {
        Ok(self.inner.ports.reader.senders().await?)
    }

    async fn dead_groups(
        &self,
        target: Option<&ServiceName>,
        visible_to: Option<&ServiceName>,
        limit: u32,
    ) -> Result<DeadGroups, StoreError> {
        Ok(self.inner.ports.reader.dead_groups(target, visible_to, limit).await?)
    }

    async fn cancel(&self, id: MessageId, deadline: Instant) -> Result<CancelOutcome, StoreError> {
        match self.inner.propose(Command::Cancel(id), deadline).await? {
            Reply::Cancelled(outcome) => Ok(outcome),
            other => Err(unexpected_reply(&other)),
        }
    }

    /// The group writes commands that arrive together as one entry.
    async fn cancel_many(
        &self,
        ids: &[MessageId],
        deadline: Instant,
    ) -> Vec<Result<CancelOutcome, StoreError>> {
        join_all(ids.iter().map(|id| self.cancel(*id, deadline))).await
    }

    async fn cancel_untried(&self, id: MessageId, deadline: Instant) -> Result<CancelOutcome, StoreError> {
        match self.inner.propose(Command::CancelUntried(id), deadline).await? {
            Reply::Cancelled(outcome) => Ok(outcome),
            other => Err(unexpected_reply(&other)),
        }
    }

    async fn replay(&self, id: MessageId, deadline: Instant) -> Result<DeadLetterOutcome, StoreError> {
        match self.inner.propose(Command::Replay(id), deadline).await? {
            Reply::DeadLetter(outcome) => Ok(outcome),
            other => Err(unexpected_reply(&other)),
        }
    }

    async fn replay_many(
        &self,
        ids: &[MessageId],
        deadline: Instant,
    ) -> Vec<Result<DeadLetterOutcome, StoreError>> {
        join_all(ids.iter().map(|id| self.replay(*id, deadline))).await
    }

    async fn discard(&self, id: MessageId, deadline: Instant) -> Result<DeadLetterOutcome, StoreError> {
        match self.inner.propose(Command::Discard(id), deadline).await? {
            Reply::DeadLetter(outcome) => Ok(outcome),
            other => Err(unexpected_reply(&other)),
        }
    }

    async fn discard_many(
        &self,
        ids: &[MessageId],
        deadline: Instant,
    ) -> Vec<Result<DeadLetterOutcome, StoreError>> {
        join_all(ids.iter().map(|id| self.discard(*id, deadline))).await
    }

    async fn erase(&self, erasure: Erasure, deadline: Instant) -> Result<Vec<Option<Status>>, StoreError> {
        match self.inner.propose(Command::Erase(erasure), deadline).await? {
            Reply::Statuses(all) => Ok(all),
            other => Err(unexpected_reply(&other)),
        }
    }

    async fn list_archive(
        &self,
        from: Uuid,
        limit: u32,
        deadline: Instant,
    ) -> Result<Vec<ArchiveRow>, StoreError> {
        let ports = &self.inner.ports;
        ports.replicator.read_barrier(deadline).await.map_err(read_error)?;
        Ok(ports.reader.list_archive(from, limit).await?)
    }

    async fn expedite_retries(
        &self,
        target: &ServiceName,
        retries: RetryScope,
        limit: u32,
        deadline: Instant,
    ) -> Result<u32, StoreError> {
        self.inner.expedite_retries(target, retries, limit, deadline).await
    }

    async fn backlog(&self, target: &ServiceName) -> Result<Backlog, StoreError> {
        Ok(self.inner.ports.reader.backlog(target).await?)
    }

    async fn key_places(&self, ids: &[MessageId], _: Instant) -> Result<HashMap<MessageId, i64>, StoreError> {
        Ok(self.inner.ports.reader.key_places(ids).await?)
    }

    async fn scheduled(&self, target: &ServiceName) -> Result<BacklogSize, StoreError> {
        self.inner.ports.reader.queues(&*self.inner.ports.clock).count_scheduled(target).await
    }

    fn scheduled_limit(&self) -> Option<BacklogSize> {
        self.inner.options.scheduled_limit.get()
    }

    async fn count_due(&self, target: &ServiceName) -> Result<u64, StoreError> {
        Ok(self.inner.ports.reader.queues(&*self.inner.ports.clock).count_due(target).await?)
    }

    async fn count_claims(&self, target: &ServiceName) -> Result<FlowCounts, StoreError> {
        Ok(self.inner.ports.reader.claim_counts(target).await)
    }

    async fn sample_flows(&self, target: &ServiceName) -> Result<FlowSample, StoreError> {
        let waiting = self.backlog(target).await?.waiting(self.scheduled(target).await?);
        self.inner.ports.reader.queues(&*self.inner.ports.clock).sample(target, waiting).await
    }

    async fn backlogs(&self) -> Result<Vec<(ServiceName, Backlog)>, StoreError> {
        Ok(self.inner.ports.reader.backlogs().await?)
    }

    async fn head_wait_times(&self) -> Result<Vec<(ServiceName, Duration)>, StoreError> {
        let first = self.inner.ports.reader.first_due().await?;
        let now = self.inner.ports.clock.now();
        Ok(first
            .into_iter()
            .filter(|(_, due)| *due <= now)
            .map(|(target, due)| (target, now.since(due)))
            .collect())
    }

    async fn sweep(
        &self,
        registered: &(dyn for<'t> Fn(&'t ServiceName) -> bool + Send + Sync),
        retention: Duration,
        limit: u32,
        deadline: Instant,
    ) -> Result<SweepReport, StoreError> {
        let Some(term) = self.inner.leader_term() else { return Ok(SweepReport::default()) };
        let now = self.inner.ports.clock.now();
        let preview = self.inner.ports.reader.preview_sweep(now, retention, limit).await?;
        if !preview.has_work {
            return Ok(SweepReport { next: preview.next, ..SweepReport::default() });
        }
        let mut unregistered = Vec::new();
        let mut dead = Vec::new();
        for (target, old) in preview.targets {
            let reason = if registered(&target) { DeadReason::TooOld } else { DeadReason::NoTarget };
            if reason == DeadReason::NoTarget {
                unregistered.push(target.clone());
            }
            if old > 0 {
                dead.push((target, reason, old));
            }
        }
        let command = Command::Sweep(Sweep { limit, retention, unregistered, marks_unreleased: true });
        let proposal = Submitted { request: self.inner.ports.ids.request_id(), command };
        match self.inner.propose_in_term(term, proposal, deadline).await? {
            Reply::Swept(report) => Ok(SweepReport { dead, ..report }),
            other => Err(unexpected_reply(&other)),
        }
    }

    async fn dead_letter_sizes(
        &self,
        target: &ServiceName,
        before: Option<MessageId>,
        limit: u32,
    ) -> Result<Vec<(MessageId, u64)>, StoreError> {
        Ok(self.inner.ports.reader.dead_letter_sizes(target, before, limit).await?)
    }

    /// Finds them here, and proposes their ids, so that every node deletes the same ones.
    async fn drop_dead_letters(
        &self,
        age: Duration,
        limit: u32,
        deadline: Instant,
    ) -> Result<Vec<(ServiceName, u64)>, StoreError> {
        let inner = &self.inner;
        let Some(term) = inner.leader_term() else { return Ok(Vec::new()) };
        let found = inner.ports.reader.dead_letters_past(age, inner.ports.clock.now(), limit).await?;
        if found.is_empty() {
            return Ok(Vec::new());
        }
        let command = Command::DropDeadLetters(found.iter().map(|(id, _)| *id).collect());
        let proposal = Submitted { request: inner.ports.ids.request_id(), command };
        let dropped = match inner.propose_in_term(term, proposal, deadline).await? {
            Reply::Settled(dropped) => dropped,
            other => return Err(unexpected_reply(&other)),
        };
        let mut counts = BTreeMap::new();
        for ((_, target), _) in found.into_iter().zip(dropped).filter(|(_, dropped)| *dropped) {
            *counts.entry(target).or_insert(0) += 1;
        }
        Ok(counts.into_iter().collect())
    }
}

type AcceptResults = Vec<Result<Accepted, AcceptRefusal>>;

fn compress(items: &mut [Item]) {
    // The copies of a publication follow each other, and share their content.
    for copies in items.chunk_by_mut(|one, next| Arc::ptr_eq(&one.message.content, &next.message.content)) {
        let compressed = copies.first().and_then(|first| CompressedContent::new(&first.message.content));
        for copy in copies {
            copy.compressed.clone_from(&compressed);
        }
    }
}

/// Splits messages, in order, into commands.
fn insert_commands(messages: Vec<Item>, mode: AcceptMode, limits: BacklogLimits) -> Vec<(usize, Command)> {
    let atomic = mode == AcceptMode::Atomic;
    let mut commands = Vec::new();
    let mut items: Vec<Item> = Vec::new();
    let mut bytes = 0;
    let limits = if mode == AcceptMode::Always { BacklogLimits::NONE } else { limits };
    let dead_letter_if_full = mode == AcceptMode::DeadLetterIfFull;
    let close = |items: Vec<Item>| {
        (items.len(), Command::Insert(Insert { dead_letter_if_full, ..Insert::new(items, atomic, limits) }))
    };
    for item in messages {
        let size = item.message.size_hint();
        if !atomic && !items.is_empty() && bytes + size > MAX_COMMAND_BYTES {
            commands.push(close(std::mem::take(&mut items)));
            bytes = 0;
        }
        bytes += size;
        items.push(item);
    }
    if !items.is_empty() {
        commands.push(close(items));
    }
    commands
}

/// Joins the responses to the parts of a batch.
fn join_results<T>(responses: Vec<Result<Vec<T>, StoreError>>) -> Result<Vec<T>, StoreError> {
    let some_done = responses.iter().any(|response| matches!(response, Ok(_) | Err(StoreError::Unknown(_))));
    let mut results = Vec::new();
    for response in responses {
        match response {
            Ok(part) => results.extend(part),
            // Part of the batch was written, so the whole cannot be reported as certainly not done.
            Err(error) if some_done => return Err(StoreError::Unknown(error.to_string())),
            Err(error) => return Err(error),
        }
    }
    Ok(results)
}

/// Which messages of a command are held. The reply does not repeat this.
fn held_flags(command: &Command) -> Vec<bool> {
    let Command::Insert(insert) = command else { return Vec::new() };
    insert.items.iter().map(|item| item.message.hold.is_some()).collect()
}

/// The error for a reply of the wrong kind, or to a skipped command.
fn unexpected_reply(reply: &Reply) -> StoreError {
    StoreError::Unknown(format!("unexpected reply {reply:?}"))
}

fn propose_error(error: ProposeError) -> StoreError {
    match error {
        ProposeError::Overloaded => StoreError::Overloaded,
        ProposeError::TooLarge { bytes } => StoreError::TooLarge { bytes },
        ProposeError::Unknown(reason) => StoreError::Unknown(reason),
        error @ (ProposeError::NoLeader | ProposeError::LeadershipMoved) => {
            StoreError::Unavailable { reason: error.to_string(), retryable: true }
        }
        error @ (ProposeError::Stopped | ProposeError::Unsupported) => {
            StoreError::Unavailable { reason: error.to_string(), retryable: false }
        }
    }
}

impl Inner {
    async fn insert(
        &self,
        count: usize,
        command: Command,
        deadline: Instant,
    ) -> Result<AcceptResults, StoreError> {
        let held = held_flags(&command);
        let reply = self.propose(command, deadline).await?;
        let Reply::Inserted(mut results) = reply else { return Err(unexpected_reply(&reply)) };
        if results.len() != count {
            return Err(StoreError::Unknown(format!("{} answers for {count} messages", results.len())));
        }
        for (result, held) in results.iter_mut().zip(held) {
            match result {
                Ok(accepted) if held => accepted.status = Status::Held,
                Err(AcceptRefusal::BacklogFull { retry_after, .. }) => {
                    *retry_after = self.options.backlog_retry_after;
                }
                Ok(_) | Err(_) => {}
            }
        }
        Ok(results)
    }

    /// The term in which this node leads and is up to date.
    fn leader_term(&self) -> Option<u64> {
        let leadership = self.ports.replicator.leadership();
        let mine = leadership.leader == Some(self.ports.feed.node()) && leadership.ready;
        mine.then_some(leadership.term)
    }

    /// Proposes a repeatable command (all except claims and sweeps), and retries while its outcome is
    /// unknown.
    async fn propose(&self, command: Command, deadline: Instant) -> Result<Reply, StoreError> {
        let request = self.ports.ids.request_id();
        let mut unknown = None;
        loop {
            let proposal = Submitted { request, command: command.clone() };
            match self.ports.replicator.propose(proposal, deadline).await {
                Ok(committed) => return Ok(committed.reply),
                Err(ProposeError::Unknown(reason)) => unknown = Some(reason),
                // An earlier attempt may have been written, so this error alone does not tell the outcome.
                Err(error) => return Err(unknown.map_or_else(|| propose_error(error), StoreError::Unknown)),
            }
            if self.ports.clock.instant() + PROPOSE_BACKOFF >= deadline {
                return Err(StoreError::Unknown(unknown.unwrap_or_default()));
            }
            tokio::time::sleep(PROPOSE_BACKOFF).await;
        }
    }

    /// Proposes only if this node leads in `term`.
    async fn propose_in_term(
        &self,
        term: u64,
        proposal: Submitted<Command>,
        deadline: Instant,
    ) -> Result<Reply, StoreError> {
        let mut replies = self
            .ports
            .replicator
            .propose_in_term(term, vec![proposal], deadline)
            .await
            .map_err(propose_error)?;
        replies
            .pop()
            .map(|committed| committed.reply)
            .ok_or_else(|| StoreError::Unknown("no reply".to_owned()))
    }

    /// Deletes up to `limit` rows, of which `old` were found, if this node leads in `term`. Returns whether
    /// there may be more.
    async fn prune(
        &self,
        term: u64,
        command: Command,
        (old, limit): (u32, u32),
        deadline: Instant,
    ) -> Result<bool, StoreError> {
        if old == 0 {
            return Ok(false);
        }
        let proposal = Submitted { request: self.ports.ids.request_id(), command };
        match self.propose_in_term(term, proposal, deadline).await? {
            Reply::Archived | Reply::Audited => Ok(old >= limit),
            other => Err(unexpected_reply(&other)),
        }
    }
}
