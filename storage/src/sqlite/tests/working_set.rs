//! Changes wait in memory, and are written in bulk.

use hub_core::delivery::{Claim, SettleOutcome, Settlement};
use hub_core::message::Status;

use super::*;

/// Enough for several writes within one transaction.
const MANY: u64 = 1_300;

fn claim(index: u64) -> Claim {
    let lease_end = Timestamp::from_millis(NOW).plus(Duration::from_secs(30));
    Claim { message: id(index), attempt: 1, owner: NodeId(2), term: 1, lease_end }
}

fn claimed(index: u64) -> Entry<Command> {
    let mut entry = entry(index);
    items(&mut entry).for_each(|item| item.claim = Some(claim(index)));
    entry
}

/// Applies one command; returns its reply.
pub(super) async fn run(machine: &mut SqliteMachine, command: Command) -> Reply {
    run_at(machine, 0, command).await
}

/// Like [`run`], this many milliseconds after [`NOW`].
pub(super) async fn run_at(machine: &mut SqliteMachine, millis: i64, command: Command) -> Reply {
    let mut entry = Entry { now: Timestamp::from_millis(NOW + millis), ..entry(machine.applied().index + 1) };
    entry.commands[0].command = command;
    let mark = mark(entry.index);
    machine.apply(vec![entry], mark).await.unwrap().remove(0).remove(0)
}

async fn insert(machine: &mut SqliteMachine, mut entry: Entry<Command>) {
    run(machine, entry.commands.remove(0).command).await;
}

async fn deliver(machine: &mut SqliteMachine, index: u64) {
    let settlement = Settlement {
        claim: claim(index),
        outcome: SettleOutcome::Delivered,
        attempt: None,
        error: None,
        urgent: false,
    };
    assert_eq!(run(machine, Command::Settle(vec![settlement])).await, Reply::Settled(vec![true]), "{index}");
}

/// Makes every such statement fail.
pub(super) async fn forbid(machine: &SqliteMachine, name: &str, statement: &str) {
    let trigger =
        format!("CREATE TEMP TRIGGER {name} BEFORE {statement} BEGIN SELECT RAISE(ABORT, 'forbidden'); END");
    let mut paused = machine.writer().pause().await.unwrap();
    sqlx::raw_sql(sqlx::AssertSqlSafe(trigger)).execute(paused.connection()).await.unwrap();
}

#[tokio::test]
async fn a_message_that_is_delivered_at_once_is_written_once() {
    let folder = tempfile::tempdir().unwrap();
    let mut machine = open(folder.path()).await.unwrap();
    forbid(&machine, "open", "INSERT ON deliveries").await;
    forbid(&machine, "again", "UPDATE ON messages").await;
    insert(&mut machine, claimed(1)).await;
    deliver(&mut machine, 1).await;
    machine.close().await.unwrap();
    let record = machine.reader().record(id(1)).await.unwrap().unwrap();
    assert_eq!(record.status, Status::Delivered);
}

#[tokio::test]
async fn repeats_and_settlements_find_their_messages_before_and_after_a_write() {
    let folder = tempfile::tempdir().unwrap();
    let mut machine = open(folder.path()).await.unwrap();
    for index in 1..=MANY {
        insert(&mut machine, claimed(index)).await;
        if index % 2 == 0 {
            deliver(&mut machine, index / 2).await;
        } else {
            insert(&mut machine, claimed(index.div_ceil(3))).await;
        }
    }
    // This is the first commit.
    let backlog = machine.reader().backlog(&"target".parse().unwrap()).await.unwrap();
    assert_eq!((backlog.accepted_total, backlog.delivered_total, backlog.depth), (MANY, MANY / 2, MANY / 2));
    assert_eq!(existing_messages(&machine, 1..=MANY).await.unwrap().len() as u64, MANY);
}

#[tokio::test]
async fn a_message_that_was_only_settled_is_known_whole_to_the_next_entry() {
    let folder = tempfile::tempdir().unwrap();
    let mut machine = open(folder.path()).await.unwrap();
    insert(&mut machine, claimed(1)).await;
    machine.close().await.unwrap();
    deliver(&mut machine, 1).await;
    let delivered = hub_core::port::CancelOutcome::Conflict(Status::Delivered);
    assert_eq!(run(&mut machine, Command::Cancel(id(1))).await, Reply::Cancelled(delivered));
}

#[tokio::test]
async fn a_write_that_fails_after_the_replies_ends_the_machine_and_commits_nothing() {
    let folder = tempfile::tempdir().unwrap();
    let mut machine = open(folder.path()).await.unwrap();
    forbid(&machine, "broken", "INSERT ON deliveries").await;
    apply(&mut machine, 1..=MANY).await;
    machine.writer().wait_idle().await.unwrap_err();
    let ended = machine.apply(vec![entry(MANY + 1)], mark(MANY + 1)).await.unwrap_err();
    assert!(format!("{ended:?}").contains("forbidden"), "{ended:?}");
    assert!(machine.close().await.is_err());
    drop(machine);
    let machine = open(folder.path()).await.unwrap();
    assert_eq!(machine.applied(), AppliedMark::default(), "the log has to bring all of them again");
    assert_eq!(existing_messages(&machine, 1..=3).await.unwrap(), []);
}

