//! Runs every case of the conformance suite.

use std::sync::Arc;

use futures::{StreamExt, stream};
use hub_core::port::Clock;
use hub_storage::suite::{self, BACKLOG, ManualClock, Stage, make_partitions, turn_hands};

use super::base::{Base, Node};

async fn on_fresh_stage(number: usize, tables: &Base, case: &suite::Case) {
    let base = tables.copy(number).await;
    let clock = Arc::new(ManualClock::default());
    let node = Node::start_with(&base.url, 1, clock.clone(), |options| options.backlog = BACKLOG.into());
    let store = Arc::new(node.store.clone());
    let stage = Stage {
        store: store.clone(),
        transactions: store.clone(),
        audit: store.clone(),
        queue: store,
        clock: clock.clone(),
        slots: node.slots.clone(),
        moved: Some(turn_hands(base.connect().await)),
        has_broker: false,
    };
    assert_eq!(clock.now().as_millis(), 1_800_000_000_000, "where the database's clock stands");
    let verdict = (case.run)(&stage).await;
    drop(stage);
    node.end().await;
    if let Err(failure) = verdict {
        panic!("{}: {failure}", case.name);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn postgres_passes_every_case() {
    let tables = Base::with_hands().await;
    let cases = suite::cases();
    make_partitions(tables.connect().await).await.unwrap();
    let runs = cases.iter().enumerate().map(|(number, case)| on_fresh_stage(number, &tables, case));
    stream::iter(runs).buffer_unordered(suite::AT_A_TIME).collect::<()>().await;
    println!("{} cases of the message store on PostgreSQL", cases.len());
}
