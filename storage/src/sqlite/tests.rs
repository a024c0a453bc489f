//! Crashes and copies: the data on disk is either intact, or reported as damaged.

mod compression;
mod correlation;
mod damage;
mod erasure;
mod history;
mod idempotency;
mod scan;
mod successors;
mod working_set;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use hub_core::backlog::BacklogLimits;
use hub_core::id::{MessageId, NodeId, RequestId, ServiceName};
use hub_core::message::{Message, NewMessage};
use hub_core::port::{
    AppliedMark, Entry, FreeSlots, PendingSnapshot, QueueSignal, SnapshotFile, SnapshotReader, StateMachine,
    StateMachineError, Submitted,
};
use hub_core::time::Timestamp;
use uuid::Uuid;

use super::command::{ClaimDue, Command, Insert, Item, Reply};
use super::error::DbError;
use super::folder::DatabaseFolder;
use super::writer::MAX_TRANSACTION_AGE;
use super::{Feed, Options, SqliteMachine, snapshot};
use crate::suite::{TestSlots, plain_message};

const NOW: i64 = 1_800_000_000_000;

fn mark(index: u64) -> AppliedMark {
    AppliedMark { index, opaque: vec![7; 40].into() }
}

fn id(index: u64) -> MessageId {
    MessageId(Uuid::from_u128((0x0190_0000_0000_7000_8000_u128 << 48) | u128::from(index)))
}

fn entry(index: u64) -> Entry<Command> {
    let now = Timestamp::from_millis(NOW);
    let plain = plain_message(id(index), "sender".parse().unwrap(), "target".parse().unwrap(), now);
    let content = format!("{{\"number\":{index},\"text\":\"{}\"}}", "abc".repeat(60)).into();
    let message = NewMessage { content, ..plain };
    let items = vec![Item::from(message)];
    let command = Command::Insert(Insert::new(items, false, BacklogLimits::NONE));
    let request = RequestId(Uuid::from_u128(u128::from(index)));
    Entry { index, term: 1, now, commands: vec![Submitted { request, command }] }
}

fn items(entry: &mut Entry<Command>) -> impl Iterator<Item = &mut Item> {
    entry.commands.iter_mut().flat_map(|submitted| match &mut submitted.command {
        Command::Insert(insert) => insert.items.iter_mut(),
        _ => [].iter_mut(),
    })
}

async fn open(folder: &Path) -> Result<SqliteMachine, DbError> {
    let feed = Feed::new(NodeId(1), Arc::<TestSlots>::default());
    Options { folder: folder.to_owned(), readers: 1 }.open(feed).await
}

/// Ends a machine in an orderly way.
async fn close(mut machine: SqliteMachine) {
    machine.close().await.unwrap();
}

async fn apply(machine: &mut SqliteMachine, indexes: std::ops::RangeInclusive<u64>) {
    let last = *indexes.end();
    machine.apply(indexes.map(entry).collect(), mark(last)).await.unwrap();
}

/// Applies the commands as the next entry.
async fn run(machine: &mut SqliteMachine, commands: impl IntoIterator<Item = Command>) -> Vec<Reply> {
    run_at(machine, Duration::ZERO, commands).await
}

/// The same, this long after [`NOW`].
async fn run_at(
    machine: &mut SqliteMachine,
    later: Duration,
    commands: impl IntoIterator<Item = Command>,
) -> Vec<Reply> {
    let index = machine.applied().index + 1;
    let submit = |command| Submitted { request: RequestId(Uuid::from_u128(index.into())), command };
    let commands = commands.into_iter().map(submit).collect();

    let entry = Entry { index, term: 1, now: Timestamp::from_millis(NOW).plus(later), commands };
    machine.apply(vec![entry], mark(index)).await.unwrap().remove(0)
}

/// The first entry of a leader after the upgrade to 0.4.
async fn upgrade(machine: &mut SqliteMachine) {
    run(machine, [Command::ExtendLeases(Duration::ZERO)]).await;
}

fn message(index: u64) -> NewMessage {
    plain_message(
        id(index),
        "sender".parse().unwrap(),
        "target".parse().unwrap(),
        Timestamp::from_millis(NOW),
    )
}

fn insert(messages: impl IntoIterator<Item = NewMessage>) -> Command {
    Command::Insert(Insert::new(messages.into_iter().map(Item::from).collect(), false, BacklogLimits::NONE))
}

