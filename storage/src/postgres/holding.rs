//! Held messages, which are delivered only after they are released.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::{Duration, Instant};

use hub_core::id::MessageId;
use hub_core::message::{Hold, Status};
use hub_core::port::{Held, HoldEnd, StoreError};
use hub_core::time::Timestamp;
use hub_core::transaction::TransactionId;
use sqlx::postgres::PgRow;
use uuid::Uuid;

use super::fault::Fault;
use super::inner::Inner;
use super::load::Load;
use super::outbox_port::{Outbox, Outgoing};
use super::unsent::PARK;
use super::{row, settle};
use crate::rabbitmq::UNDERTAKEN;

pub(super) const END_HOLD: &str = include_str!("sql/end_hold.sql");
pub(super) const STANDING: &str = "SELECT m.id, coalesce(d.status, m.status) FROM unnest($1::uuid[]) AS u(id) \
     JOIN messages m ON m.id = ANY (ARRAY[u.id]) LEFT JOIN deliveries d ON d.id = ANY (ARRAY[m.id])";
/// Ids begin with the time.
pub(super) const HELD: &str = "SELECT h.id, h.sender, hub_millis(h.created_at), h.transaction_id, h.check_path, \
      hub_millis(h.check_at) FROM held h \
     WHERE h.id > $1 AND h.id < hub_id_at(hub_time($2)) ORDER BY h.id LIMIT $3";

/// Maximum number of messages in one statement.
const AT_ONCE: usize = 1_000;

/// Releases or drops held messages, as described by the port.
pub(super) async fn end_hold(
    inner: &Inner,
    messages: &[(MessageId, HoldEnd)],
    deadline: Instant,
) -> Result<Vec<Option<Status>>, StoreError> {
    let mut standing: HashMap<Uuid, Status> = HashMap::new();
    for chunk in messages.chunks(AT_ONCE) {
        match end_chunk(inner, chunk, &mut standing, deadline).await {
            Ok(()) => {}
            // Some messages were released or dropped, so the whole cannot be reported as certainly not done.
            Err(error) if !standing.is_empty() => return Err(StoreError::Unknown(error.to_string())),
            Err(error) => return Err(error),
        }
    }
    Ok(messages.iter().map(|(id, _)| standing.get(&id.0).copied()).collect())
}

/// Releases or drops some messages, and adds the status of each to `standing`.
async fn end_chunk(
    inner: &Inner,
    messages: &[(MessageId, HoldEnd)],
    standing: &mut HashMap<Uuid, Status>,
    deadline: Instant,
) -> Result<(), StoreError> {
    // If a message appears twice, the first decision counts.
    let mut hold_ends: BTreeMap<Uuid, Option<&'static str>> = BTreeMap::new();
    for (id, hold_end) in messages.iter().filter(|(id, _)| !standing.contains_key(&id.0)) {
        hold_ends.entry(id.0).or_insert(match hold_end {
            HoldEnd::Release => None,
            HoldEnd::Drop { reason } => Some(reason),
        });
    }
    let gone = write(inner, &hold_ends, deadline).await?;
    standing.extend(gone.iter().map(|one| {
        let status = if one.dropped { Status::Cancelled } else { Status::Pending };
        (one.message.id.0, status)
    }));
    hand_over(inner, gone, deadline).await;
    let rest: Vec<Uuid> = hold_ends.into_keys().filter(|id| !standing.contains_key(id)).collect();
    // An earlier call, or a try whose answer was lost, may have released or dropped them.
    let read = read_standing(inner, rest, deadline).await;
    standing.extend(read.map_err(|fault| StoreError::Unknown(fault.to_string()))?);
    Ok(())
}

/// A message that is no longer held.
struct Gone {
    message: Outgoing,
    bytes: i64,
    dropped: bool,
    /// Time until the message is due.
    wait: Duration,
}

fn gone(found: &PgRow) -> Result<Gone, Fault> {
    let message = Outgoing {
        id: row::message_id(found, 0)?,
        target: row::service(found, 1)?,
        priority: row::priority(found, 2)?,
    };
    let wait = u64::try_from(row::get::<i64>(found, 5)?).unwrap_or(0);
    Ok(Gone {
        message,
        bytes: row::get::<i32>(found, 3)?.into(),
        dropped: row::get(found, 4)?,
        wait: Duration::from_millis(wait),
    })
}

