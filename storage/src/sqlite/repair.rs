//! Repairs the database of a node that has no other node to take a copy from. Rebuilds damaged rows of open
//! messages from the table `messages`, and damaged indexes from their tables. Only a recovery may do this: on
//! one of several nodes, the new rows would differ from those of the others.

use std::path::Path;
use std::sync::{Arc, LazyLock};

use futures::TryStreamExt;
use hub_core::fairness::FlowKey;
use hub_core::id::MessageId;
use hub_core::message::Status;
use hub_core::port::AppliedMark;
use hub_core::time::Timestamp;
use sqlx::sqlite::SqliteRow;
use sqlx::{Connection, SqliteConnection};

use super::apply::KeyLocks;
use super::column::{self, blob};
use super::database;
use super::error::DbError;
use super::folder::DatabaseFolder;
use super::table::deliveries::{self, DeliveryRow, TargetKey};
use super::table::key_locks::{self, KeyLock};
use super::table::messages::{self, readable_id};
use super::table::{self, backlog};

const DURING: &str = "repairing the database";

/// The error message of an open message whose row was rebuilt.
const REBUILT_ERROR: &str = "the record of its delivery was damaged: it may have arrived before";

static SELECT_DELIVERIES: LazyLock<String> =
    LazyLock::new(|| format!("SELECT {} FROM deliveries d", deliveries::select_all()));

/// The id of the message with a sequence number, if another id belongs to no message.
const SELECT_ORIGINAL_ID: &str = "SELECT m.id AS id FROM messages m WHERE m.seq = ?1 AND NOT EXISTS (SELECT 1 FROM messages x WHERE x.id = ?2)";

/// Selects what [`read`] reads, of open messages that are not held.
fn select_open_messages(condition: &str) -> String {
    format!(
        "SELECT {}, max(m.attempt, coalesce((SELECT max(a.number) FROM attempts a WHERE a.id = m.id), 0)) AS attempt, \
         {size} AS bytes, m.ordering_key AS ordering_key FROM messages m \
         WHERE m.status IN ('pending', 'held') AND NOT EXISTS (SELECT 1 FROM held h WHERE h.id = m.id) AND {condition}",
        messages::select_scheduling(),
        size = messages::size()
    )
}

/// After its release, a message is still `held` in `messages`. Only its row in `deliveries` shows that it was
/// released.
static SELECT_BY_ID: LazyLock<String> = LazyLock::new(|| {
    select_open_messages(
        "m.id = ?1 AND (m.status <> 'held' OR EXISTS (SELECT 1 FROM deliveries d WHERE d.id = m.id) \
         OR EXISTS (SELECT 1 FROM deliveries d WHERE d.seq = m.seq))",
    )
});

/// A row with a damaged id still has the sequence number of its message, and vice versa.
static SELECT_WITHOUT_DELIVERY: LazyLock<String> = LazyLock::new(|| {
    select_open_messages(
        "(m.id = ?1 OR m.seq = ?2) AND NOT EXISTS (SELECT 1 FROM deliveries d WHERE d.id = m.id) \
         ORDER BY m.id = ?1 DESC LIMIT 1",
    )
});

static SELECT_DEAD_HEADS: LazyLock<String> = LazyLock::new(|| {
    format!(
        "SELECT m.id, m.target_service, m.ordering_key, m.processed_at, m.expires_at, {size} AS bytes FROM messages m \
         WHERE m.status = 'dead_letter' AND m.too_old_at = ?1 AND m.ordering_key IS NOT NULL AND coalesce(m.expires_at > ?2, 1)",
        size = messages::size()
    )
});

/// What a repair has found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RepairReport {
    /// The last log entry that the database has applied.
    pub applied: AppliedMark,
    /// Open messages whose rows were damaged. They are due again, and may arrive a second time.
    pub rebuilt: Vec<MessageId>,
}

/// Repairs the current database of the folder, which no node may use. Unless `commit` is set, only finds out
/// what a repair would do, and changes nothing.
///
/// # Errors
/// The database is damaged beyond repair, or the disk fails.
pub async fn repair(folder: &Path, commit: bool) -> Result<RepairReport, DbError> {
    let path = DatabaseFolder::open(folder)?.database();
    let mut connection = database::connect(&path).await?;
    let mut transaction = connection.begin_with("BEGIN IMMEDIATE").await.map_err(DbError::sql(DURING))?;
    let repaired = repair_database(&mut transaction, &path).await?;
    let ended = if commit { transaction.commit().await } else { transaction.rollback().await };
    ended.map_err(DbError::sql(DURING))?;
    connection.close().await.map_err(DbError::sql(DURING))?;
    Ok(repaired)
}

