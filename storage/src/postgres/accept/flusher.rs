//! The flushers. Each writes the waiting messages in one statement, answers the callers after the commit, and
//! takes the next batch.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use hub_core::backlog::BacklogLimits;
use hub_core::delivery::Claim;
use hub_core::id::ServiceName;
use hub_core::message::NewMessage;
use hub_core::port::{AcceptMode, Claimed, StoreError};
use hub_core::time::Timestamp;
use uuid::Uuid;

use super::batch::{Batch, PendingRow, RowOutcome};
use super::queue::WriteUnit;
use super::{dedup, statement, unstorable};
use crate::postgres::error::PgError;
use crate::postgres::floors::QueuePosition;
use crate::postgres::inner::Inner;
use crate::postgres::load::{Arrivals, Load};
use crate::postgres::session::{Isolation, Purpose};
use crate::postgres::{DeadLetterNotice, Outgoing, commands};

/// The backoff before a statement is repeated.
const RETRY_BACKOFF_MS: u64 = 50;
/// How many times a statement is repeated at once: after a collision, with a partition that was missing, or
/// without messages that the server cannot store.
const MAX_REPAIRS: u32 = 10;

const MAKE_PARTITIONS: &str = "SELECT hub_make_partitions(hub_time($1), hub_time($2))";

/// Writes until the queue is closed and empty.
pub(in crate::postgres) async fn run(inner: Arc<Inner>) {
    while let Some(mut gathered) = inner.queue.take().await {
        flush(&inner, std::mem::take(&mut gathered.units)).await;
    }
}

async fn flush(inner: &Inner, units: Vec<WriteUnit>) {
    let mut batch = Batch::new(units);
    let Some(deadline) = batch.deadline else { return };
    let started = inner.ports.clock.now();
    let written = match admit_rows(inner, &mut batch, deadline).await {
        Ok(()) if batch.atomic && batch.has_rejection() => Ok(()),
        Ok(()) => {
            reserve(inner, &mut batch, started);
            write(inner, &mut batch, deadline).await
        }
        Err(error) => Err(error.into_read_error()),
    };
    let unknown = matches!(written, Err(StoreError::Unknown(_)));
    let refused = batch.atomic && batch.has_rejection();
    if written.is_err() || refused {
        abandon(inner, &mut batch, started, unknown);
    } else {
        record_waiting(inner, &batch, started);
        dispatch_committed(inner, &mut batch, started);
        publish_dead_letters(inner, &batch);
    }
    batch.respond(written, inner.options.backlog_retry_after);
}

/// Does what [`enforce_backlog_limits`] does, and refuses messages with an idempotency key that the server
/// cannot even look up.
async fn admit_rows(inner: &Inner, batch: &mut Batch, deadline: Instant) -> Result<(), PgError> {
    let Err(error) = enforce_backlog_limits(inner, batch, deadline).await else { return Ok(()) };
    if !error.is_data_exception() || !unstorable::reject_unstorable(inner, batch, &error, deadline).await? {
        return Err(error);
    }
    enforce_backlog_limits(inner, batch, deadline).await
}

/// Decides which rows have to be refused because their targets are full. Reads the counters only for targets
/// near a limit.
async fn enforce_backlog_limits(inner: &Inner, batch: &mut Batch, deadline: Instant) -> Result<(), PgError> {
    let limits = &*inner.options.backlog.get();
    let scheduled_limit = inner.options.scheduled_limit.get();
    let now = inner.ports.clock.now();
    let database_now = inner.loads.database_time(now);

    let mut open = Vec::new();
    let mut arrivals: HashMap<&ServiceName, Arrivals> = HashMap::new();
    for (at, row) in
        batch.rows.iter().enumerate().filter(|(_, row)| row.outcome.is_none() && !row.is_dead_letter)
    {
        let message = &row.message;
        let own = inner.rooms.admit(message, row.flow, *limits, scheduled_limit, now);
        let own =
            inner.schedulers.limits_for(&message.target, inner.flow_index.flow(row.flow), own, database_now);
        let is_unlimited = row.mode == AcceptMode::Always || message.ignores_backlog_limits();
        open.push((at, row, if is_unlimited { BacklogLimits::NONE } else { own }));

        let target = arrivals
            .entry(&message.target)
            .or_insert_with(|| Arrivals { load: Load::default(), limit: own.size() });
        target.limit = target.limit.at_most(own.size());
        if message.hold.is_none() {
            target.load.add(Load { depth: 1, bytes: message_bytes(message) });
        }
    }

    let near = inner.loads.near_limit(&arrivals, limits, now);
    if near.is_empty() {
        return Ok(());
    }
    let mut loads = inner.loads.read(&inner.work, &near, limits, now, deadline).await?;
    let mut full = Vec::new();
    for (at, row, limits) in open {
        if let Some(load) = loads.get_mut(&row.message.target)
            && let Some(bound) = load.try_admit(&limits, &row.message)
        {
            full.push((at, bound));
        }
    }
    if full.is_empty() {
        return Ok(());
    }
    // A message that was accepted before is not refused for lack of room.
    let rows: Vec<&PendingRow> = full.iter().filter_map(|(at, _)| batch.rows.get(*at)).collect();
    let mut guard = inner.work.acquire(deadline).await?;
    let found = dedup::find_existing(guard.connection(), &rows, inner.ports.node, deadline).await;
    let mut existing = guard.finish(found).await?;
    for (at, bound) in full {
        if let Some(row) = batch.rows.get_mut(at) {
            match existing.remove(&row.message.id.0) {
                None if row.mode == AcceptMode::DeadLetterIfFull => row.is_dead_letter = true,
                found => row.outcome = found.or(Some(RowOutcome::BacklogFull(bound))),
            }
        }
    }
    Ok(())
}

