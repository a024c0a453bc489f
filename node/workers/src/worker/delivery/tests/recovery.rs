//! A target that is back after an outage gets its messages at once, even if their next retries were planned for later.

use std::sync::Arc;
use std::time::Duration;

use hub_core::breaker::{Config, Context, Mode, Order, Phase, Probe, Record};
use hub_core::control::{BreakerChange, BreakerCommand, Command, Formats, HealthChange};
use hub_core::port::{Leadership, Retries};
use hub_core::registry::{CheckKind, Health, HealthCheck};

use super::store::{ENDLESS, Store};
use super::target::{Answer, Target};
use super::*;
use crate::control_port::Seen;
use crate::worker::hastener::{self, Hastener};

const HOUR: Duration = Duration::from_secs(3_600);

/// The hastener of the leading node, over the bench's queue. It ends when this is dropped.
struct Hastening {
    _leadership: watch::Sender<Seen>,
    _running: JoinSet<()>,
}

impl Hastening {
    fn start(bench: &Bench) -> Self {
        let leading = Leadership { term: 1, leader: Some(NODE), ready: true };
        let (leadership, seen) = watch::channel(Seen { leadership: leading, leaderless: None });
        let hastener = Hastener::new(hastener::Ports {
            state: bench.registry.subscribe(),
            leadership: seen,
            store: Arc::new(Store(bench.queue.clone())),
            clock: bench.clock.clone(),
        });
        let mut running = JoinSet::new();
        running.spawn(hastener.run(bench.tokens.clone()));
        Self { _leadership: leadership, _running: running }
    }
}

fn ordered(change: BreakerChange) -> Command {
    let order = Order { actor: "operator".into(), reason: Some("it is back".into()), if_epoch: None };
    Command::Breaker(BreakerCommand::Order { service: "back".parse().unwrap(), order, change })
}

/// Applies `before`, and plans a message's retry in an hour. Then checks that `back` gets the message delivered at once.
async fn delivers_after(kind: CheckKind, before: Option<Command>, back: impl FnOnce(&Bench, &str)) {
    let target = Target::start(|_| Answer::Status(200)).await;
    let bench = Bench::start(Options::default()).await;
    let _hastening = Hastening::start(&bench);
    bench.control.apply(Command::FinishUpgrade(Formats::V0_2));
    bench.control.register("back", &target.url, HealthCheck { kind, ..HealthCheck::default() });
    // The registration itself.
    bench.queue.wait_for_turns(1).await;
    before.into_iter().for_each(|command| drop(bench.control.apply(command)));
    let message = bench.message("back");
    let id = message.id;
    bench.queue.put_retry(message, bench.clock.now().plus(HOUR));
    back(&bench, &target.url);
    bench.wait_status(id, Status::Delivered).await;
    bench.finish().await;
}

fn health(url: &str, health: Health) -> Command {
    let service = "back".parse().unwrap();
    let instance = "i0".parse().unwrap();
    Command::SetHealth(vec![HealthChange { service, instance, url: url.into(), health }])
}

#[tokio::test]
async fn after_a_health_check_or_a_heartbeat() {
    for kind in [CheckKind::Http, CheckKind::Ttl] {
        delivers_after(kind, None, |bench, url| {
            bench.control.apply(health(url, Health::Critical));
            bench.control.apply(health(url, Health::Passing));
        })
        .await;
    }
}

#[tokio::test]
async fn after_the_same_registration_once_more() {
    delivers_after(CheckKind::None, None, |bench, url| {
        bench.control.register("back", url, HealthCheck::default());
    })
    .await;
}

#[tokio::test]
async fn after_a_pause() {
    let paused = |paused| Command::SetPaused { service: "back".parse().unwrap(), paused };
    delivers_after(CheckKind::None, Some(paused(true)), |bench, _| drop(bench.control.apply(paused(false))))
        .await;
}

#[tokio::test]
async fn after_an_instance_was_under_maintenance() {
    let service = "back".parse::<ServiceName>().unwrap();
    let instance = "i0".parse::<hub_core::id::InstanceId>().unwrap();
    let set = |maintenance| Command::SetMaintenance {
        service: service.clone(),
        instance: instance.clone(),
        maintenance,
    };
    delivers_after(CheckKind::None, Some(set(true)), |bench, _| drop(bench.control.apply(set(false)))).await;
}

