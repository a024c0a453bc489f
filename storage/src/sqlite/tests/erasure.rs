//! Erased content leaves the files with a compaction, and no repair brings it back.

use std::ops::RangeInclusive;
use std::path::Path;

use hub_core::message::NewMessage;
use hub_core::port::{Erasure, StateMachine};
use hub_core::time::Timestamp;

use super::{
    NOW, apply, close, existing_messages, export, file_names, id, insert, mark, message, open, run,
    snapshot_at,
};
use crate::sqlite::{Command, SqliteMachine};

/// Cancels and erases messages, in two entries.
async fn erase(machine: &mut SqliteMachine, indexes: RangeInclusive<u64>) {
    erase_with(machine, indexes, true).await;
}

async fn erase_with(machine: &mut SqliteMachine, indexes: RangeInclusive<u64>, removes_ordering_keys: bool) {
    run(machine, indexes.clone().map(|index| Command::Cancel(id(index)))).await;
    let erasure = Erasure {
        messages: indexes.map(id).collect(),
        saga: None,
        at: Timestamp::from_millis(NOW),
        removes_ordering_keys,
    };
    run(machine, [Command::Erase(erasure)]).await;
}

/// Those of the messages whose content is in any file.
fn contents_on_disk(folder: &Path, indexes: RangeInclusive<u64>) -> Vec<u64> {
    let bytes = super::all_bytes(folder);
    let text = String::from_utf8_lossy(&bytes);
    indexes.filter(|index| text.contains(&format!("{{\"number\":{index},"))).collect()
}

/// A machine with 300 messages on disk, of which the first 100 are erased.
async fn with_erasures(folder: &Path) -> SqliteMachine {
    let mut machine = open(folder).await.unwrap();
    apply(&mut machine, 1..=300).await;
    machine.checkpoint().await.unwrap();
    erase(&mut machine, 1..=100).await;
    machine
}

#[tokio::test]
async fn a_compaction_removes_erased_content_from_all_files_and_keeps_what_is_applied_meanwhile() {
    let folder = tempfile::tempdir().unwrap();
    close(with_erasures(folder.path()).await).await;
    assert_ne!(contents_on_disk(folder.path(), 1..=100), [0; 0], "the erasure alone has left nothing");

    let mut machine = open(folder.path()).await.unwrap();
    let compactor = machine.compactor();
    assert_eq!(compactor.erased_since().await, Some(Timestamp::from_millis(NOW)));
    let load = async {
        for index in 303..=400 {
            apply(&mut machine, index..=index).await;
            tokio::task::yield_now().await;
        }
    };
    let (copy, ()) = tokio::join!(compactor.copy(), load);
    apply(&mut machine, 401..=410).await;
    let expected = existing_messages(&machine, 1..=500).await.unwrap();
    copy.unwrap().install().await.unwrap();

    assert_eq!(compactor.erased_since().await, None);
    assert_eq!(existing_messages(&machine, 1..=500).await.unwrap(), expected);
    apply(&mut machine, 411..=420).await;
    assert_eq!(contents_on_disk(folder.path(), 1..=101), [101]);
    drop(compactor);
    close(machine).await;

    let machine = open(folder.path()).await.unwrap();
    let backlog = machine.reader().backlog(&"target".parse().unwrap()).await.unwrap();
    assert_eq!((machine.applied(), backlog.depth), (mark(420), 200 + 118));
    assert_eq!(machine.compactor().erased_since().await, None);
}

#[tokio::test]
async fn an_erasure_during_a_compaction_needs_another_one() {
    let folder = tempfile::tempdir().unwrap();
    let mut machine = with_erasures(folder.path()).await;
    let compactor = machine.compactor();

    let copy = compactor.copy().await.unwrap();
    erase(&mut machine, 101..=200).await;
    copy.install().await.unwrap();
    assert!(compactor.erased_since().await.is_some());

    compactor.copy().await.unwrap().install().await.unwrap();
    assert_eq!(compactor.erased_since().await, None);
    assert_eq!(contents_on_disk(folder.path(), 1..=201), [201]);
}

