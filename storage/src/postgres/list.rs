//! Lists messages by running the scans of [`listing`](crate::listing) on the indexes of PostgreSQL.

use std::collections::HashMap;
use std::time::Instant;

use hub_core::id::{MessageId, ServiceName};
use hub_core::message::{Cursor, Filter, Page};
use hub_core::port::Clock;
use sqlx::{PgConnection, Postgres, QueryBuilder};
use uuid::Uuid;

use super::error::{PgError, with_deadline};
use super::inner::Inner;
use super::session::Isolation;
use super::{record, row, text};
use crate::listing::{
    IndexScan, KeyEntry, KeyPage, PageCandidates, ScanResult, ScanState, ScannedRows, plan_scans,
};

pub(super) const SELECT_SIZES: &str = "SELECT m.id, octet_length(m.content::text) + coalesce(octet_length(m.metadata_text), 0) AS bytes \
     FROM unnest($1::uuid[]) AS u(id) JOIN messages m ON m.id = ANY (ARRAY[u.id])";

/// Waiting messages; the condition matches that of their index.
const FROM_WAITING: &str = " FROM deliveries d JOIN messages m ON m.id = ANY (ARRAY[d.id]) \
     WHERE d.owner IS NULL AND d.id > '00000000-0000-0000-0000-000000000000'";

const SELECT_PLACES: &str = "SELECT m.id, m.first_place FROM unnest($1::uuid[]) AS u(id) \
     JOIN messages m ON m.id = ANY (ARRAY[u.id]) WHERE m.first_place IS NOT NULL";

/// The places at which the messages first joined their ordering keys.
pub(super) async fn key_places(
    inner: &Inner,
    ids: &[MessageId],
    deadline: Instant,
) -> Result<HashMap<MessageId, i64>, PgError> {
    let query = || sqlx::query(SELECT_PLACES).bind(ids.iter().map(|id| id.0).collect::<Vec<_>>());
    let rows = inner.reads.read("reading the places of messages", deadline, query).await?;
    rows.iter().map(|row| Ok((row::message_id(row, "id")?, row::get(row, "first_place")?))).collect()
}

/// Takes one step in the index for each sender, however many messages it has.
const SELECT_SENDERS: &str = "WITH RECURSIVE senders (name) AS ( \
      SELECT min(m.sender_service) FROM messages m \
      UNION ALL SELECT (SELECT min(m.sender_service) FROM messages m WHERE m.sender_service > s.name) \
       FROM senders s WHERE s.name IS NOT NULL) \
     SELECT name FROM senders WHERE name IS NOT NULL ORDER BY name";

/// The senders of the stored messages.
pub(super) async fn senders(inner: &Inner, deadline: Instant) -> Result<Vec<ServiceName>, PgError> {
    let rows = inner.reads.read("listing senders", deadline, || sqlx::query(SELECT_SENDERS)).await?;
    rows.iter().map(|row| row::service(row, "name")).collect()
}

/// Reads one page, without attempts.
pub(super) async fn list(
    inner: &Inner,
    filter: &Filter,
    after: Option<Cursor>,
    limit: u32,
    deadline: Instant,
) -> Result<Page, PgError> {
    let mut guard = inner.reads.begin(Isolation::ReadOnlySnapshot, deadline).await?;
    let page = read(guard.connection(), &*inner.ports.clock, filter, after, limit, deadline).await;
    guard.finish(page).await
}

async fn read(
    connection: &mut PgConnection,
    clock: &dyn Clock,
    filter: &Filter,
    after: Option<Cursor>,
    limit: u32,
    deadline: Instant,
) -> Result<Page, PgError> {
    let mut found = Vec::new();
    for scan in plan_scans(filter) {
        found.push(run(&scan, connection, filter, ScanState::new(filter, after, limit), deadline).await?);
    }
    let ids = PageCandidates::merge(found, filter.order, limit);
    let sizes = sizes(connection, ids.candidates(), deadline).await?;
    let (page, next) = ids.into_page(|id| sizes.get(&id).copied().unwrap_or(0));
    let mut items = record::get_many(connection, clock, &page, deadline).await?;
    items.sort_unstable_by(|one, other| filter.order.compare(one.message.id, other.message.id));
    Ok(Page { items, next, damaged: Vec::new() })
}

async fn sizes(
    connection: &mut PgConnection,
    ids: &[MessageId],
    deadline: Instant,
) -> Result<HashMap<MessageId, usize>, PgError> {
    let ids: Vec<Uuid> = ids.iter().map(|id| id.0).collect();
    let rows =
        with_deadline("sizing messages", deadline, sqlx::query(SELECT_SIZES).bind(ids).fetch_all(connection))
            .await?;
    rows.iter()
        .map(|found| {
            let bytes: i32 = row::get(found, "bytes")?;
            Ok((row::message_id(found, "id")?, usize::try_from(bytes).unwrap_or(usize::MAX)))
        })
        .collect()
}

