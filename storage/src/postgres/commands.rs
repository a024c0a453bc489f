//! Commands on one message: cancel, replay, discard, and the ack of a dead letter. Each is one transaction on
//! the locked rows of the message. It carries a request id, so if its outcome is unknown it can be repeated
//! with the same result.

use std::time::{Duration, Instant};

use hub_core::delivery::{Ack, LEASE_EXPIRED_ERROR};
use hub_core::id::{MessageId, RequestId};
use hub_core::message::{Status, Transition};
use hub_core::port::{AckOutcome, CancelOutcome, Clock, DeadLetterOutcome, StoreError};
use sqlx::PgConnection;
use sqlx::postgres::{PgArguments, PgRow};
use sqlx::query::Query;
use uuid::Uuid;

use super::clock_offset::ClockOffset;
use super::error::{PgError, with_deadline};
use super::inner::Inner;
use super::session::Isolation;
use super::text::Charset;
use super::{key_locks, promoter, row};

/// Counts every attempt that the target may have seen, whether or not it answered.
pub(super) const LOCK_DELIVERY: &str = "SELECT d.status, d.attempt, d.retry_count, d.may_have_arrived OR EXISTS (SELECT FROM attempts a \
      WHERE a.id = $1 AND a.outcome NOT IN ('not_sent', 'hub_fault')) AS may_have_arrived, \
     d.owner IS NOT NULL AND d.lease_end <= hub_now() AS lease_expired \
     FROM deliveries d WHERE d.id = $1 FOR UPDATE";
pub(super) const LOCK_MESSAGE: &str = "SELECT m.status, m.may_have_arrived OR EXISTS (SELECT FROM attempts a \
      WHERE a.id = $1 AND a.outcome NOT IN ('not_sent', 'hub_fault')) AS may_have_arrived, m.last_request, \
     m.attempt, m.error_message, m.ordering_key IS NOT NULL AS has_ordering_key, \
     hub_millis(m.expires_at) AS expires_at, hub_millis(hub_now()) AS now FROM messages m WHERE m.id = $1 FOR UPDATE";

/// Removes a claim whose lease has expired; it is unknown what its owner did. `$2` is the [`ClockOffset`],
/// and `$3` the error of a consumer's lease.
pub(super) const EXPIRE_LEASE: &str = "WITH noted AS (INSERT INTO attempts (id, number, node, started_at, duration_ms, outcome, error_class) \
      SELECT d.id, d.attempt, d.owner, d.claimed_at - $2::int8 * interval '1 millisecond', \
       hub_millis(d.lease_end) - hub_millis(d.claimed_at), 'no_answer', 'lease_expired' FROM deliveries d \
      WHERE d.id = $1 ON CONFLICT (id, number) DO NOTHING) \
     UPDATE deliveries d SET may_have_arrived = true, retry_count = d.retry_count + (d.owner = 0)::int, \
      error_message = CASE WHEN d.owner = 0 THEN $3 ELSE 'the node that made the attempt did not report how it ended' END \
     WHERE d.id = $1";
pub(super) const CANCEL: &str = "WITH gone AS (DELETE FROM deliveries d WHERE d.id = $1 RETURNING d.*), \
     ended AS (UPDATE messages m SET status = $2, processed_at = hub_now(), retry_count = g.retry_count, \
      attempt = g.attempt, may_have_arrived = g.may_have_arrived, error_message = g.error_message, last_request = $3 \
      FROM gone g WHERE m.id = ANY (ARRAY[g.id])), \
     rare AS (INSERT INTO endings (id, target, status, ended_at) SELECT g.id, g.target, $2, hub_now() FROM gone g) \
     INSERT INTO backlog AS b (target, slot, depth, bytes, in_flight, touched_at) \
     SELECT g.target, $4::int8, -1, -g.bytes, -(g.owner IS NOT NULL)::int, hub_now() FROM gone g \
     ON CONFLICT (target, slot) DO UPDATE SET depth = b.depth + excluded.depth, bytes = b.bytes + excluded.bytes, \
      in_flight = b.in_flight + excluded.in_flight, touched_at = excluded.touched_at";
