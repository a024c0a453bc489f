//! The table `deliveries`: one narrow row for each open message that is not held.

use std::collections::HashMap;
use std::sync::{Arc, LazyLock};

use hub_core::delivery::Claim;
use hub_core::fairness::{FlowCounts, FlowKey};
use hub_core::id::{MessageId, NodeId, ServiceName};
use hub_core::message::{Attempt, AttemptOutcome, Priority, Status};
use hub_core::time::Timestamp;
use sqlx::SqliteConnection;
use sqlx::sqlite::SqliteRow;
use uuid::Uuid;

use super::prefixed_list;
use crate::sqlite::bulk::{BulkStatement, Query, bind_id};
use crate::sqlite::checksum::Checksum;
use crate::sqlite::column::{self, blob};
use crate::sqlite::command::TakeTag;
use crate::sqlite::error::DbError;

/// In the order of [`bind`].
pub(super) const COLUMNS: &[&str] = &[
    "id",
    "seq",
    "target",
    "priority",
    "status",
    "created_at",
    "due",
    "expires_at",
    "too_old_at",
    "ends_at",
    "attempt",
    "retry_count",
    "may_have_arrived",
    "owner",
    "term",
    "claimed_at",
    "lease_end",
    "error_message",
    "checksum",
    "bytes",
    "ordering_key",
    "place",
    "own_due",
    "flow",
];

/// The error message of an attempt whose node did not report the outcome.
pub(in crate::sqlite) const UNREPORTED_ERROR: &str =
    "the node that made the attempt did not report how it ended";

/// The owner of a claim, and its duration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::sqlite) struct Holder {
    pub(in crate::sqlite) owner: NodeId,
    /// The term of a node's claim. A consumer's lease has the tag of its take here, or 0.
    pub(in crate::sqlite) term: u64,
    pub(in crate::sqlite) claimed_at: Timestamp,
    pub(in crate::sqlite) lease_end: Timestamp,
}

impl Holder {
    /// The tag of the take that has granted it.
    pub(in crate::sqlite) fn tag(&self) -> Option<TakeTag> {
        TakeTag::new(self.term).filter(|_| self.owner == NodeId::CONSUMER)
    }

    /// Whether the claim names its holder. A consumer's claim has no term.
    pub(in crate::sqlite) fn holds(&self, claim: &Claim) -> bool {
        self.owner == claim.owner && (self.owner == NodeId::CONSUMER || self.term == claim.term)
    }

    /// The record of this claim's attempt if its outcome is unknown.
    pub(in crate::sqlite) fn unreported_attempt(&self, number: u32) -> Attempt {
        Attempt {
            number,
            node: self.owner,
            instance: None,
            started_at: self.claimed_at,
            duration_ms: u32::try_from(self.lease_end.since(self.claimed_at).as_millis()).unwrap_or(u32::MAX),
            outcome: AttemptOutcome::NoAnswer,
            http_status: None,
            error_class: Some("lease_expired".into()),
            response: None,
        }
    }
}

/// The position of a message among the open messages of its ordering key. The one with the lowest place is
/// the head, and the others are behind it. A row that is behind is never due.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::sqlite) struct KeyPosition {
    pub(in crate::sqlite) key: Arc<str>,
    pub(in crate::sqlite) place: i64,
    /// When it would be due without a key; `None` once it is the head.
    pub(in crate::sqlite) own_due: Option<Timestamp>,
}

/// The row of an open message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::sqlite) struct DeliveryRow {
    pub(in crate::sqlite) id: MessageId,
    pub(in crate::sqlite) seq: i64,
    pub(in crate::sqlite) target: ServiceName,
    pub(in crate::sqlite) priority: Priority,
    pub(in crate::sqlite) status: Status,
    pub(in crate::sqlite) created_at: Timestamp,
    pub(in crate::sqlite) due: Timestamp,
    pub(in crate::sqlite) expires_at: Option<Timestamp>,
    pub(in crate::sqlite) too_old_at: Timestamp,
    /// Number of the last claimed attempt.
    pub(in crate::sqlite) attempt: u32,
    pub(in crate::sqlite) retry_count: u32,
    pub(in crate::sqlite) may_have_arrived: bool,
    pub(in crate::sqlite) holder: Option<Holder>,
    pub(in crate::sqlite) error: Option<Arc<str>>,
    /// Its size in its target's backlog.
    pub(in crate::sqlite) bytes: u64,
    /// `None` without an ordering key.
    pub(in crate::sqlite) position: Option<KeyPosition>,
    pub(in crate::sqlite) flow: FlowKey,
}