/// Runs SQL on the database of a running machine.
async fn execute(machine: &SqliteMachine, text: &str) {
    let mut paused = machine.writer().pause().await.unwrap();
    sqlx::raw_sql(sqlx::AssertSqlSafe(text.to_owned())).execute(paused.connection()).await.unwrap();
}

async fn count(machine: &SqliteMachine, table: &str) -> i64 {
    let mut paused = machine.writer().pause().await.unwrap();
    let query = sqlx::AssertSqlSafe(format!("SELECT count(*) FROM {table}"));
    sqlx::query_scalar(query).fetch_one(paused.connection()).await.unwrap()
}

/// The messages with these indexes, as far as they exist.
async fn existing_messages(
    machine: &SqliteMachine,
    indexes: std::ops::RangeInclusive<u64>,
) -> Result<Vec<Message>, DbError> {
    let mut messages = Vec::new();
    for index in indexes {
        messages.extend(machine.reader().record(id(index)).await?.map(|record| record.message));
    }
    Ok(messages)
}

/// The contents of all files in a folder.
fn all_bytes(folder: &Path) -> Vec<u8> {
    let files = std::fs::read_dir(folder).unwrap();
    // The last connection to close deletes the write-ahead log.
    files.filter_map(|file| std::fs::read(file.unwrap().path()).ok()).flatten().collect()
}

fn file_names(folder: &Path) -> Vec<String> {
    let entries = std::fs::read_dir(folder).unwrap();
    let mut names: Vec<_> = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
    names.retain(|name| !name.ends_with("-wal") && !name.ends_with("-shm"));
    names.sort();
    names
}

/// A copy of a machine with `index` entries applied.
async fn snapshot_at(index: u64, dir: &Path) -> SnapshotFile {
    let source = tempfile::tempdir().unwrap();
    let mut machine = open(source.path()).await.unwrap();
    apply(&mut machine, 1..=index).await;
    export(machine.snapshot(), dir).await
}

async fn export(snapshot: PendingSnapshot, dir: &Path) -> SnapshotFile {
    save(&*snapshot.await.unwrap(), dir)
}

fn save(snapshot: &dyn SnapshotReader, dir: &Path) -> SnapshotFile {
    let bytes = snapshot.read_chunk(0, usize::MAX).unwrap();
    let path = dir.join("snapshot");
    std::fs::write(&path, &bytes).unwrap();
    SnapshotFile {
        path,
        mark: snapshot.mark().clone(),
        bytes: snapshot.size(),
        crc32c: crc32c::crc32c(&bytes),
    }
}

#[tokio::test]
async fn applied_entries_survive_a_restart_and_are_not_applied_twice() {
    let folder = tempfile::tempdir().unwrap();
    let mut machine = open(folder.path()).await.unwrap();
    assert_eq!(machine.applied(), AppliedMark::default());
    apply(&mut machine, 1..=5).await;
    close(machine).await;
    let mut machine = open(folder.path()).await.unwrap();
    assert_eq!(machine.applied(), mark(5));
    assert_eq!(machine.reader().clock().await, Timestamp::from_millis(NOW));
    // Entries 4 and 5 come again, and are recognised by the ids of their messages.
    apply(&mut machine, 4..=9).await;
    assert_eq!(existing_messages(&machine, 1..=20).await.unwrap().len(), 9);
    let target = "target".parse().unwrap();
    assert_eq!(machine.reader().backlog(&target).await.unwrap().accepted_total, 9);
}

#[tokio::test]
async fn entries_are_committed_together_and_a_crash_leaves_them_to_the_log() {
    let folder = tempfile::tempdir().unwrap();
    let mut machine = open(folder.path()).await.unwrap();
    apply(&mut machine, 1..=3).await;
    let target = "target".parse().unwrap();
    assert_eq!(
        machine.reader().backlog(&target).await.unwrap().depth,
        3,
        "a reader sees everything that was applied"
    );
    apply(&mut machine, 4..=6).await;
    assert_eq!(
        existing_messages(&machine, 1..=9).await.unwrap().len(),
        6,
        "the writer reads single messages"
    );
    apply(&mut machine, 7..=9).await;
    // A crash: nothing was committed since.
    drop(machine);
    let mut machine = open(folder.path()).await.unwrap();
    assert_eq!(machine.applied(), mark(3));
    apply(&mut machine, 4..=9).await;
    assert_eq!(existing_messages(&machine, 1..=9).await.unwrap().len(), 9);
    let later = |index| Entry { now: Timestamp::from_millis(NOW).plus(MAX_TRANSACTION_AGE), ..entry(index) };
    apply(&mut machine, 10..=10).await;
    machine.apply(vec![later(11)], mark(11)).await.unwrap();
    machine.writer().wait_idle().await.unwrap();
    drop(machine);
    assert_eq!(open(folder.path()).await.unwrap().applied(), mark(11), "it was due");
}

