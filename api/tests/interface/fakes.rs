//! Ports in memory: small enough to understand, strict enough to catch mistakes of the API.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use async_trait::async_trait;
use hub_core::audit;
use hub_core::backlog::{Backlog, BacklogBound, BacklogSize};
use hub_core::codec::{Command as _, Decoded};
use hub_core::control::{ArchiveRow, Command, Machine, Reply, State};
use hub_core::fairness::{FlowCounts, FlowKey, FlowSample, SampledMessage};
use hub_core::formats::Formats;
use hub_core::id::{InstanceId, MessageId, NodeId, RequestId, ServiceName};
use hub_core::message::{
    Cursor, DeadGroup, DeadGroups, Filter, Fingerprint, IdempotencyKey, ListOrder, NewMessage, Page, Record,
    Status,
};
use hub_core::port::{
    AcceptMode, AcceptRefusal, Accepted, AuditLog, BreakerPeers, BreakerView, CancelOutcome, Check,
    CheckReport, CheckResult, CheckStatus, Clock, ClusterControl, ClusterError, ClusterStatus, Committed,
    Consistency, DeadLetterOutcome, Entry, Erasure, Group, GroupStatus, HealthReports, HeartbeatError,
    Heartbeats, IdSource, KeyUse, Leadership, LiveBreaker, MemoryMachine, MessageStore, NodeStatus,
    PeerQueryError, PeerWindow, ProposeError, QuorumCheck, ReadError, Readiness, RetryScope, Role,
    StoreError, Submitted, SweepReport, Trouble,
};
use hub_core::registry::CheckKind;
use hub_core::time::{Moment, Timestamp};
use hub_storage::suite::{FakeLog, FakeReplicator, Written};
use parking_lot::Mutex;
use tokio::sync::watch;
use uuid::Uuid;

use crate::backups::FakeBackups;
use crate::fake_cache::FakeCache;
use crate::fake_direct::FakeDirect;
use crate::fake_transactions::FakeNotifier;

/// 2026-11-23T08:55:00.123Z.
pub const NOW_MS: i64 = 1_795_424_100_123;

/// A wall clock that tests set, and by how much the cluster's time is ahead of it. Deadlines use the real
/// clock.
pub struct FakeClock(pub AtomicI64, pub AtomicI64);

impl Clock for FakeClock {
    fn now(&self) -> Timestamp {
        Timestamp::from_millis(self.wall().as_millis() + self.1.load(Ordering::SeqCst))
    }

    fn moment(&self) -> Moment {
        Moment { time: self.now(), date: self.wall() }
    }

    fn wall(&self) -> Timestamp {
        Timestamp::from_millis(self.0.load(Ordering::SeqCst))
    }

    #[expect(clippy::disallowed_methods, reason = "deadlines of tests run on real time")]
    fn instant(&self) -> Instant {
        Instant::now()
    }

    fn since_boot(&self) -> Duration {
        Duration::from_secs(1)
    }
}

/// Ids that count up.
#[derive(Default)]
pub struct FakeIds(AtomicU64);

impl IdSource for FakeIds {
    fn message_id(&self, now: Timestamp) -> MessageId {
        let count = self.0.fetch_add(1, Ordering::SeqCst);
        let millis = u64::try_from(now.as_millis()).unwrap();
        let mut random = [0; 10];
        random[2..].copy_from_slice(&count.to_be_bytes());
        MessageId(uuid::Builder::from_unix_timestamp_millis(millis, &random).into_uuid())
    }

    fn request_id(&self) -> RequestId {
        RequestId(Uuid::from_u128(u128::from(self.0.fetch_add(1, Ordering::SeqCst)) + 1))
    }

    fn random_below(&self, _: u64) -> u64 {
        0
    }

    fn fill_secret(&self, bytes: &mut [u8]) {
        bytes.fill(u8::try_from(self.0.fetch_add(1, Ordering::SeqCst) % 251).unwrap());
    }
}

/// Makes the store fail.
pub type StoreFault = fn() -> StoreError;