impl DeliveryRow {
    /// Puts the message behind the others of its key.
    pub(in crate::sqlite) fn put_behind(&mut self, key: Arc<str>, place: i64) {
        let own_due = Some(std::mem::replace(&mut self.due, Timestamp::MAX));
        self.position = Some(KeyPosition { key, place, own_due });
    }

    /// Whether it was [made strict](hub_core::message::NewMessage::make_strict). Its extras say so, too, but
    /// they may be damaged on one node, and this row is checked whenever it is read.
    pub(in crate::sqlite) fn is_strict(&self) -> bool {
        self.position.is_some() && self.too_old_at == Timestamp::MAX
    }

    /// Makes the message the head of its key. Returns `false` if it was not behind.
    pub(in crate::sqlite) fn promote(&mut self) -> bool {
        let own_due = self.position.as_mut().and_then(|position| position.own_due.take());
        self.due = own_due.unwrap_or(self.due);
        own_due.is_some()
    }

    /// When its next attempt is due; `None` while it is claimed or behind.
    pub(in crate::sqlite) fn retry_at(&self) -> Option<Timestamp> {
        (self.holder.is_none() && self.due < Timestamp::MAX).then_some(self.due)
    }

    /// When the message ends if it is still waiting then.
    pub(in crate::sqlite) fn ends_at(&self) -> Timestamp {
        self.expires_at.map_or(self.too_old_at, |expires| expires.min(self.too_old_at))
    }

    /// The checksum over everything that decides what happens to the message; its size does not. Stored
    /// checksums must stay valid, so a new field may count only when it is set.
    pub(in crate::sqlite) fn checksum(&self) -> u32 {
        let Self {
            id,
            seq,
            target,
            priority,
            status,
            created_at,
            due,
            expires_at,
            too_old_at,
            attempt,
            retry_count,
            may_have_arrived,
            holder,
            error,
            bytes: _,
            position,
            flow,
        } = self;
        let mut sum = Checksum::new();
        sum.bytes(id.0.as_bytes()).int(*seq).text(target.as_str());
        sum.int(priority.get().into()).text(status.into_str());
        sum.int(created_at.as_millis()).int(due.as_millis());
        sum.option(expires_at.map(Timestamp::as_millis)).int(too_old_at.as_millis());
        sum.int(i64::from(*attempt)).int(i64::from(*retry_count)).int(i64::from(*may_have_arrived));
        if let Some(Holder { owner, term, claimed_at, lease_end }) = holder {
            sum.int(owner.0.cast_signed()).int(term.cast_signed());
            sum.int(claimed_at.as_millis()).int(lease_end.as_millis());
        }
        sum.text(error.as_deref().unwrap_or_default());
        if let Some(KeyPosition { key, place, own_due }) = position {
            sum.text(key).int(*place).option(own_due.map(Timestamp::as_millis));
        }
        if *flow != FlowKey::UNKNOWN {
            sum.bytes(b"f").int(flow.to_stored());
        }
        sum.0
    }
}

/// When a message is too old whose lifetime begins again `now`. A strict one never is.
pub(in crate::sqlite) fn renewed_too_old_at(
    created_at: Timestamp,
    too_old_at: Timestamp,
    now: Timestamp,
) -> Timestamp {
    if too_old_at == Timestamp::MAX { too_old_at } else { now.plus(too_old_at.since(created_at)) }
}

/// Selects all columns of a row `d`. Their names begin with `d.`.
pub(in crate::sqlite) fn select_all() -> String {
    prefixed_list("d", COLUMNS)
}

