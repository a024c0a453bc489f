//! The schedule alone: what is checked, when, and what is reported to the cluster.

use std::sync::Arc;
use std::time::{Duration, Instant};

use hub_core::control::State;
use hub_core::id::NodeId;
use hub_core::registry::{Health, HealthCheck};

use super::super::schedule::{DueCheck, Schedule};
use super::{ME, one, quick};
use crate::delivery::tests::service;

/// How many checks may be under way.
const CONCURRENCY: usize = 64;

#[expect(clippy::disallowed_methods, reason = "any instant will do")]
fn some_moment() -> Instant {
    Instant::now()
}

/// A schedule with a single check, which is under way, and when that began.
fn with_running_check() -> (Schedule, DueCheck, Instant) {
    let (state, ..) = one("combat");
    let now = some_moment();
    let mut schedule = Schedule::default();
    schedule.assign(&state, &[ME].into(), ME, now, |_| 0);
    let due = schedule.pop(now, CONCURRENCY).unwrap();
    (schedule, due, now)
}

#[test]
fn a_change_is_reported_once_after_the_threshold_and_a_second_opinion() {
    let (mut schedule, DueCheck { key, round, .. }, now) = with_running_check();
    assert!(schedule.record_result(&key, round, Some(Health::Critical), now, |_| 0));
    assert!(schedule.changes(10).is_empty(), "one of two");
    assert!(schedule.record_result(&key, round, None, now, |_| 0), "a fault of the hub itself means nothing");
    assert!(schedule.changes(10).is_empty());
    assert!(schedule.record_result(&key, round, Some(Health::Critical), now, |_| 0));
    let changes = schedule.changes(10);
    assert!(changes.is_empty(), "no other node was asked");
    assert_eq!(schedule.take_suspects(10).len(), 1);
    assert!(schedule.take_suspects(10).is_empty(), "it is being asked");
    schedule.record_opinion(&key, round, true);
    let changes = schedule.changes(10);
    assert_eq!(changes.len(), 1);
    assert_eq!(changes[0].health, Health::Critical);
    schedule.mark_reported(&changes);
    assert!(schedule.changes(10).is_empty());
}

#[test]
fn a_recovery_during_the_report_of_a_failure_is_reported_next() {
    let (mut schedule, DueCheck { key, round, .. }, now) = with_running_check();
    let sees = |schedule: &mut Schedule, health| {
        assert!(schedule.record_result(&key, round, Some(health), now, |_| 0))
    };
    for _ in 0..2 {
        sees(&mut schedule, Health::Critical);
    }
    assert_eq!(schedule.take_suspects(10).len(), 1);
    schedule.record_opinion(&key, round, true);
    let changes = schedule.changes(10);
    assert_eq!(changes[0].health, Health::Critical);
    sees(&mut schedule, Health::Passing);
    schedule.mark_reported(&changes);
    assert_eq!(schedule.changes(10)[0].health, Health::Passing);
}

#[test]
fn without_agreement_nothing_changes_and_the_next_bad_check_asks_again() {
    let (mut schedule, DueCheck { key, round, .. }, now) = with_running_check();
    let bad =
        |schedule: &mut Schedule| schedule.record_result(&key, round, Some(Health::Critical), now, |_| 0);
    for _ in 0..2 {
        assert!(bad(&mut schedule));
    }
    for _ in 0..3 {
        assert_eq!(schedule.take_suspects(10).len(), 1);
        schedule.record_opinion(&key, round, false);
        assert!(schedule.changes(10).is_empty() && schedule.take_suspects(10).is_empty());
        assert!(bad(&mut schedule));
    }
    // It answers while the other node is being asked: that node's opinion is outdated.
    assert_eq!(schedule.take_suspects(10).len(), 1);
    assert!(schedule.record_result(&key, round, Some(Health::Passing), now, |_| 0));
    schedule.record_opinion(&key, round, true);
    assert!(schedule.changes(10).is_empty());
}