/// A store in memory.
#[derive(Default)]
pub struct FakeStore {
    pub records: Mutex<BTreeMap<MessageId, Record>>,
    pub taken: Mutex<Vec<NewMessage>>,
    pub calls: Mutex<Vec<(usize, AcceptMode)>>,
    pub fault: Mutex<Option<StoreFault>>,
    /// `accept` never answers.
    pub stuck: Mutex<bool>,
    /// `accept` panics.
    pub panics: Mutex<bool>,
    /// Changes each message as soon as it is accepted.
    pub on_accept: Mutex<Option<fn(&mut Record)>>,
    pub depth: AtomicU64,
    pub head_wait_times: Mutex<Vec<(ServiceName, Duration)>>,
    /// Messages that are missing in `depth` until the node has caught up.
    pub lag: AtomicU64,
    /// Milliseconds by which the cluster's time, and so this store's, is ahead of the true date.
    pub ahead: AtomicI64,
    /// How many messages `list` reads for one page.
    pub scan_limit: Mutex<Option<usize>>,
    /// A message that cannot be read.
    pub damaged: Mutex<Option<MessageId>>,
    /// The audit log.
    pub audits: Mutex<BTreeMap<Uuid, audit::Record>>,
    /// Transactions that have ended.
    pub archive: Mutex<BTreeMap<Uuid, Vec<u8>>>,
    keys: Mutex<BTreeMap<(String, String), (Fingerprint, Accepted)>>,
}

impl FakeStore {
    pub fn check(&self) -> Result<(), StoreError> {
        self.fault.lock().map_or(Ok(()), |fault| Err(fault()))
    }

    fn take(&self, new: NewMessage) -> Result<Accepted, AcceptRefusal> {
        if let Some(key) = &new.idempotency {
            let known = self.keys.lock().get(&(key.caller.clone(), key.key.clone())).cloned();
            match known {
                Some((print, first)) if print == key.fingerprint => {
                    return Ok(Accepted { replayed: true, ..first });
                }
                Some(_) => return Err(AcceptRefusal::KeyReused),
                None => {}
            }
        }
        if new.target.as_str() == "full" {
            let retry_after = Duration::from_millis(2_500);
            let bound = BacklogBound::Bytes;
            return Err(AcceptRefusal::BacklogFull { target: new.target, bound, retry_after });
        }
        let status = status(&new);
        let accepted = Accepted { id: new.id, status, created_at: new.created_at, replayed: false };
        if let Some(key) = &new.idempotency {
            let entry = (key.fingerprint, accepted.clone());
            self.keys.lock().insert((key.caller.clone(), key.key.clone()), entry);
        }
        let mut record = record(&new);
        if let Some(fate) = *self.on_accept.lock() {
            fate(&mut record);
        }
        self.records.lock().insert(new.id, record);
        self.taken.lock().push(new);
        Ok(accepted)
    }
}

const fn status(new: &NewMessage) -> Status {
    if new.hold.is_some() { Status::Held } else { Status::Pending }
}

fn has_correlation_id(record: &Record, id: &str) -> bool {
    let metadata = record.message.metadata.as_deref().unwrap_or("{}");
    serde_json::from_str::<serde_json::Value>(metadata).unwrap()["correlation_id"] == id
}

fn record(new: &NewMessage) -> Record {
    Record {
        message: new.to_message(),
        status: status(new),
        retry_count: 0,
        processed_at: None,
        error_message: None,
        dead_reason: None,
        deliver_at: new.deliver_at,
        retry_at: None,
        holder: None,
        attempts: Vec::new(),
    }
}

#[async_trait]
impl MessageStore for FakeStore {
    async fn accept(
        &self,
        messages: Vec<NewMessage>,
        mode: AcceptMode,
        _: Instant,
    ) -> Result<Vec<Result<Accepted, AcceptRefusal>>, StoreError> {
        self.calls.lock().push((messages.len(), mode));
        assert!(!*self.panics.lock(), "the store panics");
        let stuck = *self.stuck.lock();
        if stuck {
            std::future::pending::<()>().await;
        }
        self.check()?;
        if mode == AcceptMode::Atomic && messages.iter().any(|message| message.target.as_str() == "full") {
            return Ok(messages.iter().map(|_| Err(AcceptRefusal::BatchRefused)).collect());
        }
        Ok(messages.into_iter().map(|message| self.take(message)).collect())
    }