/// Reads a row, and checks it against its checksum; `None` if an outer join found nothing.
pub(in crate::sqlite) fn read(row: &SqliteRow) -> Result<Option<DeliveryRow>, DbError> {
    let Some(id) = column::optional_uuid(row, "d.id")?.map(MessageId) else { return Ok(None) };
    let holder = match column::get::<Option<i64>>(row, "d.owner")? {
        Some(owner) => Some(Holder {
            owner: NodeId(owner.cast_unsigned()),
            term: column::unsigned(row, "d.term")?,
            claimed_at: column::time(row, "d.claimed_at")?,
            lease_end: column::time(row, "d.lease_end")?,
        }),
        None => None,
    };
    let position = match column::optional_text(row, "d.ordering_key")? {
        Some(key) => Some(KeyPosition {
            key,
            place: column::get(row, "d.place")?,
            own_due: column::optional_time(row, "d.own_due")?,
        }),
        None => None,
    };
    let delivery = DeliveryRow {
        id,
        seq: column::get(row, "d.seq")?,
        target: column::parse(row, "d.target")?,
        priority: column::priority(row, "d.priority")?,
        status: column::parse(row, "d.status")?,
        created_at: column::time(row, "d.created_at")?,
        due: column::time(row, "d.due")?,
        expires_at: column::optional_time(row, "d.expires_at")?,
        too_old_at: column::time(row, "d.too_old_at")?,
        attempt: column::get(row, "d.attempt")?,
        retry_count: column::get(row, "d.retry_count")?,
        may_have_arrived: column::get(row, "d.may_have_arrived")?,
        holder,
        error: column::optional_text(row, "d.error_message")?,
        bytes: column::unsigned(row, "d.bytes")?,
        position,
        flow: column::flow(row, "d.flow")?,
    };
    if i64::from(delivery.checksum()) != column::get::<i64>(row, "d.checksum")? {
        return Err(DbError::Corrupt(format!(
            "the record of waiting message {id} does not match its checksum (on a lone node, `message-hub cluster recover` \
             repairs it)"
        )));
    }
    Ok(Some(delivery))
}

fn bind(query: Query, delivery: &DeliveryRow) -> Query {
    let DeliveryRow {
        id,
        seq,
        target,
        priority,
        status,
        created_at,
        due,
        expires_at,
        too_old_at,
        attempt,
        retry_count,
        may_have_arrived,
        holder,
        error,
        bytes,
        position,
        flow,
    } = delivery;
    query
        .bind(blob(*id))
        .bind(*seq)
        .bind(target.as_str().to_owned())
        .bind(priority.get())
        .bind(status.into_str())
        .bind(created_at.as_millis())
        .bind(due.as_millis())
        .bind(expires_at.map(Timestamp::as_millis))
        .bind(too_old_at.as_millis())
        .bind(delivery.ends_at().as_millis())
        .bind(i64::from(*attempt))
        .bind(i64::from(*retry_count))
        .bind(i64::from(*may_have_arrived))
        .bind(holder.map(|holder| holder.owner.0.cast_signed()))
        .bind(holder.map(|holder| holder.term.cast_signed()))
        .bind(holder.map(|holder| holder.claimed_at.as_millis()))
        .bind(holder.map(|holder| holder.lease_end.as_millis()))
        .bind(error.clone())
        .bind(i64::from(delivery.checksum()))
        .bind(bytes.cast_signed())
        .bind(position.as_ref().map(|position| Arc::clone(&position.key)))
        .bind(position.as_ref().map(|position| position.place))
        .bind(position.as_ref().and_then(|position| position.own_due).map(Timestamp::as_millis))
        .bind(flow.to_stored())
}

pub(in crate::sqlite) async fn upsert(
    connection: &mut SqliteConnection,
    deliveries: &[DeliveryRow],
) -> Result<(), DbError> {
    static UPSERT: LazyLock<BulkStatement> =
        LazyLock::new(|| BulkStatement::insert("writing open messages", "REPLACE INTO deliveries", COLUMNS));
    UPSERT.execute(connection, deliveries, bind).await
}

/// A position in an index of the table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::sqlite) struct IndexPosition {
    /// A time, or a place in an ordering key.
    pub(in crate::sqlite) value: i64,
    pub(in crate::sqlite) id: MessageId,
}

