//! Damaged files: damage is harmless, repaired, or reported.

use std::path::Path;
use std::time::Duration;

use hub_core::backlog::BacklogLimits;
use hub_core::id::{NodeId, RequestId, ServiceName};
use hub_core::message::{Filter, Fingerprint, HoldKind, IdempotencyKey, Record, Status};
use hub_core::port::{CheckStatus, Entry, FreeSlots, StateMachine, Submitted};
use hub_core::time::Timestamp;
use hub_core::transaction::TransactionId;
use uuid::Uuid;

use super::{NOW, apply, close, entry, existing_messages, id, items, mark, open};
use crate::copy::CopyProgress;
use crate::sqlite::command::{ArchiveEntry, ClaimDue, Command, HoldDecision, Reply};
use crate::sqlite::error::DbError;
use crate::sqlite::folder::DatabaseFolder;
use crate::sqlite::read::Reader;
use crate::sqlite::recount::recount;
use crate::sqlite::{Export, RepairReport, SqliteMachine, database, record, repair, table};

#[tokio::test]
async fn a_flipped_byte_is_noticed_or_harmless() {
    let folder = tempfile::tempdir().unwrap();
    let mut machine = open(folder.path()).await.unwrap();
    apply(&mut machine, 1..=80).await;
    assert_eq!(machine.checkpoint().await.unwrap(), Some(mark(80)));
    let wanted = existing_messages(&machine, 1..=80).await.unwrap();
    close(machine).await;
    let intact = std::fs::read(folder.path().join("messages-0.db")).unwrap();
    let pointer = std::fs::read(folder.path().join("current")).unwrap();
    let mut noticed = 0;
    let places: Vec<_> = (0..intact.len()).step_by(intact.len() / 150).map(|at| at | 1).collect();
    for at in &places {
        let other = tempfile::tempdir().unwrap();
        let mut damaged = intact.clone();
        damaged[*at] ^= 0x40;
        std::fs::write(other.path().join("messages-0.db"), damaged).unwrap();
        std::fs::write(other.path().join("current"), &pointer).unwrap();
        let read = match open(other.path()).await {
            Ok(machine) if machine.applied() == mark(80) => existing_messages(&machine, 1..=80).await,
            Ok(machine) => panic!("byte {at}: applied {:?}", machine.applied()),
            Err(error) => Err(error),
        };
        match read {
            Ok(messages) => assert_eq!(messages, wanted, "byte {at}"),
            Err(_) => noticed += 1,
        }
    }
    assert!(noticed > places.len() / 5, "{noticed} of {} were noticed", places.len());
}

/// A repeat with the key of the first message.
async fn repeat(machine: &mut SqliteMachine, index: u64) -> Reply {
    let mut entry = with_key(index);
    for item in items(&mut entry) {
        item.message.id = id(index + 500);
    }
    machine.apply(vec![entry], mark(index)).await.unwrap().remove(0).remove(0)
}

fn with_key(index: u64) -> Entry<Command> {
    let mut entry = entry(index);
    for item in items(&mut entry) {
        item.message.idempotency = Some(IdempotencyKey {
            caller: "sender".to_owned(),
            key: "order 1".to_owned(),
            fingerprint: Fingerprint([3; 16]),
        });
    }
    entry
}

#[tokio::test]
async fn a_damaged_key_still_leads_to_its_message() {
    let folder = tempfile::tempdir().unwrap();
    let mut machine = open(folder.path()).await.unwrap();
    machine.apply(vec![with_key(1)], mark(1)).await.unwrap();
    let intact = repeat(&mut machine, 2).await;
    let damage = [
        "message = x'00'",
        "message = zeroblob(16)",
        "fingerprint = zeroblob(16)",
        "stored_at = 0",
        "accepted_at = 0",
        "twin = x'00'",
        "twin = NULL",
    ];
    for (index, damage) in (3..).zip(damage) {
        let kept = "CREATE TEMP TABLE kept AS SELECT * FROM idempotency";
        let text = format!("{kept}; UPDATE idempotency SET {damage}");
        sqlx::raw_sql(sqlx::AssertSqlSafe(text))
            .execute(machine.writer().pause().await.unwrap().connection())
            .await
            .unwrap();
        assert_eq!(repeat(&mut machine, index).await, intact, "{damage}");
        let mend = "REPLACE INTO idempotency SELECT * FROM kept; DROP TABLE kept";
        sqlx::raw_sql(mend).execute(machine.writer().pause().await.unwrap().connection()).await.unwrap();
    }
}