    async fn find_repeats(&self, keys: &[IdempotencyKey], _: Instant) -> Result<Vec<KeyUse>, StoreError> {
        self.check()?;
        let known = self.keys.lock();
        let first = |key: &IdempotencyKey| known.get(&(key.caller.clone(), key.key.clone()));
        Ok(keys
            .iter()
            .map(|key| KeyUse::of(key, first(key).map(|(fingerprint, first)| (first.id, *fingerprint))))
            .collect())
    }

    async fn get(
        &self,
        id: MessageId,
        consistency: Consistency,
        _: Instant,
    ) -> Result<Option<Record>, StoreError> {
        self.check()?;
        if consistency == Consistency::Linearizable {
            self.depth.fetch_add(self.lag.swap(0, Ordering::SeqCst), Ordering::SeqCst);
        }
        if *self.damaged.lock() == Some(id) {
            return Err(StoreError::Corrupt("wrong checksum".to_owned()));
        }
        Ok(self.records.lock().get(&id).cloned())
    }

    async fn list(&self, filter: &Filter, after: Option<Cursor>, limit: u32) -> Result<Page, StoreError> {
        self.check()?;
        let records = self.records.lock();
        let fits = |record: &&Record| {
            let message = &record.message;
            filter.status.is_none_or(|status| record.status == status)
                && filter.target.as_ref().is_none_or(|target| *target == message.target)
                && filter.sender.as_ref().is_none_or(|sender| *sender == message.sender)
                && filter.visible_services().is_none_or(|names| {
                    names
                        .iter()
                        .any(|name| name == message.sender.as_str() || name == message.target.as_str())
                })
                && filter.tenant.as_deref().is_none_or(|tenant| message.tenant() == Some(tenant))
                && filter.dead_reason.is_none_or(|why| record.dead_reason.as_deref() == Some(why.into_str()))
                && filter
                    .error
                    .as_ref()
                    .is_none_or(|error| **error == *record.error_message.as_deref().unwrap_or_default())
                && filter.message_type.as_ref().is_none_or(|kind| *kind == message.message_type)
                && filter.correlation_id.as_deref().is_none_or(|id| has_correlation_id(record, id))
        };

        let unread: Vec<&Record> = if filter.order == ListOrder::OldestFirst {
            records.values().filter(|record| after.is_none_or(|at| record.message.id > at.0)).collect()
        } else {
            records.values().rev().filter(|record| after.is_none_or(|at| record.message.id < at.0)).collect()
        };
        let mut unread = unread.into_iter();
        let scanned: Vec<&Record> =
            unread.by_ref().take(self.scan_limit.lock().unwrap_or(usize::MAX)).collect();
        let stopped_at = scanned.last().copied().filter(|_| unread.next().is_some());

        let mut items: Vec<Record> =
            scanned.into_iter().filter(fits).take(limit as usize + 1).cloned().collect();
        let more = items.len() > limit as usize;
        items.truncate(limit as usize);
        let next = items.last().filter(|_| more).or(stopped_at).map(|last| Cursor(last.message.id));
        let damaged = items
            .extract_if(.., |record| *self.damaged.lock() == Some(record.message.id))
            .map(|record| record.message.id)
            .collect();
        Ok(Page { items, next, damaged })
    }

    async fn senders(&self) -> Result<Vec<ServiceName>, StoreError> {
        self.check()?;
        let mut senders: Vec<_> =
            self.records.lock().values().map(|record| record.message.sender.clone()).collect();
        senders.sort();
        senders.dedup();
        Ok(senders)
    }