/// A replayed message gets its full lifetime again. `$5` is the [`ClockOffset`].
pub(super) const REPLAY: &str = "WITH again AS (UPDATE messages m SET status = $2, processed_at = NULL, retry_count = 0, \
      dead_reason = NULL, error_message = NULL, last_request = $3 WHERE m.id = $1 \
      RETURNING m.*, m.expires_at + $5::int8 * interval '1 millisecond' AS expiry), \
     opened AS (INSERT INTO deliveries (id, target, priority, status, created_at, due, expires_at, ends_at, attempt, \
       may_have_arrived, ordering_key, bytes) \
      SELECT a.id, a.target_service, a.priority, $2, a.created_at, hub_now(), a.expiry, \
       least(a.expiry, hub_now() + (a.too_old_at - a.created_at)), a.attempt, a.may_have_arrived, a.ordering_key, \
       octet_length(a.content::text) + coalesce(octet_length(a.metadata_text), 0) FROM again a RETURNING bytes), \
     alive AS (DELETE FROM endings e WHERE e.id = $1) \
     INSERT INTO backlog AS b (target, slot, depth, bytes, dead_letters, touched_at) \
     SELECT a.target_service, $4::int8, 1, o.bytes, -1, hub_now() FROM again a CROSS JOIN opened o \
     ON CONFLICT (target, slot) DO UPDATE SET depth = b.depth + excluded.depth, bytes = b.bytes + excluded.bytes, \
      dead_letters = b.dead_letters + excluded.dead_letters, touched_at = excluded.touched_at";
pub(super) const DISCARD: &str = "WITH ended AS (UPDATE messages m SET status = $2, processed_at = hub_now(), last_request = $3 \
      WHERE m.id = $1 RETURNING m.id, m.target_service), \
     rare AS (UPDATE endings e SET status = $2, ended_at = hub_now() WHERE e.id = $1) \
     INSERT INTO backlog AS b (target, slot, dead_letters, touched_at) \
     SELECT a.target_service, $4::int8, -1, hub_now() FROM ended a \
     ON CONFLICT (target, slot) DO UPDATE SET dead_letters = b.dead_letters + excluded.dead_letters, \
      touched_at = excluded.touched_at";
/// The ack is a new attempt. `$5` is its reply, `$6` its error class, and `$7` the [`ClockOffset`].
pub(super) const ACK_DEAD_LETTER: &str = "WITH ended AS (UPDATE messages m SET status = $2, processed_at = hub_now(), \
      attempt = m.attempt + 1, dead_reason = NULL, error_message = NULL, last_request = $3 \
      WHERE m.id = $1 RETURNING m.id, m.target_service, m.attempt), \
     noted AS (INSERT INTO attempts (id, number, node, started_at, duration_ms, outcome, response, error_class) \
      SELECT a.id, a.attempt, 0, hub_now() - $7::int8 * interval '1 millisecond', 0, 'delivered', $5::text, $6::text FROM ended a \
      ON CONFLICT (id, number) DO NOTHING), \
     alive AS (DELETE FROM endings e WHERE e.id = $1) \
     INSERT INTO backlog AS b (target, slot, dead_letters, delivered_total, touched_at) \
     SELECT a.target_service, $4::int8, -1, 1, hub_now() FROM ended a \
     ON CONFLICT (target, slot) DO UPDATE SET dead_letters = b.dead_letters + excluded.dead_letters, \
      delivered_total = b.delivered_total + excluded.delivered_total, touched_at = excluded.touched_at";

/// Backoff before a retry.
const RETRY_BACKOFF_MS: u64 = 50;

type Statement<'q> = Query<'q, sqlx::Postgres, PgArguments>;

/// The command for a message.
#[derive(Clone, Copy)]
enum Command<'a> {
    Cancel,
    CancelUntried,
    Replay,
    Discard,
    AckDeadLetter(&'a Ack),
}

/// The outcome of a command.
enum CommandOutcome {
    Cancelled { may_have_arrived: bool },
    Moved(Status),
    Conflict(Status),
    Expired,
    NotFound,
}

/// The rows of a message, locked.
struct LockedMessage {
    open: Option<LockedDelivery>,
    status: Status,
    may_have_arrived: bool,
    last_request: Option<Uuid>,
    attempt: u32,
    error: Option<String>,
    has_ordering_key: bool,
    expired: bool,
    clock_offset: ClockOffset,
}