/// Changes a database that no machine uses.
async fn change(folder: &Path, text: &str) {
    change_file(&DatabaseFolder::open(folder).unwrap().database(), text).await;
}

async fn change_file(database: &Path, text: &str) {
    let options = crate::sqlite::database::options(database);
    let mut connection = <sqlx::SqliteConnection as sqlx::Connection>::connect_with(&options).await.unwrap();
    sqlx::raw_sql(sqlx::AssertSqlSafe(text.to_owned())).execute(&mut connection).await.unwrap();
    <sqlx::SqliteConnection as sqlx::Connection>::close(connection).await.unwrap();
}

#[tokio::test]
async fn a_damaged_counter_is_corrected_before_a_message_is_judged_by_it() {
    let folder = tempfile::tempdir().unwrap();
    let target: ServiceName = "target".parse().unwrap();
    let mut machine = open(folder.path()).await.unwrap();
    apply(&mut machine, 1..=3).await;
    let intact = machine.reader().backlog(&target).await.unwrap();
    close(machine).await;
    for damage in [
        "backlog SET depth = 0",
        "backlog SET in_flight = 3",
        "backlog SET bytes = 1 << 40",
        "backlog SET dead_letters = 1",
        "backlog SET accepted_total = 1",
        "deliveries SET bytes = 1",
        "backlog SET depth = 1000",
    ] {
        change(folder.path(), &format!("UPDATE {damage}")).await;
        let machine = open(folder.path()).await.unwrap();
        assert_eq!(machine.reader().backlog(&target).await.unwrap(), intact, "{damage}");
        close(machine).await;
    }
    change(folder.path(), "UPDATE backlog SET depth = 1000").await;
    let mut machine = open(folder.path()).await.unwrap();
    let mut next = entry(4);
    if let Command::Insert(insert) = &mut next.commands[0].command {
        insert.limits = BacklogLimits { count: 4, ..BacklogLimits::NONE };
    }
    let reply = machine.apply(vec![next], mark(4)).await.unwrap().remove(0).remove(0);
    assert!(matches!(&reply, Reply::Inserted(results) if results[0].is_ok()), "{reply:?}");
    close(machine).await;
    change(folder.path(), "UPDATE deliveries SET target = 'other' WHERE seq = 1").await;
    assert!(
        matches!(open(folder.path()).await, Err(DbError::Corrupt(_))),
        "the row is wrong, not the counter"
    );
}

/// Removes all entries from an index, as damage may do.
async fn empty_index(database: &Path, index: &str) {
    let options = crate::sqlite::database::options(database);
    let mut connection = <sqlx::SqliteConnection as sqlx::Connection>::connect_with(&options).await.unwrap();
    let text = format!(
        "DROP TABLE IF EXISTS other; CREATE TABLE other (a); CREATE INDEX other_a ON other (a); PRAGMA writable_schema = ON; \
         UPDATE sqlite_schema SET rootpage = (SELECT sum(s.rootpage) FROM sqlite_schema s \
          WHERE s.name IN ('other_a', '{index}')) - rootpage WHERE name IN ('other_a', '{index}'); \
         PRAGMA schema_version = 1000"
    );
    sqlx::raw_sql(sqlx::AssertSqlSafe(text)).execute(&mut connection).await.unwrap();
    <sqlx::SqliteConnection as sqlx::Connection>::close(connection).await.unwrap();
}

