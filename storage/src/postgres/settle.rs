//! Writes the results of attempts, many in one statement. Each takes effect only while its claim is valid.

use std::borrow::Cow;
use std::collections::HashSet;
use std::time::{Duration, Instant};

use hub_core::delivery::{SettleOutcome, Settlement};
use hub_core::id::ServiceName;
use hub_core::message::Status;
use hub_core::port::StoreError;
use hub_core::time::Timestamp;
use sqlx::Postgres;
use sqlx::postgres::{PgArguments, PgRow};
use sqlx::query::Query;
use uuid::Uuid;

use super::error::PgError;
use super::inner::Inner;
use super::load::Load;
use super::row;
use super::signals::UnusedClaim;
use super::text::Charset;

pub(super) const FINISH: &str = include_str!("sql/end.sql");
pub(super) const REQUEUE: &str = include_str!("sql/give_back.sql");
pub(super) const ALREADY_SETTLED: &str = "SELECT a.id, a.number FROM \
     unnest($1::uuid[], $2::int4[], $3::int8[], $4::int8[], $5::text[]) AS u(id, number, node, started, outcome) \
     JOIN attempts a ON a.id = ANY (ARRAY[u.id]) AND a.number = ANY (ARRAY[u.number]) AND a.node = u.node AND a.outcome = u.outcome \
     AND a.started_at = hub_time(u.started)";

/// Maximum number of settlements in one statement.
const MAX_BATCH_SIZE: usize = 512;
const OPERATION: &str = "ending attempts";
/// The pause before a statement is repeated.
const RETRY_BACKOFF_MS: u64 = 50;

/// Identifies an attempt: the id of its message, and its number.
type AttemptKey = (Uuid, i32);

fn number(attempt: u32) -> i32 {
    i32::try_from(attempt).unwrap_or(i32::MAX)
}

fn attempt_key(settlement: &Settlement) -> AttemptKey {
    (settlement.claim.message.0, number(settlement.claim.attempt))
}

/// The columns that both statements have in common.
#[derive(Default)]
struct Columns<'a> {
    ids: Vec<Uuid>,
    attempts: Vec<i32>,
    owners: Vec<i64>,
    errors: Vec<Option<Cow<'a, str>>>,
    unanswered: Vec<bool>,
    noted: Vec<bool>,
    nodes: Vec<Option<i64>>,
    started: Vec<Option<i64>>,
    durations: Vec<Option<i64>>,
    outcomes: Vec<Option<&'static str>>,
    http: Vec<Option<i32>>,
    instances: Vec<Option<&'a str>>,
    classes: Vec<Option<Cow<'a, str>>>,
    responses: Vec<Option<Cow<'a, str>>>,
}

impl<'a> Columns<'a> {
    fn push(&mut self, settlement: &'a Settlement, charset: Charset) {
        let attempt = settlement.attempt.as_ref();
        let shown = |text: &'a str| charset.sanitize(text);
        let (id, number) = attempt_key(settlement);
        self.ids.push(id);
        self.attempts.push(number);
        self.owners.push(settlement.claim.owner.0.cast_signed());
        self.errors.push(settlement.error.as_deref().map(shown));
        self.unanswered.push(match attempt {
            Some(attempt) => attempt.outcome.is_unanswered(),
            // A retry without a record of the attempt: it is unknown whether the target answered.
            None => matches!(settlement.outcome, SettleOutcome::RetryAt { .. }),
        });
        self.noted.push(attempt.is_some());
        self.nodes.push(attempt.map(|attempt| attempt.node.0.cast_signed()));
        self.started.push(attempt.map(|attempt| attempt.started_at.as_millis()));
        self.durations.push(attempt.map(|attempt| i64::from(attempt.duration_ms)));
        self.outcomes.push(attempt.map(|attempt| attempt.outcome.as_str()));
        self.http.push(attempt.and_then(|attempt| attempt.http_status.map(i32::from)));
        self.instances.push(attempt.and_then(|attempt| Some(attempt.instance.as_ref()?.as_str())));
        self.classes.push(attempt.and_then(|attempt| attempt.error_class.as_deref().map(shown)));
        self.responses.push(attempt.and_then(|attempt| attempt.response.as_deref().map(shown)));
    }

