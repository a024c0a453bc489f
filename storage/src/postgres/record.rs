//! Reads messages for display, and their summaries.

use std::collections::HashMap;
use std::sync::LazyLock;
use std::time::Instant;

use hub_core::id::{MessageId, NodeId};
use hub_core::message::{Attempt, ClaimHolder, ClaimSummary, Record, Summary};
use hub_core::port::{Clock, Consistency, StoreError};
use hub_core::time::{Moment, Timestamp};
use sqlx::PgConnection;
use sqlx::postgres::PgRow;
use uuid::Uuid;

use super::clock_offset::ClockOffset;
use super::error::{PgError, with_deadline};
use super::inner::Inner;
use super::row;
use super::tables::{array, attempts, messages};

/// The select list for [`read_record`], from `messages m` and `deliveries d`.
fn record_columns() -> String {
    format!(
        "{}, coalesce(d.status, m.status) AS status, coalesce(d.retry_count, m.retry_count) AS retry_count, \
         hub_millis(m.processed_at) AS processed_at, \
         CASE WHEN d.id IS NULL THEN m.error_message ELSE d.error_message END AS error_message, m.dead_reason, \
         hub_millis(m.deliver_at) AS deliver_at, \
         CASE WHEN d.owner IS NULL AND d.own_due IS NULL THEN hub_millis(d.due) END AS retry_at, d.owner, \
         CASE WHEN d.owner IS NOT NULL THEN hub_millis(d.lease_end) END AS lease_end, hub_millis(hub_now()) AS now",
        messages::select_list()
    )
}

/// Messages with their attempts, from a single snapshot.
pub(super) static SELECT_WITH_ATTEMPTS: LazyLock<String> = LazyLock::new(|| {
    format!(
        "SELECT {}, a.* FROM unnest($1::uuid[]) AS u(id) JOIN messages m ON m.id = ANY (ARRAY[u.id]) \
         LEFT JOIN deliveries d ON d.id = ANY (ARRAY[m.id]) \
         CROSS JOIN LATERAL (SELECT {} FROM attempts t WHERE t.id = ANY (ARRAY[m.id])) AS a",
        record_columns(),
        attempts::select_list()
    )
});

pub(super) static SELECT_MANY: LazyLock<String> = LazyLock::new(|| {
    format!(
        "SELECT {} FROM unnest($1::uuid[]) AS u(id) JOIN messages m ON m.id = ANY (ARRAY[u.id]) \
         LEFT JOIN deliveries d ON d.id = ANY (ARRAY[m.id])",
        record_columns()
    )
});

pub(super) static SELECT_LAST_ATTEMPTS: LazyLock<String> = LazyLock::new(|| {
    format!(
        "SELECT u.id, a.* FROM unnest($1::uuid[]) AS u(id) CROSS JOIN LATERAL (SELECT {} FROM \
         (SELECT * FROM attempts l WHERE l.id = ANY (ARRAY[u.id]) ORDER BY l.number DESC LIMIT 1) AS t) AS a",
        attempts::select_list()
    )
});

pub(super) const SELECT_SUMMARIES: &str = "SELECT m.id, m.target_service, hub_millis(m.created_at) AS created_at, m.max_retries, \
     hub_millis(m.expires_at) AS expires_at, \
     m.sender_service, m.extras, m.ordering_key IS NOT NULL AS has_ordering_key, coalesce(d.status, m.status) AS status, \
     coalesce(d.attempt, m.attempt) AS attempt, coalesce(d.retry_count, m.retry_count) AS retry_count, d.owner, \
     hub_millis(hub_now()) - hub_millis(d.claimed_at) AS claim_age, \
     coalesce(d.may_have_arrived, m.may_have_arrived) AS may_have_arrived \
     FROM unnest($1::uuid[]) AS u(id) JOIN messages m ON m.id = ANY (ARRAY[u.id]) LEFT JOIN deliveries d ON d.id = ANY (ARRAY[m.id])";

/// Runs `read`. If a linearizable read misses a message, only a primary can confirm that it does not exist.
pub(super) async fn confirm_missing<T, F: Future<Output = Result<T, PgError>>>(
    inner: &Inner,
    consistency: Consistency,
    deadline: Instant,
    read: impl Fn() -> F,
    has_all: impl FnOnce(&T) -> bool,
) -> Result<T, StoreError> {
    let found = read().await.map_err(PgError::into_read_error)?;
    if consistency == Consistency::Stale || has_all(&found) {
        return Ok(found);
    }

    let query = || sqlx::query("SELECT WHERE pg_is_in_recovery()");
    let standby = inner.reads.read("asking whether it is a standby", deadline, query).await;
    if !standby.map_err(PgError::into_read_error)?.is_empty() {
        return Err(PgError::Blocked("it is a standby, which may not have the message yet".to_owned()).into());
    }

    // The first read may have come just before a promotion.
    read().await.map_err(PgError::into_read_error)
}