async fn run(
    scan: &IndexScan,
    connection: &mut PgConnection,
    filter: &Filter,
    mut state: ScanState,
    deadline: Instant,
) -> Result<ScanResult, PgError> {
    loop {
        let mut query = query(scan, filter, &state);
        let rows = query.build().fetch_all(&mut *connection);
        let rows = with_deadline("walking over messages", deadline, rows).await?;
        let mut scanned = ScannedRows { count: 0, last: None, hits: Vec::new() };
        for found in &rows {
            let id = row::message_id(found, "id")?;
            (scanned.count, scanned.last) = (scanned.count + 1, Some(id));
            scanned.hits.extend(row::get::<bool>(found, "matches")?.then_some(id));
        }
        if let Some(found) = state.step(scanned) {
            return Ok(found);
        }
    }
}

struct ScanSql {
    /// Text before the statement.
    prefix: &'static str,
    id: &'static str,
    /// The tables, and the exact condition of a partial index.
    tables: &'static str,
    /// The index column before the id, and the value to search for.
    key: Option<(&'static str, String)>,
}

impl ScanSql {
    const fn new(id: &'static str, tables: &'static str) -> Self {
        Self { prefix: "", id, tables, key: None }
    }

    fn with_key(self, column: &'static str, sought: &str) -> Self {
        Self { key: Some((column, sought.to_owned())), ..self }
    }

