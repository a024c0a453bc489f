//! A participant that did not follow the decision: the transaction stays visible until an operator has
//! settled it by hand.

use prometheus::core::Collector as _;

use super::*;

/// Branches that need an operator, according to the metrics.
fn shown(harness: &Harness) -> f64 {
    let gauges =
        TransactionGauges::new(harness.control.state.subscribe(), Arc::clone(&harness.clock) as _).unwrap();
    let families = gauges.collect();
    let stuck = families.iter().find(|family| family.name() == "hub_transaction_stuck_branches").unwrap();
    stuck.get_metric().iter().map(|metric| metric.get_gauge().get_value()).sum()
}

#[tokio::test(start_paused = true)]
async fn a_split_stays_in_sight_until_it_is_settled() {
    let one = FakeParticipant::start().await;
    let two = FakeParticipant::start().await;
    two.respond_with("commit", r#"{"state":"aborted"}"#.to_owned());
    let harness = Harness::start(&[("one", &one), ("two", &two)]);
    let permit = harness.begin(&["one", "two"], Some(RequestedPhase::Commit), 60);
    let ended = harness.wait(permit, WaitUntil::Ended).await;
    assert!(ended.status() == Status::Committed && ended.needs_operator());
    assert!((shown(&harness) - 1.0).abs() < f64::EPSILON);
    // Another transaction, which ended well, is archived after it; this one is not.
    let other =
        harness.wait(harness.begin(&["one"], Some(RequestedPhase::Commit), 60), WaitUntil::Ended).await;
    harness.store.wait_archived(other.id).await;
    assert!(!harness.store.is_archived(ended.id));
    let (by, note) = ("ops".into(), "booked by hand".into());
    let branch = "two".parse().unwrap();
    let settled = harness.apply(TransactionCommand::Resolve { id: ended.id, branch, by, note });
    assert!(!settled.needs_operator() && shown(&harness).abs() < f64::EPSILON);
    harness.store.wait_archived(ended.id).await;
    assert_eq!(two.calls(), ["prepare", "commit"], "nobody calls it any more");
}
