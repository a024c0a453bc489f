//! Idempotency keys in the log and its generations.

use std::ops::RangeInclusive;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use hub_core::history::DEFAULT_KEY_RETENTION as RETENTION;
use hub_core::id::NodeId;
use hub_core::message::{Fingerprint, IdempotencyKey, NewMessage};
use hub_core::port::{KeyUse, StateMachine};
use hub_core::time::Timestamp;

use super::{close, count, execute, export, id, insert, message, run_at, upgrade};
use crate::sqlite::command::Sweep;
use crate::sqlite::{CacheLimits, Command, Export, Feed, Options, Reply, SqliteMachine};
use crate::suite::TestSlots;

const START: Duration = Duration::ZERO;
const HOUR: Duration = Duration::from_secs(3_600);

/// A machine that seals ten keys at a time.
async fn open(folder: &Path) -> SqliteMachine {
    let feed = Feed::new(NodeId(1), Arc::<TestSlots>::default());
    let cache = CacheLimits { unsealed_keys: 10, ..CacheLimits::default() };
    Options { folder: folder.to_owned(), readers: 1 }.open_with_cache(feed, cache).await.unwrap()
}

fn key(number: u64) -> IdempotencyKey {
    IdempotencyKey {
        caller: "sender".into(),
        key: format!("key {number}"),
        fingerprint: Fingerprint([3; 16]),
    }
}

/// Sends each key with a new message in an entry of its own. Returns those that were known.
async fn send(machine: &mut SqliteMachine, at: Duration, keys: RangeInclusive<u64>) -> Vec<u64> {
    let mut known = Vec::new();
    for number in keys {
        let keyed = NewMessage { idempotency: Some(key(number)), ..message(machine.applied().index + 1) };
        let replies = run_at(machine, at, [insert([keyed])]).await;

        let [Reply::Inserted(results)] = replies.as_slice() else { panic!("{replies:?}") };
        known.extend(results[0].as_ref().unwrap().replayed.then_some(number));
    }
    known
}

async fn assert_known(machine: &mut SqliteMachine, at: Duration, keys: RangeInclusive<u64>) {
    assert_eq!(send(machine, at, keys.clone()).await, Vec::from_iter(keys));
}

async fn sweep(machine: &mut SqliteMachine, at: Duration, limit: u32) {
    let sweep = Sweep { retention: RETENTION, limit, unregistered: Vec::new(), marks_unreleased: true };
    run_at(machine, at, [Command::Sweep(sweep)]).await;
}

/// A machine with keys 1 to 5 in the old table, 6 to 35 in three generations, and 36 to 40 in none.
async fn filled(folder: &Path) -> SqliteMachine {
    let mut machine = open(folder).await;
    assert_eq!(send(&mut machine, START, 1..=5).await, [0; 0]);
    upgrade(&mut machine).await;
    assert_eq!(send(&mut machine, START, 6..=20).await, [0; 0]);
    assert_eq!(send(&mut machine, HOUR, 21..=40).await, [0; 0]);

    assert_eq!(sizes(&machine).await, [5, 35, 3, 3]);
    machine
}

async fn sizes(machine: &SqliteMachine) -> Vec<i64> {
    let mut sizes = Vec::new();
    for table in ["idempotency", "idempotency_log", "idempotency_generations", "idempotency_buckets"] {
        sizes.push(count(machine, table).await);
    }
    sizes
}