#[tokio::test]
async fn messages_share_the_pages_that_they_change() {
    const MESSAGES: u64 = 900;
    let folder = tempfile::tempdir().unwrap();
    let mut machine = open(folder.path()).await.unwrap();
    let written = || std::fs::metadata(folder.path().join("messages-0.db-wal")).unwrap().len();
    let before = written();
    // 200 in a second.
    for index in 1..=MESSAGES {
        let now = Timestamp::from_millis(NOW).plus(Duration::from_millis(5 * index));
        machine.apply(vec![Entry { now, ..entry(index) }], mark(index)).await.unwrap();
    }
    machine.close().await.unwrap();
    let each = (written() - before) / MESSAGES;
    assert!(each < 1_500, "{each} bytes for each message");
}

#[tokio::test]
async fn looking_for_due_messages_forces_no_commit() {
    let folder = tempfile::tempdir().unwrap();
    let mut machine = open(folder.path()).await.unwrap();
    apply(&mut machine, 1..=3).await;
    machine.close().await.unwrap();
    let target: ServiceName = "target".parse().unwrap();
    let now = Timestamp::from_millis(NOW);
    let mut scheduled = entry(4);
    items(&mut scheduled).for_each(|item| {
        item.message.target = "other".parse().unwrap();
        item.message.deliver_at = Some(now.plus(MAX_TRANSACTION_AGE));
    });
    machine.apply(vec![scheduled], mark(4)).await.unwrap();
    let reader = machine.reader();
    for _ in 0..2 {
        let (due, next) = reader.due(now).await.unwrap();
        assert_eq!((due, next), (vec![target.clone()], Some(now.plus(MAX_TRANSACTION_AGE))));
    }
    drop((reader, machine));
    assert_eq!(open(folder.path()).await.unwrap().applied(), mark(3));
}

#[tokio::test]
async fn a_reader_that_gives_up_leaves_no_commit_half_done() {
    let folder = tempfile::tempdir().unwrap();
    let mut machine = open(folder.path()).await.unwrap();
    let target: ServiceName = "target".parse().unwrap();
    for index in 1..=60 {
        apply(&mut machine, index..=index).await;
        let reader = machine.reader();
        let mut reading = Box::pin(reader.backlog(&target));
        // It gets a little further each time.
        for _ in 0..index % 20 {
            if futures::poll!(&mut reading).is_ready() {
                break;
            }
            tokio::task::yield_now().await;
        }
    }
    assert_eq!(machine.reader().backlog(&target).await.unwrap().depth, 60);
}

#[tokio::test]
async fn one_claim_ends_a_limited_number_of_expired_messages() {
    const OLD: u64 = 2_300;
    let folder = tempfile::tempdir().unwrap();
    let feed = Feed::new(NodeId(1), Arc::<TestSlots>::default());
    let options = Options { folder: folder.path().to_owned(), readers: 1 };
    let mut machine = options.open(feed.clone()).await.unwrap();
    feed.leadership_started(1);
    let mut entries: Vec<_> = (1..=OLD + 1).map(entry).collect();
    for item in entries.iter_mut().take(2_300).flat_map(items) {
        item.message.expires_at = Some(Timestamp::from_millis(NOW + 1));
    }
    machine.apply(entries, mark(OLD + 1)).await.unwrap();
    let target: ServiceName = "target".parse().unwrap();
    while !matches!(feed.next().await, QueueSignal::Due(_)) {}
    let mut depths = Vec::new();
    for index in OLD + 2..OLD + 5 {
        let want = FreeSlots::new(target.clone(), 1, Duration::from_secs(20));
        let command = Command::Claim(ClaimDue::new(NodeId(1), 1, vec![want], Duration::ZERO));
        let commands = vec![Submitted { request: RequestId(Uuid::from_u128(9)), command }];
        let now = Timestamp::from_millis(NOW + 1);
        let replies = machine.apply(vec![Entry { index, term: 1, now, commands }], mark(index)).await;
        let granted = match &replies.unwrap()[0][0] {
            Reply::Claimed(granted) => granted.len(),
            other => panic!("{other:?}"),
        };
        depths.push((machine.reader().backlog(&target).await.unwrap().depth, granted));
        if granted == 0 {
            // The queue signals that more messages are due.
            assert_eq!(feed.next().await, QueueSignal::Due(target.clone()));
        }
    }
    assert_eq!(depths, [(1_301, 0), (301, 0), (1, 1)]);
}

