//! Which dead letters go, and when.

use hub_core::control::{Formats, RestoreHold};
use hub_core::id::MessageId;
use hub_core::port::Clock as _;
use uuid::Uuid;

use super::super::tests::ports;
use super::*;
use crate::clock::HubClock;
use crate::worker::fake_store::DeadLetter;

const HOUR: Duration = Duration::from_secs(3_600);

/// The cluster began with this version.
fn new_cluster() -> State {
    State { formats: Formats::NEWEST, ..State::default() }
}

/// The cluster has raised the formats of 0.1 by itself, and no operator has finished the upgrade.
fn raised_cluster() -> State {
    State { keeps_dead_letters: true, ..new_cluster() }
}

#[test]
fn nothing_is_dropped_before_an_upgrade_is_finished_nor_in_the_week_after() {
    let upgraded = Timestamp::from_millis(1_800_000_000_000);
    let end = upgraded.plus(UPGRADE_GRACE_PERIOD);
    let just_before = end.minus(Duration::from_millis(1));
    assert_eq!(enforcement(&raised_cluster(), end), Enforcement::Later, "not finished");
    assert_eq!(enforcement(&new_cluster(), Timestamp::EPOCH), Enforcement::Now, "a new cluster");
    let state = State { upgraded_at: Some(upgraded), ..new_cluster() };
    assert_eq!(enforcement(&state, just_before), Enforcement::At(end));
    assert_eq!(enforcement(&state, end), Enforcement::Now);
    let restore_hold = Some(RestoreHold { backup_at: Timestamp::EPOCH });
    assert_eq!(enforcement(&State { restore_hold, ..state }, end), Enforcement::Later, "restored");
}

/// Dead letters of 10 bytes, the first the oldest: it died `count` hours ago.
fn dead(count: u32) -> BTreeMap<MessageId, DeadLetter> {
    let letter = |number| DeadLetter {
        target: "combat".parse().unwrap(),
        age: HOUR * (count + 1 - number),
        bytes: 10,
    };
    (1..=count).map(|number| (MessageId(Uuid::from_u128(number.into())), letter(number))).collect()
}

async fn round(limits: DeadLetterLimits, count: u32) -> (usize, [u64; 2]) {
    let (store, registry, ports) = ports(dead(count));
    registry.send_replace(raised_cluster());
    let mut dead_letters = DeadLetterRetention::new(limits.into(), &ports.metrics).unwrap();
    assert_eq!(dead_letters.tick(&ports, 3).await, ROUND_INTERVAL);
    assert_eq!(store.dead.lock().len(), count as usize, "the upgrade is not finished");
    registry.send_replace(new_cluster());
    while dead_letters.tick(&ports, 3).await == BATCH_DELAY {}
    assert!(dead_letters.unlogged.is_empty(), "all of it is logged");
    let left = store.dead.lock();
    let newest = dead(count).into_keys().rev().take(left.len());
    assert!(left.keys().rev().copied().eq(newest), "the newest stay");
    (left.len(), ["age", "bytes"].map(|limit| dead_letters.dropped.with_label_values(&[limit]).get()))
}

#[tokio::test(start_paused = true)]
async fn the_old_go_and_the_oldest_of_too_many() {
    let of = |hours: Option<u32>, bytes| DeadLetterLimits { age: hours.map(|hours| HOUR * hours), bytes };
    for (limits, count, expected) in [
        (of(None, None), 20, (20, [0, 0])),
        (of(Some(13), None), 20, (12, [8, 0])),
        (of(None, Some(79)), 20, (7, [0, 13])),
        (of(None, Some(80)), 20, (8, [0, 12])),
        (of(Some(13), Some(100)), 20, (10, [8, 2])),
        (of(Some(21), Some(200)), 20, (20, [0, 0])),
        (of(None, Some(50_010)), MAX_PAGE_SIZE + 7, (5_001, [0, 6])),
        (of(Some(1), Some(1)), 0, (0, [0, 0])),
    ] {
        assert_eq!(round(limits, count).await, expected, "{limits:?} of {count}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_services_with_the_most_bytes_lose_their_oldest() {
    let letter = |target: &str, bytes| DeadLetter { target: target.parse().unwrap(), age: HOUR, bytes };
    let sizes = [("tiny", 1); 4].into_iter().chain([("large", 20); 9]).chain([("medium", 10); 6]);
    let letters =
        (0..).zip(sizes).map(|(at, (target, bytes))| (MessageId(Uuid::from_u128(at)), letter(target, bytes)));
    let (store, registry, ports) = ports(letters.collect());
    registry.send_replace(new_cluster());
    let limits = DeadLetterLimits { age: None, bytes: Some(84) };
    let mut dead_letters = DeadLetterRetention::new(limits.into(), &ports.metrics).unwrap();
    while dead_letters.tick(&ports, 3).await == BATCH_DELAY {}
    let left: Vec<u128> = store.dead.lock().keys().map(|id| id.0.as_u128()).collect();
    assert_eq!(left, [0, 1, 2, 3, 11, 12, 15, 16, 17, 18]);
}

#[tokio::test(start_paused = true)]
async fn an_upgraded_cluster_says_when_it_begins() {
    let (store, registry, ports) = ports(dead(5));
    let now = HubClock::paused().now();
    registry.send_replace(State { upgraded_at: Some(now), ..new_cluster() });
    let limits = DeadLetterLimits { age: Some(HOUR), bytes: None };
    let mut dead_letters = DeadLetterRetention::new(limits.into(), &ports.metrics).unwrap();
    dead_letters.tick(&ports, 3).await;
    assert_eq!(dead_letters.announced, Some(now.plus(UPGRADE_GRACE_PERIOD)));
    assert_eq!(store.dead.lock().len(), 5);
}

#[tokio::test(start_paused = true)]
async fn no_rest_follows_a_drop() {
    let (store, registry, ports) = ports(dead(20));
    registry.send_replace(new_cluster());
    let limits = DeadLetterLimits { age: Some(HOUR), bytes: None };
    let mut dead_letters = DeadLetterRetention::new(limits.into(), &ports.metrics).unwrap();
    while store.dead.lock().len() == 20 {
        assert_eq!(dead_letters.tick(&ports, 3).await, BATCH_DELAY);
    }
    assert_eq!(dead_letters.worked, Duration::ZERO);
}
