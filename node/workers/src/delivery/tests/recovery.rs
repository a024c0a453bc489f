//! A target that is back after an outage gets its messages at once, even if their next retries were planned
//! for later.

use std::sync::Arc;
use std::time::Duration;

use hub_core::breaker::{BreakerOverride, Config, Context, Mode, Phase, Probe, Record};
use hub_core::control::{BreakerChange, BreakerCommand, Command, HealthChange};
use hub_core::port::{Leadership, RetryScope};
use hub_core::registry::{CheckKind, Health, HealthCheck};

use super::target::{Action, Target};
use super::*;
use crate::control_port::LeaderView;
use crate::rescheduler::{self, RetryRescheduler};
use crate::testing::fake_store::FakeStore;

const HOUR: Duration = Duration::from_secs(3_600);
/// A service whose retries never end.
const ENDLESS: &str = "endless";

/// The rescheduler of the leading node, over the harness's queue. It ends when this is dropped.
struct RunningRescheduler {
    _leadership: watch::Sender<LeaderView>,
    _running: JoinSet<()>,
}

impl RunningRescheduler {
    fn start(harness: &Harness) -> Self {
        let queue = Arc::clone(&harness.queue);
        let store = FakeStore {
            on_expedite: Some(Box::new(move |target, retries, limit| {
                if target.as_str() == ENDLESS {
                    limit
                } else {
                    queue.expedite_retries(target, retries, limit)
                }
            })),
            ..FakeStore::default()
        };

        let leading = Leadership { term: 1, leader: Some(NODE), ready: true };
        let (leadership, seen) = watch::channel(LeaderView { leadership: leading, leaderless_since: None });
        let rescheduler = RetryRescheduler::new(rescheduler::Ports {
            state: harness.control_state.subscribe(),
            leadership: seen,
            store: Arc::new(store),
            clock: harness.clock.clone(),
        });
        let mut running = JoinSet::new();
        running.spawn(rescheduler.run(harness.tokens.clone()));
        Self { _leadership: leadership, _running: running }
    }
}

fn ordered(change: BreakerChange) -> Command {
    let request =
        BreakerOverride { actor: "operator".into(), reason: Some("it is back".into()), if_epoch: None };
    Command::Breaker(BreakerCommand::Override { service: "back".parse().unwrap(), request, change })
}

/// Applies `before`, and plans a message's retry in an hour. Then checks that `back` gets the message
/// delivered at once.
async fn delivers_after(kind: CheckKind, before: Option<Command>, back: impl FnOnce(&Harness, &str)) {
    let target = Target::start(|_| Action::Status(200)).await;
    let harness = Harness::start(Options::default()).await;
    let _hastening = RunningRescheduler::start(&harness);
    harness.control.register("back", &target.url, HealthCheck { kind, ..HealthCheck::default() });
    // The registration itself.
    harness.queue.wait_for_expedites(1).await;
    before.into_iter().for_each(|command| drop(harness.control.apply(command)));
    let message = harness.message("back");
    let id = message.id;
    harness.queue.put_retry(message, harness.clock.now().plus(HOUR));
    back(&harness, &target.url);
    harness.wait_status(id, Status::Delivered).await;
    harness.finish().await;
}

fn health(url: &str, health: Health) -> Command {
    let service = "back".parse().unwrap();
    let instance = "i0".parse().unwrap();
    Command::SetHealth(vec![HealthChange { service, instance, url: url.into(), health }])
}

#[tokio::test(start_paused = true)]
async fn after_a_health_check_or_a_heartbeat() {
    for kind in [CheckKind::Http, CheckKind::Ttl] {
        delivers_after(kind, None, |harness, url| {
            harness.control.apply(health(url, Health::Critical));
            harness.control.apply(health(url, Health::Passing));
        })
        .await;
    }
}