fn message_bytes(message: &NewMessage) -> i64 {
    i64::try_from(message.bytes()).unwrap_or(i64::MAX)
}

/// Reserves a slot, or room in the broker, for each message that can start at once.
fn reserve(inner: &Inner, batch: &mut Batch, now: Timestamp) {
    let ports = &inner.ports;
    let database_now = inner.loads.database_time(now);

    for row in batch
        .rows
        .iter_mut()
        .filter(|row| row.outcome.is_none() && !row.is_dead_letter && row.message.may_start(now))
    {
        let (target, flow) = (&row.message.target, inner.flow_index.flow(row.flow));
        match &ports.publisher {
            // It waits for its promotion.
            _ if row.message.ordering_key.is_some() => {}
            Some(publisher) if !inner.bypasses_broker(target) => {
                row.publish_grace = publisher.reserve(target)
            }
            None if inner.schedulers.may_start_at_once(target, flow, database_now) => {
                row.claim_duration = ports.slots.try_reserve(target, row.message.bytes());
            }
            Some(_) | None => {}
        }
    }
}

/// Writes the rows. While the outcome is unknown, repeats the write with the same ids.
async fn write(inner: &Inner, batch: &mut Batch, deadline: Instant) -> Result<(), StoreError> {
    let mut unknown = false;
    let mut repairs = 0;
    loop {
        let in_flight = inner.write_health.begin(inner.ports.clock.instant());
        let tried = try_write(inner, batch, unknown, deadline).await;
        inner.write_health.record_result(&tried, inner.ports.clock.instant());
        drop(in_flight);
        let fault = match tried {
            Ok(()) => return Ok(()),
            // By now it is known which session has locked the table.
            Err(fault) if fault.is_lock_timeout() => inner.work.blocked_error().unwrap_or(fault),
            Err(fault) => fault,
        };
        let repaired =
            if repairs < MAX_REPAIRS { repair(inner, batch, &fault, deadline).await } else { None };
        repairs += u32::from(repaired.is_some());
        match repaired {
            Some(Ok(())) if batch.is_resolved() => return Ok(()),
            Some(Ok(())) => continue,
            Some(Err(error)) if error.is_transaction_conflict() => continue,
            // The callers need to know why it cannot be mended.
            Some(Err(error)) if !unknown => return Err(error.into_read_error()),
            Some(Err(_)) => {}
            None => match &fault {
                PgError::Indeterminate { .. } => unknown = true,
                PgError::Rejected { .. } if fault.is_data_exception() => {
                    return Err(StoreError::Unavailable { reason: fault.to_string(), retryable: false });
                }
                // The queued units have deadlines of their own.
                PgError::Unreachable(_)
                    if inner.ports.clock.instant() >= deadline && inner.work.fail_fast_error().is_none() => {}
                PgError::Unreachable(_) | PgError::Blocked(_) | PgError::Rejected { .. } => {
                    reject_queued(inner, &fault);
                }
                PgError::Corrupt(_) => {}
            },
        }
        if !unknown {
            return Err(fault.into());
        }
        let backoff =
            Duration::from_millis(RETRY_BACKOFF_MS / 2 + inner.ports.ids.random_below(RETRY_BACKOFF_MS));
        if inner.ports.clock.instant() + backoff >= deadline {
            return Err(StoreError::Unknown(fault.to_string()));
        }
        tokio::time::sleep(backoff).await;
    }
}

