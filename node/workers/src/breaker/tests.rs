//! Tests of the interface for deliveries, and helpers for the tests of other modules.

use std::sync::Arc;
use std::time::Duration;

use hub_core::breaker::{
    CallPermit, CallSample, CallSubject, Config, Gate, Mode, Phase, Probe, ProbeOutcome, Record,
};
use hub_core::concurrency::LoadSignal;
use hub_core::control::State;
use hub_core::delivery::Evidence;
use hub_core::fairness::{TenantCall, TenantKey, TenantOutcome};
use hub_core::id::NodeId;
use hub_core::outlier::InstanceLoad;
use hub_core::port::{BreakerView, Clock};
use hub_core::registry::Service;
use hub_core::time::Timestamp;
use tokio::sync::watch;

use super::guard::{CallDetails, CallGuard};
use super::metrics::Metrics;
use super::table::Handle;
use super::worker::needs_processing;
use crate::StateReceiver;
use crate::clock::HubClock;
use crate::delivery::tests::service;

/// Whether the node has a report for the cluster, which would open a breaker.
pub(crate) fn has_report(handle: &Handle, state: &hub_core::control::State) -> bool {
    !handle.shared().collect_reports(state, true).reports.is_empty()
}

/// A handle without a worker: this node decides on its own.
pub(crate) fn handle(control_state: StateReceiver, clock: Arc<dyn Clock>) -> Handle {
    let metrics = Metrics::register(&prometheus::Registry::new()).unwrap();
    Handle::new(NodeId(7), false, control_state, clock, metrics)
}

const fn call(evidence: Evidence) -> CallSample {
    CallSample { evidence, took: Duration::ZERO, retry_after: None }
}

fn begin(handle: &Handle, service: &Service) -> CallGuard {
    handle.try_acquire(service, false).expect("it may be called")
}

fn fail(handle: &Handle, service: &Service) {
    for _ in 0..State::default().breaker_defaults.failure_threshold {
        begin(handle, service).finish(&call(Evidence::Failure));
    }
}

#[test]
fn a_message_that_fails_again_and_again_goes_to_an_instance_that_works() {
    let urls = ["http://10.0.0.1", "http://10.0.0.2", "http://10.0.0.3", "http://10.0.0.4"];
    let service = service("combat", &urls);
    let mut state = State::default();
    state.services.insert(service.name.clone(), Arc::new(service.clone()));
    let (_state, control_state) = watch::channel(state);
    let handle = handle(control_state, Arc::new(HubClock::paused()));
    let choose = |retries, chance: u64| {
        let permit = begin(&handle, &service);
        let below = |bound| bound * chance / 4;
        let instance = handle.choose_instance(
            &service,
            Some(&permit),
            super::EarlierAttempts { retries, ..Default::default() },
            |_| InstanceLoad::default(),
            below,
        );
        (permit, instance.unwrap().url.clone())
    };
    for (chance, url) in (0..).zip(&urls[..3]) {
        let (permit, chosen) = choose(0, chance);
        assert_eq!(*chosen, **url);
        permit.finish(&call(Evidence::Failure));
    }
    for chance in 0..4 {
        assert_eq!(*choose(1, chance).1, *urls[usize::try_from(chance).unwrap()], "any");
        assert_eq!(*choose(2, chance).1, *urls[3], "the one that has not failed");
    }
}

/// The pause that this node reports to the cluster with its accusation, in milliseconds.
pub(crate) fn reported_retry_after(breakers: &Handle, state: &State) -> Option<u64> {
    let tell = breakers.shared().collect_reports(state, true);
    assert_eq!(tell.reports.len(), 1, "it accuses one service");
    tell.reports[0].retry_after_ms
}