#[tokio::test]
async fn a_counter_of_dead_letters_stays_if_an_index_has_lost_them() {
    let folder = tempfile::tempdir().unwrap();
    let target: ServiceName = "target".parse().unwrap();
    let mut machine = open(folder.path()).await.unwrap();
    apply(&mut machine, 1..=3).await;
    close(machine).await;
    let dead =
        "UPDATE messages SET status = 'dead_letter' WHERE seq = 2; DELETE FROM deliveries WHERE seq = 2";
    change(folder.path(), dead).await;
    let machine = open(folder.path()).await.unwrap();
    assert_eq!(machine.reader().backlog(&target).await.unwrap().dead_letters, 1, "both indexes have it");
    close(machine).await;
    let path = DatabaseFolder::open(folder.path()).unwrap().database();
    empty_index(&path, "messages_dead").await;
    let mut connection = database::connect(&path).await.unwrap();
    let (_, mut state) = table::machine::read_state(&mut connection).await.unwrap();
    recount(&mut connection, &mut state).await.unwrap();
    assert_eq!(state.backlog[&target].dead_letters, 1);
}

#[tokio::test]
async fn an_index_that_lost_its_entries_is_found_and_made_again() {
    let folder = tempfile::tempdir().unwrap();
    let mut machine = open(folder.path()).await.unwrap();
    apply(&mut machine, 1..=700).await;
    machine.close().await.unwrap();
    assert!(machine.reader().incomplete_indexes().await.unwrap().is_empty());
    close(machine).await;
    let database = DatabaseFolder::open(folder.path()).unwrap().database();
    for index in ["messages_id", "deliveries_due"] {
        empty_index(&database, index).await;
        let reader = Reader::open(&database, 1, None);
        assert_eq!(reader.record(id(5)).await.unwrap().is_none(), index == "messages_id", "{index}");
        let incomplete = reader.incomplete_indexes().await.unwrap();
        let names: Vec<_> = incomplete.iter().map(|index| index.name).collect();
        assert_eq!(names, [index]);
        reader.rebuild(incomplete[0]).await.unwrap();
        assert!(reader.incomplete_indexes().await.unwrap().is_empty());
        assert!(reader.record(id(5)).await.unwrap().is_some());
    }
}

#[tokio::test]
async fn indexes_of_held_messages_and_ended_transactions_are_made_again_too() {
    let folder = tempfile::tempdir().unwrap();
    let mut machine = open(folder.path()).await.unwrap();
    let now = Timestamp::from_millis(NOW);
    let mut held = entry(1);
    for item in items(&mut held) {
        item.message.hold = Some(HoldKind::Sender { path: "/check".into(), check_at: now });
        item.message.expires_at = Some(now.plus(Duration::from_secs(60)));
    }
    let ended =
        ArchiveEntry { id: TransactionId(Uuid::from_u128(7)), ended_at: now, record: [1_u8][..].into() };
    held.commands
        .push(Submitted { request: RequestId(Uuid::from_u128(8)), command: Command::Archive(vec![ended]) });
    machine.apply(vec![held], mark(1)).await.unwrap();
    close(machine).await;
    let database = DatabaseFolder::open(folder.path()).unwrap().database();
    for index in ["held_end", "archive_age", "sqlite_autoindex_archive_1"] {
        empty_index(&database, index).await;
        let reader = Reader::open(&database, 1, None);
        let incomplete = reader.incomplete_indexes().await.unwrap();
        assert_eq!(incomplete.iter().map(|index| index.name).collect::<Vec<_>>(), [index]);
        reader.rebuild(incomplete[0]).await.unwrap();
        assert!(reader.incomplete_indexes().await.unwrap().is_empty());
    }
}

