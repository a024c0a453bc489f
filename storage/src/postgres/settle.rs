//! Writes the results of attempts, many in one statement. Each takes effect only while its claim is valid.

use std::collections::{BTreeSet, HashSet};
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use hub_core::delivery::{SettleOutcome, Settlement, Snooze};
use hub_core::fairness::FlowCounts;
use hub_core::id::{MessageId, NodeId};
use hub_core::message::{Attempt, Status};
use hub_core::port::StoreError;
use hub_core::time::Timestamp;
use sqlx::Postgres;
use sqlx::postgres::{PgArguments, PgRow};
use sqlx::query::Query;
use uuid::Uuid;

use super::broker_publisher::DeadLetterNotice;
use super::dispatch::{self, QueuedMessage};
use super::error::PgError;
use super::floors::QueuePosition;
use super::inner::Inner;
use super::load::Load;
use super::signals::UnusedClaim;
use super::tables::attempts::{self, AttemptRow};
use super::tables::{PgQuery, array};
use super::text::Charset;
use super::{promoter, row};

/// The number of the first parameter for [`attempts::COLUMNS`] in both statements.
const FIRST_ATTEMPT_ARRAY: usize = 10;

pub(super) static FINISH: LazyLock<String> = LazyLock::new(|| {
    let next = attempts::COLUMNS.end(FIRST_ATTEMPT_ARRAY);
    format!(
        include_str!("sql/finish.sql"),
        promote_keys = promoter::promote_keys(&format!("${next}"), &format!("${}", next + 1)),
        attempt_arrays = attempts::COLUMNS.arrays(FIRST_ATTEMPT_ARRAY),
        attempt_inputs = attempts::COLUMNS.qualified("i"),
        attempt_values = attempts::COLUMNS.values("r"),
        attempt_columns = attempts::COLUMNS.names(),
    )
});
pub(super) static REQUEUE: LazyLock<String> = LazyLock::new(|| {
    format!(
        include_str!("sql/requeue.sql"),
        snoozed = Attempt::SNOOZED,
        overdue_delay_ms = Snooze::OVERDUE_DELAY.as_millis(),
        attempt_arrays = attempts::COLUMNS.arrays(FIRST_ATTEMPT_ARRAY),
        attempt_inputs = attempts::COLUMNS.qualified("i"),
        attempt_values = attempts::COLUMNS.values("r"),
        attempt_columns = attempts::COLUMNS.names(),
    )
});
/// Passes valid claims to the consumer, for `lease` milliseconds from now.
pub(super) const EXTEND: &str = "UPDATE deliveries d SET owner = 0, lease_end = hub_now() + u.lease * interval '1 millisecond' \
     FROM unnest($1::uuid[], $2::int4[], $3::int8[], $4::int8[]) AS u(id, attempt, owner, lease) \
     WHERE d.id = ANY (ARRAY[u.id]) AND d.owner = u.owner AND d.attempt = u.attempt RETURNING d.id, d.attempt AS number";

/// Waits until no transaction changes these rows.
const AWAIT_LOCKS: &str =
    "SELECT d.id FROM deliveries d WHERE d.id = ANY ($1::uuid[]) ORDER BY d.id FOR SHARE";

pub(super) const ALREADY_SETTLED: &str = "SELECT a.id, a.number FROM \
     unnest($1::uuid[], $2::int4[], $3::int8[], $4::int8[], $5::text[]) AS u(id, number, node, started, outcome) \
     JOIN attempts a ON a.id = ANY (ARRAY[u.id]) AND a.number = ANY (ARRAY[u.number]) AND a.node = u.node AND a.outcome = u.outcome \
     AND a.started_at = hub_time(u.started)";

/// Maximum number of settlements in one statement.
const MAX_BATCH_SIZE: usize = 512;
const OPERATION: &str = "ending attempts";
/// The backoff before a statement is repeated.
const RETRY_BACKOFF_MS: u64 = 50;