#[tokio::test]
async fn a_checkpoint_is_in_the_database_file_itself() {
    let folder = tempfile::tempdir().unwrap();
    let mut machine = open(folder.path()).await.unwrap();
    apply(&mut machine, 1..=20).await;
    let checkpoint = machine.begin_checkpoint().await.unwrap();
    apply(&mut machine, 21..=30).await;
    assert_eq!(checkpoint.await.unwrap(), Some(mark(20)));
    // Without its write-ahead log, as a power loss may leave it.
    let bare = tempfile::tempdir().unwrap();
    for name in ["current", "messages-0.db"] {
        std::fs::copy(folder.path().join(name), bare.path().join(name)).unwrap();
    }
    let old = open(bare.path()).await.unwrap();
    assert_eq!(old.applied(), mark(30), "it commits when it is awaited");
    assert_eq!(existing_messages(&old, 1..=40).await.unwrap().len(), 30);
}

#[tokio::test]
async fn a_checkpoint_that_is_awaited_after_the_close_promises_nothing() {
    let folder = tempfile::tempdir().unwrap();
    let mut machine = open(folder.path()).await.unwrap();
    apply(&mut machine, 1..=20).await;

    let checkpoint = machine.begin_checkpoint().await.unwrap();
    machine.close().await.unwrap();

    assert_eq!(checkpoint.await.unwrap(), None);
}

/// Whether this process holds a lock on the file. Opening the file to ask would release it.
fn is_locked(file: &Path) -> bool {
    let file = file.canonicalize().unwrap();
    std::fs::read_dir("/proc/self/fd").unwrap().map(Result::unwrap).any(|descriptor| {
        let about = Path::new("/proc/self/fdinfo").join(descriptor.file_name());
        std::fs::read_link(descriptor.path()).is_ok_and(|target| target == file)
            && std::fs::read_to_string(about).is_ok_and(|text| text.contains("POSIX"))
    })
}

/// Without the lock, another program that reads the database assumes that it is alone, and deletes the
/// write-ahead log.
#[tokio::test]
async fn the_database_stays_locked_through_checkpoints_and_copies() {
    let folder = tempfile::tempdir().unwrap();
    let dir = tempfile::tempdir().unwrap();
    let mut machine = open(folder.path()).await.unwrap();
    for (name, index) in [("messages-0.db", 1), ("messages-1.db", 2)] {
        let database = folder.path().join(name);
        apply(&mut machine, index..=index).await;
        assert!(is_locked(&database), "{name}");
        assert_eq!(machine.checkpoint().await.unwrap(), Some(mark(index)));
        assert!(is_locked(&database), "{name} after a checkpoint");
        let copy = export(machine.snapshot(), dir.path()).await;
        assert!(is_locked(&database), "{name} after a copy");
        machine.install(copy).await.unwrap();
    }
}

#[tokio::test]
async fn a_checkpoint_does_not_promise_what_a_reader_holds_back() {
    let folder = tempfile::tempdir().unwrap();
    let mut machine = open(folder.path()).await.unwrap();
    apply(&mut machine, 1..=5).await;
    assert_eq!(machine.checkpoint().await.unwrap(), Some(mark(5)));
    apply(&mut machine, 6..=8).await;
    let options = super::database::options(&folder.path().join("messages-0.db"));
    let mut reader = <sqlx::SqliteConnection as sqlx::Connection>::connect_with(&options).await.unwrap();
    sqlx::query("BEGIN").execute(&mut reader).await.unwrap();
    sqlx::query("SELECT count(*) FROM messages").fetch_one(&mut reader).await.unwrap();
    apply(&mut machine, 9..=12).await;
    assert_eq!(machine.checkpoint().await.unwrap(), None);
    sqlx::query("COMMIT").execute(&mut reader).await.unwrap();
    assert_eq!(machine.checkpoint().await.unwrap(), Some(mark(12)));
}