#[tokio::test]
async fn the_index_of_keys_is_made_again_with_the_right_times() {
    let folder = tempfile::tempdir().unwrap();
    let mut machine = open(folder.path()).await.unwrap();
    machine.apply(vec![with_key(1)], mark(1)).await.unwrap();
    close(machine).await;
    let database = DatabaseFolder::open(folder.path()).unwrap().database();
    change(folder.path(), "UPDATE idempotency SET stored_at = 5").await;
    empty_index(&database, "idempotency_age").await;
    let reader = Reader::open(&database, 1, None);
    reader.scrub_keys().await.unwrap();
    let options = crate::sqlite::database::options(&database);
    let mut connection = <sqlx::SqliteConnection as sqlx::Connection>::connect_with(&options).await.unwrap();
    let times = "SELECT i.stored_at FROM idempotency i INDEXED BY idempotency_age WHERE i.stored_at > 0";
    let times: Vec<i64> = sqlx::query_scalar(times).fetch_all(&mut connection).await.unwrap();
    assert_eq!(times, [NOW]);
}

#[tokio::test]
async fn a_repair_makes_damaged_rows_of_open_messages_again() {
    let folder = tempfile::tempdir().unwrap();
    let mut machine = open(folder.path()).await.unwrap();
    apply(&mut machine, 1..=5).await;
    close(machine).await;
    for damage in
        ["attempt = 7", "due = due + 1", "status = 'x'", "target = 'other'", "seq = 400", "id = zeroblob(16)"]
    {
        change(folder.path(), &format!("UPDATE deliveries SET {damage} WHERE seq = 2")).await;
        let found = repair(folder.path(), false).await.unwrap();
        assert_eq!(found, RepairReport { applied: mark(5), rebuilt: vec![id(2)] }, "{damage}");
        assert_eq!(repair(folder.path(), true).await.unwrap(), found, "a look changed something: {damage}");
        assert!(repair(folder.path(), false).await.unwrap().rebuilt.is_empty(), "{damage}");
    }
    // Damage that a start finds.
    change(folder.path(), "UPDATE backlog SET target = 'no name'").await;
    empty_index(&DatabaseFolder::open(folder.path()).unwrap().database(), "deliveries_due").await;
    assert!(matches!(open(folder.path()).await, Err(DbError::Corrupt(_))));
    repair(folder.path(), true).await.unwrap();
    let mut machine = open(folder.path()).await.unwrap();
    let rebuilt = machine.reader().record(id(2)).await.unwrap().unwrap();
    assert!(rebuilt.status == Status::Pending && rebuilt.error_message.is_some(), "{rebuilt:?}");
    let want = FreeSlots::new("target".parse().unwrap(), 9, Duration::from_secs(20));
    let claim = ClaimDue::new(NodeId(1), 1, vec![want], Duration::ZERO);
    let commands = vec![Submitted { request: RequestId(Uuid::from_u128(6)), command: Command::Claim(claim) }];
    let now = Timestamp::from_millis(NOW + 1);
    let replies = machine.apply(vec![Entry { index: 6, term: 1, now, commands }], mark(6)).await.unwrap();
    assert!(matches!(&replies[0][0], Reply::Claimed(granted) if granted.len() == 5), "{replies:?}");
}

#[tokio::test]
async fn a_repair_keeps_the_order_of_a_key_and_its_one_head() {
    let folder = tempfile::tempdir().unwrap();
    let mut machine = open(folder.path()).await.unwrap();
    let mut entries: Vec<_> = (1..=3).map(entry).collect();
    entries.iter_mut().flat_map(items).for_each(|item| item.message.ordering_key = Some("key".into()));
    machine.apply(entries, mark(3)).await.unwrap();
    close(machine).await;
    for (number, damage) in [(1, "place = 99"), (2, "own_due = NULL"), (3, "ordering_key = 'other'")] {
        change(
            folder.path(),
            &format!("UPDATE deliveries SET {damage} WHERE id = x'{}'", id(number).0.simple()),
        )
        .await;
        assert_eq!(repair(folder.path(), true).await.unwrap().rebuilt, [id(number)], "{damage}");
        let machine = open(folder.path()).await.unwrap();
        let page = machine.reader().list_key(&"target".parse().unwrap(), "key", None, 9).await.unwrap();
        let found: Vec<_> = page.items.iter().map(|record| (record.message.id, record.is_behind())).collect();
        assert_eq!(found, [(id(1), false), (id(2), true), (id(3), true)], "{damage}");
        close(machine).await;
    }
}