    async fn dead_groups(
        &self,
        target: Option<&ServiceName>,
        visible_to: Option<&ServiceName>,
        most: u32,
    ) -> Result<DeadGroups, StoreError> {
        let filter = Filter {
            status: Some(Status::DeadLetter),
            target: target.cloned(),
            visible_to: visible_to.cloned(),
            ..Filter::default()
        };
        let page = self.list(&filter, None, most).await?;
        let records = self.records.lock();
        let groups = page.items.iter().map(|listed| &records[&listed.message.id]).map(|record| DeadGroup {
            target: record.message.target.clone(),
            reason: record.dead_reason.clone().unwrap(),
            error: record.error_message.clone(),
            message_type: record.message.message_type.clone(),
            target_reason: record.whole_target_reason(),
            count: 1,
            oldest: record.processed_at.unwrap(),
            newest: record.processed_at.unwrap(),
            example: record.message.id,
        });
        Ok(DeadGroups::new(groups.collect(), page.next.is_none()))
    }

    async fn cancel(&self, id: MessageId, _: Instant) -> Result<CancelOutcome, StoreError> {
        self.check()?;
        Ok(match self.records.lock().get_mut(&id) {
            None => CancelOutcome::NotFound,
            Some(record) if record.status == Status::Pending => {
                record.status = Status::Cancelled;
                CancelOutcome::Cancelled { may_have_arrived: false }
            }
            Some(record) => CancelOutcome::Conflict(record.status),
        })
    }

    async fn cancel_untried(&self, _: MessageId, _: Instant) -> Result<CancelOutcome, StoreError> {
        panic!("only the leader withdraws a pivot")
    }

    async fn replay(&self, id: MessageId, _: Instant) -> Result<DeadLetterOutcome, StoreError> {
        self.end(id, Status::Pending)
    }

    async fn discard(&self, id: MessageId, _: Instant) -> Result<DeadLetterOutcome, StoreError> {
        self.end(id, Status::Discarded)
    }

    async fn erase(&self, erasure: Erasure, _: Instant) -> Result<Vec<Option<Status>>, StoreError> {
        self.check()?;
        self.archive.lock().extend(erasure.saga.map(|row| (row.id, row.record)));

        let mut records = self.records.lock();
        let mut erase = |id| {
            let record = records.get_mut(&id)?;
            if record.status.is_final() {
                record.erase(erasure.at, erasure.removes_ordering_keys);
            }
            Some(record.status)
        };
        Ok(erasure.messages.into_iter().map(&mut erase).collect())
    }

    async fn list_archive(&self, from: Uuid, limit: u32, _: Instant) -> Result<Vec<ArchiveRow>, StoreError> {
        self.check()?;
        let row = |(id, record): (&Uuid, &Vec<u8>)| ArchiveRow {
            id: *id,
            ended_at: Timestamp::EPOCH,
            record: record.clone(),
        };
        Ok(self.archive.lock().range(from..).take(limit as usize).map(row).collect())
    }

    async fn expedite_retries(
        &self,
        _: &ServiceName,
        _: RetryScope,
        _: u32,
        _: Instant,
    ) -> Result<u32, StoreError> {
        panic!("no request does this")
    }

    async fn backlog(&self, _: &ServiceName) -> Result<Backlog, StoreError> {
        self.check()?;
        let depth = self.depth.load(Ordering::SeqCst);
        let now = NOW_MS + self.ahead.load(Ordering::SeqCst);
        let oldest = (depth > 0).then(|| Timestamp::from_millis(now - 1_500));
        Ok(Backlog { depth, oldest, ..Backlog::default() })
    }

    async fn key_places(&self, _: &[MessageId], _: Instant) -> Result<HashMap<MessageId, i64>, StoreError> {
        Ok(self.taken.lock().iter().map(|new| new.id).zip(1..).collect())
    }

    async fn scheduled(&self, _: &ServiceName) -> Result<BacklogSize, StoreError> {
        Ok(BacklogSize::default())
    }

    fn scheduled_limit(&self) -> Option<BacklogSize> {
        None
    }

