//! Which dead letters go, and when.

use hub_core::control::RestoreHold;
use hub_core::formats::Formats;
use hub_core::id::MessageId;
use hub_core::port::Clock as _;
use uuid::Uuid;

use super::super::tests::ports;
use super::*;
use crate::clock::HubClock;
use crate::testing::fake_store::DeadLetter;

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

/// Dead letters an hour apart, the first the oldest: it died `count` hours ago.
fn dead(count: u32) -> BTreeMap<MessageId, DeadLetter> {
    let letter = |number| DeadLetter { target: "combat".parse().unwrap(), age: HOUR * (count + 1 - number) };
    (1..=count).map(|number| (MessageId(Uuid::from_u128(number.into())), letter(number))).collect()
}

/// How many of 20 dead letters are left after a round, and how many it has counted as dropped.
async fn round(retention: Option<Duration>) -> (usize, u64) {
    let (store, control_state, ports) = ports(dead(20));
    control_state.send_replace(raised_cluster());
    let mut dead_letters = DeadLetterRetention::new(retention.into(), &ports.metrics).unwrap();
    assert_eq!(dead_letters.tick(&ports, 3).await, ROUND_INTERVAL);
    assert_eq!(store.dead.lock().len(), 20, "the upgrade is not finished");
    control_state.send_replace(new_cluster());
    while dead_letters.tick(&ports, 3).await == BATCH_DELAY {}
    assert!(dead_letters.unlogged.is_empty(), "all of it is logged");
    let left = store.dead.lock();
    let newest = dead(20).into_keys().rev().take(left.len());
    assert!(left.keys().rev().copied().eq(newest), "the newest stay");
    (left.len(), dead_letters.dropped.get())
}

#[tokio::test(start_paused = true)]
async fn only_those_past_their_retention_go() {
    assert_eq!(round(None).await, (20, 0));
    assert_eq!(round(Some(HOUR * 13)).await, (12, 8));
    assert_eq!(round(Some(HOUR * 21)).await, (20, 0));
}

#[tokio::test(start_paused = true)]
async fn an_upgraded_cluster_says_when_it_begins() {
    let (store, control_state, ports) = ports(dead(5));
    let now = HubClock::paused().now();
    control_state.send_replace(State { upgraded_at: Some(now), ..new_cluster() });
    let mut dead_letters = DeadLetterRetention::new(Some(HOUR).into(), &ports.metrics).unwrap();
    dead_letters.tick(&ports, 3).await;
    assert_eq!(dead_letters.announced, Some(now.plus(UPGRADE_GRACE_PERIOD)));
    assert_eq!(store.dead.lock().len(), 5);
}