    fn for_walk(scan: &IndexScan) -> Self {
        const MESSAGES: ScanSql = ScanSql::new("m.id", " FROM messages m WHERE true");
        match scan {
            IndexScan::All => MESSAGES,
            IndexScan::Target(target) => MESSAGES.with_key("m.target_service", target.as_str()),
            IndexScan::Sender(sender) => MESSAGES.with_key("m.sender_service", sender.as_str()),
            IndexScan::Correlation(id) => Self::new(
                "m.id",
                " FROM messages m LEFT JOIN deliveries d ON d.id = ANY (ARRAY[m.id]) WHERE m.correlation_id IS NOT NULL",
            )
            .with_key("m.correlation_id", &text::escape(id)),
            IndexScan::RareStatus(status) => {
                Self::new("e.id", " FROM endings e JOIN messages m ON m.id = ANY (ARRAY[e.id]) WHERE true")
                    .with_key("e.status", status.into_str())
            }
            IndexScan::DeadLettersOfTarget(target) => Self::new(
                "e.id",
                " FROM endings e JOIN messages m ON m.id = ANY (ARRAY[e.id]) WHERE e.status = 'dead_letter'",
            )
            .with_key("e.target", target.as_str()),
            IndexScan::Open => Self::new("d.id", FROM_WAITING),
            IndexScan::OpenOfTarget(target) => Self::new("d.id", FROM_WAITING).with_key("d.target", target.as_str()),
            // Few rows, from an index that is not ordered by id.
            IndexScan::Claimed => Self {
                prefix: "WITH held AS MATERIALIZED (SELECT h.id, h.status FROM deliveries h \
                     WHERE h.owner IS NOT NULL AND h.lease_end > '-infinity') ",
                ..Self::new("d.id", " FROM held d JOIN messages m ON m.id = ANY (ARRAY[d.id]) WHERE true")
            },
            IndexScan::Held => {
                Self::new("h.id", " FROM held h JOIN messages m ON m.id = ANY (ARRAY[h.id]) WHERE true")
            }
        }
    }
}

/// Selects the next ids of the scan, each with whether the rest of the filter matches.
///
/// Compares and sorts by the whole tuple `(key, id)`, because only the intended index has that order. If the
/// query asked for one key sorted by id, and few rows had that key, the planner would use the primary key and
/// scan all other rows.
pub(super) fn query(scan: &IndexScan, filter: &Filter, state: &ScanState) -> QueryBuilder<Postgres> {
    let ScanSql { prefix, id, tables, key } = ScanSql::for_walk(scan);
    let mut query = QueryBuilder::new(prefix);
    query.push("SELECT ").push(id).push(", (true");
    push_conditions(scan, filter, &mut query);
    query.push(") AS matches").push(tables);
    for (compare, bound) in [(" > ", state.above.0), (" < ", state.below.0)] {
        match &key {
            Some((column, sought)) => {
                query.push(format_args!(" AND ({column}, {id}){compare}("));
                query.push_bind(sought.clone()).push(", ").push_bind(bound).push(")");
            }
            None => {
                query.push(" AND ").push(id).push(compare).push_bind(bound);
            }
        }
    }
    query.push(" ORDER BY ");
    if let Some((column, _)) = key {
        query.push(column).push(state.direction()).push(", ");
    }
    query.push(id).push(state.direction()).push(" LIMIT ").push_bind(i64::from(state.batch_size));
    query
}

/// Adds every condition of the filter. Repeating those that the scan already guarantees costs nothing.
fn push_conditions(scan: &IndexScan, filter: &Filter, query: &mut QueryBuilder<Postgres>) {
    if let Some(status) = filter.status {
        let column = match scan {
            IndexScan::Open | IndexScan::OpenOfTarget(_) | IndexScan::Claimed => "d.status",
            IndexScan::Correlation(_) => "coalesce(d.status, m.status)",
            IndexScan::RareStatus(_) | IndexScan::DeadLettersOfTarget(_) => "e.status",
            IndexScan::All | IndexScan::Target(_) | IndexScan::Sender(_) | IndexScan::Held => "m.status",
        };
        query.push(" AND ").push(column).push(" = ").push_bind(status.into_str());
    }
    // No message type contains a control character. So U+0001 can replace U+0000, which PostgreSQL cannot
    // store: it also finds nothing.
    let message_type = filter.message_type.as_deref().map(|text| text.replace('\0', "\u{1}"));
    let texts = [
        ("m.target_service", filter.target.as_ref().map(|name| name.as_str().to_owned())),
        ("m.sender_service", filter.sender.as_ref().map(|name| name.as_str().to_owned())),
        ("m.message_type", message_type),
        ("m.extras::json ->> 'tenant'", filter.tenant.as_deref().map(str::to_owned)),
        ("m.correlation_id", filter.correlation_id.as_deref().map(|id| text::escape(id).into_owned())),
    ];
    for (column, wanted) in texts {
        if let Some(wanted) = wanted {
            query.push(" AND ").push(column).push(" IS NOT DISTINCT FROM ").push_bind(wanted);
        }
    }
    if let Some(services) = filter.visible_services() {
        query.push(" AND (m.sender_service = ANY (").push_bind(services.clone());
        query.push(") OR m.target_service = ANY (").push_bind(services).push("))");
    }
    if let Some(reason) = filter.dead_reason {
        query.push(" AND m.dead_reason IS NOT DISTINCT FROM ").push_bind(reason.into_str());
    }
    if let Some(error) = filter.error.as_deref().map(text::sanitize) {
        query.push(" AND coalesce(m.error_message, '') = ").push_bind(error.into_owned());
    }
    if let Some(after) = filter.created_after {
        query.push(" AND m.created_at >= hub_time(").push_bind(after.as_millis()).push(")");
    }
    if let Some(before) = filter.created_before {
        query.push(" AND m.created_at < hub_time(").push_bind(before.as_millis()).push(")");
    }
}

/// The open messages of an ordering key after the place `$3`, or from the head if that is null. The head gets
/// the lowest place, because a concurrent write may have committed a lower one than its own.
pub(super) const SELECT_KEY: &str = "SELECT d.id, $5::int8 AS place, d.bytes FROM deliveries d \
      WHERE d.target = $1 AND d.ordering_key = $2 AND d.own_due IS NULL AND $3::int8 IS NULL \
     UNION ALL SELECT l.id, $5, l.bytes FROM key_locks l WHERE l.target = $1 AND l.ordering_key = $2 AND $3 IS NULL \
     UNION ALL (SELECT d.id, d.place, d.bytes FROM deliveries d \
      WHERE d.target = $1 AND d.ordering_key = $2 AND d.own_due IS NOT NULL AND d.place > coalesce($3, $5) ORDER BY d.place LIMIT $4) \
     ORDER BY place";

/// Reads one page of the open messages of an ordering key, head first.
pub(super) async fn list_key(
    inner: &Inner,
    target: &ServiceName,
    key: &str,
    after: Option<Cursor>,
    limit: u32,
) -> Result<Page, PgError> {
    let deadline = inner.default_deadline();
    let query = || {
        sqlx::query(SELECT_KEY)
            .bind(target.as_str())
            .bind(key)
            .bind(after.map(Cursor::place))
            .bind(i64::from(limit) + 1)
            .bind(i64::MIN)
    };
    let rows = inner.reads.read("listing the messages of an ordering key", deadline, query).await?;
    let read = |row| {
        Ok(KeyEntry {
            id: row::message_id(row, "id")?,
            place: row::get(row, "place")?,
            bytes: row::count(row, "bytes")?,
        })
    };
    let page = KeyPage::new(rows.iter().map(read).collect::<Result<_, PgError>>()?, limit);
    let mut guard = inner.reads.acquire(deadline).await?;
    let records = record::get_many(guard.connection(), &*inner.ports.clock, &page.ids(), deadline).await;
    Ok(page.with_records(guard.finish(records).await?))
}