async fn write(
    inner: &Inner,
    hold_ends: &BTreeMap<Uuid, Option<&'static str>>,
    deadline: Instant,
) -> Result<Vec<Gone>, StoreError> {
    if hold_ends.is_empty() {
        return Ok(Vec::new());
    }
    let (ids, reasons): (Vec<Uuid>, Vec<Option<&str>>) =
        hold_ends.iter().map(|(id, why)| (*id, *why)).unzip();
    let publish = inner.ports.outbox.as_ref().map(|_| row::millis(UNDERTAKEN));
    let query =
        |part, _| sqlx::query(END_HOLD).bind(ids.clone()).bind(reasons.clone()).bind(publish).bind(part);
    let mut unknown = false;
    let rows = settle::repeat(inner, "releasing held messages", deadline, &mut unknown, query).await?;
    let gone: Vec<Gone> = rows.iter().map(gone).collect::<Result<_, _>>()?;
    if unknown && inner.ports.outbox.is_some() {
        // An earlier attempt released them, but its answer was lost, so it is not known which node publishes them. Have them
        // looked for.
        let told: BTreeSet<Uuid> = gone.iter().map(|one| one.message.id.0).collect();
        park(inner, ids.into_iter().filter(|id| !told.contains(id)).collect(), deadline).await;
    }
    Ok(gone)
}

/// Marks the messages as not being published by any node; returns whether that succeeded.
async fn park(inner: &Inner, ids: Vec<Uuid>, deadline: Instant) -> bool {
    let parked = inner.work.write("parking messages", deadline, sqlx::query(PARK).bind(ids)).await;
    if let Err(error) = &parked {
        tracing::debug!(%error, "unpublished messages will be found when they are overdue");
    }
    parked.is_ok()
}

/// Passes released messages to the broker, or signals them to the dispatchers of this and other nodes.
async fn hand_over(inner: &Inner, gone: Vec<Gone>, deadline: Instant) {
    let now = inner.ports.clock.now();
    let mut due = Vec::new();
    let mut later = None::<Timestamp>;
    for one in gone.into_iter().filter(|one| !one.dropped) {
        inner.loads.add(&one.message.target, Load { depth: 1, bytes: one.bytes });
        if one.wait.is_zero() {
            due.push(one.message);
        } else {
            let at = now.plus(one.wait);
            later = Some(later.map_or(at, |first| first.min(at)));
        }
    }
    if let Some(outbox) = &inner.ports.outbox {
        publish(inner, &**outbox, due, deadline).await;
        inner.signals.waits([], later);
    } else {
        let targets: BTreeSet<_> = due.into_iter().map(|one| one.target).collect();
        inner.signals.waits(targets, later);
    }
}

/// Publishes messages that are marked as being published by this node. Those for which the broker has no room follow later.
async fn publish(inner: &Inner, outbox: &dyn Outbox, due: Vec<Outgoing>, deadline: Instant) {
    let (outgoing, parked): (Vec<_>, Vec<_>) =
        due.into_iter().partition(|one| outbox.undertake(&one.target).is_some());
    if !outgoing.is_empty() {
        outbox.publish(outgoing);
    }
    if parked.is_empty() {
        return;
    }
    let (targets, ids): (BTreeSet<_>, Vec<Uuid>) =
        parked.into_iter().map(|one| (one.target, one.id.0)).unzip();
    if park(inner, ids, deadline).await {
        inner.signals.waits(targets, None);
    }
}

async fn read_standing(
    inner: &Inner,
    ids: Vec<Uuid>,
    deadline: Instant,
) -> Result<Vec<(Uuid, Status)>, Fault> {
    if ids.is_empty() {
        return Ok(Vec::new());
    }
    let query = || sqlx::query(STANDING).bind(ids.clone());
    let rows = inner.work.read("reading the status of messages", deadline, query).await?;
    rows.iter().map(|found| Ok((row::get(found, 0)?, row::status(found, 1)?))).collect()
}

/// Messages created before this time that are still held, oldest first.
pub(super) async fn held(
    inner: &Inner,
    before: Timestamp,
    after: Option<MessageId>,
    limit: u32,
) -> Result<Vec<Held>, Fault> {
    let after = after.map_or(Uuid::nil(), |id| id.0);
    let query = || sqlx::query(HELD).bind(after).bind(before.as_millis()).bind(i64::from(limit));
    let rows = inner.reads.read("reading held messages", inner.soon(), query).await?;
    rows.iter().map(read_held).collect()
}

fn read_held(found: &PgRow) -> Result<Held, Fault> {
    let hold = match row::get::<Option<Uuid>>(found, 3)? {
        Some(id) => Hold::Transaction(TransactionId(id)),
        None => Hold::Sender { path: row::get::<&str>(found, 4)?.into(), check_at: row::time(found, 5)? },
    };
    Ok(Held {
        id: row::message_id(found, 0)?,
        sender: row::service(found, 1)?,
        created_at: row::time(found, 2)?,
        hold,
    })
}
