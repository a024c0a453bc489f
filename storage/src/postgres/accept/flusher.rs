//! The flushers. Each writes the waiting messages in one statement, answers the callers after the commit, and takes the next
//! batch.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use hub_core::delivery::Claim;
use hub_core::id::ServiceName;
use hub_core::message::NewMessage;
use hub_core::port::{Claimed, StoreError};
use hub_core::time::Timestamp;
use uuid::Uuid;

use super::batch::{Batch, Row, Verdict};
use super::queue::Unit;
use super::{judge, statement, unfit};
use crate::postgres::Outgoing;
use crate::postgres::fault::{Fault, command};
use crate::postgres::inner::Inner;
use crate::postgres::load::Load;

/// The pause before a statement is repeated.
const PAUSE_MS: u64 = 50;
/// How many times a statement is repeated at once: after a collision, with a partition that was missing, or without messages
/// that the server cannot store.
const MENDS: u32 = 10;

const MAKE_PARTITIONS: &str = "SELECT hub_make_partitions(hub_time($1), hub_time($2))";

/// Writes until the queue is closed and empty.
pub(in crate::postgres) async fn run(inner: Arc<Inner>) {
    while let Some(mut gathered) = inner.queue.take().await {
        flush(&inner, std::mem::take(&mut gathered.units)).await;
    }
}

async fn flush(inner: &Inner, units: Vec<Unit>) {
    let mut batch = Batch::of(units);
    let Some(deadline) = batch.deadline else { return };
    let started = inner.ports.clock.now();
    let written = match find_room(inner, &mut batch, deadline).await {
        Ok(()) if batch.atomic && batch.has_refusal() => Ok(()),
        Ok(()) => {
            reserve(inner, &mut batch, started);
            write(inner, &mut batch, deadline).await
        }
        Err(fault) => Err(fault.of_read()),
    };
    let unknown = matches!(written, Err(StoreError::Unknown(_)));
    let refused = batch.atomic && batch.has_refusal();
    if written.is_err() || refused {
        give_up(inner, &mut batch, started, unknown);
    } else {
        hand_over(inner, &mut batch, started);
    }
    batch.answer(written, inner.options.backlog_retry_after);
}

/// Does what [`make_room`] does, and refuses messages with an idempotency key that the server cannot even look up.
async fn find_room(inner: &Inner, batch: &mut Batch, deadline: Instant) -> Result<(), Fault> {
    let Err(fault) = make_room(inner, batch, deadline).await else { return Ok(()) };
    if !fault.is_of_the_data() || !unfit::refuse(inner, batch, &fault, deadline).await? {
        return Err(fault);
    }
    make_room(inner, batch, deadline).await
}

/// Decides which rows have to be refused because their targets are full. Reads the counters only for targets near a limit.
async fn make_room(inner: &Inner, batch: &mut Batch, deadline: Instant) -> Result<(), Fault> {
    let limits = &inner.options.backlog.get();
    let mut more: HashMap<&ServiceName, Load> = HashMap::new();
    for row in batch.open() {
        let load = more.entry(&row.message.target).or_default();
        if row.message.hold.is_none() {
            load.depth += 1;
            load.bytes += weight(&row.message);
        }
    }
    let now = inner.ports.clock.now();
    let near = inner.loads.near(&more, limits, now);
    if near.is_empty() {
        return Ok(());
    }
    let mut loads = inner.loads.read(&inner.work, &near, limits, now, deadline).await?;
    let mut full = Vec::new();
    for (at, row) in batch.rows.iter().enumerate().filter(|(_, row)| row.verdict.is_none()) {
        let limits = limits.for_sender(inner.lines.has_little(&row.message));
        if let Some(load) = loads.get_mut(&row.message.target)
            && let Some(bound) = load.take(&limits, &row.message)
        {
            full.push((at, bound));
        }
    }
    if full.is_empty() {
        return Ok(());
    }
    // A message that was accepted before is not refused for lack of room.
    let rows: Vec<&Row> = full.iter().filter_map(|(at, _)| batch.rows.get(*at)).collect();
    let mut lease = inner.work.acquire(deadline).await?;
    let found = judge::known(lease.connection(), &rows, inner.ports.node, deadline).await;
    let mut known = lease.close(found)?;
    for (at, bound) in full {
        if let Some(row) = batch.rows.get_mut(at) {
            row.verdict = Some(known.remove(&row.message.id.0).unwrap_or(Verdict::Full(bound)));
        }
    }
    Ok(())
}

fn weight(message: &NewMessage) -> i64 {
    i64::try_from(message.bytes()).unwrap_or(i64::MAX)
}