    /// Binds the common columns, which come after those of the statement itself.
    fn bind<'q>(self, query: Query<'q, Postgres, PgArguments>, shard: i64) -> Query<'q, Postgres, PgArguments>
    where
        'a: 'q,
    {
        query
            .bind(self.errors)
            .bind(self.unanswered)
            .bind(self.noted)
            .bind(self.nodes)
            .bind(self.started)
            .bind(self.durations)
            .bind(self.outcomes)
            .bind(self.http)
            .bind(self.instances)
            .bind(self.classes)
            .bind(self.responses)
            .bind(self.owners)
            .bind(shard)
    }
}

/// The final state of a message after this outcome, and its reason; `None` if the message stays open.
fn final_state(outcome: &SettleOutcome) -> Option<(&'static str, Option<&'static str>)> {
    match outcome {
        SettleOutcome::Delivered => Some((Status::Delivered.as_str(), None)),
        SettleOutcome::Dead(reason) => Some((Status::DeadLetter.as_str(), Some(reason.as_str()))),
        SettleOutcome::Expired => Some((Status::Expired.as_str(), None)),
        SettleOutcome::RetryAt { .. } | SettleOutcome::Released => None,
    }
}

/// The statement for messages that reach their final state.
fn finish_query<'q>(
    settlements: &[&'q Settlement],
    shard: i64,
    charset: Charset,
) -> Query<'q, Postgres, PgArguments> {
    let mut columns = Columns::default();
    settlements.iter().for_each(|settlement| columns.push(settlement, charset));
    let ends = || settlements.iter().filter_map(|settlement| final_state(&settlement.outcome));
    let statuses: Vec<&'static str> = ends().map(|(status, _)| status).collect();
    let reasons: Vec<Option<&'static str>> = ends().map(|(_, reason)| reason).collect();
    let query = sqlx::query(FINISH)
        .bind(std::mem::take(&mut columns.ids))
        .bind(std::mem::take(&mut columns.attempts))
        .bind(statuses)
        .bind(reasons);
    columns.bind(query, shard)
}

/// The statement for messages that wait again. `since`: when the claims were made, if they are released unused.
fn requeue_query<'q>(
    settlements: &[&'q Settlement],
    since: Option<Vec<Option<i64>>>,
    shard: i64,
    charset: Charset,
    now: Timestamp,
) -> Query<'q, Postgres, PgArguments> {
    let mut columns = Columns::default();
    settlements.iter().for_each(|settlement| columns.push(settlement, charset));
    // Without an attempt to record, the statement expects the time of the claim in this column.
    columns.started = since.unwrap_or(columns.started);
    let mut waits = Vec::new();
    let mut counted = Vec::new();
    for settlement in settlements {
        let retry = match &settlement.outcome {
            SettleOutcome::RetryAt { at, counted } => Some((at.since(now), *counted)),
            _ => None,
        };
        waits.push(retry.map(|(wait, _)| row::millis(wait)));
        counted.push(i32::from(retry.is_some_and(|(_, counted)| counted)));
    }
    let query = sqlx::query(REQUEUE)
        .bind(std::mem::take(&mut columns.ids))
        .bind(std::mem::take(&mut columns.attempts))
        .bind(waits)
        .bind(counted);
    columns.bind(query, shard)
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
            Ok(shard) => results.extend(shard),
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
    let mut done: HashSet<AttemptKey> = HashSet::new();
    let mut indeterminate = false;
    if !ends.is_empty() {
        let query = |shard, charset| finish_query(&ends, shard, charset);
        let rows = write_results(inner, deadline, &mut indeterminate, query).await?;
        for found in &rows {
            done.insert((row::get(found, 0)?, row::get(found, 1)?));
            let target: ServiceName = row::service(found, 2)?;
            let bytes: i32 = row::get(found, 3)?;
            inner.loads.add(&target, Load { depth: -1, bytes: -i64::from(bytes) });
        }
    }
    if !waits.is_empty() {
        let now = inner.ports.clock.now();
        let query = |shard, charset| requeue_query(&waits, None, shard, charset, now);
        let rows = write_results(inner, deadline, &mut indeterminate, query).await.map_err(|error| {
            // If final states were written, the whole cannot be reported as certainly not done.
            if done.is_empty() { error } else { StoreError::Unknown(error.to_string()) }
        })?;
        for found in &rows {
            done.insert((row::get(found, 0)?, row::get(found, 1)?));
        }
    }
    let late: Vec<&Settlement> =
        settlements.iter().filter(|settlement| !done.contains(&attempt_key(settlement))).collect();
    if !late.is_empty() {
        for found in &already_settled(inner, &late, deadline).await? {
            done.insert((row::get(found, 0)?, row::get(found, 1)?));
        }
    }
    Ok(settlements.iter().map(|settlement| done.contains(&attempt_key(settlement))).collect())
}