/// Removes what made the server refuse the rows, so that they can be written at once; `None` if only time can
/// help.
async fn repair(
    inner: &Inner,
    batch: &mut Batch,
    error: &PgError,
    deadline: Instant,
) -> Option<Result<(), PgError>> {
    if error.is_missing_partition() {
        return Some(make_partitions(inner, batch, deadline).await);
    }
    if error.is_data_exception() {
        let refused = unstorable::reject_unstorable(inner, batch, error, deadline).await;
        return refused.map(|some| some.then_some(())).transpose();
    }
    error.is_transaction_conflict().then_some(Ok(()))
}

/// Refuses the units that still wait in the queue, because the server is gone or writes nothing.
fn reject_queued(inner: &Inner, fault: &PgError) {
    for unit in inner.queue.drain() {
        let error = StoreError::Unavailable { reason: fault.to_string(), retryable: true };
        let _ = unit.response.send(Err(error));
    }
}

/// Tries once. With `repeated`, an earlier try may have been committed, so a message found under a claim of
/// this node is its own.
async fn try_write(
    inner: &Inner,
    batch: &mut Batch,
    repeated: bool,
    deadline: Instant,
) -> Result<(), PgError> {
    let during = "writing messages";
    let shard = inner.shards.acquire();
    let transaction = batch.atomic.then_some(Isolation::ReadCommitted);
    let mut guard = inner.work.acquire_as(Purpose::Accept, transaction, deadline).await?;

    let mut committed = false;
    let work = async {
        let new =
            statement::insert(guard.connection(), batch.open(), &inner.ports, shard.number, deadline).await?;
        committed = !guard.in_transaction() && !new.is_empty();
        let old: Vec<&PendingRow> = batch.open().filter(|row| !new.contains(&row.message.id.0)).collect();
        let mut outcomes = HashMap::new();
        if !old.is_empty() {
            outcomes = dedup::find_existing(guard.connection(), &old, inner.ports.node, deadline).await?;
            if outcomes.len() < old.len() {
                // A key or a message was deleted between the two statements.
                let code = "40001".to_owned();
                return Err(PgError::Rejected { during, code, reason: "it changed meanwhile".to_owned() });
            }
        }
        outcomes.extend(new.iter().map(|id| (*id, RowOutcome::Inserted)));

        for PendingRow { message, .. } in batch.open() {
            if let Some(dead) = message.replaces()
                && new.contains(&message.id.0)
                && !commands::replace(
                    guard.connection(),
                    &*inner.ports.clock,
                    dead,
                    message.id,
                    shard.number,
                    deadline,
                )
                .await?
            {
                outcomes.insert(message.id.0, RowOutcome::NotReplaceable);
            }
        }

        let refused = batch.has_rejection() || outcomes.values().any(RowOutcome::is_rejection);
        if batch.atomic && refused {
            guard.roll_back().await?;
        }
        Ok(outcomes)
    };
    let done = work.await;

    let outcomes = match guard.finish(done).await {
        // The new messages are committed. Only looking up the others failed.
        Err(error @ (PgError::Rejected { .. } | PgError::Corrupt(_))) if committed => {
            return Err(PgError::Indeterminate { during, reason: error.to_string() });
        }
        closed => closed?,
    };
    inner.shards.release(shard);
    apply_outcomes(batch, outcomes, repeated);
    Ok(())
}

fn apply_outcomes(batch: &mut Batch, mut outcomes: HashMap<Uuid, RowOutcome>, repeated: bool) {
    for row in &mut batch.rows {
        if row.outcome.is_none() {
            row.outcome = outcomes.remove(&row.message.id.0).map(|outcome| match outcome {
                RowOutcome::Existing { created_at, claimed } => {
                    RowOutcome::Existing { created_at, claimed: claimed && repeated }
                }
                other => other,
            });
        }
    }
}

async fn make_partitions(inner: &Inner, batch: &Batch, deadline: Instant) -> Result<(), PgError> {
    let days = || batch.open().filter_map(|row| uuid_millis(row.message.id.0));
    let (Some(first), Some(last)) = (days().min(), days().max()) else { return Ok(()) };
    let query = sqlx::query(MAKE_PARTITIONS).bind(first).bind(last);
    inner.work.write("making partitions", deadline, query).await.map(drop)
}

/// The time in a UUIDv7.
fn uuid_millis(id: Uuid) -> Option<i64> {
    i64::try_from(id.as_u128() >> 80).ok()
}

/// Frees the slots of messages that were not written. If the outcome is unknown, their claims are released as
/// soon as possible.
fn abandon(inner: &Inner, batch: &mut Batch, started: Timestamp, unknown: bool) {
    let mut unused = Vec::new();
    for row in &mut batch.rows {
        unused.extend(
            row.claim_duration
                .filter(|_| unknown)
                .map(|claim_duration| inserted_claim(inner, row, started, claim_duration).into()),
        );
        if unknown && row.publish_grace.is_some() {
            inner.unpublished.add(row.message.id, &row.message.target, inner.ports.clock.instant());
        }
        release_reservation(inner, row);
    }
    inner.signals.push_unused(unused);
}