#[tokio::test]
async fn readers_of_single_messages_see_the_newest_state_and_cause_no_write() {
    let folder = tempfile::tempdir().unwrap();
    let mut machine = open(folder.path()).await.unwrap();
    insert(&mut machine, claimed(1)).await;
    forbid(&machine, "new", "INSERT ON messages").await;
    forbid(&machine, "ended", "UPDATE ON messages").await;
    deliver(&mut machine, 1).await;
    insert(&mut machine, claimed(2)).await;
    let reader = machine.reader();
    let records = futures::future::join_all((1..=3).map(|index| reader.record(id(index)))).await;
    let statuses: Vec<_> = records.into_iter().map(|found| Some(found.unwrap()?.status)).collect();
    assert_eq!(statuses, [Some(Status::Delivered), Some(Status::Delivering), None]);
    assert!(machine.close().await.is_err(), "a write would have failed");
}

#[tokio::test]
async fn reading_an_older_message_commits_nothing() {
    let folder = tempfile::tempdir().unwrap();
    let mut machine = open(folder.path()).await.unwrap();
    apply(&mut machine, 1..=1).await;
    machine.writer().make_visible().await.unwrap();
    apply(&mut machine, 2..=2).await;
    assert_eq!(existing_messages(&machine, 1..=1).await.unwrap().len(), 1);
    drop(machine);
    assert_eq!(open(folder.path()).await.unwrap().applied(), mark(1));
}

#[tokio::test]
async fn readers_that_wait_together_share_one_commit() {
    let folder = tempfile::tempdir().unwrap();
    let mut machine = open(folder.path()).await.unwrap();
    apply(&mut machine, 1..=1).await;
    let writer = machine.writer().clone();
    // The lock is fair: the first reader commits, an entry is applied, and then it is the second reader's
    // turn. The entry's message has an older id, so it is looked up in the database, and waits for the
    // commit.
    let (first, (), second) =
        futures::join!(writer.make_visible(), insert(&mut machine, entry(0)), writer.make_visible());
    first.and(second).unwrap();
    drop((writer, machine));
    assert_eq!(open(folder.path()).await.unwrap().applied(), mark(1), "the second reader has committed, too");
}

#[tokio::test]
async fn entries_are_applied_while_a_commit_waits_and_readers_miss_none_of_its_messages() {
    let folder = tempfile::tempdir().unwrap();
    let mut machine = open(folder.path()).await.unwrap();
    let options = crate::sqlite::database::options(&folder.path().join("messages-0.db"));
    let mut blocker = sqlx::ConnectOptions::connect(&options).await.unwrap();
    sqlx::query("BEGIN IMMEDIATE").execute(&mut blocker).await.unwrap();
    insert(&mut machine, claimed(1)).await;
    deliver(&mut machine, 1).await;
    let now = Timestamp::from_millis(NOW).plus(MAX_TRANSACTION_AGE);
    machine.apply(vec![Entry { now, ..entry(3) }], mark(3)).await.unwrap();
    insert(&mut machine, claimed(4)).await;
    deliver(&mut machine, 4).await;

    let reader = machine.reader();
    let mut reading = Box::pin(reader.record(id(1)));
    let early = tokio::time::timeout(Duration::from_millis(100), &mut reading).await;
    assert!(early.is_err(), "the message has left the set, and is not committed: {early:?}");
    sqlx::query("ROLLBACK").execute(&mut blocker).await.unwrap();
    assert_eq!(reading.await.unwrap().unwrap().status, Status::Delivered);

    drop((reader, machine));
    let machine = open(folder.path()).await.unwrap();
    assert_eq!(machine.applied(), mark(3), "the commit has nothing of the later entries");
    assert_eq!(existing_messages(&machine, 1..=4).await.unwrap().len(), 2);
}

#[tokio::test]
async fn entries_are_applied_while_a_checkpoint_waits_for_its_commit() {
    let folder = tempfile::tempdir().unwrap();
    let mut machine = open(folder.path()).await.unwrap();
    let options = crate::sqlite::database::options(&folder.path().join("messages-0.db"));
    let mut blocker = sqlx::ConnectOptions::connect(&options).await.unwrap();
    sqlx::query("BEGIN IMMEDIATE").execute(&mut blocker).await.unwrap();
    insert(&mut machine, claimed(1)).await;

    let mut checkpoint = machine.begin_checkpoint().await.unwrap();
    let early = tokio::time::timeout(Duration::from_millis(100), &mut checkpoint).await;
    assert!(early.is_err(), "its commit waits for the other connection");
    insert(&mut machine, claimed(2)).await;

    sqlx::query("ROLLBACK").execute(&mut blocker).await.unwrap();
    assert_eq!(checkpoint.await.unwrap(), Some(mark(1)));
}

#[tokio::test]
async fn many_messages_in_flight_are_written_in_slices_and_committed_together() {
    let folder = tempfile::tempdir().unwrap();
    let mut machine = open(folder.path()).await.unwrap();
    let options = crate::sqlite::database::options(&folder.path().join("messages-0.db"));
    let mut other = sqlx::ConnectOptions::connect(&options).await.unwrap();
    for index in 1..=MANY {
        insert(&mut machine, claimed(index)).await;
    }

    let due = MAX_TRANSACTION_AGE.as_millis() as i64;
    let mut committed = Vec::new();
    for _ in 0..3 {
        run_at(&mut machine, due, Command::Settle(Vec::new())).await;
        machine.writer().wait_idle().await.unwrap();
        let count = sqlx::query_scalar::<_, u64>("SELECT count(*) FROM messages");
        committed.push(count.fetch_one(&mut other).await.unwrap());
    }

    assert_eq!(committed, [0, 0, MANY]);
}
