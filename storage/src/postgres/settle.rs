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

use super::fault::Fault;
use super::inner::Inner;
use super::load::Load;
use super::row;
use super::signals::Unused;
use super::text::Letters;

pub(super) const END: &str = include_str!("sql/end.sql");
pub(super) const GIVE_BACK: &str = include_str!("sql/give_back.sql");
pub(super) const SETTLED_BEFORE: &str = "SELECT a.id, a.number FROM \
     unnest($1::uuid[], $2::int4[], $3::int8[], $4::int8[], $5::text[]) AS u(id, number, node, started, outcome) \
     JOIN attempts a ON a.id = ANY (ARRAY[u.id]) AND a.number = ANY (ARRAY[u.number]) AND a.node = u.node AND a.outcome = u.outcome \
     AND a.started_at = hub_time(u.started)";

/// Maximum number of settlements in one statement.
const AT_ONCE: usize = 512;
const DURING: &str = "ending attempts";
/// The pause before a statement is repeated.
const PAUSE_MS: u64 = 50;

/// Identifies an attempt: the id of its message, and its number.
type Name = (Uuid, i32);

fn number(attempt: u32) -> i32 {
    i32::try_from(attempt).unwrap_or(i32::MAX)
}

fn name(settlement: &Settlement) -> Name {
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
    fn push(&mut self, settlement: &'a Settlement, letters: Letters) {
        let attempt = settlement.attempt.as_ref();
        let shown = |text: &'a str| letters.shown(text);
        let (id, number) = name(settlement);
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
    fn bind<'q>(self, query: Query<'q, Postgres, PgArguments>, part: i64) -> Query<'q, Postgres, PgArguments>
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
            .bind(part)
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
fn end_query<'q>(
    settlements: &[&'q Settlement],
    part: i64,
    letters: Letters,
) -> Query<'q, Postgres, PgArguments> {
    let mut columns = Columns::default();
    settlements.iter().for_each(|settlement| columns.push(settlement, letters));
    let ends = || settlements.iter().filter_map(|settlement| final_state(&settlement.outcome));
    let statuses: Vec<&'static str> = ends().map(|(status, _)| status).collect();
    let reasons: Vec<Option<&'static str>> = ends().map(|(_, reason)| reason).collect();
    let query = sqlx::query(END)
        .bind(std::mem::take(&mut columns.ids))
        .bind(std::mem::take(&mut columns.attempts))
        .bind(statuses)
        .bind(reasons);
    columns.bind(query, part)
}

/// The statement for messages that wait again. `since`: when the claims were made, if they are released unused.
fn give_back_query<'q>(
    settlements: &[&'q Settlement],
    since: Option<Vec<Option<i64>>>,
    part: i64,
    letters: Letters,
    now: Timestamp,
) -> Query<'q, Postgres, PgArguments> {
    let mut columns = Columns::default();
    settlements.iter().for_each(|settlement| columns.push(settlement, letters));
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
    let query = sqlx::query(GIVE_BACK)
        .bind(std::mem::take(&mut columns.ids))
        .bind(std::mem::take(&mut columns.attempts))
        .bind(waits)
        .bind(counted);
    columns.bind(query, part)
}