fn release_reservation(inner: &Inner, row: &mut PendingRow) {
    let target = &row.message.target;
    if row.claim_duration.take().is_some() {
        inner.ports.slots.release(target);
    }
    if row.publish_grace.take().is_some()
        && let Some(publisher) = &inner.ports.publisher
    {
        publisher.cancel_reservation(target);
    }
}

/// The claim that was written with `row`. Its duration is counted from before the write, so this node never
/// takes it for longer than the database does.
fn inserted_claim(inner: &Inner, row: &PendingRow, started: Timestamp, claim_duration: Duration) -> Claim {
    Claim {
        message: row.message.id,
        owner: inner.ports.node,
        term: 0,
        attempt: 1,
        lease_end: started.plus(claim_duration),
    }
}

fn publish_dead_letters(inner: &Inner, batch: &Batch) {
    let Some(publisher) = &inner.ports.publisher else { return };
    let dead =
        batch.rows.iter().filter(|row| row.is_dead_letter && row.outcome == Some(RowOutcome::Inserted));
    for PendingRow { message, .. } in dead {
        publisher.publish_dead_letters(vec![DeadLetterNotice {
            id: message.id,
            target: message.target.clone(),
            reason: message.dead_letter_cause().0,
        }]);
    }
}

/// A message with an ordering key joins its queue only when it is promoted.
fn record_waiting(inner: &Inner, batch: &Batch, started: Timestamp) {
    let waits = |row: &&PendingRow| {
        let is_stored = matches!(row.outcome, Some(RowOutcome::Inserted | RowOutcome::Existing { .. }));
        is_stored && !row.is_dead_letter && row.claim_duration.is_none() && row.message.ordering_key.is_none()
    };

    for PendingRow { message, flow, .. } in batch.rows.iter().filter(waits) {
        let position = QueuePosition {
            target: message.target.clone(),
            priority: message.priority,
            flow: *flow,
            due: inner.loads.database_time(message.deliver_at.unwrap_or(started)),
            id: message.id,
        };
        inner.record_waiting(position, message.may_start(started));
    }
}

/// Passes committed messages to the dispatcher or the broker. The others wait.
fn dispatch_committed(inner: &Inner, batch: &mut Batch, started: Timestamp) {
    let mut claimed = Vec::new();
    let mut outgoing = Vec::new();
    let mut due = std::collections::BTreeSet::new();
    let mut later = None::<Timestamp>;
    for row in &mut batch.rows {
        if row.message.hold.is_some() || row.is_dead_letter {
            continue;
        }
        let (new, ours) = match row.outcome {
            Some(RowOutcome::Inserted) => (true, true),
            Some(RowOutcome::Existing { claimed, .. }) => (false, claimed),
            _ => (false, false),
        };
        if new {
            inner.loads.add(&row.message.target, Load { depth: 1, bytes: message_bytes(&row.message) });
        }
        if let Some(claim_duration) = row.claim_duration.filter(|_| ours) {
            let claim = inserted_claim(inner, row, started, claim_duration);
            claimed.push(Claimed {
                claim,
                message: row.message.to_message(),
                retry_count: 0,
                snoozes: 0,
                last_error: None,
                flow: inner.flow_index.flow(row.flow),
            });
            continue;
        }
        // If the message existed, an earlier try has usually written it, and only the answer was lost.
        let is_written = matches!(row.outcome, Some(RowOutcome::Inserted | RowOutcome::Existing { .. }));
        if is_written && row.publish_grace.is_some() {
            let id = row.message.id;
            let priority = row.message.priority;
            outgoing.push(Outgoing { id, target: row.message.target.clone(), priority });
            continue;
        }
        release_reservation(inner, row);
        if new && row.message.ordering_key.is_none() {
            if row.message.may_start(started) {
                due.insert(row.message.target.clone());
            } else {
                let at = row.message.due_at();
                later = Some(later.map_or(at, |first| first.min(at)));
            }
        }
    }
    if let Some(publisher) = inner.ports.publisher.as_ref().filter(|_| !outgoing.is_empty()) {
        publisher.publish(outgoing);
    }
    inner.signals.notify_due(due, later);
    if !claimed.is_empty() {
        let targets: Vec<_> = claimed.iter().map(|one| one.message.target.clone()).collect();
        if !inner.signals.notify_claimed(claimed) {
            targets.iter().for_each(|target| inner.ports.slots.release(target));
        }
    }
}
