//! The tables with the copy of the control state, and the takeover of a database.

use std::collections::HashSet;

use hub_core::control::Marker;
use hub_core::port::{ControlCopyStore, CopySource, CopyUpdate, CopyVersion, EncryptedRecord, MarkerStore};
use hub_storage::postgres::{MarkerOrigin, Takeover, TakeoverError};
use uuid::Uuid;

use super::harness::{Node, TestDatabase, deadline};

const FALL_SILENT: &str = "UPDATE control_copy SET written_at = written_at - interval '10 s'";

fn record(number: u128) -> EncryptedRecord {
    EncryptedRecord { id: Uuid::from_u128(number), bytes: number.to_be_bytes().to_vec() }
}

fn source(cluster: u128) -> CopySource {
    CopySource { cluster: Uuid::from_u128(cluster), generation: 0, term: 3, revision: 40 }
}

/// Adds these records to a copy that has none.
fn update(base: Option<CopyVersion>, added: impl IntoIterator<Item = u128>) -> CopyUpdate {
    let added: Vec<_> = added.into_iter().map(record).collect();
    CopyUpdate {
        base,
        source: source(1),
        has_open_work: false,
        root: record(0),
        record_count: added.len(),
        added,
        removed: Vec::new(),
    }
}

async fn write(node: &Node, update: CopyUpdate) -> Option<CopyVersion> {
    node.store.update_copy(update, deadline()).await.unwrap()
}

async fn start() -> (TestDatabase, Node, Takeover) {
    let db = TestDatabase::migrated().await;
    let (node, takeover) = (Node::start(&db.url, 1), Takeover::new(db.secret()).unwrap());
    (db, node, takeover)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_update_on_an_outdated_base_changes_nothing() {
    let (_db, node, _) = start().await;
    let first = write(&node, update(None, [1, 2])).await;
    let second = write(&node, CopyUpdate { removed: vec![record(1).id], ..update(first, [3]) }).await;
    let other_root = second.map(|version| CopyVersion { root: Uuid::max(), ..version });

    for base in [None, first, other_root] {
        assert_eq!(
            write(&node, CopyUpdate { removed: vec![record(2).id], ..update(base, 4..2_000) }).await,
            None
        );
    }

    assert_eq!(node.store.copy_header(deadline()).await.unwrap().map(|header| header.version), second);
    assert_eq!(
        node.store.copy_record_ids(deadline()).await.unwrap(),
        HashSet::from([2, 3].map(Uuid::from_u128))
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn of_concurrent_updates_on_one_base_only_one_is_written() {
    let (db, node, _) = start().await;

    let mut base = None;
    for round in 1..=5 {
        let writes = (0..4).map(|writer| write(&node, update(base, [round * 10 + writer])));
        let written: Vec<_> = futures::future::join_all(writes).await.into_iter().flatten().collect();
        assert_eq!(written.len(), 1);
        base = Some(written[0]);
    }

    assert_eq!(db.query_i64("SELECT count(*) FROM control_records").await, 5);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_takeover_reads_only_a_copy_that_is_silent_and_complete() {
    let (db, node, takeover) = start().await;
    assert!(matches!(takeover.read(deadline()).await, Err(TakeoverError::NoCopy)));

    write(&node, update(None, 1..=2_500)).await.unwrap();
    assert!(matches!(takeover.read(deadline()).await, Err(TakeoverError::InUse(_))));

    db.sql(FALL_SILENT).await;
    let mut copy = takeover.read(deadline()).await.unwrap();
    copy.records.sort_by_key(|record| record.id);
    assert_eq!((copy.header.source, copy.root), (source(1), record(0)));
    assert_eq!(copy.records, (1..=2_500).map(record).collect::<Vec<_>>());

    db.sql(&format!("DELETE FROM control_records WHERE id = '{}'", record(7).id)).await;
    assert!(matches!(takeover.read(deadline()).await, Err(TakeoverError::Incomplete { found: 2_499, .. })));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_takeover_fails_if_the_old_leader_has_written_since_it_read_the_copy() {
    let (db, node, takeover) = start().await;
    let first = write(&node, update(None, [])).await;
    db.sql(FALL_SILENT).await;
    let copy = takeover.read(deadline()).await.unwrap();

    write(&node, update(first, [1])).await.unwrap();

    assert!(matches!(takeover.claim(&copy, source(2), deadline()).await, Err(TakeoverError::InUse(_))));
    assert_eq!(db.query_i64("SELECT count(*) FROM replaced_clusters").await, 0);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_takeover_that_dies_after_its_claim_can_be_repeated() {
    let (db, node, takeover) = start().await;
    write(&node, update(None, [1])).await.unwrap();
    node.stop().await;

    for cluster in [2, 3] {
        db.sql(FALL_SILENT).await;
        let copy = takeover.read(deadline()).await.unwrap();
        assert_eq!(copy.records, [record(1)]);
        takeover.claim(&copy, source(cluster), deadline()).await.unwrap();
    }

    assert_eq!(db.query_i64("SELECT count(*) FROM replaced_clusters").await, 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_the_copy_of_the_named_cluster_is_discarded() {
    let (db, node, takeover) = start().await;
    write(&node, update(None, [1])).await.unwrap();
    node.stop().await;
    let rows = "SELECT (SELECT count(*) FROM control_copy) + (SELECT count(*) FROM control_records)";

    for (cluster, left) in [(2, 2), (1, 0)] {
        takeover.discard(source(cluster).cluster, deadline()).await.unwrap();
        assert_eq!(db.query_i64(rows).await, left);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_marker_is_from_elsewhere_once_its_table_is_restored() {
    let (db, node, takeover) = start().await;
    let marker = Marker { writer: Uuid::from_u128(5), sequence: 1 };
    assert!(node.store.write_marker(None, marker, deadline()).await.unwrap());
    node.stop().await;
    let origin = async |marker| takeover.provenance(marker, deadline()).await.unwrap().origin;

    assert_eq!(origin(Some(marker)).await, MarkerOrigin::Here);
    assert_eq!(origin(Some(Marker { sequence: 2, ..marker })).await, MarkerOrigin::Elsewhere);
    assert_eq!(origin(None).await, MarkerOrigin::Unknown);

    db.sql("CREATE TABLE dumped AS TABLE markers; DROP TABLE markers; ALTER TABLE dumped RENAME TO markers")
        .await;
    assert_eq!(origin(Some(marker)).await, MarkerOrigin::Elsewhere);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_marker_without_a_location_is_judged_by_the_timeline_in_its_id() {
    let db = TestDatabase::migrated().await;
    let takeover = Takeover::new(db.secret()).unwrap();
    db.sql("ALTER TABLE markers DROP COLUMN location; DROP FUNCTION hub_location").await;
    let system = db.query_i64("SELECT system_identifier & 4294967295 FROM pg_control_system()").await;

    for (timeline_and_version, expected) in [
        ("0001-8000", MarkerOrigin::Here),
        ("0002-8000", MarkerOrigin::Elsewhere),
        ("0001-4000", MarkerOrigin::Unknown),
    ] {
        let writer = format!("{system:08x}-{timeline_and_version}-8000-000000000000");
        db.sql(&format!("INSERT INTO markers VALUES ('{writer}', 1, now())")).await;

        let marker = Marker { writer: writer.parse().unwrap(), sequence: 1 };
        assert_eq!(takeover.provenance(Some(marker), deadline()).await.unwrap().origin, expected);
    }
}