#[tokio::test]
async fn old_sealed_and_new_keys_are_known_after_a_restart_a_compaction_and_a_snapshot() {
    let (folder, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let mut machine = filled(folder.path()).await;
    assert_known(&mut machine, HOUR, 1..=40).await;

    close(machine).await;
    let mut machine = open(folder.path()).await;
    assert_known(&mut machine, HOUR, 1..=40).await;

    // Only the live database seals these.
    let copy = machine.compactor().copy().await.unwrap();
    assert_eq!(send(&mut machine, HOUR, 41..=60).await, [0; 0]);
    copy.install().await.unwrap();
    assert_eq!(sizes(&machine).await, [5, 55, 3, 3]);
    assert_known(&mut machine, HOUR, 1..=60).await;

    let mut follower = open(&other.path().join("db")).await;
    follower.install(export(machine.snapshot(), other.path()).await).await.unwrap();
    assert_known(&mut follower, HOUR, 1..=60).await;
}

#[tokio::test]
async fn a_crash_after_a_seal_leaves_its_keys_to_the_log_of_entries() {
    let folder = tempfile::tempdir().unwrap();
    let mut machine = filled(folder.path()).await;
    let committed = machine.applied();
    send(&mut machine, HOUR, 41..=50).await;
    machine.writer().wait_idle().await.unwrap();
    drop(machine);

    let mut machine = open(folder.path()).await;
    assert_eq!((machine.applied(), sizes(&machine).await), (committed, vec![5, 35, 3, 3]));
    assert_eq!(send(&mut machine, HOUR, 1..=50).await, Vec::from_iter(1..=40));
}

#[tokio::test]
async fn each_key_expires_at_its_own_time_and_a_generation_with_its_last_key() {
    let folder = tempfile::tempdir().unwrap();
    let mut machine = filled(folder.path()).await;

    sweep(&mut machine, RETENTION - Duration::from_millis(1), 100).await;
    assert_eq!(sizes(&machine).await, [5, 35, 3, 3]);
    sweep(&mut machine, RETENTION, 7).await;
    assert_eq!(sizes(&machine).await, [0, 33, 3, 3]);
    sweep(&mut machine, RETENTION, 100).await;
    assert_eq!(sizes(&machine).await, [0, 20, 2, 2]);
    assert_eq!(send(&mut machine, RETENTION, 20..=21).await, [21]);

    sweep(&mut machine, RETENTION * 2, 100).await;
    assert_eq!(sizes(&machine).await, [0, 0, 0, 0]);
}

#[tokio::test]
async fn an_expired_key_that_is_used_again_has_one_row_and_leads_to_its_new_message() {
    let folder = tempfile::tempdir().unwrap();
    let mut machine = filled(folder.path()).await;
    let later = RETENTION + HOUR;

    let first = machine.applied().index + 1;
    assert_eq!(send(&mut machine, later, 1..=40).await, [0; 0]);
    assert_eq!(sizes(&machine).await[..2], [0, 40]);

    for number in 1..=40 {
        let repeat = NewMessage { idempotency: Some(key(number)), ..message(1_000 + number) };
        let replies = run_at(&mut machine, later, [insert([repeat])]).await;
        let [Reply::Inserted(results)] = replies.as_slice() else { panic!("{replies:?}") };
        assert_eq!(results[0].as_ref().unwrap().id, id(first + number - 1));
    }
}

#[tokio::test]
async fn damage_to_a_filter_a_bucket_or_one_copy_of_a_time_changes_no_result() {
    for damage in [
        "UPDATE idempotency_generations SET filter = zeroblob(length(filter))",
        "UPDATE idempotency_generations SET filter = x''",
        "UPDATE idempotency_generations SET last_seq = last_seq + 12 WHERE first_seq = 16",
        "UPDATE idempotency_generations SET first_seq = first_seq + 1",
        "UPDATE idempotency_generations SET bucket_count = -1",
        "DELETE FROM idempotency_generations WHERE first_seq = 16",
        "UPDATE idempotency_buckets SET entries = zeroblob(length(entries))",
        "UPDATE idempotency_buckets SET first_seq = first_seq + 100",
        "UPDATE idempotency_log SET stored_at = 0",
        "UPDATE idempotency_log SET stored_at = 1 << 50",
        "UPDATE idempotency_log SET twin = x'00'",
    ] {
        let folder = tempfile::tempdir().unwrap();
        let machine = filled(folder.path()).await;
        execute(&machine, damage).await;
        assert_ne!(count(&machine, "(SELECT 1 WHERE changes() > 0)").await, 0, "{damage}");
        close(machine).await;

        let mut machine = open(folder.path()).await;
        assert_eq!(send(&mut machine, HOUR, 1..=41).await, Vec::from_iter(1..=40), "{damage}");
        sweep(&mut machine, RETENTION, 100).await;
        assert_eq!(sizes(&machine).await[..2], [0, 21], "{damage}");
    }
}

#[tokio::test]
async fn a_key_that_is_no_longer_text_does_not_keep_the_node_from_starting() {
    let folder = tempfile::tempdir().unwrap();
    let machine = filled(folder.path()).await;
    execute(&machine, "UPDATE idempotency_log SET key = CAST(x'ff' AS TEXT) WHERE key = 'key 40'").await;
    close(machine).await;

    assert_known(&mut open(folder.path()).await, HOUR, 1..=39).await;
}

#[tokio::test]
async fn a_new_key_reads_nothing_once_the_old_table_is_empty() {
    let folder = tempfile::tempdir().unwrap();
    let mut machine = filled(folder.path()).await;
    sweep(&mut machine, RETENTION, 5).await;

    // Any lookup would now fail.
    execute(&machine, "DROP TABLE idempotency; DROP TABLE idempotency_buckets").await;
    assert_eq!(send(&mut machine, RETENTION, 41..=44).await, [0; 0]);
}

#[tokio::test]
async fn a_dry_run_finds_keys_in_every_place() {
    let folder = tempfile::tempdir().unwrap();
    let mut machine = filled(folder.path()).await;
    send(&mut machine, HOUR, 41..=41).await;

    let keys = [1, 6, 40, 41, 42].map(key);
    let found = machine.reader().repeats(&keys, Timestamp::EPOCH).await.unwrap();
    assert_eq!(
        found,
        [KeyUse::SameBody, KeyUse::SameBody, KeyUse::SameBody, KeyUse::SameBody, KeyUse::Unused]
    );
}

#[tokio::test]
async fn an_export_reads_each_key_once_from_any_position() {
    let folder = tempfile::tempdir().unwrap();
    let mut machine = open(folder.path()).await;
    let keyed = |number| NewMessage { idempotency: Some(key(number)), ..message(number) };
    let upgrade = Command::ExtendLeases(Duration::ZERO);
    run_at(
        &mut machine,
        START,
        [insert((1..=2_100).map(keyed)), upgrade, insert((2_101..=4_200).map(keyed))],
    )
    .await;
    close(machine).await;

    let mut export = Export::open(folder.path()).await.unwrap();
    assert_eq!(export.totals().keys, 4_200);
    let mut read_from = async |position| {
        let mut all = Vec::new();
        let mut batch = export.keys_from(position).await.unwrap();
        while !batch.is_empty() {
            all.extend(batch.into_iter().map(|stored| stored.message));
            batch = export.next_keys().await.unwrap();
        }
        all
    };

    let mut all = read_from(0).await;
    for position in [1, 2_099, 2_100, 2_101, 4_200] {
        assert_eq!(read_from(position).await, all[position as usize..], "{position}");
    }
    all.sort();
    assert_eq!(all, Vec::from_iter((1..=4_200).map(|number| id(number).0)));
}