    async fn count_claims(&self, target: &ServiceName) -> Result<FlowCounts, StoreError> {
        let filter =
            Filter { target: Some(target.clone()), status: Some(Status::Delivering), ..Filter::default() };
        let claimed = self.list(&filter, None, u32::MAX).await?.items;
        Ok(claimed.iter().map(|record| (FlowKey::from(&record.message), 1)).collect())
    }

    async fn count_due(&self, target: &ServiceName) -> Result<u64, StoreError> {
        Ok(self.backlog(target).await?.depth)
    }

    async fn sample_flows(&self, target: &ServiceName) -> Result<FlowSample, StoreError> {
        self.check()?;
        let records = self.records.lock();
        let open =
            records.values().filter(|record| record.message.target == *target && record.status.is_open());
        let messages: Vec<_> = open
            .map(|Record { message, .. }| {
                SampledMessage::new(message.sender.clone(), message.extras.as_deref(), false)
            })
            .collect();
        Ok(FlowSample { population: messages.len() as u64, messages, is_complete: true })
    }

    async fn backlogs(&self) -> Result<Vec<(ServiceName, Backlog)>, StoreError> {
        self.check()?;
        let mut backlogs: BTreeMap<ServiceName, Backlog> = BTreeMap::new();
        for record in self.records.lock().values() {
            let backlog = backlogs.entry(record.message.target.clone()).or_default();
            backlog.accepted_total += 1;
            match record.status {
                Status::Pending | Status::Retrying => {
                    backlog.depth += 1;
                    backlog.oldest.get_or_insert(record.message.created_at);
                }
                Status::DeadLetter => backlog.dead_letters += 1,
                _ => {}
            }
        }
        Ok(backlogs.into_iter().collect())
    }

    async fn head_wait_times(&self) -> Result<Vec<(ServiceName, Duration)>, StoreError> {
        Ok(self.head_wait_times.lock().clone())
    }

    async fn sweep(
        &self,
        _: &(dyn for<'t> Fn(&'t ServiceName) -> bool + Send + Sync),
        _: Duration,
        _: u32,
        _: Instant,
    ) -> Result<SweepReport, StoreError> {
        Ok(SweepReport::default())
    }

    async fn dead_letter_sizes(
        &self,
        target: &ServiceName,
        before: Option<MessageId>,
        limit: u32,
    ) -> Result<Vec<(MessageId, u64)>, StoreError> {
        let records = self.records.lock();
        let older = records.iter().rev().filter(|(id, _)| before.is_none_or(|before| **id < before));
        let dead = older.filter(|(_, one)| one.status == Status::DeadLetter && one.message.target == *target);
        Ok(dead.take(limit as usize).map(|(id, one)| (*id, one.message.content.len() as u64)).collect())
    }

    async fn drop_dead_letters(
        &self,
        _: Duration,
        _: u32,
        _: Instant,
    ) -> Result<Vec<(ServiceName, u64)>, StoreError> {
        panic!("no request does this")
    }
}

#[async_trait]
impl AuditLog for FakeStore {
    async fn write(&self, records: Vec<audit::Record>, _: Instant) -> Result<(), StoreError> {
        self.check()?;
        let mut audits = self.audits.lock();
        for record in records {
            audits.entry(record.id).or_insert(record);
        }
        Ok(())
    }

    async fn page(
        &self,
        filter: &audit::Filter,
        after: Option<Uuid>,
        limit: u32,
    ) -> Result<audit::Page, StoreError> {
        self.check()?;
        let audits = self.audits.lock();
        let fits = |record: &&audit::Record| {
            after.is_none_or(|after| record.id < after)
                && filter.actor.as_deref().is_none_or(|wanted| {
                    let actor = hub_core::access::Actor::parse(&record.actor);
                    wanted == &*record.actor
                        || wanted == actor.id
                        || actor.name.is_some_and(|name| name.eq_ignore_ascii_case(wanted))
                })
                && filter.action.as_ref().is_none_or(|action| *action == record.action)
                && filter.target.as_ref().is_none_or(|target| *target == record.target)
                && filter.after.is_none_or(|moment| record.at >= moment)
                && filter.before.is_none_or(|moment| record.at < moment)
        };
        let found = audits.values().rev().filter(fits).take(limit as usize + 1).cloned().collect();
        Ok(audit::Page::from_overfetch(found, limit))
    }

