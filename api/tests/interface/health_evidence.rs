//! The health of a service says what it rests on.

use std::sync::atomic::Ordering;

use hub_core::message::{AttemptOutcome, Flow};
use serde_json::json;

use crate::harness::Harness;

/// Which of the three times the health of a service has.
async fn known_times(harness: &Harness, service: &str) -> Vec<&'static str> {
    let health = harness.read(&format!("/api/v1/services/{service}/health")).await;
    ["last_delivery_at", "last_failure_at", "last_poll_at"]
        .into_iter()
        .filter(|field| health[field].is_string())
        .collect()
}

#[tokio::test]
async fn a_service_without_a_check_is_passing_and_says_that_nothing_shows_it() {
    let harness = Harness::with_all_modes(|_| {}).await;

    for (service, breaker) in [("stock", json!("closed")), ("printer", json!(null))] {
        let health = harness.read(&format!("/api/v1/services/{service}/health")).await;

        assert_eq!(
            [&health["status"], &health["checked"], &health["breaker"]],
            [&json!("passing"), &json!(false), &breaker]
        );
        assert!(known_times(&harness, service).await.is_empty(), "{health}");
    }
}

#[tokio::test]
async fn health_has_the_last_delivery_failure_and_poll_of_its_own_service() {
    let harness = Harness::with_all_modes(|_| {}).await;
    harness.fakes.clock.0.fetch_add(600_000, Ordering::SeqCst);
    let to = |target: &str| Flow { sender: "shop".parse().unwrap(), target: target.parse().unwrap() };

    harness.stats.count_attempt(&to("stock"), AttemptOutcome::NotSent, None);
    harness.stats.note_poll(&to("printer").target);
    harness.stats.count_attempt(&to("printer"), AttemptOutcome::Delivered, None);

    assert_eq!(known_times(&harness, "stock").await, ["last_failure_at"]);
    assert_eq!(known_times(&harness, "printer").await, ["last_delivery_at", "last_poll_at"]);
}