#[tokio::test]
async fn a_flipped_id_in_the_row_of_an_open_message_is_named_and_a_repair_makes_the_row_again() {
    for byte in [0, 7, 15] {
        let folder = tempfile::tempdir().unwrap();
        let mut machine = open(folder.path()).await.unwrap();
        apply(&mut machine, 1..=9).await;
        machine.checkpoint().await.unwrap();
        machine.reader().check_deliveries().await.unwrap();
        assert_eq!(machine.reader().damage_check(), None);
        close(machine).await;
        // Without free space in pages, the file has the row only once.
        change(folder.path(), "VACUUM").await;
        let database = DatabaseFolder::open(folder.path()).unwrap().database();
        let mut bytes = std::fs::read(&database).unwrap();
        let row = [id(2).0.as_bytes().as_slice(), b"\x02target"].concat();
        let at = bytes.windows(row.len()).position(|window| window == row).unwrap();
        bytes[at + byte] ^= 0x20;
        std::fs::write(&database, bytes).unwrap();

        // A large database starts without a check.
        let reader = Reader::open(&database, 1, None);
        assert!(matches!(reader.check_deliveries().await, Err(DbError::Corrupt(_))), "byte {byte}");
        let damage = reader.wait_for_damage().await;
        assert!(damage.contains(&format!("message {} has a damaged id", id(2))), "{damage}");

        assert_eq!(repair(folder.path(), true).await.unwrap().rebuilt, [id(2)], "byte {byte}");
        let machine = open(folder.path()).await.unwrap();
        machine.reader().check_deliveries().await.unwrap();
        assert_eq!(machine.reader().backlog(&"target".parse().unwrap()).await.unwrap().depth, 9);
    }
}

/// Five messages. The third is cancelled after an attempt.
async fn five_messages(folder: &Path) -> SqliteMachine {
    let mut machine = open(folder).await.unwrap();
    apply(&mut machine, 1..=5).await;
    let commands =
        vec![Submitted { request: RequestId(Uuid::from_u128(6)), command: Command::Cancel(id(3)) }];
    let now = Timestamp::from_millis(NOW + 1);
    machine.apply(vec![Entry { index: 6, term: 1, now, commands }], mark(6)).await.unwrap();
    let attempt = "INSERT INTO attempts SELECT id, 1, 1, created_at, 5, 'failed', 503, NULL, NULL, 'busy' FROM messages \
                   WHERE status = 'cancelled'";
    assert_eq!(
        sqlx::query(attempt)
            .execute(machine.writer().pause().await.unwrap().connection())
            .await
            .unwrap()
            .rows_affected(),
        1
    );
    machine
}

#[tokio::test]
async fn an_export_leaves_out_damaged_messages_and_names_them() {
    let folder = tempfile::tempdir().unwrap();
    close(five_messages(folder.path()).await).await;
    let damage = "UPDATE messages SET content = 'x' WHERE seq IN (2, 5); UPDATE deliveries SET attempt = 3 WHERE seq = 4; \
                  UPDATE attempts SET outcome = 'failee'";
    change(folder.path(), damage).await;
    let mut export = Export::open(folder.path()).await.unwrap();
    let batch = export.messages(0).await.unwrap();
    assert_eq!(batch.messages.iter().map(|stored| stored.seq).collect::<Vec<_>>(), [1, 3, 4]);
    assert!(batch.attempts.is_empty());
    let delivery = batch.messages[2].delivery.as_ref().unwrap();
    assert!(delivery.may_have_arrived && delivery.attempt == 0, "its row is damaged, but not the message");
    assert!(export.messages(4).await.unwrap().messages.is_empty());
    assert_eq!(export.damaged(), [id(2), id(5)]);
    let all = export.totals();
    assert_eq!((all.messages, all.open), (5, 4));
    let done = CopyProgress { messages: 3, open: 2, ..CopyProgress::default() };
    let intact = export.intact_totals(done).await.unwrap();
    assert_eq!((intact.messages, intact.open, intact.dead_letters), (3, 2, 0));
}

