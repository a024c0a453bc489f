//! Markers show that a database went back in time.

use std::sync::Arc;
use std::time::Instant;

use async_trait::async_trait;
use hub_core::control::{Marker, State};
use hub_core::id::SagaId;
use hub_core::message::{Extras, NewMessage, SagaExtras};
use hub_core::origin::{SagaOrigin, SagaPhase};
use hub_core::port::{
    CancelOutcome, Consistency, ConsumerQueue as _, ControlReader, MarkerStatus, MarkerStore as _,
    MessageStore as _, ReadError,
};
use hub_core::time::Timestamp;
use hub_storage::postgres::prepare;
use hub_storage::suite::{ManualClock, RealClock};
use hub_test_servers::{Kind, Server};
use parking_lot::Mutex;
use uuid::Uuid;

use super::harness::{LEASE, Node, TestDatabase, advance, deadline, wait_until};

fn marker(writer: u128, sequence: u64) -> Marker {
    Marker { writer: Uuid::from_u128(writer), sequence }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_later_write_brings_a_lost_marker_back() {
    let db = TestDatabase::migrated().await;
    let node = Node::start(&db.url, 1);
    let write = async |previous, next| node.store.write_marker(previous, next, deadline()).await.unwrap();
    let find = async |marker| node.store.find_marker(marker, deadline()).await.unwrap();
    assert!(write(None, marker(1, 1)).await && write(Some(marker(1, 1)), marker(1, 2)).await);
    assert_eq!([find(marker(1, 1)).await, find(marker(1, 2)).await], [MarkerStatus::Present; 2]);

    db.sql("UPDATE markers SET sequence = 1, complete_until = hub_time(7000)").await;
    assert!(!write(Some(marker(1, 2)), marker(1, 3)).await);
    assert!(write(None, marker(2, 9)).await);

    assert_eq!(find(marker(1, 2)).await, MarkerStatus::Missing { since: Timestamp::from_millis(7_000) });
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_change_token_follows_messages_but_not_markers() {
    let db = TestDatabase::migrated().await;
    let node = Node::start(&db.url, 1);
    let idle = node.store.change_token(deadline()).await.unwrap();

    node.store.write_marker(None, marker(1, 1), deadline()).await.unwrap();
    assert_eq!(node.store.change_token(deadline()).await.unwrap(), idle);

    node.accept(node.message("target")).await.unwrap();
    assert_ne!(node.store.change_token(deadline()).await.unwrap(), idle);
    node.stop().await;
}

/// A control state whose local copy may lag.
struct ExpectsMarker {
    known: Mutex<Option<Marker>>,
    newest: Marker,
}

#[async_trait]
impl ControlReader for ExpectsMarker {
    fn cluster(&self) -> Option<Uuid> {
        None
    }

    fn marker(&self) -> Option<Marker> {
        *self.known.lock()
    }

    async fn read(&self, _: Instant) -> Result<State, ReadError> {
        let mut state = State::default();
        state.database.marker = Some(self.newest);
        Ok(state)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_has_not_heard_of_a_lost_marker_hands_out_plain_messages_but_none_of_a_saga() {
    let db = TestDatabase::with_manual_clock().await;
    let clock = Arc::new(ManualClock::default());
    let control = Arc::new(ExpectsMarker { known: Mutex::default(), newest: marker(1, 1) });
    let node =
        Node::start_with_ports(|ports| ports.control = Some(control), &db.url, 1, clock.clone(), |_| {});
    let claim = async || {
        node.claim("target", 10).await.iter().map(|one| (one.message.id, one.retry_count)).collect::<Vec<_>>()
    };

    let origin =
        SagaOrigin { id: SagaId(Uuid::from_u128(1)), step: "pay".parse().unwrap(), phase: SagaPhase::Action };
    let extras = Extras { saga: Some(SagaExtras::new(origin, "{}")), ..Extras::default() };
    let step =
        node.accept(NewMessage { extras: Some(Arc::new(extras)), ..node.message("target") }).await.unwrap();
    let plain = node.accept(node.message("target")).await.unwrap();
    assert_eq!(claim().await, [(plain.id, 0)]);

    node.store.write_marker(None, marker(1, 1), deadline()).await.unwrap();
    advance(&db, &clock, LEASE / 2).await;
    assert_eq!(claim().await, [(step.id, 0)]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn open_connections_refuse_a_database_without_the_newest_marker_until_the_loss_is_recorded() {
    let db = TestDatabase::migrated().await;
    let control = Arc::new(ExpectsMarker { known: Mutex::default(), newest: marker(1, 1) });
    let node = Node::start_with_ports(
        |ports| ports.control = Some(control.clone()),
        &db.url,
        1,
        Arc::new(RealClock),
        |_| {},
    );
    let stored = node.accept(node.message("target")).await.unwrap().id;
    let lost = node.message("target").id;

    *control.known.lock() = Some(marker(1, 1));
    wait_until("the cause is named", || async {
        node.accept(node.message("target")).await.unwrap_err().to_string().contains("lacks writes")
    })
    .await;
    assert!(node.store.cancel(stored, deadline()).await.is_err());

    assert_ne!(node.store.find_marker(marker(1, 1), deadline()).await.unwrap(), MarkerStatus::Present);
    assert_eq!(node.store.missing_messages(&[stored, lost], deadline()).await.unwrap(), [lost]);
    assert!(node.store.write_marker(None, marker(2, 1), deadline()).await.unwrap());
    *control.known.lock() = Some(marker(2, 1));

    wait_until("the database is used again", || async { node.accept(node.message("target")).await.is_ok() })
        .await;
    assert_eq!(
        node.store.cancel(stored, deadline()).await.unwrap(),
        CancelOutcome::Cancelled { may_have_arrived: false }
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_standby_that_lacks_a_marker_or_a_message_gives_an_error_instead_of_a_loss() {
    let server = Server::launch(Kind::PostgresHa).await.unwrap();
    prepare(secrecy::SecretString::from(server.url()), deadline()).await.unwrap();
    server.exec(&["ha", "use-standby"]).await.unwrap();
    let has_tables = "SELECT pg_is_in_recovery() AND to_regclass('markers') IS NOT NULL";
    wait_until("the standby answers", || async { server.sql(has_tables).await.unwrap() == "t" }).await;
    let node = Node::start(&server.url(), 1);

    let marker = node.store.find_marker(marker(1, 1), deadline()).await.unwrap_err();
    let message = node
        .store
        .statuses(&[node.message("target").id], Consistency::Linearizable, deadline())
        .await
        .unwrap_err();

    assert!(marker.to_string().contains("standby"), "{marker}");
    assert!(message.to_string().contains("standby"), "{message}");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_message_is_stored_in_an_old_primary_that_a_pooler_switches_to() {
    let server = Server::launch(Kind::PostgresHa).await.unwrap();
    prepare(secrecy::SecretString::from(server.url()), deadline()).await.unwrap();
    for step in ["stop-standby", "fail-over", "start-old-primary"] {
        server.exec(&["ha", step]).await.unwrap();
    }

    let control = Arc::new(ExpectsMarker { known: Mutex::default(), newest: marker(1, 1) });
    let node = Node::start_with_ports(
        |ports| ports.control = Some(control.clone()),
        &server.url(),
        1,
        Arc::new(RealClock),
        |_| {},
    );
    wait_until("the new primary has the marker", || async {
        node.store.write_marker(None, marker(1, 1), deadline()).await.is_ok()
    })
    .await;
    *control.known.lock() = Some(marker(1, 1));
    node.accept(node.message("target")).await.unwrap();

    let send_until_refused = async { while node.accept(node.message("target")).await.is_ok() {} };
    let switch = async { server.exec(&["ha", "use-old-primary"]).await.unwrap() };
    tokio::join!(send_until_refused, switch);

    assert_eq!(server.sql("SELECT count(*) FROM markers").await.unwrap(), "0", "this is the old primary");
    assert_eq!(server.sql("SELECT count(*) FROM messages").await.unwrap(), "0");

    server.exec(&["ha", "use-standby"]).await.unwrap();
    wait_until("the new primary is used again", || async {
        node.accept(node.message("target")).await.is_ok()
    })
    .await;
    node.stop().await;
}