    async fn prune(&self, _: Duration, _: u32, _: Instant) -> Result<bool, StoreError> {
        Ok(false)
    }
}

impl FakeStore {
    fn end(&self, id: MessageId, to: Status) -> Result<DeadLetterOutcome, StoreError> {
        self.check()?;
        Ok(match self.records.lock().get_mut(&id) {
            None => DeadLetterOutcome::NotFound,
            Some(record) if record.status != Status::DeadLetter => DeadLetterOutcome::Conflict(record.status),
            Some(record) if to == Status::Pending && record.message.expires_at.is_some() => {
                DeadLetterOutcome::Expired
            }
            Some(record) => {
                record.status = to;
                DeadLetterOutcome::Done(to)
            }
        })
    }
}

type CommandFilter = fn(&Command) -> bool;

/// The control group, which another node leads.
pub type FakeControl = FakeReplicator<ControlLog>;

/// The real control machine, applied at once.
pub struct ControlLog {
    machine: Mutex<(u64, Machine)>,
    state: watch::Sender<State>,
    pub fault: Mutex<Option<ProposeError>>,
    /// The commands that `fault` concerns; all if `None`.
    pub faulty: Mutex<Option<CommandFilter>>,
    /// Proposals are never answered.
    pub stuck: Mutex<bool>,
}

/// An empty state that writes the oldest formats with which a node serves.
pub fn empty_machine() -> Machine {
    let mut machine = Machine::default();
    let command = Command::FinishUpgrade(Formats::OLDEST_SERVED);
    let commands = vec![Submitted { request: RequestId(Uuid::nil()), command }];
    machine.apply(&Entry { index: 0, term: 1, now: Timestamp::EPOCH, commands });
    machine
}

impl Default for ControlLog {
    fn default() -> Self {
        let machine = empty_machine();
        Self {
            state: watch::Sender::new(machine.view()),
            machine: Mutex::new((0, machine)),
            fault: Mutex::default(),
            faulty: Mutex::default(),
            stuck: Mutex::default(),
        }
    }
}

impl ControlLog {
    pub fn view(&self) -> State {
        self.state.borrow().clone()
    }

    pub fn subscribe(&self) -> watch::Receiver<State> {
        self.state.subscribe()
    }

    /// Replaces the state.
    pub fn restore(&self, change: impl FnOnce(Machine) -> Machine) {
        let mut guard = self.machine.lock();
        guard.1 = change(guard.1.clone());
        self.state.send_replace(guard.1.view());
    }

    pub fn apply(&self, request: RequestId, command: Command) -> Committed<Reply> {
        let mut guard = self.machine.lock();
        let (index, machine) = &mut *guard;
        *index += 1;
        let now = Timestamp::from_millis(NOW_MS);

        // As through the log, so that a field which no encoder writes is missed.
        let Decoded::Value(command) = Command::decode(command.encode()).unwrap() else {
            panic!("{command:?}")
        };
        let commands = vec![Submitted { request, command }];
        let reply = machine.apply(&Entry { index: *index, term: 1, now, commands }).pop().unwrap();
        self.state.send_replace(machine.view());
        Committed { index: *index, reply }
    }

    /// Moves the state's time forward.
    pub fn set_clock(&self, now: Timestamp) {
        let (index, machine) = &mut *self.machine.lock();
        *index += 1;
        machine.apply(&Entry { index: *index, term: 1, now, commands: Vec::new() });
    }
}

#[async_trait]
impl FakeLog for ControlLog {
    type Command = Command;
    type Reply = Reply;

