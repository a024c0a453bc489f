//! A transaction with an unreachable participant is aborted at once, and the others are not even asked.

use hub_core::breaker::Phase;
use hub_core::control::HealthChange;
use hub_core::registry::{CheckKind, Health};
use hub_core::transaction::Vote;

use super::*;
use crate::testing::fake_network::Listener;
use crate::transaction::metrics::reason;

/// Starts both participants, and a coordinator that already leads: it has carried out a transaction of `one`.
async fn start(one: &FakeParticipant, two: &FakeParticipant) -> Harness {
    let harness = Harness::start(&[("one", one), ("two", two)]);
    harness.wait(harness.begin(&["one"], Some(RequestedPhase::Commit), 60), WaitUntil::Ended).await;
    assert_eq!(one.calls(), FIRST);
    harness
}

/// The calls that `one` received at the start.
const FIRST: [&str; 2] = ["prepare", "commit"];

/// Begins a transaction with both participants, of which `two` is out of reach; returns why it was rolled
/// back.
async fn refused(harness: &Harness, one: &FakeParticipant) -> String {
    let began = harness.clock.instant();
    let permit = harness.begin(&["one", "two"], Some(RequestedPhase::Commit), 60);
    let ended = harness.wait(permit, WaitUntil::Ended).await;
    let took = harness.clock.instant() - began;
    assert!(took < Duration::from_secs(5), "it took {took:?}");
    assert_eq!(decision(&ended), (Outcome::Aborted, &Reason::VotedNo { branch: "two".parse().unwrap() }));
    assert_eq!(one.calls(), FIRST, "the other one holds nothing");
    let Some(Vote::No { reason }) = &ended.branches[1].vote else { panic!("{ended:?}") };
    reason.to_string()
}

#[tokio::test(start_paused = true)]
async fn a_paused_service_is_refused_and_a_removed_one() {
    let one = FakeParticipant::start().await;
    let two = FakeParticipant::start().await;
    let harness = start(&one, &two).await;
    let service = || "two".parse().unwrap();
    harness.control.apply(Command::SetPaused { service: service(), paused: true });
    assert_eq!(refused(&harness, &one).await, "the service is paused");
    harness.control.apply(Command::SetPaused { service: service(), paused: false });
    let permit = harness.begin(&["one", "two"], None, 60);
    harness.control.apply(Command::Deregister { service: service(), force: true });
    let id = permit.id;
    let requested_phase = RequestedPhase::Commit;
    let requested_phase =
        harness.apply(TransactionCommand::RequestPhase { id, requested_phase, if_version: None });
    let ended = harness.wait(requested_phase, WaitUntil::Ended).await;
    let Some(Vote::No { reason }) = &ended.branches[1].vote else { panic!("{ended:?}") };
    assert_eq!(&**reason, "the service is not registered any more");
    assert_eq!(one.calls(), FIRST);
}

#[tokio::test(start_paused = true)]
async fn a_service_without_a_healthy_instance_is_refused() {
    let one = FakeParticipant::start().await;
    let two = FakeParticipant::start().await;
    let harness = start(&one, &two).await;
    // Only a service with health checks can be unhealthy.
    harness.control.register(
        "two",
        &two.url,
        HealthCheck { kind: CheckKind::Http, ..HealthCheck::default() },
    );
    let service = "two".parse().unwrap();
    let instance = "i0".parse().unwrap();
    let change = HealthChange { service, instance, url: two.url.as_str().into(), health: Health::Critical };
    harness.control.apply(Command::SetHealth(vec![change]));
    assert_eq!(refused(&harness, &one).await, "the service has no healthy instance");
}

#[tokio::test(start_paused = true)]
async fn a_service_whose_breaker_is_open_is_refused_until_it_may_be_tried() {
    let one = FakeParticipant::start().await;
    let two = FakeParticipant::start().await;
    let harness = start(&one, &two).await;
    let order = || hub_core::breaker::BreakerOverride {
        actor: "ops".into(),
        reason: Some("story".into()),
        if_epoch: None,
    };
    let mode = |mode| BreakerCommand::Override {
        service: "two".parse().unwrap(),
        request: order(),
        change: hub_core::control::BreakerChange::Mode { mode, until: None },
    };
    harness.control.apply(Command::Breaker(mode(hub_core::breaker::Mode::ForcedOpen)));
    let state = harness.control.state.borrow().clone();
    assert!(matches!(state.breakers.values().next().unwrap().phase, Phase::Open { .. }));
    assert_eq!(refused(&harness, &one).await, "the service's circuit breaker is open");
    harness.control.apply(Command::Breaker(mode(hub_core::breaker::Mode::ForcedClosed)));
    let ended = harness
        .wait(harness.begin(&["one", "two"], Some(RequestedPhase::Commit), 60), WaitUntil::Ended)
        .await;
    assert_eq!(ended.status(), Status::Committed);
}

#[tokio::test(start_paused = true)]
async fn a_participant_that_goes_away_while_it_is_asked_ends_the_transaction() {
    let one = FakeParticipant::start().await;
    let two = FakeParticipant::start().await;
    let harness = start(&one, &two).await;
    two.fault(Fault::Fails);
    let permit = harness.begin(&["one", "two"], Some(RequestedPhase::Commit), 60);
    let decided = harness.wait(permit, WaitUntil::Decided).await;
    assert_eq!(decision(&decided), (Outcome::Aborted, &Reason::VotedNo { branch: "two".parse().unwrap() }));
    two.clear_fault();
    let ended = harness.wait(decided, WaitUntil::Ended).await;
    assert_eq!((one.state(ended.id), two.state(ended.id)), (Some("aborted"), Some("aborted")));
}

#[tokio::test(start_paused = true)]
async fn participants_that_do_not_vote_in_time_are_named() {
    let one = FakeParticipant::start().await;
    let harness = Harness::start(&[("one", &one)]);
    let patient = Config { failure_threshold: 1_000, min_calls: 10_000, ..Config::default() };
    harness.control.apply(Command::Breaker(BreakerCommand::Defaults(patient)));
    // Connections are made, but nobody reads from them.
    let silent = Listener::bind();
    let url = silent.url();
    for name in ["two", "three"] {
        harness.control.register(name, &url, HealthCheck::default());
    }
    let permit = harness.begin(&["one", "two", "three"], Some(RequestedPhase::Commit), 60);
    let decided = harness.wait(permit, WaitUntil::Decided).await;
    assert_eq!(decision(&decided), (Outcome::Aborted, &Reason::VotedNo { branch: "two".parse().unwrap() }));
    let votes: Vec<_> = decided.branches.iter().filter_map(|branch| branch.vote.clone()).collect();
    let late = Vote::No { reason: "it did not vote in time".into() };
    assert_eq!(votes, [Vote::Prepared, late.clone(), late]);
    assert_eq!(reason(&decided, decided.decision().unwrap()), "timed_out");
}