struct LockedDelivery {
    status: Status,
    was_claimed: bool,
    retried: bool,
    may_have_arrived: bool,
    lease_expired: bool,
}

/// Cancels a message that no node has claimed.
pub(super) async fn cancel(
    inner: &Inner,
    id: MessageId,
    deadline: Instant,
) -> Result<CancelOutcome, StoreError> {
    execute(inner, Command::Cancel, id, deadline).await.map(cancel_outcome)
}

/// Cancels a message that was never claimed.
pub(super) async fn cancel_untried(
    inner: &Inner,
    id: MessageId,
    deadline: Instant,
) -> Result<CancelOutcome, StoreError> {
    execute(inner, Command::CancelUntried, id, deadline).await.map(cancel_outcome)
}

/// Sends a dead letter again.
pub(super) async fn replay(
    inner: &Inner,
    id: MessageId,
    deadline: Instant,
) -> Result<DeadLetterOutcome, StoreError> {
    execute(inner, Command::Replay, id, deadline).await.map(dead_letter_outcome)
}

/// Discards a dead letter.
pub(super) async fn discard(
    inner: &Inner,
    id: MessageId,
    deadline: Instant,
) -> Result<DeadLetterOutcome, StoreError> {
    execute(inner, Command::Discard, id, deadline).await.map(dead_letter_outcome)
}

/// Ends a dead letter as delivered, if the ack [may do so](Ack::delivers_dead_letter).
pub(super) async fn ack_dead_letter(
    inner: &Inner,
    ack: &Ack,
    deadline: Instant,
) -> Result<AckOutcome, StoreError> {
    let outcome = execute(inner, Command::AckDeadLetter(ack), ack.message, deadline).await?;
    Ok(match dead_letter_outcome(outcome) {
        DeadLetterOutcome::Done(_) => AckOutcome::Delivered,
        DeadLetterOutcome::Conflict(Status::Delivered) => AckOutcome::Repeated,
        DeadLetterOutcome::Conflict(status) => AckOutcome::Conflict(status),
        DeadLetterOutcome::Expired => AckOutcome::Conflict(Status::Expired),
        DeadLetterOutcome::NotFound => AckOutcome::NotFound,
    })
}

/// Discards a dead letter, in the transaction that has inserted its successor. Returns `false` if it is none.
pub(super) async fn replace(
    connection: &mut PgConnection,
    clock: &dyn Clock,
    dead: MessageId,
    successor: MessageId,
    shard: i64,
    deadline: Instant,
) -> Result<bool, PgError> {
    let rows = lock_rows(connection, clock, dead, deadline).await?;
    let Some(next) = rows.and_then(|rows| rows.status.after(Transition::Discard, false)) else {
        return Ok(false);
    };

    execute_change(connection, status_change(DISCARD, next, (dead, RequestId(successor.0), shard)), deadline)
        .await?;
    key_locks::unlock(connection, dead, Some(successor), shard, deadline).await?;
    Ok(true)
}

const fn cancel_outcome(outcome: CommandOutcome) -> CancelOutcome {
    match outcome {
        CommandOutcome::Cancelled { may_have_arrived } => CancelOutcome::Cancelled { may_have_arrived },
        CommandOutcome::Conflict(status) | CommandOutcome::Moved(status) => CancelOutcome::Conflict(status),
        CommandOutcome::Expired => CancelOutcome::Conflict(Status::Expired),
        CommandOutcome::NotFound => CancelOutcome::NotFound,
    }
}

const fn dead_letter_outcome(done: CommandOutcome) -> DeadLetterOutcome {
    match done {
        CommandOutcome::Moved(status) => DeadLetterOutcome::Done(status),
        CommandOutcome::Conflict(status) => DeadLetterOutcome::Conflict(status),
        CommandOutcome::Cancelled { .. } => DeadLetterOutcome::Conflict(Status::Cancelled),
        CommandOutcome::Expired => DeadLetterOutcome::Expired,
        CommandOutcome::NotFound => DeadLetterOutcome::NotFound,
    }
}