/// Identifies an attempt: the id of its message, and its number.
type AttemptKey = (Uuid, i32);

fn attempt_key(settlement: &Settlement) -> AttemptKey {
    (settlement.claim.message.0, i32::try_from(settlement.claim.attempt).unwrap_or(i32::MAX))
}

fn read_attempt_key(row: &PgRow) -> Result<AttemptKey, PgError> {
    Ok((row::get(row, "id")?, row::get(row, "number")?))
}

fn attempt_rows<'a>(settlements: &[&'a Settlement], charset: Charset) -> Vec<AttemptRow<'a>> {
    settlements
        .iter()
        .map(|settlement| match &settlement.attempt {
            Some(attempt) => AttemptRow::new(attempt, charset),
            None => AttemptRow::default(),
        })
        .collect()
}

/// A statement with the parameters $1 to $7, which [`FINISH`] and [`REQUEUE`] have in common.
fn settle_query(
    statement: &'static str,
    settlements: &[&Settlement],
    shard: i64,
    charset: Charset,
) -> PgQuery {
    sqlx::query(statement)
        .bind(shard)
        .bind(array(settlements, |settlement| attempt_key(settlement).0))
        .bind(array(settlements, |settlement| attempt_key(settlement).1))
        .bind(array(settlements, |settlement| settlement.claim.owner.0.cast_signed()))
        .bind(array(settlements, |settlement| settlement.error.as_deref().map(|text| charset.sanitize(text))))
        .bind(array(settlements, |settlement| settlement.is_unanswered()))
        .bind(array(settlements, |settlement| settlement.attempt.is_some()))
}

/// The final state of a message after this outcome, and its reason; `None` if the message stays open.
fn final_state(outcome: &SettleOutcome) -> Option<(&'static str, Option<&'static str>)> {
    match outcome {
        SettleOutcome::Delivered => Some((Status::Delivered.into_str(), None)),
        SettleOutcome::Dead(reason) => Some((Status::DeadLetter.into_str(), Some(reason.into_str()))),
        SettleOutcome::Expired => Some((Status::Expired.into_str(), None)),
        SettleOutcome::RetryAt { .. } | SettleOutcome::Released | SettleOutcome::Extend { .. } => None,
    }
}

/// The statement for messages that reach their final state.
fn finish_query(inner: &Inner, settlements: &[&Settlement], shard: i64, charset: Charset) -> PgQuery {
    let query = settle_query(FINISH.as_str(), settlements, shard, charset)
        .bind(array(settlements, |settlement| final_state(&settlement.outcome).map(|(status, _)| status)))
        .bind(array(settlements, |settlement| {
            final_state(&settlement.outcome).and_then(|(_, reason)| reason)
        }));
    attempts::bind(query, &attempt_rows(settlements, charset))
        .bind(dispatch::publish_grace(inner))
        .bind(inner.floors.to_json())
}

/// The statement for messages that wait again. `unused`: the claim of each settlement if they are released
/// unused, else empty.
fn requeue_query(
    settlements: &[&Settlement],
    unused: &[UnusedClaim],
    shard: i64,
    charset: Charset,
    now: Timestamp,
) -> PgQuery {
    let mut attempt_rows = attempt_rows(settlements, charset);
    // Without an attempt to record, the statement expects the time of the claim in this column.
    for (row, claim) in attempt_rows.iter_mut().zip(unused) {
        row.started_at = claim.claimed_at.map(Timestamp::as_millis);
    }
    let retry = |settlement: &Settlement| match &settlement.outcome {
        SettleOutcome::RetryAt { at, counted } => Some((at.since(now), *counted)),
        _ => None,
    };
    let query = settle_query(REQUEUE.as_str(), settlements, shard, charset)
        .bind(array(settlements, |settlement| retry(settlement).map(|(wait, _)| row::millis(wait))))
        .bind(array(settlements, |settlement| {
            i32::from(retry(settlement).is_some_and(|(_, counted)| counted))
        }));
    attempts::bind(query, &attempt_rows)
}