async fn repair_database(connection: &mut SqliteConnection, path: &Path) -> Result<RepairReport, DbError> {
    let (applied, machine) = table::machine::read_mark(connection).await?;
    match backlog::load(connection).await {
        Err(DbError::Corrupt(reason)) => {
            tracing::warn!(%reason, "the counters are damaged: the next start counts again");
            run(connection, "DELETE FROM backlog").await?;
        }
        read => drop(read?),
    }
    let are_locks_rebuilt = rebuild_key_locks(connection, machine.clock).await?;
    let rebuilt = rebuild_deliveries(connection, machine.clock).await?;
    if are_locks_rebuilt || !rebuilt.is_empty() {
        promote_heads(connection).await?;
    }
    match database::check(connection, path).await {
        Err(DbError::Corrupt(reason)) => {
            tracing::warn!(%reason, "rebuilding all indexes");
            run(connection, "REINDEX").await?;
            database::check(connection, path).await?;
        }
        checked => checked?,
    }
    Ok(RepairReport { applied, rebuilt })
}

async fn run(connection: &mut SqliteConnection, statement: &'static str) -> Result<(), DbError> {
    sqlx::query(statement).execute(connection).await.map(drop).map_err(DbError::sql(DURING))
}

/// If a lock is damaged, derives all from the strict dead letters again, and returns `true`. Those of late
/// acks are lost.
async fn rebuild_key_locks(connection: &mut SqliteConnection, clock: Timestamp) -> Result<bool, DbError> {
    match key_locks::load(connection).await {
        Err(DbError::Corrupt(reason)) => tracing::warn!(%reason, "rebuilding the key locks"),
        intact => return intact.map(|_| false),
    }

    let query =
        sqlx::query(SELECT_DEAD_HEADS.as_str()).bind(Timestamp::MAX.as_millis()).bind(clock.as_millis());
    let mut locks = Vec::new();
    for row in &query.fetch_all(&mut *connection).await.map_err(DbError::sql(DURING))? {
        locks.push(KeyLock {
            id: column::message_id(row, "id")?,
            key: (column::parse(row, "target_service")?, column::text(row, "ordering_key")?),
            attempt: None,
            bytes: column::unsigned(row, "bytes")?,
            locked_at: column::time(row, "processed_at")?,
            expires_at: column::optional_time(row, "expires_at")?,
        });
    }

    run(connection, "DELETE FROM key_locks").await?;
    key_locks::insert(connection, &locks).await?;
    Ok(true)
}

/// Gives a head to each key that has neither one nor a lock.
async fn promote_heads(connection: &mut SqliteConnection) -> Result<(), DbError> {
    let locks = KeyLocks::from(key_locks::load(connection).await?);
    let query =
        sqlx::query("SELECT DISTINCT target, ordering_key FROM deliveries WHERE ordering_key IS NOT NULL");

    let mut keys: Vec<TargetKey> = Vec::new();
    for row in &query.fetch_all(&mut *connection).await.map_err(DbError::sql(DURING))? {
        keys.push((column::parse(row, "target")?, column::text(row, "ordering_key")?));
    }
    keys.retain(|key| !locks.is_locked(key));

    let mut heads = deliveries::first_of_keys(connection, &keys).await?;
    heads.retain_mut(DeliveryRow::promote);
    deliveries::upsert(connection, &heads).await
}

/// Rebuilds the damaged rows of open messages, and returns these messages.
async fn rebuild_deliveries(
    connection: &mut SqliteConnection,
    clock: Timestamp,
) -> Result<Vec<MessageId>, DbError> {
    let damaged = damaged_rows(connection).await?;
    if damaged.is_empty() {
        return Ok(Vec::new());
    }
    // A search would miss damaged rows: the indexes still have their old values, and a wrong id is out of
    // order in the table.
    run(connection, "CREATE TEMP TABLE intact AS SELECT * FROM deliveries").await?;
    for (id, seq) in &damaged {
        let deleted = sqlx::query("DELETE FROM intact WHERE id = ?1 AND (?2 IS NULL OR seq = ?2)");
        deleted
            .bind(id.as_slice())
            .bind(*seq)
            .execute(&mut *connection)
            .await
            .map_err(DbError::sql(DURING))?;
    }
    for statement in
        ["DELETE FROM deliveries", "INSERT INTO deliveries SELECT * FROM intact", "DROP TABLE intact"]
    {
        run(connection, statement).await?;
    }
    let mut rebuilt = Vec::with_capacity(damaged.len());
    for (id, seq) in &damaged {
        let query = sqlx::query(SELECT_WITHOUT_DELIVERY.as_str()).bind(id.as_slice()).bind(*seq);
        let row = query.fetch_optional(&mut *connection).await.map_err(DbError::sql(DURING))?;
        if let Some(row) = row {
            let mut delivery = read(&row, clock)?;
            rebuilt.push(delivery.id);
            stay_behind_head(connection, &mut delivery).await?;
            deliveries::upsert(connection, &[delivery]).await?;
        }
    }
    Ok(rebuilt)
}