    async fn write(&self, _: u64, proposals: Vec<Submitted<Command>>) -> Written<Reply> {
        let concerns = self.faulty.lock().is_none_or(|faulty| faulty(&proposals[0].command));
        if let Some(fault) = self.fault.lock().clone().filter(|_| concerns) {
            return Err(fault);
        }
        if *self.stuck.lock() {
            return std::future::pending().await;
        }
        Ok(proposals.into_iter().map(|proposal| self.apply(proposal.request, proposal.command)).collect())
    }

    async fn catch_up(&self) -> Result<u64, ReadError> {
        Ok(self.machine.lock().0)
    }
}

/// A cluster of nodes 1 (this one) to 3.
#[derive(Default)]
pub struct FakeCluster {
    pub checks: Mutex<Vec<Check>>,
    pub troubles: Mutex<BTreeMap<u64, Vec<Trouble>>>,
    pub fault: Mutex<Option<ClusterError>>,
    pub requests: Mutex<Vec<String>>,
}

impl FakeCluster {
    pub fn set_check(&self, status: CheckStatus) {
        let detail = "as the test wants it".to_owned();
        *self.checks.lock() = vec![Check { name: "store", status, detail }];
    }

    fn done<T>(&self, asked: String, value: T) -> Result<T, ClusterError> {
        self.requests.lock().push(asked);
        self.fault.lock().clone().map_or(Ok(value), Err)
    }
}

#[async_trait]
impl ClusterControl for FakeCluster {
    fn node_id(&self) -> NodeId {
        NodeId(1)
    }

    fn status(&self) -> ClusterStatus {
        let group = GroupStatus {
            leader: Some(NodeId(2)),
            voters: vec![NodeId(1), NodeId(2), NodeId(3)],
            ..GroupStatus::default()
        };
        let node = |id: u64| NodeStatus {
            id: NodeId(id),
            rest_url: format!("http://127.0.0.1:{}", 8199 + id),
            raft_addr: format!("127.0.0.1:{}", 8299 + id),
            version: "0.1.0".into(),
            role: Role::Voter,
            live: true,
            last_seen_ago: None,
            draining: false,
            applied: std::collections::BTreeMap::new(),
            tls: Some("allow"),
            troubles: self.troubles.lock().get(&id).cloned().unwrap_or_default(),
        };
        ClusterStatus {
            cluster_id: Some(42),
            generation: 1,
            node_id: NodeId(1),
            control: group.clone(),
            messages: Some(GroupStatus { leader: None, ..group }),
            nodes: (1..=3).map(node).collect(),
            formats: Formats::OLDEST_SERVED,
            keeps_dead_letters: false,
            restore_hold: None,
            store: None,
        }
    }

    fn readiness(&self) -> Readiness {
        Readiness { checks: self.checks.lock().clone() }
    }

    async fn quorum_without(&self, node: NodeId) -> Option<QuorumCheck> {
        (1..=3).contains(&node.0).then(|| QuorumCheck { safe: true, reason: "2 of 3 voters remain".into() })
    }

    async fn transfer(&self, group: Group, to: Option<NodeId>, _: Instant) -> Result<NodeId, ClusterError> {
        self.done(format!("transfer {} {to:?}", group.into_str()), to.unwrap_or(NodeId(3)))
    }

    async fn drain(&self, node: NodeId, _: Instant) -> Result<(), ClusterError> {
        self.done(format!("drain {node}"), ())
    }

    async fn undrain(&self, node: NodeId, _: Instant) -> Result<(), ClusterError> {
        self.done(format!("undrain {node}"), ())
    }

    async fn remove(&self, node: NodeId, _: Instant) -> Result<(), ClusterError> {
        self.done(format!("remove {node}"), ())
    }
}

/// Health checks set by the test: the same for every service.
#[derive(Default)]
pub struct FakeHealth(pub Mutex<BTreeMap<InstanceId, CheckReport>>);

impl HealthReports for FakeHealth {
    fn reports(&self, _: &ServiceName) -> BTreeMap<InstanceId, CheckReport> {
        self.0.lock().clone()
    }
}