#[test]
fn the_service_waits_for_an_instance_that_asked_for_a_pause_only_if_no_other_works() {
    let pause = Duration::from_secs(300);
    for (instances, waits) in [(1, true), (2, false)] {
        let service = service("combat", &["http://10.0.0.1", "http://10.0.0.2"][..instances]);
        let mut state = State::default();
        state.services.insert(service.name.clone(), Arc::new(service.clone()));
        let (_state, control_state) = watch::channel(state.clone());
        let handle = handle(control_state, Arc::new(HubClock::paused()));
        let visit = |call: &CallSample| {
            let permit = begin(&handle, &service);
            let below = |bound| bound / 2;
            handle
                .choose_instance(
                    &service,
                    Some(&permit),
                    super::EarlierAttempts::default(),
                    |_| InstanceLoad::default(),
                    below,
                )
                .unwrap();
            permit.finish(call);
        };
        visit(&CallSample { retry_after: Some(pause), ..call(Evidence::Throttle) });
        let mut failures = 0;
        while handle.live(&service.name).unwrap().verdict.is_none() {
            visit(&call(Evidence::Failure));
            failures += 1;
            assert!(failures < 100, "the verdict turns");
        }
        assert_eq!(reported_retry_after(&handle, &state).is_some(), waits, "{instances} instances");
    }
}

#[tokio::test(start_paused = true)]
async fn a_success_already_under_way_unparks_the_target() {
    let (_state, control_state) = watch::channel(State::default());
    let handle = handle(control_state, Arc::new(HubClock::paused()));
    let target = service("combat", &["http://10.0.0.1"]);
    let under_way = begin(&handle, &target);
    fail(&handle, &target);
    assert!(matches!(handle.limit(&target).gate, Gate::BlockedUntil(_)));
    under_way.finish(&call(Evidence::Success));
    tokio::time::timeout(Duration::from_secs(60), handle.unblocked()).await.expect("the dispatcher is told");
    assert_eq!(handle.limit(&target).gate, Gate::Allow(CallPermit::Normal));
}

#[tokio::test(start_paused = true)]
async fn a_new_service_with_an_old_name_starts_with_a_clean_breaker() {
    let (_state, control_state) = watch::channel(State::default());
    let handle = handle(control_state, Arc::new(HubClock::paused()));
    let old = service("combat", &["http://10.0.0.1"]);
    let late = begin(&handle, &old);
    let later = begin(&handle, &old);
    fail(&handle, &old);
    assert!(matches!(handle.limit(&old).gate, Gate::BlockedUntil(_)));
    let new = Service { created_at: old.created_at.plus(Duration::from_secs(1)), ..old };
    assert_eq!(handle.limit(&new).gate, Gate::Allow(CallPermit::Normal));
    late.finish(&call(Evidence::Failure));
    drop(later);
    let live = handle.live(&new.name).expect("its window");
    assert_eq!((live.verdict, live.window.counts.calls), (None, 0));
    assert!(new.created_at > Timestamp::EPOCH);
}

#[test]
fn a_service_that_is_gone_is_forgotten_once_nothing_is_under_way() {
    let service = service("gone", &["http://10.0.0.1"]);
    let (control_state, seen) = watch::channel(State::default());
    let with = |there: bool| {
        control_state.send_modify(|state| {
            state.services.clear();
            if there {
                state.services.insert(service.name.clone(), Arc::new(service.clone()));
            }
        });
    };
    let breakers = handle(seen, Arc::new(HubClock::paused()));
    let tell = || drop(breakers.shared().collect_reports(&control_state.borrow().clone(), true));
    with(true);
    let permit = breakers.try_acquire(&service, false).unwrap();
    tell();
    assert!(breakers.live(&service.name).is_some());
    with(false);
    tell();
    assert!(breakers.live(&service.name).is_some(), "its delivery is under way");
    permit.finish(&call(Evidence::Success));
    tell();
    assert!(breakers.live(&service.name).is_none());
}

#[test]
fn an_unused_probe_grant_is_given_back() {
    let service = service("idle", &["http://10.0.0.1"]);
    let clock = Arc::new(HubClock::paused());
    let now = clock.now();
    let lease_until = now.plus(Duration::from_secs(3_600));
    let probe = Probe { node: NodeId(7), granted_at: now, begin_before: now, lease_until };
    let record = Record { epoch: 4, phase: Phase::HalfOpen { opened_at: now, probe }, ..Record::default() };
    let mut state = State::default();
    state.services.insert(service.name.clone(), Arc::new(service.clone()));
    state.breakers.insert(service.name.clone(), Arc::new(record.clone()));
    let (_state, control_state) = watch::channel(state.clone());
    let breakers = handle(control_state, clock);
    assert_eq!(breakers.limit(&service).gate, Gate::BlockedUntil(lease_until));
    breakers.shared().on_probe_granted(&service.name, &record);
    let unused = (service.name, 4, ProbeOutcome::Unused);
    assert_eq!(breakers.shared().collect_reports(&state, true).outcomes, [unused]);
}

