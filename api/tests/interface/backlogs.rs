//! What waits for a service, on a node that lags and in a cluster whose time is wrong.

use std::sync::atomic::Ordering;

use hub_core::error::code;
use hub_core::time::Timestamp;

use crate::fakes::NOW_MS;
use crate::harness::{Call, Harness};

const STOCK: &str = "/api/v1/services/stock";

#[tokio::test]
async fn a_node_that_lags_removes_no_service_whose_messages_wait() {
    let harness = Harness::with(|options| options.long_deadline = options.deadline);
    harness.register("stock").await;
    harness.fakes.store.lag.store(3, Ordering::SeqCst);
    let drain = Call::delete(&format!("{STOCK}?drain=true")).admin();
    harness.call(drain).await.expect(409).rejected(code::BACKLOG_LEFT);
    harness.call(Call::get(STOCK).admin()).await.expect(200);
}

#[tokio::test]
async fn the_oldest_message_has_its_true_age_where_the_cluster_was_founded_a_day_ahead() {
    let harness = Harness::new();
    harness.register("stock").await;
    harness.fakes.store.ahead.store(86_400_000, Ordering::SeqCst);
    harness.fakes.store.depth.store(3, Ordering::SeqCst);
    harness.fakes.clock.1.store(86_400_000, Ordering::SeqCst);
    let backlog = harness.read(&format!("{STOCK}/backlog")).await;
    assert_eq!(backlog["oldest"], Timestamp::from_millis(NOW_MS - 1_500).to_string());
    assert_eq!(backlog["oldest_age_s"], 1.5);
}