/// Reserves a slot, or room in the broker, for each message that can start at once. The others get their place in the line.
fn reserve(inner: &Inner, batch: &mut Batch, now: Timestamp) {
    let ports = &inner.ports;
    for row in batch.rows.iter_mut().filter(|row| row.verdict.is_none() && row.message.may_start(now)) {
        match &ports.outbox {
            Some(outbox) => row.publish = outbox.undertake(&row.message.target),
            None => row.lease = ports.slots.try_reserve(&row.message.target),
        }
        if row.publish.is_none() && row.lease.is_none() {
            row.ahead = inner.lines.place(&row.message, now).map(|place| now.since(place));
        }
    }
}

/// Writes the rows. While the outcome is unknown, repeats the write with the same ids.
async fn write(inner: &Inner, batch: &mut Batch, deadline: Instant) -> Result<(), StoreError> {
    let mut unknown = false;
    let mut mends = 0;
    loop {
        let under_way = inner.writes.begin(inner.ports.clock.instant());
        let tried = attempt(inner, batch, unknown, deadline).await;
        inner.writes.ended(&tried, inner.ports.clock.instant());
        drop(under_way);
        let fault = match tried {
            Ok(()) => return Ok(()),
            // By now it is known which session has locked the table.
            Err(fault) if fault.is_locked_out() => inner.work.held().unwrap_or(fault),
            Err(fault) => fault,
        };
        let mended = if mends < MENDS { mend(inner, batch, &fault, deadline).await } else { None };
        mends += u32::from(mended.is_some());
        match mended {
            Some(Ok(())) if batch.is_settled() => return Ok(()),
            Some(Ok(())) => continue,
            Some(Err(error)) if error.is_collision() => continue,
            // The callers need to know why it cannot be mended.
            Some(Err(error)) if !unknown => return Err(error.of_read()),
            Some(Err(_)) => {}
            None => match &fault {
                Fault::Lost { .. } => unknown = true,
                Fault::Refused { .. } if fault.is_of_the_data() => {
                    return Err(StoreError::Unavailable { reason: fault.to_string(), retryable: false });
                }
                Fault::Unreachable(_) | Fault::Hindered(_) | Fault::Refused { .. } => {
                    turn_away(inner, &fault);
                }
                Fault::Corrupt(_) => {}
            },
        }
        if !unknown {
            return Err(fault.into());
        }
        let pause = Duration::from_millis(PAUSE_MS / 2 + inner.ports.ids.below(PAUSE_MS));
        if inner.ports.clock.instant() + pause >= deadline {
            return Err(StoreError::Unknown(fault.to_string()));
        }
        tokio::time::sleep(pause).await;
    }
}

/// Removes what made the server refuse the rows, so that they can be written at once; `None` if only time can help.
async fn mend(
    inner: &Inner,
    batch: &mut Batch,
    fault: &Fault,
    deadline: Instant,
) -> Option<Result<(), Fault>> {
    if fault.is_missing_partition() {
        return Some(make_partitions(inner, batch, deadline).await);
    }
    if fault.is_of_the_data() {
        let refused = unfit::refuse(inner, batch, fault, deadline).await;
        return refused.map(|some| some.then_some(())).transpose();
    }
    fault.is_collision().then_some(Ok(()))
}

/// Refuses the units that still wait in the queue, because the server is gone or writes nothing.
fn turn_away(inner: &Inner, fault: &Fault) {
    for unit in inner.queue.drain() {
        let error = StoreError::Unavailable { reason: fault.to_string(), retryable: true };
        let _ = unit.answer.send(Err(error));
    }
}

/// Tries once. With `repeated`, an earlier try may have been committed, so a message found under a claim of this node is its own.
async fn attempt(inner: &Inner, batch: &mut Batch, repeated: bool, deadline: Instant) -> Result<(), Fault> {
    let during = "writing messages";
    let part = inner.parts.take();
    let mut lease = inner.work.acquire_to_accept(deadline).await?;
    let connection = lease.connection();
    let mut committed = false;
    let work = async {
        if batch.atomic {
            command(connection, during, deadline, "BEGIN").await?;
        }
        let new = statement::insert(connection, batch.open(), &inner.ports, part.number, deadline).await?;
        committed = !batch.atomic && !new.is_empty();
        let old: Vec<&Row> = batch.open().filter(|row| !new.contains(&row.message.id.0)).collect();
        let mut verdicts = HashMap::new();
        if !old.is_empty() {
            verdicts = judge::known(connection, &old, inner.ports.node, deadline).await?;
            if verdicts.len() < old.len() {
                // A key or a message was deleted between the two statements.
                let code = "40001".to_owned();
                return Err(Fault::Refused { during, code, reason: "it changed meanwhile".to_owned() });
            }
        }
        let refused = batch.has_refusal() || verdicts.values().any(Verdict::is_refusal);
        if batch.atomic {
            let end = if refused { "ROLLBACK" } else { "COMMIT" };
            command(connection, during, deadline, end).await?;
        }
        verdicts.extend(new.into_iter().map(|id| (id, Verdict::New)));
        Ok(verdicts)
    };
    let done = work.await;
    let closed = if batch.atomic { lease.close_transaction(done) } else { lease.close(done) };
    let verdicts = match closed {
        // The new messages are committed. Only looking up the others failed.
        Err(fault @ (Fault::Refused { .. } | Fault::Corrupt(_))) if committed => {
            return Err(Fault::Lost { during, reason: fault.to_string() });
        }
        closed => closed?,
    };
    inner.parts.put(part);
    settle(batch, verdicts, repeated);
    Ok(())
}