/// When the lease ends, if the settlement extends one.
const fn extended_until(settlement: &Settlement) -> Option<Timestamp> {
    match settlement.outcome {
        SettleOutcome::Extend { until } => Some(until),
        _ => None,
    }
}

fn extend_query(settlements: &[&Settlement], now: Timestamp) -> PgQuery {
    sqlx::query(EXTEND)
        .bind(array(settlements, |settlement| attempt_key(settlement).0))
        .bind(array(settlements, |settlement| attempt_key(settlement).1))
        .bind(array(settlements, |settlement| settlement.claim.owner.0.cast_signed()))
        .bind(array(settlements, |settlement| {
            extended_until(settlement).map(|until| row::millis(until.since(now)))
        }))
}

/// Ends attempts, as described by the port.
pub(super) async fn settle(
    inner: &Inner,
    settlements: &[Settlement],
    deadline: Instant,
) -> Result<Vec<bool>, StoreError> {
    let mut results = Vec::with_capacity(settlements.len());
    for chunk in settlements.chunks(MAX_BATCH_SIZE) {
        match settle_chunk(inner, chunk, deadline).await {
            Ok(settled) => results.extend(settled),
            // Part of the batch was written, so the whole cannot be reported as certainly not done.
            Err(error) if !results.is_empty() => return Err(StoreError::Unknown(error.to_string())),
            Err(error) => return Err(error),
        }
    }
    Ok(results)
}

async fn settle_chunk(
    inner: &Inner,
    settlements: &[Settlement],
    deadline: Instant,
) -> Result<Vec<bool>, StoreError> {
    let (ends, waits): (Vec<&Settlement>, Vec<&Settlement>) =
        settlements.iter().partition(|settlement| final_state(&settlement.outcome).is_some());
    let (extends, waits): (Vec<&Settlement>, Vec<&Settlement>) =
        waits.into_iter().partition(|settlement| extended_until(settlement).is_some());
    let mut written = Vec::new();
    let mut indeterminate = false;
    // Once a part was written, the whole cannot be reported as certainly not done.
    let partly = |written: &[PgRow], error: StoreError| {
        if written.is_empty() { error } else { StoreError::Unknown(error.to_string()) }
    };
    if !ends.is_empty() {
        let query = |shard, charset| finish_query(inner, &ends, shard, charset);
        let mut heads = Vec::new();
        for row in write_results(inner, deadline, &mut indeterminate, query).await? {
            match row::get::<Option<i64>>(&row, "wait")? {
                Some(_) => heads.push(QueuedMessage::read(&row)?),
                None => written.push(row),
            }
        }

        dispatch::dispatch(inner, heads, deadline).await;
        publish_consumer_dead_letters(inner, &written)?;
        on_ended(inner, &written, deadline).await?;
    }
    let now = inner.ports.clock.now();
    if !waits.is_empty() {
        let query = |shard, charset| requeue_query(&waits, &[], shard, charset, now);
        let rows = write_results(inner, deadline, &mut indeterminate, query).await;
        let rows = rows.map_err(|error| partly(&written, error))?;
        on_requeued(inner, &rows)?;
        written.extend(rows);
    }
    if !extends.is_empty() {
        let rows =
            write_results(inner, deadline, &mut indeterminate, |_, _| extend_query(&extends, now)).await;
        written.extend(rows.map_err(|error| partly(&written, error))?);
    }
    let mut done = written.iter().map(read_attempt_key).collect::<Result<HashSet<_>, _>>()?;
    let late: Vec<&Settlement> =
        settlements.iter().filter(|settlement| !done.contains(&attempt_key(settlement))).collect();
    if !late.is_empty() {
        for row in &already_settled(inner, &late, deadline).await? {
            done.insert(read_attempt_key(row)?);
        }
    }
    Ok(settlements.iter().map(|settlement| done.contains(&attempt_key(settlement))).collect())
}