impl IndexPosition {
    pub(in crate::sqlite) const MIN: Self = Self::before(i64::MIN);
    pub(in crate::sqlite) const MAX: Self = Self::before(i64::MAX);

    /// Where the rows with this value begin.
    pub(in crate::sqlite) const fn before(value: i64) -> Self {
        Self { value, id: MessageId(Uuid::nil()) }
    }

    /// The lowest position after this one.
    pub(in crate::sqlite) const fn next(self) -> Self {
        match self.id.0.as_u128().checked_add(1) {
            Some(id) => Self { id: MessageId(Uuid::from_u128(id)), ..self },
            None => Self::before(self.value.saturating_add(1)),
        }
    }
}

/// Reads the unclaimed rows of a target and a priority by when they are due, without those behind the head of
/// their key. With one priority, the query scans a part of the index and stops. A sort would read the whole
/// backlog.
pub(in crate::sqlite) async fn waiting(
    connection: &mut SqliteConnection,
    target: &ServiceName,
    priority: Priority,
    from: IndexPosition,
    limit: usize,
) -> Result<Vec<DeliveryRow>, DbError> {
    static SELECT: LazyLock<String> = LazyLock::new(|| {
        format!(
            "SELECT {} FROM deliveries d INDEXED BY deliveries_due \
             WHERE d.target = ? AND d.priority = ? AND d.owner IS NULL AND d.due < ? AND (d.due, d.id) >= (?, ?) \
             ORDER BY d.due, d.id LIMIT +?",
            select_all()
        )
    });
    let query = sqlx::query(SELECT.as_str())
        .bind(target.as_str().to_owned())
        .bind(priority.get())
        .bind(Timestamp::MAX.as_millis());
    read_page(connection, query, from, limit).await
}

/// Like [`waiting`], for one flow.
pub(in crate::sqlite) async fn waiting_in_flow(
    connection: &mut SqliteConnection,
    (target, priority, flow): (&ServiceName, Priority, FlowKey),
    from: IndexPosition,
    limit: usize,
) -> Result<Vec<DeliveryRow>, DbError> {
    static SELECT: LazyLock<String> = LazyLock::new(|| {
        format!(
            "SELECT {} FROM deliveries d INDEXED BY deliveries_flow \
             WHERE d.target = ? AND d.priority = ? AND d.flow = ? AND d.owner IS NULL AND d.due < ? \
             AND (d.due, d.id) >= (?, ?) ORDER BY d.due, d.id LIMIT +?",
            select_all()
        )
    });
    let query = sqlx::query(SELECT.as_str())
        .bind(target.as_str().to_owned())
        .bind(priority.get())
        .bind(flow.to_stored())
        .bind(Timestamp::MAX.as_millis());
    read_page(connection, query, from, limit).await
}

/// Counts the claimed rows of each target and flow.
pub(in crate::sqlite) async fn count_claims(
    connection: &mut SqliteConnection,
) -> Result<HashMap<ServiceName, FlowCounts>, DbError> {
    const SELECT: &str = "SELECT d.target AS target, d.flow AS flow, count(*) AS count \
         FROM deliveries d INDEXED BY deliveries_lease WHERE d.owner IS NOT NULL GROUP BY d.target, d.flow";
    let rows = sqlx::query(SELECT).fetch_all(connection).await.map_err(DbError::sql("counting leases"))?;

    let mut claim_counts = HashMap::<_, FlowCounts>::new();
    for row in &rows {
        let counts = claim_counts.entry(column::parse(row, "target")?).or_default();
        counts.add(column::flow(row, "flow")?, column::unsigned(row, "count")?);
    }
    Ok(claim_counts)
}