fn settle(batch: &mut Batch, mut verdicts: HashMap<Uuid, Verdict>, repeated: bool) {
    for row in &mut batch.rows {
        if row.verdict.is_none() {
            row.verdict = verdicts.remove(&row.message.id.0).map(|verdict| match verdict {
                Verdict::Known { created_at, claimed } => {
                    Verdict::Known { created_at, claimed: claimed && repeated }
                }
                other => other,
            });
        }
    }
}

async fn make_partitions(inner: &Inner, batch: &Batch, deadline: Instant) -> Result<(), Fault> {
    let days = || batch.open().filter_map(|row| made_at(row.message.id.0));
    let (Some(first), Some(last)) = (days().min(), days().max()) else { return Ok(()) };
    let query = sqlx::query(MAKE_PARTITIONS).bind(first).bind(last);
    inner.work.write("making partitions", deadline, query).await.map(drop)
}

/// The time in a UUIDv7.
fn made_at(id: Uuid) -> Option<i64> {
    i64::try_from(id.as_u128() >> 80).ok()
}

/// Frees the slots of messages that were not written. If the outcome is unknown, their claims are released as soon as possible.
fn give_up(inner: &Inner, batch: &mut Batch, started: Timestamp, unknown: bool) {
    let mut unused = Vec::new();
    for row in &mut batch.rows {
        unused.extend(row.lease.filter(|_| unknown).map(|lease| claim(inner, row, started, lease).into()));
        if unknown && row.publish.is_some() {
            inner.unsent.add(row.message.id, &row.message.target, inner.ports.clock.instant());
        }
        release(inner, row);
    }
    inner.signals.unused(unused);
}

fn release(inner: &Inner, row: &mut Row) {
    let target = &row.message.target;
    if row.lease.take().is_some() {
        inner.ports.slots.give_back(target);
    }
    if row.publish.take().is_some()
        && let Some(outbox) = &inner.ports.outbox
    {
        outbox.not_written(target);
    }
}

/// The claim that was written with `row`. Its lease is counted from before the write, so this node never takes it for longer than
/// the database does.
fn claim(inner: &Inner, row: &Row, started: Timestamp, lease: Duration) -> Claim {
    Claim {
        message: row.message.id,
        owner: inner.ports.node,
        term: 0,
        attempt: 1,
        lease_end: started.plus(lease),
    }
}

/// Passes committed messages to the dispatcher or the broker. The others wait.
fn hand_over(inner: &Inner, batch: &mut Batch, started: Timestamp) {
    let mut claimed = Vec::new();
    let mut outgoing = Vec::new();
    let mut due = std::collections::BTreeSet::new();
    let mut later = None::<Timestamp>;
    for row in &mut batch.rows {
        if row.message.hold.is_some() {
            continue;
        }
        let (new, ours) = match row.verdict {
            Some(Verdict::New) => (true, true),
            Some(Verdict::Known { claimed, .. }) => (false, claimed),
            _ => (false, false),
        };
        if new {
            inner.loads.add(&row.message.target, Load { depth: 1, bytes: weight(&row.message) });
        }
        if let Some(lease) = row.lease.filter(|_| ours) {
            let claim = claim(inner, row, started, lease);
            claimed.push(Claimed {
                claim,
                message: row.message.to_message(),
                retry_count: 0,
                last_error: None,
            });
            continue;
        }
        // If the message existed, an earlier try has usually written it, and only the answer was lost.
        let is_written = matches!(row.verdict, Some(Verdict::New | Verdict::Known { .. }));
        if is_written && row.publish.is_some() {
            let id = row.message.id;
            let priority = row.message.priority;
            outgoing.push(Outgoing { id, target: row.message.target.clone(), priority });
            continue;
        }
        release(inner, row);
        if new {
            if row.message.may_start(started) {
                due.insert(row.message.target.clone());
            } else {
                let at = row.message.due_at();
                later = Some(later.map_or(at, |first| first.min(at)));
            }
        }
    }
    if let Some(outbox) = inner.ports.outbox.as_ref().filter(|_| !outgoing.is_empty()) {
        outbox.publish(outgoing);
    }
    inner.signals.waits(due, later);
    if !claimed.is_empty() {
        let targets: Vec<_> = claimed.iter().map(|one| one.message.target.clone()).collect();
        if !inner.signals.claimed(claimed) {
            targets.iter().for_each(|target| inner.ports.slots.give_back(target));
        }
    }
}