/// Ends attempts, as described by the port.
pub(super) async fn settle(
    inner: &Inner,
    settlements: &[Settlement],
    deadline: Instant,
) -> Result<Vec<bool>, StoreError> {
    let mut results = Vec::with_capacity(settlements.len());
    for chunk in settlements.chunks(AT_ONCE) {
        match settle_chunk(inner, chunk, deadline).await {
            Ok(part) => results.extend(part),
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
    let mut done: HashSet<Name> = HashSet::new();
    let mut unknown = false;
    if !ends.is_empty() {
        let query = |part, letters| end_query(&ends, part, letters);
        let rows = write_results(inner, deadline, &mut unknown, query).await?;
        for found in &rows {
            done.insert((row::get(found, 0)?, row::get(found, 1)?));
            let target: ServiceName = row::service(found, 2)?;
            let bytes: i32 = row::get(found, 3)?;
            inner.loads.add(&target, Load { depth: -1, bytes: -i64::from(bytes) });
        }
    }
    if !waits.is_empty() {
        let now = inner.ports.clock.now();
        let query = |part, letters| give_back_query(&waits, None, part, letters, now);
        let rows = write_results(inner, deadline, &mut unknown, query).await.map_err(|error| {
            // If final states were written, the whole cannot be reported as certainly not done.
            if done.is_empty() { error } else { StoreError::Unknown(error.to_string()) }
        })?;
        for found in &rows {
            done.insert((row::get(found, 0)?, row::get(found, 1)?));
        }
    }
    let late: Vec<&Settlement> =
        settlements.iter().filter(|settlement| !done.contains(&name(settlement))).collect();
    if !late.is_empty() {
        for found in &settled_before(inner, &late, deadline).await? {
            done.insert((row::get(found, 0)?, row::get(found, 1)?));
        }
    }
    Ok(settlements.iter().map(|settlement| done.contains(&name(settlement))).collect())
}

/// Runs a statement that writes results. Only the refusal of a row is final: a result stays valid while an operator grants a
/// missing right, for example.
async fn write_results<'q>(
    inner: &Inner,
    deadline: Instant,
    unknown: &mut bool,
    query: impl Fn(i64, Letters) -> Query<'q, Postgres, PgArguments> + Send,
) -> Result<Vec<PgRow>, StoreError> {
    run_repeating(inner, DURING, deadline, unknown, query).await.map_err(|fault| match fault {
        _ if *unknown => StoreError::Unknown(fault.to_string()),
        Fault::Refused { .. } => {
            StoreError::Unavailable { reason: fault.to_string(), retryable: !fault.is_of_a_row() }
        }
        fault => fault.into(),
    })
}

/// Releases claims that will not be used.
pub(super) async fn release(inner: &Inner, unused: &[Unused], deadline: Instant) -> Result<(), StoreError> {
    for chunk in unused.chunks(AT_ONCE) {
        let released = |one: &Unused| Settlement {
            claim: one.claim.clone(),
            outcome: SettleOutcome::Released,
            attempt: None,
            error: None,
        };
        let settlements: Vec<Settlement> = chunk.iter().map(released).collect();
        let settlements: Vec<&Settlement> = settlements.iter().collect();
        let since: Vec<_> = chunk.iter().map(|one| one.since.map(Timestamp::as_millis)).collect();
        let now = inner.ports.clock.now();
        let query = |part, letters| give_back_query(&settlements, Some(since.clone()), part, letters, now);
        repeat(inner, DURING, deadline, &mut false, query).await?;
    }
    Ok(())
}

/// Runs a statement, and repeats it while its outcome is unknown. It must not change anything twice. If the database cannot store
/// a text for people, such as a target's answer, the text is sent in ASCII, so that at least the outcome is written.
pub(super) async fn repeat<'q>(
    inner: &Inner,
    during: &'static str,
    deadline: Instant,
    unknown: &mut bool,
    query: impl Fn(i64, Letters) -> Query<'q, Postgres, PgArguments> + Send,
) -> Result<Vec<PgRow>, StoreError> {
    let error = match run_repeating(inner, during, deadline, unknown, query).await {
        Ok(rows) => return Ok(rows),
        Err(fault) => StoreError::from(fault),
    };
    Err(if *unknown { StoreError::Unknown(error.to_string()) } else { error })
}

/// Like [`repeat`], but returns the last failure as it is.
async fn run_repeating<'q>(
    inner: &Inner,
    during: &'static str,
    deadline: Instant,
    unknown: &mut bool,
    query: impl Fn(i64, Letters) -> Query<'q, Postgres, PgArguments> + Send,
) -> Result<Vec<PgRow>, Fault> {
    let mut letters = Letters::All;
    loop {
        let part = inner.parts.take();
        let query = query(part.number, letters);
        let fault = match inner.work.write(during, deadline, query).await {
            Ok(rows) => {
                inner.parts.put(part);
                return Ok(rows);
            }
            Err(fault) if fault.is_of_the_data() && letters == Letters::All => {
                letters = Letters::Ascii;
                continue;
            }
            Err(fault) => fault,
        };
        *unknown |= matches!(fault, Fault::Lost { .. });
        let again = fault.is_collision() || *unknown;
        let pause = Duration::from_millis(PAUSE_MS / 2 + inner.ports.ids.below(PAUSE_MS));
        if !again || inner.ports.clock.instant() + pause >= deadline {
            return Err(fault);
        }
        tokio::time::sleep(pause).await;
    }
}

/// Finds settlements that an earlier statement has written, although its answer was lost. If that fails, the outcome is unknown.
async fn settled_before(
    inner: &Inner,
    late: &[&Settlement],
    deadline: Instant,
) -> Result<Vec<PgRow>, StoreError> {
    let mut columns = Columns::default();
    late.iter().filter(|one| one.attempt.is_some()).for_each(|one| columns.push(one, Letters::All));
    if columns.ids.is_empty() {
        return Ok(Vec::new());
    }
    let query = || {
        sqlx::query(SETTLED_BEFORE)
            .bind(columns.ids.clone())
            .bind(columns.attempts.clone())
            .bind(columns.nodes.clone())
            .bind(columns.started.clone())
            .bind(columns.outcomes.clone())
    };
    let found = inner.work.read("reading attempts", deadline, query).await;
    found.map_err(|fault| StoreError::Unknown(fault.to_string()))
}
