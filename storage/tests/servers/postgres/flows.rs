//! The limit of a tenant across hubs, and the index of flows.

use hub_core::fairness::{FlowKey, FlowRules};
use hub_core::port::{AcceptMode, DeliveryQueue, MessageStore};
use hub_storage::postgres::build_flow_index;

use super::harness::{Node, TestDatabase, deadline, wait_until};
use super::multi_node::delivered;

const LIMIT: u32 = 3;
const VALID_INDEXES: &str =
    "SELECT count(*) FROM pg_index WHERE indexrelid = to_regclass('deliveries_flow') AND indisvalid";

async fn send_for_one_tenant(node: &Node, count: usize) {
    let mut messages: Vec<_> = (0..count).map(|_| node.message("target")).collect();
    for message in &mut messages {
        message.extras_mut().tenant = Some("acme".into());
    }

    let results = node.store.accept(messages, AcceptMode::Each, deadline()).await.unwrap();
    assert!(results.iter().all(Result::is_ok));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hubs_that_claim_at_the_same_time_keep_a_tenant_to_its_limit() {
    let db = TestDatabase::migrated().await;
    let (one, other) = (Node::start(&db.url, 1), Node::start(&db.url, 2));
    for node in [&one, &other] {
        node.slots.set_flow_rules(FlowRules { tenant_limit: Some(LIMIT), ..FlowRules::default() });
        send_for_one_tenant(node, 30).await;
    }

    let (mut left, mut peak) = (60, 0);
    let until = deadline();
    while left > 0 {
        assert!(one.clock.instant() < until, "{left} messages were never claimed");
        let (first, second) = tokio::join!(one.claim("target", 10), other.claim("target", 10));
        peak = peak.max(first.len() + second.len());

        for (node, claimed) in [(&one, first), (&other, second)] {
            left -= claimed.len();
            let settlements = claimed.iter().map(|claimed| delivered(node, claimed)).collect();
            node.store.settle(settlements, deadline()).await.unwrap();
        }
    }

    assert_eq!(peak, LIMIT as usize);
    one.stop().await;
    other.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_hub_builds_the_missing_index_of_flows_and_then_uses_it() {
    let db = TestDatabase::migrated().await;
    db.sql("DROP INDEX deliveries_flow").await;

    let node = Node::start(&db.url, 1);
    send_for_one_tenant(&node, 500).await;

    wait_until("the index is valid", || async { db.query_i64(VALID_INDEXES).await == 1 }).await;
    wait_until("claims have flows", || async {
        node.claim("target", 1).await.iter().any(|claimed| claimed.flow != FlowKey::UNKNOWN)
    })
    .await;
    node.stop().await;
}

#[tokio::test]
async fn an_interrupted_build_of_the_index_of_flows_is_repeated() {
    let db = TestDatabase::migrated().await;
    assert!(!build_flow_index(db.secret(), deadline()).await.unwrap(), "the migration has built it");
    db.sql("UPDATE pg_index SET indisvalid = false WHERE indexrelid = 'deliveries_flow'::regclass").await;
    assert_eq!(db.query_i64(VALID_INDEXES).await, 0);

    assert!(build_flow_index(db.secret(), deadline()).await.unwrap());

    assert_eq!(db.query_i64(VALID_INDEXES).await, 1);
}
