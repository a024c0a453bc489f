//! Reads messages for display.

use std::sync::Arc;
use std::time::Instant;

use hub_core::delivery::AttemptOutcome;
use hub_core::id::{MessageId, NodeId};
use hub_core::message::{Attempt, ClaimHolder, Record};
use hub_core::port::Clock;
use hub_core::time::{Moment, Timestamp};
use sqlx::PgConnection;
use sqlx::postgres::PgRow;
use uuid::Uuid;

use super::clock_offset::ClockOffset;
use super::error::{PgError, with_deadline};
use super::inner::Inner;
use super::row;

macro_rules! record_columns {
    () => {
        "m.id, m.sender_service, m.target_service, m.message_type, m.content::text, m.metadata_text, m.priority, \
         hub_millis(m.created_at), hub_millis(m.expires_at), m.max_retries, m.traceparent, \
         coalesce(d.status, m.status), coalesce(d.retry_count, m.retry_count), hub_millis(m.processed_at), \
         CASE WHEN d.id IS NULL THEN m.error_message ELSE d.error_message END, m.dead_reason, \
         hub_millis(m.deliver_at), CASE WHEN d.owner IS NULL THEN hub_millis(d.due) END, d.owner, \
         CASE WHEN d.owner IS NOT NULL THEN hub_millis(d.lease_end) END, hub_millis(hub_now())"
    };
}

/// One message with its attempts, from a single snapshot.
pub(super) const SELECT_ONE: &str = concat!(
    "SELECT ",
    record_columns!(),
    ", a.numbers, a.nodes, a.instances, a.started, a.durations, a.outcomes, a.http, a.classes, a.responses \
     FROM messages m LEFT JOIN deliveries d ON d.id = ANY (ARRAY[m.id]) CROSS JOIN LATERAL ( \
      SELECT array_agg(t.number ORDER BY t.number) AS numbers, array_agg(t.node ORDER BY t.number) AS nodes, \
      array_agg(t.instance ORDER BY t.number) AS instances, \
      array_agg(hub_millis(t.started_at) ORDER BY t.number) AS started, \
      array_agg(t.duration_ms ORDER BY t.number) AS durations, array_agg(t.outcome ORDER BY t.number) AS outcomes, \
      array_agg(t.http_status ORDER BY t.number) AS http, array_agg(t.error_class ORDER BY t.number) AS classes, \
      array_agg(t.response ORDER BY t.number) AS responses FROM attempts t WHERE t.id = $1) AS a \
     WHERE m.id = $1"
);

pub(super) const SELECT_MANY: &str = concat!(
    "SELECT ",
    record_columns!(),
    " FROM unnest($1::uuid[]) AS u(id) JOIN messages m ON m.id = ANY (ARRAY[u.id]) \
     LEFT JOIN deliveries d ON d.id = ANY (ARRAY[m.id])"
);

const OUTCOMES: [AttemptOutcome; 6] = [
    AttemptOutcome::Delivered,
    AttemptOutcome::Failed,
    AttemptOutcome::Rejected,
    AttemptOutcome::NotSent,
    AttemptOutcome::NoAnswer,
    AttemptOutcome::HubFault,
];

/// One message with its attempts.
pub(super) async fn get_one(
    inner: &Inner,
    id: MessageId,
    deadline: Instant,
) -> Result<Option<Record>, PgError> {
    let before = inner.ports.clock.moment();
    let rows = inner.reads.read("reading a message", deadline, || sqlx::query(SELECT_ONE).bind(id.0)).await?;
    let Some(found) = rows.first() else { return Ok(None) };
    let record = read_record(found, before, inner.ports.clock.moment())?;
    Ok(Some(Record { attempts: read_attempts(found)?, ..record }))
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
    let rows = sqlx::query(SELECT_MANY).bind(ids).fetch_all(connection);
    let rows = with_deadline("reading messages", deadline, rows).await?;
    let after = clock.moment();
    rows.iter().map(|found| read_record(found, before, after)).collect()
}

/// `before` and `after`: this node's clock around the statement.
fn read_record(found: &PgRow, before: Moment, after: Moment) -> Result<Record, PgError> {
    let offset = ClockOffset::measure(before, row::time(found, 20)?, after);
    let by_database =
        |column| row::optional_time(found, column).map(|at| at.map(|at| offset.to_cluster_time(at)));
    let owner = row::get::<Option<i64>>(found, 18)?;
    let holder = |(owner, until): (i64, _)| ClaimHolder { node: NodeId(owner.cast_unsigned()), until };
    Ok(Record {
        message: row::message(found)?,
        status: row::status(found, 11)?,
        retry_count: row::count(found, 12)?,
        processed_at: by_database(13)?,
        error_message: row::text(found, 14)?,
        dead_reason: row::text(found, 15)?,
        deliver_at: row::optional_time(found, 16)?,
        retry_at: by_database(17)?,
        holder: owner.zip(by_database(19)?).map(holder),
        attempts: Vec::new(),
    })
}

/// One column of all attempts, oldest first. Every column has one value for each attempt.
fn column<'r, T>(found: &'r PgRow, at: usize) -> Result<std::vec::IntoIter<T>, PgError>
where
    Vec<T>: sqlx::Decode<'r, sqlx::Postgres> + sqlx::Type<sqlx::Postgres>,
{
    Ok(row::get::<Option<Vec<T>>>(found, at)?.unwrap_or_default().into_iter())
}

fn read_attempts(found: &PgRow) -> Result<Vec<Attempt>, PgError> {
    let numbers = column::<i32>(found, 21)?;
    let mut nodes = column::<i64>(found, 22)?;
    let mut instances = column::<Option<String>>(found, 23)?;
    let mut started = column::<i64>(found, 24)?;
    let mut durations = column::<i64>(found, 25)?;
    let mut outcomes = column::<String>(found, 26)?;
    let mut http = column::<Option<i32>>(found, 27)?;
    let mut classes = column::<Option<String>>(found, 28)?;
    let mut responses = column::<Option<String>>(found, 29)?;
    let damaged = |what: &str| PgError::Corrupt(format!("an attempt's {what}"));
    let mut attempts = Vec::new();
    for number in numbers {
        let word = outcomes.next().unwrap_or_default();
        let outcome = OUTCOMES.into_iter().find(|outcome| outcome.as_str() == word);
        let instance = instances.next().flatten().map(|text| text.parse()).transpose();
        attempts.push(Attempt {
            number: u32::try_from(number).map_err(|_| damaged("number"))?,
            node: NodeId(nodes.next().ok_or_else(|| damaged("node"))?.cast_unsigned()),
            instance: instance.map_err(|_| damaged("instance"))?,
            started_at: Timestamp::from_millis(started.next().ok_or_else(|| damaged("start"))?),
            duration_ms: u32::try_from(durations.next().unwrap_or_default()).unwrap_or(u32::MAX),
            outcome: outcome.ok_or_else(|| damaged("outcome"))?,
            http_status: http.next().flatten().and_then(|status| u16::try_from(status).ok()),
            error_class: classes.next().flatten().map(Arc::from),
            response: responses.next().flatten().map(Arc::from),
        });
    }
    Ok(attempts)
}