/// Reads those of `ids` that exist, with their attempts. A damaged one is an error in the map.
pub(super) async fn get_with_attempts(
    inner: &Inner,
    ids: &[MessageId],
    consistency: Consistency,
    deadline: Instant,
) -> Result<HashMap<MessageId, Result<Record, StoreError>>, StoreError> {
    let read = || async {
        let before = inner.ports.clock.moment();
        let query = || sqlx::query(SELECT_WITH_ATTEMPTS.as_str()).bind(array(ids, |id| id.0));
        let rows = inner.reads.read("reading messages", deadline, query).await?;
        let after = inner.ports.clock.moment();

        let record = |row| Ok(Record { attempts: attempts::read(row)?, ..read_record(row, before, after)? });
        rows.iter().map(|row| Ok((row::message_id(row, "id")?, record(row)))).collect()
    };

    let has_all = |found: &HashMap<_, _>| ids.iter().all(|id| found.contains_key(id));
    confirm_missing(inner, consistency, deadline, read, has_all).await
}

/// The last attempt of each message that has one.
pub(super) async fn last_attempts(
    inner: &Inner,
    ids: &[MessageId],
    deadline: Instant,
) -> Result<HashMap<MessageId, Attempt>, PgError> {
    let query = || sqlx::query(SELECT_LAST_ATTEMPTS.as_str()).bind(array(ids, |id| id.0));
    let rows = inner.reads.read("reading attempts", deadline, query).await?;

    let mut last = HashMap::new();
    for row in &rows {
        let id = row::message_id(row, "id")?;
        last.extend(attempts::read(row)?.pop().map(|attempt| (id, attempt)));
    }
    Ok(last)
}

/// Reads those of `ids` that exist, in any order, without attempts.
pub(super) async fn get_many(
    connection: &mut PgConnection,
    clock: &dyn Clock,
    ids: &[MessageId],
    deadline: Instant,
) -> Result<Vec<Record>, PgError> {
    let ids: Vec<Uuid> = ids.iter().map(|id| id.0).collect();
    let before = clock.moment();
    let rows = sqlx::query(SELECT_MANY.as_str()).bind(ids).fetch_all(connection);
    let rows = with_deadline("reading messages", deadline, rows).await?;
    let after = clock.moment();
    rows.iter().map(|row| read_record(row, before, after)).collect()
}

/// `before` and `after`: this node's clock around the statement.
fn read_record(row: &PgRow, before: Moment, after: Moment) -> Result<Record, PgError> {
    let offset = ClockOffset::measure(before, row::time(row, "now")?, after);
    let by_database =
        |column| row::optional_time(row, column).map(|at| at.map(|at| offset.to_cluster_time(at)));
    let owner = row::get::<Option<i64>>(row, "owner")?;
    let holder = |(owner, until): (i64, _)| ClaimHolder { node: NodeId(owner.cast_unsigned()), until };
    Ok(Record {
        message: messages::read(row)?,
        status: row::status(row, "status")?,
        retry_count: row::count(row, "retry_count")?,
        processed_at: by_database("processed_at")?,
        error_message: row::text(row, "error_message")?,
        dead_reason: row::text(row, "dead_reason")?,
        deliver_at: row::optional_time(row, "deliver_at")?,
        retry_at: by_database("retry_at")?,
        holder: owner.zip(by_database("lease_end")?).map(holder),
        attempts: Vec::new(),
    })
}

/// The summaries of those of `ids` that exist. Deliveries depend on them, so they do not queue behind users'
/// reads.
pub(super) async fn summaries(
    inner: &Inner,
    ids: &[MessageId],
    deadline: Instant,
) -> Result<HashMap<MessageId, Summary>, PgError> {
    if ids.is_empty() {
        return Ok(HashMap::new());
    }
    let query = || sqlx::query(SELECT_SUMMARIES).bind(array(ids, |id| id.0));
    let rows = inner.work.read("reading the status of messages", deadline, query).await?;
    let now = inner.ports.clock.now();
    rows.iter().map(|row| Ok((row::message_id(row, "id")?, read_summary(row, now)?))).collect()
}

fn read_summary(row: &PgRow, now: Timestamp) -> Result<Summary, PgError> {
    let claim = match row::get::<Option<i64>>(row, "owner")? {
        Some(owner) => Some(ClaimSummary {
            owner: NodeId(owner.cast_unsigned()),
            claimed_at: now.minus(row::duration(row, "claim_age")?),
        }),
        None => None,
    };
    let max_retries: Option<i16> = row::get(row, "max_retries")?;
    Ok(Summary {
        sender: row::service(row, "sender_service")?,
        target: row::service(row, "target_service")?,
        created_at: row::time(row, "created_at")?,
        expires_at: row::optional_time(row, "expires_at")?,
        status: row::status(row, "status")?,
        attempt: row::count(row, "attempt")?,
        claim,
        retry_count: row::count(row, "retry_count")?,
        max_retries: max_retries.and_then(|retries| u8::try_from(retries).ok()),
        has_unanswered_attempt: row::get(row, "may_have_arrived")?,
        has_ordering_key: row::get(row, "has_ordering_key")?,
        extras: row::extras(row, "extras")?,
    })
}