/// Runs a statement that writes results. Only the refusal of a row is final: a result stays valid while an operator grants a
/// missing right, for example.
async fn write_results<'q>(
    inner: &Inner,
    deadline: Instant,
    indeterminate: &mut bool,
    query: impl Fn(i64, Charset) -> Query<'q, Postgres, PgArguments> + Send,
) -> Result<Vec<PgRow>, StoreError> {
    retry_loop(inner, OPERATION, deadline, indeterminate, query).await.map_err(|fault| match fault {
        _ if *indeterminate => StoreError::Unknown(fault.to_string()),
        PgError::Rejected { .. } => {
            StoreError::Unavailable { reason: fault.to_string(), retryable: !fault.is_row_rejection() }
        }
        fault => fault.into(),
    })
}

/// Releases claims that will not be used.
pub(super) async fn release(
    inner: &Inner,
    unused: &[UnusedClaim],
    deadline: Instant,
) -> Result<(), StoreError> {
    for chunk in unused.chunks(MAX_BATCH_SIZE) {
        let released = |one: &UnusedClaim| Settlement {
            claim: one.claim.clone(),
            outcome: SettleOutcome::Released,
            attempt: None,
            error: None,
        };
        let settlements: Vec<Settlement> = chunk.iter().map(released).collect();
        let settlements: Vec<&Settlement> = settlements.iter().collect();
        let since: Vec<_> = chunk.iter().map(|one| one.claimed_at.map(Timestamp::as_millis)).collect();
        let now = inner.ports.clock.now();
        let query = |shard, charset| requeue_query(&settlements, Some(since.clone()), shard, charset, now);
        execute_with_retry(inner, OPERATION, deadline, &mut false, query).await?;
    }
    Ok(())
}

/// Runs a statement, and repeats it while its outcome is unknown. It must not change anything twice. If the database cannot store
/// a text for people, such as a target's answer, the text is sent in ASCII, so that at least the outcome is written.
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
        let fault = match inner.work.write(during, deadline, query).await {
            Ok(rows) => {
                inner.shards.release(shard);
                return Ok(rows);
            }
            Err(fault) if fault.is_data_exception() && charset == Charset::Unicode => {
                charset = Charset::Ascii;
                continue;
            }
            Err(fault) => fault,
        };
        *indeterminate |= matches!(fault, PgError::Indeterminate { .. });
        let again = fault.is_transaction_conflict() || *indeterminate;
        let backoff =
            Duration::from_millis(RETRY_BACKOFF_MS / 2 + inner.ports.ids.random_below(RETRY_BACKOFF_MS));
        if !again || inner.ports.clock.instant() + backoff >= deadline {
            return Err(fault);
        }
        tokio::time::sleep(backoff).await;
    }
}

/// Finds settlements that an earlier statement has written, although its answer was lost. If that fails, the outcome is unknown.
async fn already_settled(
    inner: &Inner,
    late: &[&Settlement],
    deadline: Instant,
) -> Result<Vec<PgRow>, StoreError> {
    let mut columns = Columns::default();
    late.iter().filter(|one| one.attempt.is_some()).for_each(|one| columns.push(one, Charset::Unicode));
    if columns.ids.is_empty() {
        return Ok(Vec::new());
    }
    let query = || {
        sqlx::query(ALREADY_SETTLED)
            .bind(columns.ids.clone())
            .bind(columns.attempts.clone())
            .bind(columns.nodes.clone())
            .bind(columns.started.clone())
            .bind(columns.outcomes.clone())
    };
    let found = inner.work.read("reading attempts", deadline, query).await;
    found.map_err(|fault| StoreError::Unknown(fault.to_string()))
}