#[tokio::test]
async fn a_snapshot_taken_while_entries_are_applied_is_installed_whole() {
    let source = tempfile::tempdir().unwrap();
    let target = tempfile::tempdir().unwrap();
    let dir = tempfile::tempdir().unwrap();
    let mut machine = open(source.path()).await.unwrap();
    apply(&mut machine, 1..=50).await;
    let export = export(machine.snapshot(), dir.path());
    let (copy, ()) = tokio::join!(export, apply(&mut machine, 51..=60));
    assert!((50..=60).contains(&copy.mark.index), "{copy:?}");
    let mut other = open(target.path()).await.unwrap();
    apply(&mut other, 1..=3).await;
    let reader = other.reader();
    let held = copy.mark.clone();
    let checkpoint = other.begin_checkpoint().await.unwrap();
    other.install(copy).await.unwrap();
    assert_eq!(checkpoint.await.unwrap(), Some(mark(3)), "the installed state includes it");
    assert_eq!(other.applied(), held);
    assert!(reader.record(id(50)).await.unwrap().is_some(), "a reader from before reads the new state");
    apply(&mut other, held.index + 1..=70).await;
    assert_eq!(existing_messages(&other, 1..=70).await.unwrap().len(), 70);
    assert_eq!(file_names(target.path()), ["current".to_owned(), format!("messages-{}.db", held.index)]);
    close(other).await;
    assert_eq!(open(target.path()).await.unwrap().applied(), mark(70));
}

#[tokio::test]
async fn a_snapshot_needs_no_copy_and_stays_the_same_through_commits_and_checkpoints() {
    let [source, target] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let mut machine = open(source.path()).await.unwrap();
    apply(&mut machine, 1..=50).await;
    let snapshot = machine.snapshot().await.unwrap();
    let before = snapshot.read_chunk(0, usize::MAX).unwrap();

    for round in 0..30 {
        apply(&mut machine, 51 + round * 10..=60 + round * 10).await;
        assert_eq!(machine.checkpoint().await.unwrap(), None, "the log must still reach the snapshot");
    }
    assert!(snapshot.read_chunk(0, usize::MAX).unwrap() == before);
    assert!(snapshot.pinned_bytes() > 0);
    assert_eq!(file_names(source.path()), ["current", "messages-0.db"]);
    assert_eq!(*machine.snapshot().await.unwrap().mark(), mark(50), "a second follower shares it");

    let mut other = open(target.path()).await.unwrap();
    other.install(save(&*snapshot, target.path())).await.unwrap();
    assert_eq!(existing_messages(&other, 1..=60).await.unwrap().len(), 50);

    drop(snapshot);
    assert_eq!(*machine.snapshot().await.unwrap().mark(), mark(350));
}

#[tokio::test]
async fn a_crash_at_any_step_of_installing_a_snapshot_leaves_the_old_or_the_new_state() {
    for steps in 0..=3 {
        let target = tempfile::tempdir().unwrap();
        let dir = tempfile::tempdir().unwrap();
        let copy = snapshot_at(40, dir.path()).await;
        let mut machine = open(target.path()).await.unwrap();
        apply(&mut machine, 1..=3).await;
        close(machine).await;
        let mut folder = DatabaseFolder::open(target.path()).unwrap();
        // Take each step alone, then end the process.
        let name = snapshot::receive(&folder, &copy).await.unwrap();
        if steps >= 1 {
            folder.persist_temp(&name).unwrap();
        }
        if steps >= 2 {
            folder.switch(&name).unwrap();
        }
        if steps >= 3 {
            folder.clean().unwrap();
        }
        let machine = open(target.path()).await.unwrap();
        let (index, current) = if steps >= 2 { (40, "messages-40.db") } else { (3, "messages-0.db") };
        assert_eq!(machine.applied(), mark(index), "after {steps} steps");
        assert_eq!(
            existing_messages(&machine, 1..=60).await.unwrap().len(),
            index as usize,
            "after {steps} steps"
        );
        assert_eq!(file_names(target.path()), ["current", current], "after {steps} steps");
    }
}