#[tokio::test(start_paused = true)]
async fn after_the_same_registration_once_more() {
    delivers_after(CheckKind::None, None, |harness, url| {
        harness.control.register("back", url, HealthCheck::default());
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn after_a_pause() {
    let paused = |paused| Command::SetPaused { service: "back".parse().unwrap(), paused };
    delivers_after(CheckKind::None, Some(paused(true)), |harness, _| {
        drop(harness.control.apply(paused(false)))
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn after_an_instance_was_under_maintenance() {
    let service = "back".parse::<ServiceName>().unwrap();
    let instance = "i0".parse::<hub_core::id::InstanceId>().unwrap();
    let set = |maintenance| Command::SetMaintenance {
        service: service.clone(),
        instance: instance.clone(),
        maintenance,
    };
    delivers_after(CheckKind::None, Some(set(true)), |harness, _| drop(harness.control.apply(set(false))))
        .await;
}

#[tokio::test(start_paused = true)]
async fn after_an_operator_closed_the_breaker() {
    for change in [BreakerChange::Reset, BreakerChange::Mode { mode: Mode::ForcedClosed, until: None }] {
        delivers_after(CheckKind::None, None, |harness, _| drop(harness.control.apply(ordered(change))))
            .await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_reset_brings_the_message_of_the_failed_probe_forward() {
    let target = Target::start(|number| Action::Status(if number == 0 { 500 } else { 200 })).await;
    let harness = Harness::start(Options::default()).await;
    let _hastening = RunningRescheduler::start(&harness);
    harness.register(service("probed", &[&target.url]));
    let name: ServiceName = "probed".parse().unwrap();
    let now = harness.clock.now();
    let probe =
        Probe { node: NODE, granted_at: now, begin_before: now.plus(HOUR), lease_until: now.plus(HOUR * 2) };
    let mut record =
        Record { epoch: 4, phase: Phase::HalfOpen { opened_at: now, probe }, ..Record::default() };
    let set = |record: &Record| {
        harness
            .control_state
            .send_modify(|state| drop(state.breakers.insert(name.clone(), Arc::new(record.clone()))));
    };
    set(&record);
    let id = harness.send(harness.message("probed"));
    let due = harness.wait_status(id, Status::Retrying).await.due;
    assert!(due > now.plus(Duration::from_secs(30)), "the breaker keeps it until {due}");

    let defaults = Config::default();
    let clock = harness.clock.now();
    let cx = Context {
        service: &name,
        clock,
        nodes: 1,
        delivery_timeout: HOUR,
        defaults: &defaults,
        discounts_ambiguous: true,
    };
    record.reset(&cx, &BreakerOverride { actor: "operator".into(), reason: None, if_epoch: None }).unwrap();
    set(&record);
    harness.wait_status(id, Status::Delivered).await;
    harness.finish().await;
}

#[tokio::test(start_paused = true)]
async fn a_target_that_asked_for_time_gets_it_unless_an_operator_resets() {
    let target = Target::start(|number| match number {
        0 => Action::With(503, "retry-after", "200".to_owned()),
        _ => Action::Status(200),
    })
    .await;
    let harness = Harness::start(Options::default()).await;
    let _hastening = RunningRescheduler::start(&harness);
    harness.control.register("back", &target.url, HealthCheck::default());
    harness.queue.wait_for_expedites(1).await;
    let id = harness.send(harness.message("back"));
    let row = harness.wait_status(id, Status::Retrying).await;
    let attempt = row.ends[0].attempt.as_ref().unwrap();
    assert_eq!(attempt.error_class.as_deref(), Some("retry_after"));
    harness.control.register("back", &target.url, HealthCheck::default());
    harness.queue.wait_for_expedites(2).await;
    assert_eq!(harness.queue.row(id).due, row.due);
    harness.control.apply(ordered(BreakerChange::Reset));
    harness.wait_status(id, Status::Delivered).await;
    harness.finish().await;
}

#[tokio::test(start_paused = true)]
async fn an_attempt_that_was_brought_forward_uses_no_retry() {
    let target = Target::start(|_| Action::Status(502)).await;
    let harness = Harness::start(Options::default()).await;
    let mut looping = service("looping", &[&target.url]);
    looping.retry.base_ms = u32::MAX;
    looping.retry.cap_ms = u32::MAX;
    looping.retry.max_retries = Some(1);
    harness.register(looping.clone());
    let id = harness.send(harness.message("looping"));
    for attempts in 1..=5 {
        harness.queue.wait("an attempt", |rows| rows.iter().any(|row| row.ends.len() == attempts)).await;
        let row = harness.queue.row(id);
        assert_eq!((row.status, row.retry_count), (Status::Retrying, 1), "after {attempts} attempts");
        assert_eq!(harness.queue.expedite_retries(&looping.name, RetryScope::Planned, 1), 1);
    }
    harness.finish().await;
}

#[tokio::test(start_paused = true)]
async fn a_service_with_many_retries_holds_up_no_other() {
    let target = Target::start(|_| Action::Status(200)).await;
    let harness = Harness::start(Options::default()).await;
    let _hastening = RunningRescheduler::start(&harness);
    harness.control.register(ENDLESS, &target.url, HealthCheck::default());
    let message = harness.message("small");
    let id = message.id;
    harness.queue.put_retry(message, harness.clock.now().plus(HOUR));
    harness.control.register("small", &target.url, HealthCheck::default());
    harness.wait_status(id, Status::Delivered).await;
    harness.finish().await;
}
