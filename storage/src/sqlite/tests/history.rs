//! The byte limit on history, the retention of keys, and backups without history.

use std::sync::Arc;
use std::time::{Duration, Instant};

use hub_core::delivery::{Ack, SettleOutcome, Settlement};
use hub_core::history::MIN_HISTORY;
use hub_core::id::{MessageId, NodeId, RequestId};
use hub_core::job::HistoryRange;
use hub_core::message::{DeadReason, Extras, Fingerprint, HoldKind, IdempotencyKey, NewMessage, derived_id};
use hub_core::origin::ScheduleOrigin;
use hub_core::port::{
    AcceptMode, Accepted, Clock, ConsumerQueue, MessageStore, Replicator, StateMachine, Submitted, Take,
};
use hub_core::time::Timestamp;
use tempfile::TempDir;
use uuid::Uuid;

use super::{open, save};
use crate::sqlite::{
    Command, DiskLimit, Feed, HistoryCursor, NeededHistory, Options, Reader, SqliteMachine, Store,
    StoreOptions,
};
use crate::suite::{LocalReplicator, ManualClock, TestSlots, plain_message, store_ports};

const HOUR: Duration = Duration::from_secs(3_600);

struct Node {
    store: Store,
    reader: Reader,
    log: Arc<LocalReplicator<SqliteMachine>>,
    clock: Arc<ManualClock>,
    folder: TempDir,
}

impl Node {
    async fn new() -> Self {
        Self::open(tempfile::tempdir().unwrap(), Arc::default()).await
    }

    async fn open(folder: TempDir, clock: Arc<ManualClock>) -> Self {
        let feed = Feed::new(NodeId(1), Arc::<TestSlots>::default());
        let machine =
            Options { folder: folder.path().join("db"), readers: 1 }.open(feed.clone()).await.unwrap();
        let reader = machine.reader();
        let log = Arc::new(LocalReplicator::new(machine, NodeId(1), feed.clone(), clock.clone()));

        let mut options = StoreOptions::new(folder.path().to_owned());
        options.disk_limit = DiskLimit { bytes: 0, percent: 0 }.into();
        let ports = store_ports(log.clone(), reader.clone(), feed, clock.clone());
        let (_, store) = options.build(ports);
        Self { store, reader, log, clock, folder }
    }

    async fn restart(self) -> Self {
        self.log.machine().await.close().await.unwrap();
        Self::open(self.folder, self.clock).await
    }

    fn deadline(&self) -> Instant {
        self.clock.instant() + HOUR
    }

    /// A message for a target of its own.
    fn message(&self, target: &str) -> NewMessage {
        let now = self.clock.now();
        plain_message(
            derived_id(now, &[target.as_bytes()]),
            "sender".parse().unwrap(),
            target.parse().unwrap(),
            now,
        )
    }

    fn keyed(&self) -> NewMessage {
        let key =
            IdempotencyKey { caller: "sender".into(), key: "key".into(), fingerprint: Fingerprint([1; 16]) };
        NewMessage { idempotency: Some(key), ..self.message("keyed") }
    }

    fn copy(&self, publication: MessageId, subscriber: &str) -> NewMessage {
        let extras = Extras { publication_id: Some(publication), ..Extras::default() };
        NewMessage { extras: Some(extras.into()), ..self.message(subscriber) }
    }

    async fn accept(&self, message: NewMessage) -> Accepted {
        self.store.accept(vec![message], AcceptMode::Each, self.deadline()).await.unwrap().remove(0).unwrap()
    }

    async fn end(&self, message: NewMessage, outcome: SettleOutcome) -> MessageId {
        let take = Take::new(message.target.clone(), 1, HOUR);
        let id = self.accept(message).await.id;
        let claim = self.store.take(take, self.deadline()).await.unwrap().remove(0).claim;
        let settled = self
            .store
            .settle_leases(vec![Settlement::without_attempt(claim, outcome)], self.deadline())
            .await;
        assert_eq!(settled.unwrap(), [true]);
        id
    }

    async fn deliver(&self, message: NewMessage) -> MessageId {
        self.end(message, SettleOutcome::Delivered).await
    }

    /// A message whose first attempt has acked during the second.
    async fn ack_late(&self) -> MessageId {
        let message = NewMessage { ordering_key: Some("a".into()), ..self.message("late") };
        let take = Take::new(message.target.clone(), 1, HOUR);
        let id = self.end(message, SettleOutcome::RetryAt { at: self.clock.now(), counted: true }).await;
        self.store.take(take, self.deadline()).await.unwrap();

        self.store.ack(vec![Ack { attempt: Some(1), ..Ack::new(id) }], self.deadline()).await.unwrap();
        assert_eq!(self.store.late_acked().await.unwrap(), [id]);
        id
    }