#[tokio::test]
async fn a_snapshot_that_differs_from_its_announcement_changes_nothing() {
    let target = tempfile::tempdir().unwrap();
    let dir = tempfile::tempdir().unwrap();
    let mut machine = open(target.path()).await.unwrap();
    apply(&mut machine, 1..=3).await;
    let good = snapshot_at(40, dir.path()).await;
    let bytes = std::fs::read(&good.path).unwrap();
    let mut flipped = bytes.clone();
    flipped[bytes.len() / 2] ^= 1;
    let cut = bytes[..bytes.len() - 4_096].to_vec();
    for (bytes, mark) in [(flipped, good.mark.clone()), (cut, good.mark.clone()), (bytes, mark(41))] {
        let path = dir.path().join("received");
        std::fs::write(&path, bytes).unwrap();
        let file = SnapshotFile { path, mark, ..good.clone() };
        assert!(matches!(machine.install(file).await, Err(StateMachineError::Corrupt(_))));
        assert_eq!(machine.applied(), self::mark(3));
    }
    apply(&mut machine, 4..=5).await;
    assert_eq!(existing_messages(&machine, 1..=60).await.unwrap().len(), 5);
}

#[tokio::test]
async fn a_snapshot_that_needs_a_newer_version_is_refused_and_changes_nothing() {
    let folder = tempfile::tempdir().unwrap();
    let mut leader = open(&folder.path().join("leader")).await.unwrap();
    apply(&mut leader, 1..=2).await;
    execute(&leader, "INSERT INTO message_hub_migrations VALUES (900, '0900_new', '99.0.0')").await;
    let snapshot = save(&*leader.snapshot().await.unwrap(), folder.path());
    let mut follower = open(&folder.path().join("follower")).await.unwrap();

    let error = follower.install(snapshot).await.unwrap_err();

    assert!(error.to_string().contains("needs message-hub 99.0.0"), "{error}");
    close(follower).await;
    assert_eq!(open(&folder.path().join("follower")).await.unwrap().applied().index, 0);
}

#[tokio::test]
async fn a_copy_whose_open_rows_are_damaged_changes_nothing() {
    let source = tempfile::tempdir().unwrap();
    let target = tempfile::tempdir().unwrap();
    let dir = tempfile::tempdir().unwrap();
    let mut machine = open(source.path()).await.unwrap();
    apply(&mut machine, 1..=5).await;
    let damage = "UPDATE deliveries SET target = 'other' WHERE seq = 1";
    sqlx::query(damage).execute(machine.writer().pause().await.unwrap().connection()).await.unwrap();
    let copy = export(machine.snapshot(), dir.path()).await;
    let mut other = open(target.path()).await.unwrap();
    apply(&mut other, 1..=3).await;
    assert!(matches!(other.install(copy).await, Err(StateMachineError::Corrupt(_))));
    close(other).await;
    assert_eq!(open(target.path()).await.unwrap().applied(), mark(3));
}

#[tokio::test]
async fn a_lost_or_damaged_pointer_to_the_database_is_an_error() {
    let folder = tempfile::tempdir().unwrap();
    let mut machine = open(folder.path()).await.unwrap();
    apply(&mut machine, 1..=3).await;
    close(machine).await;
    let pointer = folder.path().join("current");
    let text = std::fs::read(&pointer).unwrap();
    std::fs::remove_file(&pointer).unwrap();
    assert!(matches!(open(folder.path()).await, Err(DbError::Corrupt(_))));
    std::fs::write(&pointer, "messages-7.db 00000000\n").unwrap();
    assert!(matches!(open(folder.path()).await, Err(DbError::Corrupt(_))));
    std::fs::write(&pointer, text).unwrap();
    assert_eq!(open(folder.path()).await.unwrap().applied(), mark(3));
}