#[tokio::test]
async fn after_an_operator_closed_the_breaker() {
    for change in [BreakerChange::Reset, BreakerChange::Mode { mode: Mode::ForcedClosed, until: None }] {
        delivers_after(CheckKind::None, None, |bench, _| drop(bench.control.apply(ordered(change)))).await;
    }
}

#[tokio::test]
async fn a_reset_brings_the_message_of_the_failed_probe_forward() {
    let target = Target::start(|number| Answer::Status(if number == 0 { 500 } else { 200 })).await;
    let bench = Bench::start(Options::default()).await;
    let _hastening = Hastening::start(&bench);
    bench.register(service("probed", &[&target.url]));
    let name: ServiceName = "probed".parse().unwrap();
    let now = bench.clock.now();
    let probe =
        Probe { node: NODE, granted_at: now, begin_before: now.plus(HOUR), lease_until: now.plus(HOUR * 2) };
    let mut record =
        Record { epoch: 4, phase: Phase::HalfOpen { opened_at: now, probe }, ..Record::default() };
    let set = |record: &Record| {
        bench
            .registry
            .send_modify(|state| drop(state.breakers.insert(name.clone(), Arc::new(record.clone()))));
    };
    set(&record);
    let id = bench.send(bench.message("probed"));
    let due = bench.wait_status(id, Status::Retrying).await.due;
    assert!(due > now.plus(Duration::from_secs(30)), "the breaker keeps it until {due}");

    let defaults = Config::default();
    let clock = bench.clock.now();
    let cx = Context {
        service: &name,
        clock,
        nodes: 1,
        delivery_timeout: HOUR,
        defaults: &defaults,
        discounts_ambiguous: true,
    };
    record.reset(&cx, &Order { actor: "operator".into(), reason: None, if_epoch: None }).unwrap();
    set(&record);
    bench.wait_status(id, Status::Delivered).await;
    bench.finish().await;
}

#[tokio::test]
async fn a_target_that_asked_for_time_gets_it_unless_an_operator_resets() {
    let target = Target::start(|number| match number {
        0 => Answer::With(503, "retry-after", "200".to_owned()),
        _ => Answer::Status(200),
    })
    .await;
    let bench = Bench::start(Options::default()).await;
    let _hastening = Hastening::start(&bench);
    bench.control.register("back", &target.url, HealthCheck::default());
    bench.queue.wait_for_turns(1).await;
    let id = bench.send(bench.message("back"));
    let row = bench.wait_status(id, Status::Retrying).await;
    let attempt = row.ends[0].attempt.as_ref().unwrap();
    assert_eq!(attempt.error_class.as_deref(), Some("retry_after"));
    bench.control.register("back", &target.url, HealthCheck::default());
    bench.queue.wait_for_turns(2).await;
    assert_eq!(bench.queue.row(id).due, row.due);
    bench.control.apply(ordered(BreakerChange::Reset));
    bench.wait_status(id, Status::Delivered).await;
    bench.finish().await;
}

#[tokio::test]
async fn an_attempt_that_was_brought_forward_uses_no_retry() {
    let target = Target::start(|_| Answer::Status(502)).await;
    let bench = Bench::start(Options::default()).await;
    let mut looping = service("looping", &[&target.url]);
    looping.retry.base_ms = u32::MAX;
    looping.retry.cap_ms = u32::MAX;
    looping.retry.max_retries = Some(1);
    bench.register(looping.clone());
    let id = bench.send(bench.message("looping"));
    for attempts in 1..=5 {
        bench.queue.wait("an attempt", |rows| rows.iter().any(|row| row.ends.len() == attempts)).await;
        let row = bench.queue.row(id);
        assert_eq!((row.status, row.retry_count), (Status::Retrying, 1), "after {attempts} attempts");
        assert_eq!(bench.queue.hasten(&looping.name, Retries::Planned, 1), 1);
    }
    bench.finish().await;
}

#[tokio::test]
async fn a_service_with_many_retries_holds_up_no_other() {
    let target = Target::start(|_| Answer::Status(200)).await;
    let bench = Bench::start(Options::default()).await;
    let _hastening = Hastening::start(&bench);
    bench.control.register(ENDLESS, &target.url, HealthCheck::default());
    let message = bench.message("small");
    let id = message.id;
    bench.queue.put_retry(message, bench.clock.now().plus(HOUR));
    bench.control.register("small", &target.url, HealthCheck::default());
    bench.wait_status(id, Status::Delivered).await;
    bench.finish().await;
}
