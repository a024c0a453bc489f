//! Held messages, which are delivered only after they are released.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use hub_core::id::MessageId;
use hub_core::message::Status;
use hub_core::port::{HeldMessage, HoldResolution, StoreError};
use hub_core::time::Timestamp;
use sqlx::postgres::PgRow;
use uuid::Uuid;

use super::error::PgError;
use super::inner::Inner;
use super::load::Load;
use super::outbox::read_outgoing;
use super::outbox_port::{Outbox, Outgoing};
use super::unpublished::PARK;
use super::{row, settle, tables};
use crate::rabbitmq::PUBLISH_LEASE;

pub(super) const END_HOLD: &str = include_str!("sql/end_hold.sql");
pub(super) const SELECT_STATUSES: &str = "SELECT m.id, coalesce(d.status, m.status) AS status FROM unnest($1::uuid[]) AS u(id) \
     JOIN messages m ON m.id = ANY (ARRAY[u.id]) LEFT JOIN deliveries d ON d.id = ANY (ARRAY[m.id])";
/// Ids begin with the time.
pub(super) static SELECT_HELD: LazyLock<String> = LazyLock::new(|| {
    format!(
        "SELECT h.id, h.sender, hub_millis(h.created_at) AS created_at, {} FROM held h \
         WHERE h.id > $1 AND h.id < hub_id_at(hub_time($2)) ORDER BY h.id LIMIT $3",
        tables::held::select_list()
    )
});

/// Maximum number of messages in one statement.
const MAX_BATCH_SIZE: usize = 1_000;

/// Releases or drops held messages, as described by the port.
pub(super) async fn end_hold(
    inner: &Inner,
    messages: &[(MessageId, HoldResolution)],
    deadline: Instant,
) -> Result<Vec<Option<Status>>, StoreError> {
    let mut statuses: HashMap<Uuid, Status> = HashMap::new();
    for chunk in messages.chunks(MAX_BATCH_SIZE) {
        match end_chunk(inner, chunk, &mut statuses, deadline).await {
            Ok(()) => {}
            // Some messages were released or dropped, so the whole cannot be reported as certainly not done.
            Err(error) if !statuses.is_empty() => return Err(StoreError::Unknown(error.to_string())),
            Err(error) => return Err(error),
        }
    }
    Ok(messages.iter().map(|(id, _)| statuses.get(&id.0).copied()).collect())
}

/// Releases or drops some messages, and adds the status of each to `statuses`.
async fn end_chunk(
    inner: &Inner,
    messages: &[(MessageId, HoldResolution)],
    statuses: &mut HashMap<Uuid, Status>,
    deadline: Instant,
) -> Result<(), StoreError> {
    // If a message appears twice, the first decision counts.
    let mut hold_ends: BTreeMap<Uuid, Option<&'static str>> = BTreeMap::new();
    for (id, hold_end) in messages.iter().filter(|(id, _)| !statuses.contains_key(&id.0)) {
        hold_ends.entry(id.0).or_insert(match hold_end {
            HoldResolution::Release => None,
            HoldResolution::Drop { reason } => Some(reason),
        });
    }
    let ended = write(inner, &hold_ends, deadline).await?;
    statuses.extend(ended.iter().map(|one| {
        let status = if one.dropped { Status::Cancelled } else { Status::Pending };
        (one.message.id.0, status)
    }));
    dispatch_released(inner, ended, deadline).await;
    let rest: Vec<Uuid> = hold_ends.into_keys().filter(|id| !statuses.contains_key(id)).collect();
    // An earlier call, or a try whose answer was lost, may have released or dropped them.
    let read = read_statuses(inner, rest, deadline).await;
    statuses.extend(read.map_err(|error| StoreError::Unknown(error.to_string()))?);
    Ok(())
}

/// A message that is no longer held.
struct EndedHold {
    message: Outgoing,
    bytes: i64,
    dropped: bool,
    /// Time until the message is due.
    wait: Duration,
}

fn read_ended_hold(row: &PgRow) -> Result<EndedHold, PgError> {
    let wait = u64::try_from(row::get::<i64>(row, "wait")?).unwrap_or(0);
    Ok(EndedHold {
        message: read_outgoing(row)?,
        bytes: row::get::<i32>(row, "bytes")?.into(),
        dropped: row::get(row, "dropped")?,
        wait: Duration::from_millis(wait),
    })
}

