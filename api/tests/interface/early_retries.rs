//! The calls that ask the leader to bring retries forward.

use hub_core::error::code;
use hub_core::port::RetryScope;

use crate::harness::{Call, Harness};

fn is_requested(harness: &Harness, retries: RetryScope) -> bool {
    harness.fakes.control.view().recoveries.in_scope(&"printer".parse().unwrap(), retries).is_some()
}

#[tokio::test]
async fn only_the_receive_of_a_starting_consumer_brings_nacked_messages_forward() {
    let harness = Harness::with_all_modes(|_| {}).await;
    let receive = || Call::post("/api/v1/services/printer/receive").admin();

    harness.call(receive()).await.expect(200);
    assert!(!is_requested(&harness, RetryScope::Nacked));

    harness.call(receive().header("hub-consumer-started", "true")).await.expect(200);
    assert!(is_requested(&harness, RetryScope::Nacked));
}

#[tokio::test]
async fn retry_now_brings_all_retries_of_a_registered_service_forward() {
    let harness = Harness::with_all_modes(|_| {}).await;

    harness.call(Call::post("/api/v1/services/printer/retry").admin()).await.expect(204);
    harness.call(Call::post("/api/v1/services/nobody/retry").admin()).await.rejected(code::NO_SERVICE);

    assert!(is_requested(&harness, RetryScope::All));
}