async fn execute(
    inner: &Inner,
    command: Command<'_>,
    id: MessageId,
    deadline: Instant,
) -> Result<CommandOutcome, StoreError> {
    let request = inner.ports.ids.request_id();
    let mut unknown = false;
    let mut charset = Charset::Unicode;
    loop {
        let fault = match try_execute(inner, charset, command, id, request, deadline).await {
            Ok(done) => {
                if matches!((command, &done), (Command::Replay, CommandOutcome::Moved(_))) {
                    // The message is due immediately, so signal nodes that have a free slot.
                    inner.signals.notify_due([], Some(inner.ports.clock.now()));
                }
                return Ok(done);
            }
            // The database's encoding lacks a character of the reply.
            Err(fault) if fault.is_data_exception() && charset == Charset::Unicode => {
                charset = Charset::Ascii;
                continue;
            }
            Err(fault) => fault,
        };
        unknown |= matches!(fault, PgError::Indeterminate { .. });
        let again = fault.is_transaction_conflict() || unknown;
        let backoff =
            Duration::from_millis(RETRY_BACKOFF_MS / 2 + inner.ports.ids.random_below(RETRY_BACKOFF_MS));
        if !again || inner.ports.clock.instant() + backoff >= deadline {
            let error = StoreError::from(fault);
            return Err(if unknown { StoreError::Unknown(error.to_string()) } else { error });
        }
        tokio::time::sleep(backoff).await;
    }
}

async fn try_execute(
    inner: &Inner,
    charset: Charset,
    command: Command<'_>,
    id: MessageId,
    request: RequestId,
    deadline: Instant,
) -> Result<CommandOutcome, PgError> {
    let shard = inner.shards.acquire();
    let mut guard = inner.work.begin(Isolation::ReadCommitted, deadline).await?;
    let connection = guard.connection();
    let work = async {
        let locked = lock_rows(connection, &*inner.ports.clock, id, deadline).await?;
        let has_ordering_key = locked.as_ref().is_some_and(|rows| rows.has_ordering_key);
        let done = match locked {
            Some(rows) => {
                apply(connection, charset, command, rows, (id, request, shard.number), deadline).await?
            }
            None => CommandOutcome::NotFound,
        };
        Ok((done, has_ordering_key))
    };
    let done = work.await;
    let (done, has_ordering_key) = guard.finish(done).await?;
    inner.shards.release(shard);
    if has_ordering_key {
        promoter::promote(inner, deadline).await;
    }
    Ok(done)
}

/// Locks the open row first, like every statement that touches both rows.
async fn lock_rows(
    connection: &mut PgConnection,
    clock: &dyn Clock,
    id: MessageId,
    deadline: Instant,
) -> Result<Option<LockedMessage>, PgError> {
    let during = "reading a message";
    let open = sqlx::query(LOCK_DELIVERY).bind(id.0).fetch_optional(&mut *connection);
    let open = with_deadline(during, deadline, open).await?;
    let before = clock.moment();
    let message = sqlx::query(LOCK_MESSAGE).bind(id.0).fetch_optional(&mut *connection);
    let Some(message) = with_deadline(during, deadline, message).await? else { return Ok(None) };
    let database_now = row::time(&message, "now")?;
    let clock_offset = ClockOffset::measure(before, database_now, clock.moment());
    let read_open = |row: &PgRow| {
        Ok::<_, PgError>(LockedDelivery {
            status: row::status(row, "status")?,
            was_claimed: row::get::<i32>(row, "attempt")? > 0,
            retried: row::get::<i32>(row, "retry_count")? > 0,
            may_have_arrived: row::get(row, "may_have_arrived")?,
            lease_expired: row::get(row, "lease_expired")?,
        })
    };
    Ok(Some(LockedMessage {
        open: open.as_ref().map(read_open).transpose()?,
        status: row::status(&message, "status")?,
        may_have_arrived: row::get(&message, "may_have_arrived")?,
        last_request: row::get(&message, "last_request")?,
        attempt: row::count(&message, "attempt")?,
        error: row::get(&message, "error_message")?,
        has_ordering_key: row::get(&message, "has_ordering_key")?,
        expired: row::optional_time(&message, "expires_at")?
            .is_some_and(|end| end <= clock_offset.to_cluster_time(database_now)),
        clock_offset,
    }))
}