#[tokio::test]
async fn an_export_leaves_out_a_message_that_may_still_be_held() {
    let folder = tempfile::tempdir().unwrap();
    let mut machine = open(folder.path()).await.unwrap();
    let mut entries: Vec<_> = (1..=3).map(entry).collect();
    for item in entries.iter_mut().take(2).flat_map(items) {
        item.message.hold = Some(HoldKind::Transaction(TransactionId(Uuid::from_u128(7))));
    }
    machine.apply(entries, mark(3)).await.unwrap();
    let command = Command::EndHold(vec![HoldDecision { message: id(1), drop_reason: None }]);
    let commands = vec![Submitted { request: RequestId(Uuid::from_u128(4)), command }];
    let now = Timestamp::from_millis(NOW);
    machine.apply(vec![Entry { index: 4, term: 1, now, commands }], mark(4)).await.unwrap();
    close(machine).await;
    let damage = "UPDATE held SET id = zeroblob(16); UPDATE deliveries SET id = zeroblob(16) WHERE seq = 1";
    change(folder.path(), damage).await;
    let mut export = Export::open(folder.path()).await.unwrap();
    let batch = export.messages(0).await.unwrap();
    assert_eq!(batch.messages.iter().map(|stored| stored.seq).collect::<Vec<_>>(), [1, 3]);
    assert!(batch.messages[0].delivery.is_some(), "it was released");
    assert_eq!(export.damaged(), [id(2)]);
}

#[tokio::test]
async fn an_export_leaves_out_totals_under_a_damaged_name() {
    let folder = tempfile::tempdir().unwrap();
    close(five_messages(folder.path()).await).await;
    let damage = "INSERT INTO backlog SELECT 'no name', depth, in_flight, accepted_total, delivered_total, dead_letters, bytes \
                  FROM backlog";
    change(folder.path(), damage).await;
    let mut export = Export::open(folder.path()).await.unwrap();
    assert_eq!(export.cumulative_totals().await.unwrap().len(), 1);
}

#[tokio::test]
async fn a_damaged_message_hides_no_other_and_is_replaced_by_a_whole_copy() {
    let folder = tempfile::tempdir().unwrap();
    let machine = five_messages(folder.path()).await;
    let reader = machine.reader();
    let intact = reader.record(id(3)).await.unwrap().unwrap();
    assert_eq!((intact.status, intact.attempts.len()), (Status::Cancelled, 1));
    let listed = async || reader.list(&Filter::default(), None, 10).await.unwrap();
    for (damage, delivered) in [
        ("content = replace(content, 'abc', 'abd')", 1),
        ("status = 'cancellee'", 2),
        ("processed_at = 'x'", 2),
    ] {
        // Damage does not respect column types.
        let text = format!("UPDATE messages SET {damage} WHERE status = 'cancelled'");
        let strict = "PRAGMA writable_schema = ON; UPDATE sqlite_schema SET sql = replace(sql, ') STRICT', ')'); \
                      PRAGMA writable_schema = RESET";
        sqlx::raw_sql(strict).execute(machine.writer().pause().await.unwrap().connection()).await.unwrap();
        let flipped = sqlx::query(sqlx::AssertSqlSafe(text))
            .execute(machine.writer().pause().await.unwrap().connection())
            .await
            .unwrap();
        assert_eq!(flipped.rows_affected(), 1, "{damage}");
        reader.scrub_messages().await.unwrap();
        assert_eq!(reader.damaged().wait_for_any().await, [id(3)], "found before anyone reads it: {damage}");
        assert!(reader.recheck(id(3)).await.is_err() && !reader.damaged().is_empty(), "{damage}");
        assert_eq!(listed().await.items.len(), 4, "{damage}");
        assert_eq!(listed().await.damaged, [id(3)], "{damage}");
        assert!(
            matches!(reader.record(id(3)).await, Err(DbError::Corrupt(_))),
            "a damaged message is shown: {damage}"
        );
        let mut paused = machine.writer().pause().await.unwrap();
        let readable =
            record::messages(paused.connection(), &[id(3), id(4)], reader.damaged()).await.unwrap();
        assert_eq!(readable.len(), delivered, "{damage}");
        drop(paused);
        reader.replace(&intact).await.unwrap();
        assert!(reader.damaged().is_empty(), "{damage}");
        assert_eq!(reader.record(id(3)).await.unwrap().unwrap(), intact, "{damage}");
        assert_eq!(listed().await.items.len(), 5, "{damage}");
    }
    let later = Record { status: Status::Expired, ..intact.clone() };
    reader.replace(&later).await.unwrap();
    assert_eq!(reader.record(id(3)).await.unwrap().unwrap(), intact, "its end follows the log");
}