/// A machine that held 40 large messages, and the size of its file with them.
async fn emptied(folder: &Path) -> (SqliteMachine, u64) {
    let mut machine = open(folder).await.unwrap();
    let large = |index| {
        let mut entry = entry(index);
        let content: Arc<str> = format!("\"{}\"", "x".repeat(1 << 20)).into();
        items(&mut entry).for_each(|item| item.message.content = Arc::clone(&content));
        entry
    };
    machine.apply((1..=40).map(large).collect(), mark(40)).await.unwrap();
    assert_eq!(machine.checkpoint().await.unwrap(), Some(mark(40)));
    let full = size(folder);
    assert!(full > 40 << 20);
    let gone = sqlx::query("DELETE FROM messages")
        .execute(machine.writer().pause().await.unwrap().connection())
        .await
        .unwrap();
    assert_eq!(gone.rows_affected(), 40);
    (machine, full)
}

fn size(folder: &Path) -> u64 {
    std::fs::metadata(DatabaseFolder::open(folder).unwrap().database()).unwrap().len()
}

#[tokio::test]
async fn the_database_file_releases_its_free_pages() {
    let folder = tempfile::tempdir().unwrap();
    let (mut machine, full) = emptied(folder.path()).await;
    let mut next = 41;
    while size(folder.path()) > full * 3 / 4 {
        assert!(next < 2_000, "the file still has {} bytes", size(folder.path()));
        let now = Timestamp::from_millis(NOW).plus(Duration::from_secs(next));
        machine.apply(vec![Entry { now, ..entry(next) }], mark(next)).await.unwrap();
        machine.close().await.unwrap();
        if next % 100 == 0 {
            machine.checkpoint().await.unwrap();
        }
        next += 1;
    }
    assert!(machine.reader().free_bytes().bytes() > 0);
}

#[tokio::test]
async fn a_file_gives_back_its_pages_while_nothing_is_applied() {
    let folder = tempfile::tempdir().unwrap();
    let (machine, full) = emptied(folder.path()).await;
    close(machine).await;
    let reader = open(folder.path()).await.unwrap().reader();
    assert!(reader.free_bytes().bytes() > 30 << 20, "known from the start");
    for _ in 0..20 {
        reader.shrink().await.unwrap();
    }
    assert!(size(folder.path()) < full * 3 / 4, "the file still has {} bytes", size(folder.path()));
    assert!((1..full / 2).contains(&reader.free_bytes().bytes()), "some pages stay for new data");
}

#[tokio::test]
async fn a_file_gives_back_no_pages_while_a_reader_holds_back_the_log() {
    let folder = tempfile::tempdir().unwrap();
    let (machine, _) = emptied(folder.path()).await;
    close(machine).await;
    let reader = open(folder.path()).await.unwrap().reader();
    let options = super::database::options(&DatabaseFolder::open(folder.path()).unwrap().database());
    let mut long = <sqlx::SqliteConnection as sqlx::Connection>::connect_with(&options).await.unwrap();
    sqlx::query("BEGIN").execute(&mut long).await.unwrap();
    sqlx::query("SELECT count(*) FROM messages").fetch_one(&mut long).await.unwrap();
    reader.shrink().await.unwrap();
    let free_bytes = reader.free_bytes().bytes();
    for _ in 0..5 {
        reader.shrink().await.unwrap();
    }
    assert_eq!(reader.free_bytes().bytes(), free_bytes, "the log grows");
    sqlx::query("COMMIT").execute(&mut long).await.unwrap();
    reader.shrink().await.unwrap();
    assert!(reader.free_bytes().bytes() < free_bytes);
}

#[tokio::test]
async fn a_commit_that_fails_for_a_reader_ends_the_machine_with_its_cause() {
    let folder = tempfile::tempdir().unwrap();
    let mut machine = open(folder.path()).await.unwrap();
    let broken = "CREATE TEMP TRIGGER broken BEFORE UPDATE ON machine BEGIN SELECT RAISE(ABORT, 'the disk is broken'); END";
    sqlx::raw_sql(broken).execute(machine.writer().pause().await.unwrap().connection()).await.unwrap();
    apply(&mut machine, 1..=1).await;
    let target: ServiceName = "target".parse().unwrap();
    for _ in 0..2 {
        let read = machine.reader().backlog(&target).await.unwrap_err();
        assert!(format!("{read:?}").contains("the disk is broken"), "{read:?}");
    }
    let ended = machine.apply(vec![entry(2)], mark(2)).await.unwrap_err();
    assert!(format!("{ended:?}").contains("the disk is broken"), "{ended:?}");
}