/// This node's view of every target, and until when their messages wait.
#[derive(Default)]
pub struct FakeBreakers(pub Mutex<Option<LiveBreaker>>, pub Mutex<Option<Timestamp>>);

impl BreakerView for FakeBreakers {
    fn retry_at(&self, _: &ServiceName) -> Option<Timestamp> {
        *self.1.lock()
    }

    fn live(&self, _: &ServiceName) -> Option<LiveBreaker> {
        self.0.lock().clone()
    }
}

/// The other nodes' views of every target. Nodes without an entry do not answer.
#[derive(Default)]
pub struct FakePeerBreakers {
    pub windows: Mutex<BTreeMap<NodeId, PeerWindow>>,
    pub checks: Mutex<BTreeMap<NodeId, BTreeMap<InstanceId, CheckResult>>>,
    pub request_count: AtomicU64,
}

#[async_trait]
impl BreakerPeers for FakePeerBreakers {
    async fn window(&self, node: NodeId, _: &ServiceName, _: Duration) -> PeerWindow {
        self.request_count.fetch_add(1, Ordering::SeqCst);
        self.windows.lock().get(&node).cloned().unwrap_or(PeerWindow::Unreachable)
    }

    async fn last_checks(
        &self,
        node: NodeId,
        _: &ServiceName,
        _: Duration,
    ) -> Result<BTreeMap<InstanceId, CheckResult>, PeerQueryError> {
        self.checks.lock().get(&node).cloned().ok_or(PeerQueryError::Unreachable)
    }
}

/// Handles heartbeats like a leader with the state of `FakeControl`.
pub struct FakeHeartbeats {
    pub control: Arc<FakeControl>,
    pub received: Mutex<Vec<String>>,
    pub leaderless: Mutex<bool>,
}

#[async_trait]
impl Heartbeats for FakeHeartbeats {
    async fn record(
        &self,
        service: &ServiceName,
        instance: &InstanceId,
        _: Instant,
    ) -> Result<(), HeartbeatError> {
        if *self.leaderless.lock() {
            return Err(HeartbeatError::NoLeader);
        }
        let view = self.control.view();
        let found = view.services.get(service).ok_or(HeartbeatError::Unknown)?;
        found.instances.get(instance).ok_or(HeartbeatError::Unknown)?;
        if found.health_check.kind != CheckKind::Ttl {
            return Err(HeartbeatError::NotExpected);
        }
        self.received.lock().push(format!("{service}/{instance}"));
        Ok(())
    }
}

/// All fakes of one harness.
pub struct Fakes {
    pub store: Arc<FakeStore>,
    pub cache: Arc<FakeCache>,
    pub control: Arc<FakeControl>,
    pub cluster: Arc<FakeCluster>,
    pub health: Arc<FakeHealth>,
    pub breakers: Arc<FakeBreakers>,
    pub neighbours: Arc<FakePeerBreakers>,
    pub heartbeats: Arc<FakeHeartbeats>,
    pub backups: Arc<FakeBackups>,
    pub direct: Arc<FakeDirect>,
    pub clock: Arc<FakeClock>,
    pub notifier: Arc<FakeNotifier>,
}

impl Default for Fakes {
    fn default() -> Self {
        let leadership = Leadership { term: 1, leader: Some(NodeId(2)), ready: false };
        let control = Arc::new(FakeControl::over(ControlLog::default(), watch::Sender::new(leadership)));
        let heartbeats = FakeHeartbeats {
            control: Arc::clone(&control),
            received: Mutex::default(),
            leaderless: Mutex::default(),
        };
        Self {
            direct: Arc::default(),
            store: Arc::default(),
            cache: Arc::default(),
            notifier: Arc::new(FakeNotifier(control.subscribe())),
            control,
            heartbeats: Arc::new(heartbeats),
            cluster: Arc::default(),
            health: Arc::default(),
            breakers: Arc::default(),
            neighbours: Arc::default(),
            backups: Arc::default(),
            clock: Arc::new(FakeClock(AtomicI64::new(NOW_MS), AtomicI64::new(0))),
        }
    }
}
