//! Runs every case of the conformance suite.

use std::sync::Arc;

use futures::{StreamExt, stream};
use hub_core::port::Clock;
use hub_storage::postgres::prepare;
use hub_storage::suite::{self, BACKLOG, Harness, ManualClock, database_clock_hook, make_partitions};
use hub_test_servers::{Kind, Server};

use super::harness::{Node, TestDatabase, deadline};
use super::old_snapshot::hold_snapshot;

#[derive(Clone, Copy)]
enum Vacuum {
    Free,
    HeldBack,
}

async fn run_case(number: usize, tables: &TestDatabase, case: &suite::Case, vacuum: Vacuum) {
    let db = tables.clone_schema(number).await;
    let clock = Arc::new(ManualClock::default());
    let node = Node::start_with(&db.url, 1, clock.clone(), |options| {
        options.backlog = BACKLOG.into();
        options.scheduled_limit = hub_storage::suite::scheduled_limit();
    });
    let _holder = match vacuum {
        Vacuum::Free => None,
        Vacuum::HeldBack => Some(hold_snapshot(&db, &[&node]).await),
    };
    let store = Arc::new(node.store.clone());
    let harness = Harness {
        store: store.clone(),
        transactions: store.clone(),
        backfills: store.clone(),
        audit: store.clone(),
        consumers: store.clone(),
        queue: store,
        clock: clock.clone(),
        slots: node.slots.clone(),
        clock_hook: Some(database_clock_hook(db.connect().await)),
        has_broker: false,
    };
    assert_eq!(clock.now().as_millis(), 1_800_000_000_000, "where the database's clock stands");
    let outcome = (case.run)(&harness).await;
    drop(harness);
    node.stop().await;
    if let Err(failure) = outcome {
        panic!("{}: {failure}", case.name);
    }
}

async fn run_all_cases(tables: TestDatabase, vacuum: Vacuum) {
    let cases = suite::cases();
    make_partitions(tables.connect().await).await.unwrap();
    let runs = cases.iter().enumerate().map(|(number, case)| run_case(number, &tables, case, vacuum));
    stream::iter(runs).buffer_unordered(suite::MAX_CONCURRENT_CASES).collect::<()>().await;
    println!("{} cases of the message store on PostgreSQL", cases.len());
}

mod extended {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn postgres_passes_every_case() {
        run_all_cases(TestDatabase::with_manual_clock().await, Vacuum::Free).await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn postgres_passes_every_case_behind_an_old_snapshot() {
        run_all_cases(TestDatabase::with_manual_clock().await, Vacuum::HeldBack).await;
    }
}

mod exclusive {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn postgres_passes_every_case_behind_pgbouncer_with_serializable_as_the_default() {
        let server = Server::launch_with(
            Kind::PostgresHa,
            &["-c", "default_transaction_isolation=serializable", "-c", "fsync=off"],
        )
        .await
        .unwrap();
        server.exec(&["ha", "stop-standby"]).await.unwrap();
        // A database cannot be cloned while the pooler keeps a connection to it.
        server.exec(&["ha", "pooler", "server_idle_timeout=1"]).await.unwrap();

        let tables = TestDatabase { url: server.url() };
        prepare(tables.secret(), deadline()).await.unwrap();
        tables.sql(suite::INSTALL_MANUAL_CLOCK).await;
        run_all_cases(tables, Vacuum::Free).await;
    }
}