/// Keeps a rebuilt row from getting in front of the head of its key.
async fn stay_behind_head(
    connection: &mut SqliteConnection,
    delivery: &mut DeliveryRow,
) -> Result<(), DbError> {
    let Some(position) = &mut delivery.position else { return Ok(()) };
    let key = (delivery.target.clone(), Arc::clone(&position.key));
    let first = deliveries::first_of_keys(connection, &[key]).await?.pop();
    if let Some(head) = first.and_then(|first| first.position).filter(|first| first.own_due.is_none()) {
        position.place = position.place.max(head.place + 1);
    }
    Ok(())
}

/// Fails if the row of an open message is damaged. Names the message by its sequence number if the id is what
/// is wrong.
pub(super) async fn check_deliveries(connection: &mut SqliteConnection) -> Result<(), DbError> {
    let during = "checking open messages";
    let mut rows = sqlx::query(SELECT_DELIVERIES.as_str()).fetch(&mut *connection);
    let (row, fault) = loop {
        let Some(row) = rows.try_next().await.map_err(DbError::sql(during))? else { return Ok(()) };
        if let Err(fault) = deliveries::read(&row) {
            break (row, fault);
        }
    };
    drop(rows);
    let named =
        sqlx::query(SELECT_ORIGINAL_ID)
            .bind(column::get::<i64>(&row, "d.seq")?)
            .bind(column::get::<&[u8]>(&row, "d.id")?);
    let named = named.fetch_optional(connection).await.map_err(DbError::sql(during))?;
    Err(match named.and_then(|named| readable_id(&named)) {
        Some(id) => DbError::Corrupt(format!(
            "the record of waiting message {id} has a damaged id (on a lone node, `message-hub cluster recover` repairs it)"
        )),
        None => fault,
    })
}

/// The ids and sequence numbers in the damaged rows of open messages.
async fn damaged_rows(connection: &mut SqliteConnection) -> Result<Vec<(Vec<u8>, Option<i64>)>, DbError> {
    let mut damaged = Vec::new();
    let mut rows = sqlx::query(SELECT_DELIVERIES.as_str()).fetch(connection);
    while let Some(row) = rows.try_next().await.map_err(DbError::sql(DURING))? {
        if let Err(fault) = deliveries::read(&row) {
            tracing::warn!(%fault, "an open message has a damaged row");
            damaged.push((column::get::<&[u8]>(&row, "d.id")?.to_vec(), column::get(&row, "d.seq").ok()));
        }
    }
    Ok(damaged)
}

/// Rebuilds the row of an open message without writing it; `None` if the message has ended, or may still be
/// held.
pub(super) async fn rebuilt_delivery(
    connection: &mut SqliteConnection,
    id: MessageId,
    clock: Timestamp,
) -> Result<Option<DeliveryRow>, DbError> {
    let row = sqlx::query(SELECT_BY_ID.as_str()).bind(blob(id)).fetch_optional(connection).await;
    row.map_err(DbError::sql("reading an open message"))?.map(|row| read(&row, clock)).transpose()
}

/// Builds the row of an open message. Only the damaged row showed how often it was retried and whether it may
/// have arrived, so this one assumes no retries, and that it may have arrived.
fn read(row: &SqliteRow, clock: Timestamp) -> Result<DeliveryRow, DbError> {
    let created_at = column::time(row, "created_at")?;
    let deliver_at = column::optional_time(row, "deliver_at")?;
    let mut delivery = DeliveryRow {
        id: column::message_id(row, "id")?,
        seq: column::get(row, "seq")?,
        target: column::parse(row, "target_service")?,
        priority: column::priority(row, "priority")?,
        status: Status::Pending,
        created_at,
        due: deliver_at.map_or(clock, |at| at.max(clock)),
        expires_at: column::optional_time(row, "expires_at")?,
        too_old_at: deliveries::renewed_too_old_at(created_at, column::time(row, "too_old_at")?, clock),
        attempt: column::get(row, "attempt")?,
        retry_count: 0,
        may_have_arrived: true,
        holder: None,
        error: Some(REBUILT_ERROR.into()),
        bytes: column::unsigned(row, "bytes")?,
        position: None,
        // Nothing here shows whether the cluster may write flows yet.
        flow: FlowKey::UNKNOWN,
    };
    // The true place of a released or replayed message is later, but only the damaged row had it.
    if let Some(key) = column::optional_text(row, "ordering_key")? {
        delivery.put_behind(key, delivery.seq);
    }
    Ok(delivery)
}