/// Ten minutes of a cluster with ten thousand instances that answer, except for an occasional failure.
#[test]
fn stable_instances_cost_no_proposals() {
    let urls: Vec<String> = (0..10_000).map(|at| format!("http://10.0.{}.{}", at / 250, at % 250)).collect();
    let urls: Vec<&str> = urls.iter().map(String::as_str).collect();
    let mut checked = service("combat", &urls);
    checked.health_check = HealthCheck { interval_s: 60, ..quick() };
    let mut state = State::default();
    state.services.insert(checked.name.clone(), Arc::new(checked));
    let begin = some_moment();
    let mut schedule = Schedule::default();
    let spread = std::cell::Cell::new(0_u64);
    let below = |bound: u64| {
        spread.set(spread.get().wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1));
        (spread.get() >> 33) % bound.max(1)
    };
    schedule.assign(&state, &[ME].into(), ME, begin, below);
    let mut checks = 0_u32;
    let mut most = 0_u32;
    for second in 0..600_u64 {
        let now = begin + Duration::from_secs(second);
        let mut at_once = 0;
        while let Some(due) = schedule.pop(now, CONCURRENCY) {
            let seen = if checks.is_multiple_of(1_000) { Health::Critical } else { Health::Passing };
            schedule.record_result(&due.key, due.round, Some(seen), now, below);
            checks += 1;
            at_once += 1;
        }
        most = most.max(at_once);
        assert!(schedule.changes(1).is_empty() && schedule.take_suspects(1).is_empty());
    }
    assert!(checks > 90_000, "{checks}");
    assert!(most < 400, "{most} checks in one second: they should be spread out");
}

#[test]
fn a_service_that_does_not_answer_leaves_places_to_others() {
    let urls: Vec<String> = (0..100).map(|at| format!("http://10.0.0.{at}")).collect();
    let urls: Vec<&str> = urls.iter().map(String::as_str).collect();
    let mut state = State::default();
    for mut service in [service("a-dead", &urls), service("b-well", &["http://10.0.1.1"])] {
        service.health_check = quick();
        state.services.insert(service.name.clone(), Arc::new(service));
    }
    let now = some_moment();
    let mut schedule = Schedule::default();
    schedule.assign(&state, &[ME].into(), ME, now, |_| 0);
    let mut running = Vec::new();
    while let Some(due) = schedule.pop(now, CONCURRENCY - running.len()) {
        running.push(due);
    }
    let services: Vec<&str> = running.iter().map(|due| due.key.0.as_str()).collect();
    assert_eq!(services, [vec!["a-dead"; CONCURRENCY / 2], vec!["b-well"]].concat());
    assert!(schedule.record_result(&running[0].key, running[0].round, None, now, |_| 0));
    assert_eq!(schedule.pop(now, CONCURRENCY / 2).unwrap().key.0.as_str(), "a-dead", "it goes on");
}

#[test]
fn checks_follow_the_registry_and_the_live_nodes() {
    let (mut state, service, instance) = one("combat");
    let now = some_moment();
    let key = (service.clone(), instance.clone());
    let mut schedule = Schedule::default();
    schedule.assign(&state, &[ME].into(), ME, now, |_| 0);
    let first = schedule.pop(now, CONCURRENCY).unwrap();
    // It moved while it was checked: the result is for the old address, and no longer counts.
    let moved = Arc::make_mut(state.services.get_mut(&service).unwrap());
    moved.instances.get_mut(&instance).unwrap().url = "http://10.0.0.2".into();
    schedule.assign(&state, &[ME].into(), ME, now, |_| 0);
    assert!(!schedule.record_result(&key, first.round, Some(Health::Critical), now, |_| 0));
    assert_eq!(&*schedule.pop(now, CONCURRENCY).unwrap().url, "http://10.0.0.2");
    // Another node is the only live one: nothing is left here.
    schedule.assign(&state, &[NodeId(2)].into(), ME, now, |_| 0);
    assert_eq!((schedule.len(), schedule.next_due()), (0, None));
}