/// Reports ended messages, and promotes their successors. Reads the columns `id`, `target`, `bytes` and
/// `has_ordering_key`, and returns the ids.
pub(super) async fn on_ended(
    inner: &Inner,
    rows: &[PgRow],
    deadline: Instant,
) -> Result<Vec<MessageId>, PgError> {
    let mut ids = Vec::with_capacity(rows.len());
    let mut has_ordering_key = false;
    for row in rows {
        ids.push(row::message_id(row, "id")?);
        has_ordering_key |= row::get::<bool>(row, "has_ordering_key")?;
        let bytes: i32 = row::get(row, "bytes")?;
        inner.loads.add(&row::service(row, "target")?, Load { depth: -1, bytes: -i64::from(bytes) });
    }
    inner.signals.notify_ended(&ids);
    notify_limited(inner, rows)?;
    if has_ordering_key {
        promoter::promote(inner, deadline).await;
    }
    Ok(ids)
}

/// Takes the rows of [`REQUEUE`].
fn on_requeued(inner: &Inner, rows: &[PgRow]) -> Result<(), PgError> {
    for row in rows {
        inner.record_waiting(QueuePosition::read(row)?, row::get(row, "is_due")?);
    }
    notify_limited(inner, rows)
}

/// Signals the limited targets of messages whose claims have ended: their tenants have room again.
fn notify_limited(inner: &Inner, rows: &[PgRow]) -> Result<(), PgError> {
    let mut targets =
        rows.iter().map(|row| row::service(row, "target")).collect::<Result<BTreeSet<_>, _>>()?;
    targets.retain(|target| {
        let rules = inner.flow_rules(target);
        rules.tenant_limit.is_some() && inner.schedulers.has_eligible(target, &rules, &FlowCounts::default())
    });

    if !targets.is_empty() {
        inner.signals.notify_due(targets, None);
    }
    Ok(())
}

/// Tells the broker of the dead letters that consumers have made. Those of nodes pass through its own queue.
fn publish_consumer_dead_letters(inner: &Inner, rows: &[PgRow]) -> Result<(), PgError> {
    let Some(publisher) = &inner.ports.publisher else { return Ok(()) };
    for row in rows {
        if row::node(row, "owner")? == NodeId::CONSUMER && row::get::<Option<&str>>(row, "reason")?.is_some()
        {
            publisher.publish_dead_letters(vec![DeadLetterNotice {
                id: row::message_id(row, "id")?,
                target: row::service(row, "target")?,
                reason: row::parsed(row, "reason")?,
            }]);
        }
    }
    Ok(())
}

/// Runs a statement that writes results. Only the refusal of a row is final: a result stays valid while an
/// operator grants a missing right, for example.
async fn write_results<'q>(
    inner: &Inner,
    deadline: Instant,
    indeterminate: &mut bool,
    query: impl Fn(i64, Charset) -> Query<'q, Postgres, PgArguments> + Send,
) -> Result<Vec<PgRow>, StoreError> {
    retry_loop(inner, OPERATION, deadline, indeterminate, query).await.map_err(|error| match error {
        _ if *indeterminate => StoreError::Unknown(error.to_string()),
        PgError::Rejected { .. } => {
            StoreError::Unavailable { reason: error.to_string(), retryable: !error.is_row_rejection() }
        }
        error => error.into(),
    })
}

/// Releases claims that will not be used.
pub(super) async fn release(
    inner: &Inner,
    unused: &[UnusedClaim],
    deadline: Instant,
) -> Result<(), StoreError> {
    for chunk in unused.chunks(MAX_BATCH_SIZE) {
        await_commits(inner, chunk, deadline).await?;
        let released =
            |one: &UnusedClaim| Settlement::without_attempt(one.claim.clone(), SettleOutcome::Released);
        let settlements: Vec<Settlement> = chunk.iter().map(released).collect();
        let settlements: Vec<&Settlement> = settlements.iter().collect();
        let now = inner.ports.clock.now();
        let query = |shard, charset| requeue_query(&settlements, chunk, shard, charset, now);
        let rows = execute_with_retry(inner, OPERATION, deadline, &mut false, query).await?;
        on_requeued(inner, &rows)?;
    }
    Ok(())
}