#[tokio::test]
async fn a_compaction_that_is_cut_off_leaves_the_old_database_and_is_still_due() {
    let folder = tempfile::tempdir().unwrap();
    let crashed = tempfile::tempdir().unwrap();
    let machine = with_erasures(folder.path()).await;

    let copy = machine.compactor().copy().await.unwrap();
    assert_eq!(file_names(folder.path()), ["current", "messages-0.db", "messages-302.db"]);
    for file in std::fs::read_dir(folder.path()).unwrap().map(Result::unwrap) {
        std::fs::copy(file.path(), crashed.path().join(file.file_name())).unwrap();
    }
    drop(copy);
    assert_eq!(file_names(folder.path()), ["current", "messages-0.db"]);

    let restarted = open(crashed.path()).await.unwrap();
    assert_eq!(file_names(crashed.path()), ["current", "messages-0.db"]);
    assert_eq!(restarted.applied(), mark(302));
    assert!(restarted.compactor().erased_since().await.is_some());
}

#[tokio::test]
async fn a_compaction_never_replaces_a_snapshot_that_came_meanwhile() {
    let (folder, transfer) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let mut machine = with_erasures(folder.path()).await;

    let copy = machine.compactor().copy().await.unwrap();
    machine.install(snapshot_at(400, transfer.path()).await).await.unwrap();
    assert!(copy.install().await.is_err());

    apply(&mut machine, 401..=401).await;
    assert_eq!(existing_messages(&machine, 1..=500).await.unwrap().len(), 401);
    assert_eq!(file_names(folder.path()), ["current", "messages-400.db"]);
}

#[tokio::test]
async fn a_snapshot_needs_a_compaction_only_if_its_source_did() {
    let [source, transfer, target] = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let leader = with_erasures(source.path()).await;
    let mut follower = open(target.path()).await.unwrap();

    follower.install(export(leader.snapshot(), transfer.path()).await).await.unwrap();
    assert!(follower.compactor().erased_since().await.is_some());

    leader.compactor().copy().await.unwrap().install().await.unwrap();
    follower.install(export(leader.snapshot(), transfer.path()).await).await.unwrap();
    assert_eq!(follower.compactor().erased_since().await, None);
}

#[tokio::test]
async fn a_repair_from_a_node_that_lags_does_not_undo_an_erasure() {
    repair_after_erasure(true).await;
}

#[tokio::test]
async fn a_repair_keeps_the_ordering_key_that_an_erasure_of_0_6_has_left() {
    repair_after_erasure(false).await;
}

async fn repair_after_erasure(removes_ordering_keys: bool) {
    let folder = tempfile::tempdir().unwrap();
    let mut machine = open(folder.path()).await.unwrap();
    let keyed = |index| NewMessage { ordering_key: Some("account-42".into()), ..message(index) };
    run(&mut machine, [insert([keyed(1), keyed(2)])]).await;
    let reader = machine.reader();
    let replicas =
        [reader.record(id(1)).await.unwrap().unwrap(), reader.record(id(2)).await.unwrap().unwrap()];
    let damage = async |machine: &SqliteMachine, index: u64| {
        let flip = sqlx::query("UPDATE messages SET message_type = 'flipped' WHERE id = ?");
        let flip = flip.bind(id(index).0.as_bytes().to_vec());
        flip.execute(machine.writer().pause().await.unwrap().connection()).await.unwrap();
    };

    // One is damaged before its erasure, and one after.
    damage(&machine, 1).await;
    erase_with(&mut machine, 1..=2, removes_ordering_keys).await;
    damage(&machine, 2).await;

    for mut replica in replicas {
        assert!(reader.record(replica.message.id).await.is_err(), "the damage is hidden");
        reader.replace(&replica).await.unwrap();

        replica.erase(Timestamp::from_millis(NOW), removes_ordering_keys);
        assert_eq!(replica.message.ordering_key.is_none(), removes_ordering_keys);
        assert_eq!(reader.record(replica.message.id).await.unwrap().unwrap().message, replica.message);
    }
}