async fn write(
    inner: &Inner,
    hold_ends: &BTreeMap<Uuid, Option<&'static str>>,
    deadline: Instant,
) -> Result<Vec<EndedHold>, StoreError> {
    if hold_ends.is_empty() {
        return Ok(Vec::new());
    }
    let (ids, reasons): (Vec<Uuid>, Vec<Option<&str>>) =
        hold_ends.iter().map(|(id, why)| (*id, *why)).unzip();
    let publish = inner.ports.outbox.as_ref().map(|_| row::millis(PUBLISH_LEASE));
    let query =
        |shard, _| sqlx::query(END_HOLD).bind(ids.clone()).bind(reasons.clone()).bind(publish).bind(shard);
    let mut unknown = false;
    let rows =
        settle::execute_with_retry(inner, "releasing held messages", deadline, &mut unknown, query).await?;
    let ended: Vec<EndedHold> = rows.iter().map(read_ended_hold).collect::<Result<_, _>>()?;
    if unknown && inner.ports.outbox.is_some() {
        // An earlier attempt released them, but its answer was lost, so it is not known which node publishes them. Have them
        // looked for.
        let reported: BTreeSet<Uuid> = ended.iter().map(|one| one.message.id.0).collect();
        park(inner, ids.into_iter().filter(|id| !reported.contains(id)).collect(), deadline).await;
    }
    Ok(ended)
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
async fn dispatch_released(inner: &Inner, ended: Vec<EndedHold>, deadline: Instant) {
    let now = inner.ports.clock.now();
    let mut due = Vec::new();
    let mut later = None::<Timestamp>;
    for one in ended.into_iter().filter(|one| !one.dropped) {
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
        inner.signals.notify_due([], later);
    } else {
        let targets: BTreeSet<_> = due.into_iter().map(|one| one.target).collect();
        inner.signals.notify_due(targets, later);
    }
}

/// Publishes messages that are marked as being published by this node. Those for which the broker has no room follow later.
async fn publish(inner: &Inner, outbox: &dyn Outbox, due: Vec<Outgoing>, deadline: Instant) {
    let (outgoing, parked): (Vec<_>, Vec<_>) =
        due.into_iter().partition(|one| outbox.reserve(&one.target).is_some());
    if !outgoing.is_empty() {
        outbox.publish(outgoing);
    }
    if parked.is_empty() {
        return;
    }
    let (targets, ids): (BTreeSet<_>, Vec<Uuid>) =
        parked.into_iter().map(|one| (one.target, one.id.0)).unzip();
    if park(inner, ids, deadline).await {
        inner.signals.notify_due(targets, None);
    }
}

async fn read_statuses(
    inner: &Inner,
    ids: Vec<Uuid>,
    deadline: Instant,
) -> Result<Vec<(Uuid, Status)>, PgError> {
    if ids.is_empty() {
        return Ok(Vec::new());
    }
    let query = || sqlx::query(SELECT_STATUSES).bind(ids.clone());
    let rows = inner.work.read("reading the status of messages", deadline, query).await?;
    rows.iter().map(|row| Ok((row::get(row, "id")?, row::status(row, "status")?))).collect()
}

/// Messages created before this time that are still held, oldest first.
pub(super) async fn list_held(
    inner: &Inner,
    before: Timestamp,
    after: Option<MessageId>,
    limit: u32,
) -> Result<Vec<HeldMessage>, PgError> {
    let after = after.map_or(Uuid::nil(), |id| id.0);
    let query =
        || sqlx::query(SELECT_HELD.as_str()).bind(after).bind(before.as_millis()).bind(i64::from(limit));
    let rows = inner.reads.read("reading held messages", inner.default_deadline(), query).await?;
    rows.iter().map(read_held).collect()
}

fn read_held(row: &PgRow) -> Result<HeldMessage, PgError> {
    Ok(HeldMessage {
        id: row::message_id(row, "id")?,
        sender: row::service(row, "sender")?,
        created_at: row::time(row, "created_at")?,
        hold: tables::held::read(row)?,
    })
}