/// Waits for the end of the transactions whose commit was not confirmed. One may still wait for a standby,
/// and a statement would not see its claims yet.
async fn await_commits(inner: &Inner, unused: &[UnusedClaim], deadline: Instant) -> Result<(), StoreError> {
    let unconfirmed: Vec<_> = unused.iter().filter(|one| one.claimed_at.is_some()).collect();
    if !unconfirmed.is_empty() {
        let query = sqlx::query(AWAIT_LOCKS).bind(array(&unconfirmed, |one| one.claim.message.0));
        inner.work.write("waiting for claims to be committed", deadline, query).await?;
    }
    Ok(())
}

/// Runs a statement, and repeats it while its outcome is unknown. It must not change anything twice. If the
/// database cannot store a text for people, such as a target's answer, the text is sent in ASCII, so that at
/// least the outcome is written.
pub(super) async fn execute_with_retry<'q>(
    inner: &Inner,
    during: &'static str,
    deadline: Instant,
    indeterminate: &mut bool,
    query: impl Fn(i64, Charset) -> Query<'q, Postgres, PgArguments> + Send,
) -> Result<Vec<PgRow>, StoreError> {
    let error = match retry_loop(inner, during, deadline, indeterminate, query).await {
        Ok(rows) => return Ok(rows),
        Err(fault) => StoreError::from(fault),
    };
    Err(if *indeterminate { StoreError::Unknown(error.to_string()) } else { error })
}

/// Like [`execute_with_retry`], but returns the last failure as it is.
async fn retry_loop<'q>(
    inner: &Inner,
    during: &'static str,
    deadline: Instant,
    indeterminate: &mut bool,
    query: impl Fn(i64, Charset) -> Query<'q, Postgres, PgArguments> + Send,
) -> Result<Vec<PgRow>, PgError> {
    let mut charset = Charset::Unicode;
    loop {
        let shard = inner.shards.acquire();
        let query = query(shard.number, charset);
        let error = match inner.work.write(during, deadline, query).await {
            Ok(rows) => {
                inner.shards.release(shard);
                return Ok(rows);
            }
            Err(error) if error.is_data_exception() && charset == Charset::Unicode => {
                charset = Charset::Ascii;
                continue;
            }
            Err(error) => error,
        };
        *indeterminate |= matches!(error, PgError::Indeterminate { .. });
        let again = error.is_transaction_conflict() || *indeterminate;
        let backoff =
            Duration::from_millis(RETRY_BACKOFF_MS / 2 + inner.ports.ids.random_below(RETRY_BACKOFF_MS));
        if !again || inner.ports.clock.instant() + backoff >= deadline {
            return Err(error);
        }
        tokio::time::sleep(backoff).await;
    }
}

/// Finds settlements that an earlier statement has written, although its answer was lost. If that fails, the
/// outcome is unknown.
async fn already_settled(
    inner: &Inner,
    late: &[&Settlement],
    deadline: Instant,
) -> Result<Vec<PgRow>, StoreError> {
    let late: Vec<&Settlement> =
        late.iter().copied().filter(|settlement| settlement.attempt.is_some()).collect();
    if late.is_empty() {
        return Ok(Vec::new());
    }
    let attempt_rows = attempt_rows(&late, Charset::Unicode);
    let query = || {
        sqlx::query(ALREADY_SETTLED)
            .bind(array(&late, |settlement| attempt_key(settlement).0))
            .bind(array(&late, |settlement| attempt_key(settlement).1))
            .bind(array(&attempt_rows, |row| row.node))
            .bind(array(&attempt_rows, |row| row.started_at))
            .bind(array(&attempt_rows, |row| row.outcome))
    };
    let rows = inner.work.read("reading attempts", deadline, query).await;
    rows.map_err(|error| StoreError::Unknown(error.to_string()))
}
