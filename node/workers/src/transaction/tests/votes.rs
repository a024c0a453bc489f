//! Votes of participants that fail, are busy or have only just recovered.

use std::sync::atomic::{AtomicBool, Ordering};

use axum::Router;
use axum::http::{StatusCode, Uri};
use axum::response::IntoResponse;
use hub_core::breaker::BreakerOverride;
use hub_core::control::BreakerChange;
use hub_core::port::BreakerView;

use super::*;
use crate::testing::fake_network::Listener;

/// Begins a transaction of `one`, which may take a minute for each response.
fn begin(harness: &Harness, asked: RequestedPhase) -> Arc<Transaction> {
    let participant = Participant {
        id: "one".parse().unwrap(),
        service: "one".parse().unwrap(),
        path: None,
        timeout_ms: Some(60_000),
        read_only: false,
        metadata: None,
    };
    harness.apply(TransactionCommand::Begin(Box::new(Begin {
        owner: "story".into(),
        key: None,
        participants: vec![participant],
        timeout_s: 60,
        metadata: None,
        requested_phase: Some(asked),
        limit: 1_000,
    })))
}

/// Commits a prepared transaction, which must take less time than others have to vote.
async fn commit(harness: &Harness, id: TransactionId) {
    let asked = harness.apply(TransactionCommand::RequestPhase {
        id,
        requested_phase: RequestedPhase::Commit,
        if_version: None,
    });
    let ended = tokio::time::timeout(LONG_TIMEOUT / 12, harness.wait(asked, WaitUntil::Ended)).await;
    assert_eq!(ended.expect("it ends soon").status(), Status::Committed);
}

#[tokio::test(start_paused = true)]
async fn a_participant_may_fail_again_and_again_before_it_votes() {
    let bank = FakeParticipant::start().await;
    let harness = Harness::start(&[("one", &bank)]);
    bank.fault(Fault::Fails);
    let permit = harness.begin(&["one"], Some(RequestedPhase::Commit), 60);
    let most = Config::default().failure_threshold;
    bank.wait_for_many("prepare", usize::try_from(most).unwrap() + 1).await;
    let live = harness.breakers.live(&"one".parse().unwrap()).unwrap();
    assert_eq!((live.window.counts.failures, live.verdict), (1, None), "one vote counts once");
    bank.clear_fault();
    assert_eq!(harness.wait(permit, WaitUntil::Ended).await.status(), Status::Committed);
}

#[tokio::test(start_paused = true)]
async fn a_new_leader_asks_for_votes_even_past_an_open_breaker() {
    let bank = FakeParticipant::start().await;
    let harness = Harness::start(&[("one", &bank)]);
    let strict =
        Config { failure_threshold: 1, reset_timeout_s: 3_600, max_open_s: 3_600, ..Config::default() };
    harness.control.apply(Command::Breaker(BreakerCommand::Defaults(strict)));
    bank.fault(Fault::Fails);
    let permit = harness.begin(&["one"], Some(RequestedPhase::Commit), 60);
    let service = harness.control.state.borrow().services.values().next().cloned().unwrap();
    while !matches!(harness.breakers.limit(&service).gate, Gate::BlockedUntil(_)) {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    harness.control.leadership.send_replace(Leadership { term: 2, leader: Some(ME), ready: true });
    let asked = bank.count("prepare");
    bank.wait_for_many("prepare", asked + 2).await;
    bank.clear_fault();
    assert_eq!(harness.wait(permit, WaitUntil::Ended).await.status(), Status::Committed);
    assert_eq!(bank.received().last().unwrap().headers["hub-tx-epoch"], "2");
}

#[tokio::test(start_paused = true)]
async fn a_decision_does_not_wait_behind_votes() {
    let bank = FakeParticipant::start().await;
    let harness = Harness::start(&[("one", &bank)]);
    let prepared = harness.wait(begin(&harness, RequestedPhase::Prepare), WaitUntil::Voted).await;
    // The others wait for a lock that the prepared one holds.
    bank.fault(Fault::Hangs);
    for _ in 0..150 {
        begin(&harness, RequestedPhase::Commit);
    }
    bank.wait_for_many("prepare", 101).await;
    commit(&harness, prepared.id).await;
}

#[tokio::test(start_paused = true)]
async fn once_a_breaker_has_closed_votes_begin_slowly_but_decisions_do_not_wait() {
    let bank = FakeParticipant::start().await;
    let harness = Harness::start(&[("one", &bank)]);
    let prepared = harness.wait(begin(&harness, RequestedPhase::Prepare), WaitUntil::Voted).await;
    let reset = BreakerCommand::Override {
        service: "one".parse().unwrap(),
        request: BreakerOverride { actor: "ops".into(), reason: None, if_epoch: None },
        change: BreakerChange::Reset,
    };
    harness.control.apply(Command::Breaker(reset));
    bank.fault(Fault::Hangs);
    for _ in 0..5 {
        begin(&harness, RequestedPhase::Commit);
    }
    bank.wait_for_many("prepare", 2).await;
    tokio::time::sleep(Duration::from_millis(300)).await;
    assert_eq!(bank.count("prepare"), 2, "one at a time");
    commit(&harness, prepared.id).await;
}

#[tokio::test(start_paused = true)]
async fn a_participant_that_asks_for_time_gets_it_before_it_is_asked_again() {
    let was_asked = Arc::new(AtomicBool::new(false));
    let app = Router::new().fallback(move |uri: Uri| async move {
        if !uri.path().ends_with("/prepare") {
            StatusCode::OK.into_response()
        } else if was_asked.swap(true, Ordering::SeqCst) {
            r#"{"state":"prepared"}"#.into_response()
        } else {
            (StatusCode::TOO_MANY_REQUESTS, [("retry-after", "2")]).into_response()
        }
    });
    let listener = Listener::bind();
    let url = listener.url();
    let mut server = JoinSet::new();
    server.spawn(async move { axum::serve(listener, app).await.unwrap() });
    let harness = Harness::start(&[]);
    harness.control.register("one", &url, HealthCheck::default());
    let began = harness.clock.instant();
    let ended =
        harness.wait(harness.begin(&["one"], Some(RequestedPhase::Commit), 60), WaitUntil::Ended).await;
    assert_eq!(ended.status(), Status::Committed);
    let took = harness.clock.instant() - began;
    assert!(took >= Duration::from_secs(2), "it took {took:?}");
}
