//! The entry that settles the head of an ordering key also claims the next message.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::FutureExt as _;
use hub_core::delivery::{Claim, SettleOutcome, Settlement};
use hub_core::id::{MessageId, NodeId, ServiceName};
use hub_core::message::NewMessage;
use hub_core::port::{AcceptMode, Clock, DeliveryQueue, FreeSlots, MessageStore, QueueSignal, StateMachine};
use tempfile::TempDir;

use super::id;
use crate::sqlite::{DiskLimit, Feed, Options, SqliteMachine, Store, StoreOptions};
use crate::suite::{LocalReplicator, ManualClock, TestSlots, plain_message, store_ports};

const LEASE: Duration = Duration::from_secs(30);

fn target() -> ServiceName {
    "target".parse().unwrap()
}

fn one_slot() -> Vec<FreeSlots> {
    vec![FreeSlots::new(target(), 1, LEASE)]
}

fn delivered(claim: Claim) -> Settlement {
    Settlement { urgent: true, ..Settlement::without_attempt(claim, SettleOutcome::Delivered) }
}

struct Leader {
    store: Store,
    feed: Arc<Feed>,
    slots: Arc<TestSlots>,
    log: Arc<LocalReplicator<SqliteMachine>>,
    clock: Arc<ManualClock>,
    _folder: TempDir,
}

impl Leader {
    /// Has a message for each of the ordering keys. Also returns the claim of the first.
    async fn new(keys: &[&str]) -> (Self, Claim) {
        let folder = tempfile::tempdir().unwrap();
        let (slots, clock) = (Arc::<TestSlots>::default(), Arc::<ManualClock>::default());
        let feed = Feed::new(NodeId(1), slots.clone());
        let machine =
            Options { folder: folder.path().join("db"), readers: 1 }.open(feed.clone()).await.unwrap();
        let reader = machine.reader();
        let log = Arc::new(LocalReplicator::new(machine, NodeId(1), feed.clone(), clock.clone()));

        let mut options = StoreOptions::new(folder.path().to_owned());
        options.disk_limit = DiskLimit { bytes: 0, percent: 0 }.into();
        let ports = store_ports(log.clone(), reader, feed.clone(), clock.clone());
        let (_, store) = options.build(ports);
        feed.leadership_started(1);
        let leader = Self { store, feed, slots, log, clock, _folder: folder };

        for (number, key) in (1..).zip(keys) {
            let plain = plain_message(id(number), "sender".parse().unwrap(), target(), leader.clock.now());
            let keyed = NewMessage { ordering_key: Some((*key).into()), ..plain };
            leader.store.accept(vec![keyed], AcceptMode::Each, leader.deadline()).await.unwrap();
            leader.clock.advance(Duration::from_millis(1));
        }
        let head = leader.store.claim(one_slot(), leader.deadline()).await.unwrap().remove(0).claim;
        leader.signals();
        (leader, head)
    }

    fn deadline(&self) -> Instant {
        self.clock.instant() + LEASE
    }

    /// Settles in one entry.
    async fn settle(&self, claim: Claim) {
        let before = self.log.machine().await.applied().index;
        assert_eq!(self.store.settle(vec![delivered(claim)], self.deadline()).await.unwrap(), [true]);
        assert_eq!(self.log.machine().await.applied().index, before + 1);
    }

    fn signals(&self) -> Vec<QueueSignal> {
        std::iter::from_fn(|| self.store.next().now_or_never()).collect()
    }
}

fn only_claim(signal: &QueueSignal) -> Claim {
    let QueueSignal::Claimed(claimed) = signal else { panic!("{signal:?}") };
    assert_eq!(claimed.len(), 1);
    claimed[0].claim.clone()
}

#[tokio::test]
async fn a_key_moves_on_with_each_entry_while_a_slot_is_free() {
    let (leader, mut head) = Leader::new(&["a"; 3]).await;
    leader.slots.grant(&target(), 3);

    for next in [id(2), id(3)] {
        leader.settle(head).await;
        let signals = leader.signals();
        assert_eq!(signals.len(), 1, "nothing else is due: {signals:?}");
        head = only_claim(&signals[0]);
        assert_eq!(head.message, next);
    }

    leader.settle(head).await;
    assert_eq!((leader.signals(), leader.slots.free(&target())), (Vec::new(), 1));
}

#[tokio::test]
async fn without_a_free_slot_the_next_head_is_only_due() {
    let (leader, head) = Leader::new(&["a"; 2]).await;

    leader.settle(head).await;

    assert_eq!((leader.signals(), leader.slots.free(&target())), (vec![QueueSignal::Due(target())], 0));
}

#[tokio::test]
async fn a_key_that_has_waited_longer_gets_the_slot() {
    let (leader, head) = Leader::new(&["a", "b", "a"]).await;
    leader.slots.grant(&target(), 1);

    leader.settle(head).await;
    let signals = leader.signals();
    assert_eq!(only_claim(&signals[0]).message, id(2));
    assert_eq!(signals[1..], [QueueSignal::Due(target())]);
}

#[tokio::test]
async fn a_result_that_comes_too_late_claims_nothing_and_returns_the_slot() {
    let (leader, head) = Leader::new(&["a"; 2]).await;
    leader.slots.grant(&target(), 1);

    let late = delivered(Claim { term: 0, ..head });
    assert_eq!(leader.store.settle(vec![late], leader.deadline()).await.unwrap(), [false]);
    assert_eq!((leader.signals(), leader.slots.free(&target())), (Vec::new(), 1));
}

#[tokio::test]
async fn a_claim_whose_term_has_ended_meanwhile_is_released_with_its_slot() {
    let (leader, head) = Leader::new(&["a"; 2]).await;
    leader.slots.grant(&target(), 1);

    leader.feed.leadership_lost(1);
    leader.settle(head).await;
    let unused: Vec<MessageId> = leader.feed.take_unused().iter().map(|claim| claim.message).collect();
    assert_eq!((unused, leader.slots.free(&target())), (vec![id(2)], 1));
    assert_eq!(leader.signals(), [QueueSignal::Stopped]);
}

#[tokio::test]
async fn the_command_ends_no_expired_claim_whose_result_is_still_to_come() {
    let (leader, head) = Leader::new(&["a", "b", "a"]).await;
    let other = leader.store.claim(one_slot(), leader.deadline()).await.unwrap().remove(0).claim;
    leader.clock.advance(LEASE * 2);
    leader.slots.grant(&target(), 1);

    leader.settle(head).await;
    assert_eq!(only_claim(&leader.signals()[0]).message, id(3));
    leader.settle(other).await;
}