/// Counts the consumers' leases with each tag.
pub(in crate::sqlite) async fn count_tags(
    connection: &mut SqliteConnection,
) -> Result<HashMap<TakeTag, u64>, DbError> {
    const SELECT: &str = "SELECT d.term AS term, count(*) AS count FROM deliveries d INDEXED BY deliveries_lease \
         WHERE d.owner IS NOT NULL AND d.owner = ? GROUP BY d.term";
    let rows = sqlx::query(SELECT).bind(NodeId::CONSUMER.0.cast_signed()).fetch_all(connection).await;

    let mut tags = HashMap::new();
    for row in &rows.map_err(DbError::sql("counting leases"))? {
        if let Some(tag) = TakeTag::new(column::unsigned(row, "term")?) {
            tags.insert(tag, column::unsigned(row, "count")?);
        }
    }
    Ok(tags)
}

/// Reads the claimed rows by the end of their claim.
pub(in crate::sqlite) async fn claimed(
    connection: &mut SqliteConnection,
    from: IndexPosition,
    limit: usize,
) -> Result<Vec<DeliveryRow>, DbError> {
    static SELECT: LazyLock<String> = LazyLock::new(|| {
        format!(
            "SELECT {} FROM deliveries d INDEXED BY deliveries_lease \
             WHERE d.owner IS NOT NULL AND (d.lease_end, d.id) >= (?, ?) ORDER BY d.lease_end, d.id LIMIT +?",
            select_all()
        )
    });
    read_page(connection, sqlx::query(SELECT.as_str()), from, limit).await
}

async fn read_page(
    connection: &mut SqliteConnection,
    query: Query,
    from: IndexPosition,
    limit: usize,
) -> Result<Vec<DeliveryRow>, DbError> {
    let query = query.bind(from.value).bind(blob(from.id)).bind(i64::try_from(limit).unwrap_or(i64::MAX));
    fetch(connection, query).await
}

/// Reads the rows that a query finds. It must select [`select_all`].
pub(in crate::sqlite) async fn fetch(
    connection: &mut SqliteConnection,
    query: Query,
) -> Result<Vec<DeliveryRow>, DbError> {
    let rows = query.fetch_all(connection).await.map_err(DbError::sql("looking for messages"))?;
    rows.iter().filter_map(|row| read(row).transpose()).collect()
}

/// An ordering key with its target.
pub(in crate::sqlite) type TargetKey = (ServiceName, Arc<str>);

/// Reads the row with the lowest place of each key that has any.
pub(in crate::sqlite) async fn first_of_keys(
    connection: &mut SqliteConnection,
    keys: &[TargetKey],
) -> Result<Vec<DeliveryRow>, DbError> {
    let keys: Vec<_> = keys.iter().map(|key| (key.clone(), IndexPosition::MIN)).collect();
    next_of_keys(connection, &keys).await
}

/// Like [`first_of_keys`], from a position in each key on.
pub(in crate::sqlite) async fn next_of_keys(
    connection: &mut SqliteConnection,
    keys: &[(TargetKey, IndexPosition)],
) -> Result<Vec<DeliveryRow>, DbError> {
    static SELECT: LazyLock<BulkStatement> = LazyLock::new(|| {
        BulkStatement::values(
            "looking for the heads of ordering keys",
            format!("SELECT {} FROM (VALUES ", select_all()),
            4,
            ") AS k CROSS JOIN deliveries d ON d.id = (SELECT f.id FROM deliveries f INDEXED BY deliveries_key \
             WHERE f.target = k.column1 AND f.ordering_key = k.column2 AND (f.place, f.id) >= (k.column3, k.column4) \
             ORDER BY f.place, f.id LIMIT 1)",
        )
    });
    let bind_key = |query: Query, ((target, key), from): &(TargetKey, IndexPosition)| {
        query.bind(target.as_str().to_owned()).bind(Arc::clone(key)).bind(from.value).bind(blob(from.id))
    };
    let rows = SELECT.fetch(connection, keys, bind_key).await?;
    rows.iter().filter_map(|row| read(row).transpose()).collect()
}

pub(in crate::sqlite) async fn delete(
    connection: &mut SqliteConnection,
    ids: &[MessageId],
) -> Result<(), DbError> {
    static DELETE: LazyLock<BulkStatement> =
        LazyLock::new(|| BulkStatement::in_list("closing messages", "DELETE FROM deliveries WHERE id"));
    DELETE.execute(connection, ids, bind_id).await
}