#[test]
fn a_service_is_judged_by_what_it_registered_with() {
    let mut strict = service("strict", &["http://10.0.0.1"]);
    strict.breaker = Some(Config { failure_threshold: 1, ..Config::default() });
    let plain = service("plain", &["http://10.0.0.1"]);
    let mut state = State::default();
    for service in [&strict, &plain] {
        state.services.insert(service.name.clone(), Arc::new(service.clone()));
    }
    let (_registry, seen) = watch::channel(state);
    let breakers = handle(seen, Arc::new(HubClock::paused()));
    for service in [&strict, &plain] {
        let permit = breakers.try_acquire(service, false).unwrap();
        permit.finish(&call(Evidence::Failure));
    }
    let verdict = |service: &Service| breakers.live(&service.name).unwrap().verdict.is_some();
    assert_eq!((verdict(&strict), verdict(&plain)), (true, false));
}

#[test]
fn a_change_that_concerns_only_transactions_gives_no_work() {
    let service = service("combat", &["http://10.0.0.1"]);
    let mut seen = State { revision: 5, ..State::default() };
    seen.services.insert(service.name.clone(), Arc::new(service.clone()));
    seen.breakers.insert(service.name.clone(), Arc::new(Record::default()));
    let later = State { revision: 9, clock: seen.clock.plus(Duration::from_secs(1)), ..seen.clone() };
    assert!(!needs_processing(&seen, &later, 0));
    assert!(
        !needs_processing(&seen, &later, 5) && needs_processing(&seen, &later, 9),
        "the leader waits for its own command"
    );
    assert!(!needs_processing(&seen, &later, 10), "which is not there yet");
    let mut tripped = later.clone();
    tripped.breakers.insert(service.name.clone(), Arc::new(Record { epoch: 9, ..Record::default() }));
    let mut changed = later;
    changed.services.insert(service.name.clone(), Arc::new(service));
    for state in [tripped, changed] {
        assert!(needs_processing(&seen, &state, 0));
    }
}

/// Fails as many different messages of one tenant as it takes to pause it.
fn fail_tenant(handle: &Handle, service: &Service) {
    for number in 0..Config::default().failure_threshold {
        let id = uuid::Uuid::from_u128(number.into());
        let tenant = TenantCall {
            tenant: TenantKey::new("acme"),
            name: "acme",
            subject: CallSubject { id, created_at: Timestamp::EPOCH, is_repeat: false },
            instance: &service.deliverable().next().unwrap().id,
            is_trial: false,
            outcome: TenantOutcome::Failure,
        };
        let details = CallDetails {
            at_instance: Evidence::Failure,
            load: LoadSignal::Unknown,
            awaits_earlier_call: false,
            tenant: Some(tenant),
        };
        begin(handle, service).finish_with(&call(Evidence::Failure), details);
    }
}

#[test]
fn no_tenant_is_paused_while_an_operator_wants_everything_delivered() {
    for mode in [Mode::ForcedClosed, Mode::Observe] {
        let service = service("hooks", &["http://10.0.0.1"]);
        let (control_state, seen) = watch::channel(State::default());
        let breakers = handle(seen, Arc::new(HubClock::paused()));
        fail_tenant(&breakers, &service);
        assert!(breakers.limit(&service).has_paused_tenants);

        let record = Arc::new(Record { epoch: 1, mode, ..Record::default() });
        control_state.send_modify(|state| drop(state.breakers.insert(service.name.clone(), record)));
        assert!(!breakers.limit(&service).has_paused_tenants, "{mode:?} ends the pause");

        fail_tenant(&breakers, &service);
        assert!(!breakers.limit(&service).has_paused_tenants, "{mode:?} allows no new one");
    }
}