/// All columns of a message, as SQL literals.
async fn stored_columns(machine: &SqliteMachine, seq: i64) -> Vec<(String, String)> {
    let mut paused = machine.writer().pause().await.unwrap();
    let names = sqlx::query_scalar("SELECT name FROM pragma_table_info('messages') ORDER BY name");
    let names: Vec<String> = names.fetch_all(paused.connection()).await.unwrap();
    let mut columns = Vec::new();
    for name in names {
        let query = sqlx::AssertSqlSafe(format!("SELECT quote({name}) FROM messages WHERE seq = {seq}"));
        columns.push((name, sqlx::query_scalar(query).fetch_one(paused.connection()).await.unwrap()));
    }
    columns
}

/// A new column fails here until a repair restores it, or until it is listed as one that a replica does not
/// have.
#[tokio::test]
async fn a_replica_restores_every_column_that_it_has() {
    let folder = tempfile::tempdir().unwrap();
    let machine = five_messages(folder.path()).await;
    let replica = machine.reader().record(id(3)).await.unwrap().unwrap();
    let before = stored_columns(&machine, 3).await;

    let mut paused = machine.writer().pause().await.unwrap();
    let damage = "SELECT group_concat(name || ' = CAST(77 AS ' || type || ')') FROM pragma_table_info('messages') \
                  WHERE name NOT IN ('seq', 'id')";
    let damage: String = sqlx::query_scalar(damage).fetch_one(paused.connection()).await.unwrap();
    let damage = sqlx::AssertSqlSafe(format!("UPDATE messages SET {damage} WHERE seq = 3"));
    sqlx::query(damage).execute(paused.connection()).await.unwrap();
    drop(paused);

    machine.reader().replace(&replica).await.unwrap();
    let after = stored_columns(&machine, 3).await;
    let still_damaged: Vec<&str> =
        before.iter().filter(|column| !after.contains(column)).map(|(name, _)| name.as_str()).collect();
    assert_eq!(
        still_damaged,
        ["attempt", "correlation_id", "last_request", "may_have_arrived", "too_old_at"]
    );
}

/// Five messages, of which the row of the third has a flipped bit in its id. The indexes have the true id.
async fn with_flipped_id(folder: &Path, byte: usize) -> (Reader, Record) {
    let machine = five_messages(folder).await;
    let intact = machine.reader().record(id(3)).await.unwrap().unwrap();
    let copy = folder.join("flipped");
    let vacuum = sqlx::query("VACUUM INTO ?").bind(copy.to_str().unwrap().to_owned());
    vacuum.execute(machine.writer().pause().await.unwrap().connection()).await.unwrap();
    let mut bytes = std::fs::read(&copy).unwrap();
    let row = [id(3).0.as_bytes().as_slice(), b"sendertarget"].concat();
    let at = bytes.windows(row.len()).position(|window| window == row).unwrap();
    bytes[at + byte] ^= 0x20;
    std::fs::write(&copy, bytes).unwrap();
    (Reader::open(&copy, 1, None), intact)
}