    /// An open message, a held one, a dead letter, and one that still locks its key.
    async fn unfinished(&self) -> [MessageId; 4] {
        let hold = Some(HoldKind::Sender { path: "/check".into(), check_at: self.clock.now() });
        [
            self.accept(self.message("open")).await.id,
            self.accept(NewMessage { hold, ..self.message("held") }).await.id,
            self.end(self.message("dead"), SettleOutcome::Dead(DeadReason::Rejected)).await,
            self.ack_late().await,
        ]
    }

    async fn trim(&self, bytes: u64) -> u64 {
        let batch = self.store.oldest_history(&mut HistoryCursor::default(), bytes).await.unwrap();
        self.store.trim_history(&batch.messages, HOUR, self.deadline()).await.unwrap()
    }

    async fn has(&self, id: MessageId) -> bool {
        self.reader.record(id).await.unwrap().is_some()
    }
}

#[tokio::test]
async fn the_limit_takes_the_oldest_history_and_no_more_than_it_must() {
    let node = Node::new().await;
    let mut ids = Vec::new();
    for _ in 0..4 {
        // Past the store, which would compress the content.
        let large = NewMessage { content: "1".repeat(1 << 20).into(), ..node.message("large") };
        ids.push(large.id);
        let commands = [super::insert([large.clone()]), Command::Cancel(large.id)];
        let submit = |command| Submitted { request: RequestId(Uuid::nil()), command };
        node.log.propose_in_term(1, commands.map(submit).into(), node.deadline()).await.unwrap();
        node.clock.advance(MIN_HISTORY);
    }

    assert_eq!(node.trim(2 << 20).await, 2);
    assert!(!node.has(ids[1]).await && node.has(ids[2]).await);
    let usage = node.store.usage().await.unwrap();
    assert_eq!((usage.bytes >> 20, usage.history_since), (2, Some(ids[2].time())));
}

#[tokio::test]
async fn the_limit_leaves_unfinished_messages_the_last_minute_and_keys() {
    let node = Node::new().await;
    let unfinished = node.unfinished().await;
    let old = node.deliver(node.keyed()).await;
    node.clock.advance(Duration::from_secs(1));
    let recent = node.deliver(node.message("recent")).await;
    node.clock.advance(Duration::from_secs(59));

    assert_eq!(node.trim(u64::MAX).await, 1);
    for id in unfinished.into_iter().chain([recent]) {
        assert!(node.has(id).await);
    }
    let repeat = node.accept(node.keyed()).await;
    assert_eq!((repeat.id, repeat.replayed, node.has(old).await), (old, true, false));
}

#[tokio::test]
async fn a_fan_out_stores_each_copy_once_however_late_it_is() {
    let node = Node::new().await;
    let publication = node.message("topic");
    let [first, second] = ["first", "second"].map(|subscriber| node.copy(publication.id, subscriber));
    node.accept(publication.clone()).await;
    node.deliver(first.clone()).await;
    node.deliver(node.message("other")).await;

    // The fan-out has stopped halfway.
    node.clock.advance(MIN_HISTORY);
    assert_eq!((node.trim(u64::MAX).await, node.has(first.id).await), (1, true));
    node.deliver(second).await;
    node.deliver(publication).await;

    // Its node wakes up when the publication has finished, or is gone.
    for deleted in [1, 2] {
        assert_eq!(node.trim(u64::MAX).await, deleted);
        node.accept(first.clone()).await;
        assert!(!node.has(first.id).await);
        node.clock.advance(MIN_HISTORY);
    }
}

#[tokio::test]
async fn a_trimmed_run_of_a_schedule_is_not_stored_again_within_the_retention() {
    let mut node = Node::new().await;
    let schedule = Some(ScheduleOrigin { name: "tick".parse().unwrap(), scheduled_at: String::new() });
    let extras = Arc::new(Extras { schedule, ..Extras::default() });
    let [run, late] =
        ["run", "late"].map(|target| NewMessage { extras: Some(extras.clone()), ..node.message(target) });
    node.deliver(run.clone()).await;
    node.clock.advance(MIN_HISTORY);
    assert_eq!(node.trim(u64::MAX).await, 1);

    // Twice, because each process marks the version of the database.
    for _ in 0..2 {
        node = node.restart().await;
        node.accept(run.clone()).await;
        assert!(!node.has(run.id).await);
    }
    node.deliver(late).await;

    node.clock.advance(HOUR);
    assert_eq!(node.trim(u64::MAX).await, 1);
    node.accept(run.clone()).await;
    assert!(node.has(run.id).await, "the tombstone stays for ever");
}