async fn apply(
    connection: &mut PgConnection,
    charset: Charset,
    command: Command<'_>,
    rows: LockedMessage,
    names: (MessageId, RequestId, i64),
    deadline: Instant,
) -> Result<CommandOutcome, PgError> {
    let (id, request, shard) = names;
    let repeated = rows.last_request == Some(request.0);
    let status = rows.open.as_ref().map_or(rows.status, |open| open.status);
    match command {
        Command::CancelUntried if rows.open.as_ref().is_some_and(|open| open.was_claimed) => {
            Ok(CommandOutcome::Conflict(status))
        }
        Command::Cancel | Command::CancelUntried => {
            cancel_rows(connection, rows, repeated, names, deadline).await
        }
        Command::Replay | Command::Discard | Command::AckDeadLetter(_) if repeated => {
            Ok(CommandOutcome::Moved(status))
        }
        Command::Replay => {
            let Some(next) = status.after(Transition::Replay, false) else {
                return Ok(CommandOutcome::Conflict(status));
            };
            if rows.expired {
                return Ok(CommandOutcome::Expired);
            }
            execute_change(
                connection,
                status_change(REPLAY, next, names).bind(rows.clock_offset.millis()),
                deadline,
            )
            .await?;
            if rows.has_ordering_key {
                key_locks::unlock(connection, id, Some(id), shard, deadline).await?;
            }
            Ok(CommandOutcome::Moved(next))
        }
        Command::Discard => {
            let Some(next) = status.after(Transition::Discard, false) else {
                return Ok(CommandOutcome::Conflict(status));
            };
            execute_change(connection, status_change(DISCARD, next, names), deadline).await?;
            if rows.has_ordering_key {
                key_locks::unlock(connection, id, None, shard, deadline).await?;
            }
            Ok(CommandOutcome::Moved(next))
        }
        Command::AckDeadLetter(ack) => {
            if status != Status::DeadLetter || !ack.delivers_dead_letter(rows.attempt, rows.error.as_deref())
            {
                return Ok(CommandOutcome::Conflict(status));
            }
            let deliver = status_change(ACK_DEAD_LETTER, Status::Delivered, names)
                .bind(ack.reply.as_deref().map(|reply| charset.sanitize(reply).into_owned()))
                .bind(ack.error_class())
                .bind(rows.clock_offset.millis());
            execute_change(connection, deliver, deadline).await?;
            if rows.has_ordering_key {
                key_locks::unlock(connection, id, None, shard, deadline).await?;
            }
            Ok(CommandOutcome::Moved(Status::Delivered))
        }
    }
}

async fn cancel_rows(
    connection: &mut PgConnection,
    rows: LockedMessage,
    repeated: bool,
    names: (MessageId, RequestId, i64),
    deadline: Instant,
) -> Result<CommandOutcome, PgError> {
    let Some(open) = rows.open else {
        return Ok(if repeated && rows.status == Status::Cancelled {
            CommandOutcome::Cancelled { may_have_arrived: rows.may_have_arrived }
        } else {
            CommandOutcome::Conflict(rows.status)
        });
    };
    let waiting = if open.lease_expired {
        open.status.after(Transition::Release, open.retried)
    } else {
        Some(open.status)
    };
    let Some(next) = waiting.and_then(|status| status.after(Transition::Cancel, open.retried)) else {
        return Ok(CommandOutcome::Conflict(open.status));
    };
    if open.lease_expired {
        let expire = sqlx::query(EXPIRE_LEASE)
            .bind(names.0.0)
            .bind(rows.clock_offset.millis())
            .bind(LEASE_EXPIRED_ERROR)
            .execute(&mut *connection);
        with_deadline("ending a lease", deadline, expire).await?;
    }
    execute_change(connection, status_change(CANCEL, next, names), deadline).await?;
    // If the first query waited for the end of an attempt, only the second one found that attempt.
    let may_have_arrived = open.may_have_arrived || open.lease_expired || rows.may_have_arrived;
    Ok(CommandOutcome::Cancelled { may_have_arrived })
}

/// One of the statements that change a message, with the arguments that all of them take.
fn status_change(
    statement: &'static str,
    next: Status,
    (id, request, shard): (MessageId, RequestId, i64),
) -> Statement<'static> {
    sqlx::query(statement).bind(id.0).bind(next.as_str()).bind(request.0).bind(shard)
}

async fn execute_change(
    connection: &mut PgConnection,
    statement: Statement<'_>,
    deadline: Instant,
) -> Result<(), PgError> {
    with_deadline("changing a message", deadline, statement.execute(connection)).await.map(drop)
}