#[tokio::test]
async fn a_flipped_id_is_restored_before_an_index_takes_it_over() {
    for byte in [0, 7, 15] {
        let folder = tempfile::tempdir().unwrap();
        let (reader, intact) = with_flipped_id(folder.path(), byte).await;
        assert!(reader.incomplete_indexes().await.unwrap().is_empty());
        assert_eq!(reader.damaged().all(), [id(3)], "byte {byte}");
        assert!(reader.damage_check().is_some_and(|check| check.status == CheckStatus::Degraded));
        change_file(&folder.path().join("flipped"), "REINDEX messages").await;
        assert_eq!(reader.record(id(3)).await.unwrap(), Some(intact), "byte {byte}");
    }
}

#[tokio::test]
async fn a_flipped_id_that_indexes_have_taken_over_is_restored_too() {
    for rebuild in ["REINDEX messages", "REINDEX messages_id"] {
        let folder = tempfile::tempdir().unwrap();
        let (reader, intact) = with_flipped_id(folder.path(), 7).await;
        change_file(&folder.path().join("flipped"), rebuild).await;
        assert_eq!(reader.record(id(3)).await.unwrap(), None, "{rebuild}");
        reader.scrub_messages().await.unwrap();
        assert_eq!(reader.record(id(3)).await.unwrap(), Some(intact), "{rebuild}");
        assert_eq!(reader.damaged().all(), [id(3)], "{rebuild}");
        reader.recheck(id(3)).await.unwrap();
        assert!(
            reader.incomplete_indexes().await.unwrap().is_empty() && reader.damaged().is_empty(),
            "{rebuild}"
        );
    }
}

#[tokio::test]
async fn a_damaged_attempt_is_replaced_too() {
    let folder = tempfile::tempdir().unwrap();
    let machine = five_messages(folder.path()).await;
    let reader = machine.reader();
    let intact = reader.record(id(3)).await.unwrap().unwrap();
    let damage = "UPDATE attempts SET outcome = 'failee'";
    sqlx::query(damage).execute(machine.writer().pause().await.unwrap().connection()).await.unwrap();
    assert!(matches!(reader.record(id(3)).await, Err(DbError::Corrupt(_))));
    assert_eq!(reader.damaged().wait_for_any().await, [id(3)]);
    reader.replace(&intact).await.unwrap();
    assert_eq!(reader.record(id(3)).await.unwrap().unwrap(), intact);
}

#[tokio::test]
async fn a_message_that_disagrees_with_its_index_is_replaced() {
    let folder = tempfile::tempdir().unwrap();
    close(five_messages(folder.path()).await).await;
    let database = DatabaseFolder::open(folder.path()).unwrap().database();
    let reader = Reader::open(&database, 1, None);
    let intact = reader.record(id(3)).await.unwrap().unwrap();
    empty_index(&database, "messages_target").await;
    let reader = Reader::open(&database, 1, None);
    reader.damaged().report(id(3), &DbError::Corrupt("a flipped bit".to_owned()));
    reader.replace(&intact).await.unwrap();
    assert!(reader.damaged().is_empty());
    assert!(reader.incomplete_indexes().await.unwrap().is_empty());
}

#[tokio::test]
async fn the_search_for_damage_forces_no_commit_and_finds_what_is_behind_large_messages() {
    let folder = tempfile::tempdir().unwrap();
    let mut machine = open(folder.path()).await.unwrap();
    let large = (1..=6).map(|index| {
        let mut entry = entry(index);
        items(&mut entry)
            .for_each(|item| item.message.content = format!("\"{}\"", "x".repeat(1 << 20)).into());
        entry
    });
    machine.apply(large.collect(), mark(6)).await.unwrap();
    let damage = "UPDATE messages SET message_type = 'other' WHERE seq = 6";
    sqlx::query(damage).execute(machine.writer().pause().await.unwrap().connection()).await.unwrap();
    apply(&mut machine, 7..=8).await;
    let reader = machine.reader();
    assert!(reader.incomplete_indexes().await.unwrap().is_empty());
    reader.scrub_messages().await.unwrap();
    assert_eq!(reader.damaged().wait_for_any().await, [id(6)]);
    // A crash, which loses all that was not committed.
    drop((reader, machine));
    assert_eq!(open(folder.path()).await.unwrap().applied(), mark(6));
}