#[tokio::test]
async fn keys_expire_by_the_retention_in_the_log_also_after_a_restart() {
    let node = Node::new().await;
    node.store.set_key_retention(HOUR, node.deadline()).await.unwrap();
    node.accept(node.keyed()).await;
    let node = node.restart().await;

    node.clock.advance(HOUR - Duration::from_millis(1));
    assert!(node.accept(node.keyed()).await.replayed);
    node.clock.advance(Duration::from_millis(1));
    assert!(!node.accept(node.keyed()).await.replayed);
}

#[tokio::test]
async fn a_backup_without_history_keeps_what_anything_needs() {
    let node = Node::new().await;
    node.store.set_key_retention(HOUR, node.deadline()).await.unwrap();
    let [publication, held, dead, late] = node.unfinished().await;
    let copy = node.deliver(node.copy(publication, "subscriber")).await;
    let backfilled = node.deliver(node.message("orders")).await;
    let referenced = node.deliver(node.message("step")).await;
    let old = node.deliver(node.keyed()).await;
    node.clock.advance(MIN_HISTORY);
    let recent = node.deliver(node.message("recent")).await;

    let backfill = HistoryRange {
        target: "orders".parse().ok(),
        sender: None,
        ids: Vec::new(),
        from: backfilled.time(),
        until: backfilled.time(),
    };
    let needed =
        NeededHistory { since: node.clock.now(), referenced: [referenced].into(), backfills: vec![backfill] };
    let backup = node.reader.copy(node.folder.path(), Some(needed)).await.unwrap();
    let folder = tempfile::tempdir().unwrap();
    let mut machine = open(&folder.path().join("db")).await.unwrap();
    machine.install(save(&*backup, folder.path())).await.unwrap();
    super::close(machine).await;

    let restored = Node::open(folder, node.clock.clone()).await;
    for id in [publication, held, dead, late, copy, referenced, backfilled, recent] {
        assert_eq!(restored.reader.record(id).await.unwrap(), node.reader.record(id).await.unwrap());
    }
    assert!(!restored.has(old).await);
    assert_eq!(restored.store.usage().await.unwrap().trimmed_until, node.clock.now());
    assert_eq!(restored.accept(restored.keyed()).await.id, old);
    assert_eq!(restored.store.usage().await.unwrap().key_retention, HOUR);
}

#[tokio::test]
async fn a_backup_of_version_0_4_shows_a_gap_only_if_it_has_left_out_history() {
    let node = Node::new().await;
    node.store.set_key_retention(HOUR, node.deadline()).await.unwrap();
    node.deliver(node.message("old")).await;
    node.clock.advance(MIN_HISTORY);
    let needed = NeededHistory { since: node.clock.now(), referenced: [].into(), backfills: Vec::new() };
    // The mark that this version writes into a backup must not be the one that the test finds.
    let earlier = NeededHistory { since: needed.since.minus(MIN_HISTORY / 2), ..needed.clone() };

    for (only, trimmed_until) in [(None, Timestamp::EPOCH), (Some(earlier), needed.since)] {
        let backup = node.reader.copy(node.folder.path(), only).await.unwrap();
        let folder = tempfile::tempdir().unwrap();
        let mut machine = open(&folder.path().join("db")).await.unwrap();
        machine.install(save(&*backup, folder.path())).await.unwrap();

        machine.mark_omitted_history(&needed).await.unwrap();

        super::close(machine).await;
        let restored = Node::open(folder, node.clock.clone()).await;
        assert_eq!(restored.store.usage().await.unwrap().trimmed_until, trimmed_until);
    }
}

#[tokio::test]
async fn compressed_history_counts_with_its_stored_size_and_leaves_with_its_message() {
    let node = Node::new().await;
    let large = |target| NewMessage { content: "1".repeat(1 << 20).into(), ..node.message(target) };
    node.deliver(large("first")).await;
    node.deliver(large("second")).await;
    let pending = node.accept(large("open")).await.id;
    node.clock.advance(MIN_HISTORY);

    let needed = NeededHistory { since: node.clock.now(), referenced: [].into(), backfills: Vec::new() };
    let backup = node.reader.copy(node.folder.path(), Some(needed)).await.unwrap();
    let folder = tempfile::tempdir().unwrap();
    let mut restored = open(&folder.path().join("db")).await.unwrap();
    restored.install(save(&*backup, folder.path())).await.unwrap();
    assert_eq!(super::count(&restored, "compressed_contents").await, 1);
    assert_eq!(restored.reader().record(pending).await.unwrap(), node.reader.record(pending).await.unwrap());

    assert_eq!(node.trim(10_000).await, 2);
    assert_eq!(super::count(&*node.log.machine().await, "compressed_contents").await, 1);
}
