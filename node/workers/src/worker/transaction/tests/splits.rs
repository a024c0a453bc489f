//! A participant that did not follow the decision: the transaction stays visible until an operator has settled it by hand.

use hub_core::control::Formats;
use prometheus::core::Collector as _;

use super::*;

/// Branches that need an operator, according to the metrics.
fn shown(stage: &Stage) -> f64 {
    let gauges = Gauges::new(stage.control.state.subscribe(), Arc::clone(&stage.clock) as _).unwrap();
    let families = gauges.collect();
    let stuck = families.iter().find(|family| family.name() == "hub_transaction_stuck_branches").unwrap();
    stuck.get_metric().iter().map(|metric| metric.get_gauge().get_value()).sum()
}

#[tokio::test]
async fn a_split_stays_in_sight_until_it_is_settled() {
    let one = Bank::start().await;
    let two = Bank::start().await;
    two.say("commit", r#"{"state":"aborted"}"#.to_owned());
    let stage = Stage::start(&[("one", &one), ("two", &two)]);
    stage.control.apply(Command::FinishUpgrade(Formats::V0_2));
    let begun = stage.begin(&["one", "two"], Some(Asked::Commit), 60);
    let ended = stage.wait(begun, Until::Ended).await;
    assert!(ended.status() == Status::Committed && ended.needs_operator());
    assert!((shown(&stage) - 1.0).abs() < f64::EPSILON);
    // Another transaction, which ended well, is archived after it; this one is not.
    let other = stage.wait(stage.begin(&["one"], Some(Asked::Commit), 60), Until::Ended).await;
    stage.store.wait_archived(other.id).await;
    assert!(!stage.store.is_archived(ended.id));
    let (by, note) = ("ops".into(), "booked by hand".into());
    let branch = "two".parse().unwrap();
    let settled = stage.tell(TransactionCommand::Resolve { id: ended.id, branch, by, note });
    assert!(!settled.needs_operator() && shown(&stage).abs() < f64::EPSILON);
    stage.store.wait_archived(ended.id).await;
    assert_eq!(two.calls(), ["prepare", "commit"], "nobody calls it any more");
}
