//! Held messages, which are delivered only after they are released.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::LazyLock;
use std::time::Instant;

use hub_core::backlog::BacklogSize;
use hub_core::id::{MessageId, ServiceName};
use hub_core::message::Status;
use hub_core::port::{HeldMessage, HoldResolution, StoreError};
use hub_core::time::Timestamp;
use sqlx::postgres::PgRow;
use uuid::Uuid;

use super::dispatch::{self, QueuedMessage};
use super::error::PgError;
use super::inner::Inner;
use super::load::Load;
use super::{promoter, record, row, settle, tables};

pub(super) const END_HOLD: &str = include_str!("sql/end_hold.sql");

/// Ids begin with the time.
pub(super) static SELECT_HELD: LazyLock<String> = LazyLock::new(|| {
    format!(
        "SELECT h.id, h.sender, h.target, h.ordering_key, hub_millis(h.created_at) AS created_at, {} FROM held h \
         WHERE h.id > $1 AND h.id < hub_id_at(hub_time($2)) AND h.backfill_topic IS NULL ORDER BY h.id LIMIT $3",
        tables::held::select_list()
    )
});

const SELECT_SIZES: &str = "SELECT h.target, count(*) AS count, sum(h.bytes)::int8 AS bytes FROM held h \
     WHERE h.backfill_topic IS NULL GROUP BY h.target";

/// Maximum number of messages in one statement.
const MAX_BATCH_SIZE: usize = 1_000;

/// For each message, why it is dropped if it is, and its position in the caller's list.
type HoldEnds = BTreeMap<Uuid, (Option<&'static str>, i32)>;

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
    let mut hold_ends: HoldEnds = BTreeMap::new();
    for ((id, hold_end), ordinal) in messages.iter().filter(|(id, _)| !statuses.contains_key(&id.0)).zip(0..)
    {
        let reason = match hold_end {
            HoldResolution::Release => None,
            HoldResolution::Drop { reason } => Some(*reason),
        };
        hold_ends.entry(id.0).or_insert((reason, ordinal));
    }
    let ended = write(inner, &hold_ends, deadline).await?;
    statuses.extend(ended.iter().map(|one| {
        let status = if one.dropped { Status::Cancelled } else { Status::Pending };
        (one.queued.message.id.0, status)
    }));
    dispatch_released(inner, ended, deadline).await;
    let rest: Vec<MessageId> =
        hold_ends.into_keys().filter(|id| !statuses.contains_key(id)).map(MessageId).collect();
    // An earlier call, or a try whose answer was lost, may have released or dropped them.
    let found = record::summaries(inner, &rest, deadline)
        .await
        .map_err(|error| StoreError::Unknown(error.to_string()))?;
    statuses.extend(found.into_iter().map(|(id, summary)| (id.0, summary.status)));
    Ok(())
}

/// A message that is no longer held.
struct EndedHold {
    queued: QueuedMessage,
    bytes: i64,
    dropped: bool,
    has_ordering_key: bool,
}

fn read_ended_hold(row: &PgRow) -> Result<EndedHold, PgError> {
    Ok(EndedHold {
        queued: QueuedMessage::read(row)?,
        bytes: row::get::<i32>(row, "bytes")?.into(),
        dropped: row::get(row, "dropped")?,
        has_ordering_key: row::get(row, "has_ordering_key")?,
    })
}

async fn write(inner: &Inner, hold_ends: &HoldEnds, deadline: Instant) -> Result<Vec<EndedHold>, StoreError> {
    if hold_ends.is_empty() {
        return Ok(Vec::new());
    }
    let ids: Vec<Uuid> = hold_ends.keys().copied().collect();
    let (reasons, ordinals): (Vec<_>, Vec<_>) = hold_ends.values().copied().unzip();
    let publish = dispatch::publish_grace(inner);
    let query =
        |shard, _| sqlx::query(END_HOLD).bind(&ids).bind(&reasons).bind(publish).bind(shard).bind(&ordinals);
    let mut unknown = false;
    let rows =
        settle::execute_with_retry(inner, "releasing held messages", deadline, &mut unknown, query).await?;
    let ended: Vec<EndedHold> = rows.iter().map(read_ended_hold).collect::<Result<_, _>>()?;
    if unknown && inner.ports.publisher.is_some() {
        // An earlier attempt released them, but its answer was lost, so it is not known which node publishes
        // them. Have them looked for.
        let reported: BTreeSet<Uuid> = ended.iter().map(|one| one.queued.message.id.0).collect();
        dispatch::park(inner, ids.into_iter().filter(|id| !reported.contains(id)).collect(), deadline).await;
    }
    Ok(ended)
}

/// Passes released messages on. Those with an ordering key wait for their promotion.
async fn dispatch_released(inner: &Inner, mut ended: Vec<EndedHold>, deadline: Instant) {
    ended.retain(|one| !one.dropped);
    for one in &ended {
        inner.loads.add(&one.queued.message.target, Load { depth: 1, bytes: one.bytes });
    }
    let (keyed, plain): (Vec<_>, Vec<_>) = ended.into_iter().partition(|one| one.has_ordering_key);
    dispatch::dispatch(inner, plain.into_iter().map(|one| one.queued).collect(), deadline).await;
    if !keyed.is_empty() {
        promoter::promote(inner, deadline).await;
    }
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

pub(super) async fn sizes(
    inner: &Inner,
    deadline: Instant,
) -> Result<Vec<(ServiceName, BacklogSize)>, PgError> {
    let rows = inner.work.read("counting held messages", deadline, || sqlx::query(SELECT_SIZES)).await?;

    let read = |row| {
        let size = BacklogSize { count: row::sum(row, "count")?, bytes: row::sum(row, "bytes")? };
        Ok((row::service(row, "target")?, size))
    };
    rows.iter().map(read).collect()
}

fn read_held(row: &PgRow) -> Result<HeldMessage, PgError> {
    Ok(HeldMessage {
        id: row::message_id(row, "id")?,
        sender: row::service(row, "sender")?,
        created_at: row::time(row, "created_at")?,
        key: Some(row::service(row, "target")?).zip(row::text(row, "ordering_key")?),
        hold: tables::held::read(row)?,
    })
}
