//! Lists messages by running the scans of [`listing`](crate::listing) on SQLite's indexes.

use std::collections::HashMap;
use std::sync::LazyLock;

use hub_core::id::{MessageId, ServiceName};
use hub_core::message::{Cursor, Filter, ListOrder, Page};
use sqlx::sqlite::SqliteRow;
use sqlx::{QueryBuilder, Sqlite, SqliteConnection};
use uuid::Uuid;

use super::Reader;
use crate::listing::{
    IndexScan, KeyEntry, KeyPage, PageCandidates, ScanResult, ScanState, ScannedRows, plan_scans,
};
use crate::sqlite::bulk::{BulkStatement, bind_id};
use crate::sqlite::column::{self, blob};
use crate::sqlite::error::DbError;
use crate::sqlite::record::records;
use crate::sqlite::table::{correlation, messages};

impl Reader {
    /// Reads one page, without attempts.
    pub(in crate::sqlite) async fn list(
        &self,
        filter: &Filter,
        after: Option<Cursor>,
        limit: u32,
    ) -> Result<Page, DbError> {
        let during = "listing messages";
        let mut transaction = self.up_to_date_pool().await?.begin().await.map_err(DbError::sql(during))?;
        let mut found = Vec::new();
        for scan in plan_scans(filter) {
            found.push(scan.run(&mut transaction, filter, after, limit).await?);
        }
        let ids = PageCandidates::merge(found, filter.order, limit);
        let sizes = sizes(&mut transaction, ids.candidates()).await?;
        let (page, next) = ids.into_page(|id| sizes.get(&id).copied().unwrap_or(0));
        let (mut items, damage) = records(&mut transaction, &page, self.damaged()).await?;
        transaction.commit().await.map_err(DbError::sql(during))?;
        items.sort_unstable_by(|one, other| filter.order.compare(one.message.id, other.message.id));
        Ok(Page { items, next, damaged: damage.into_keys().collect() })
    }

    /// The senders of the stored messages.
    pub(in crate::sqlite) async fn senders(&self) -> Result<Vec<ServiceName>, DbError> {
        let rows = sqlx::query(SELECT_SENDERS).fetch_all(&self.up_to_date_pool().await?).await;
        rows.map_err(DbError::sql("listing senders"))?.iter().map(|row| column::parse(row, "name")).collect()
    }

    /// Reads one page of the open messages of an ordering key, head first, without attempts.
    pub(in crate::sqlite) async fn list_key(
        &self,
        target: &ServiceName,
        key: &str,
        after: Option<Cursor>,
        limit: u32,
    ) -> Result<Page, DbError> {
        let during = "listing the messages of an ordering key";
        let mut transaction = self.up_to_date_pool().await?.begin().await.map_err(DbError::sql(during))?;
        let query = sqlx::query(SELECT_KEY).bind(target.as_str()).bind(key);
        let query = query.bind(after.map_or(-1, Cursor::place)).bind(limit.saturating_add(1));
        let rows = query.fetch_all(&mut *transaction).await.map_err(DbError::sql(during))?;
        let read = |row| {
            Ok(KeyEntry {
                id: column::message_id(row, "id")?,
                place: column::get(row, "place")?,
                bytes: column::unsigned(row, "bytes")?,
            })
        };
        let page = KeyPage::new(rows.iter().map(read).collect::<Result<_, DbError>>()?, limit);
        let (items, damage) = records(&mut transaction, &page.ids(), self.damaged()).await?;
        transaction.commit().await.map_err(DbError::sql(during))?;
        Ok(Page { damaged: damage.into_keys().collect(), ..page.with_records(items) })
    }
}

/// Takes one step in the index for each sender, however many messages it has.
const SELECT_SENDERS: &str = "WITH RECURSIVE senders (name) AS ( \
      SELECT min(m.sender_service) FROM messages m INDEXED BY messages_sender \
      UNION ALL SELECT (SELECT min(m.sender_service) FROM messages m INDEXED BY messages_sender \
        WHERE m.sender_service > s.name) FROM senders s WHERE s.name IS NOT NULL) \
     SELECT name FROM senders WHERE name IS NOT NULL ORDER BY name";

/// The message that locks the key comes before all places, which begin at 1.
const SELECT_KEY: &str = "SELECT k.id AS id, 0 AS place, k.bytes AS bytes FROM key_locks k \
     WHERE k.target = ?1 AND k.ordering_key = ?2 AND ?3 < 0 \
     UNION ALL SELECT d.id, d.place, d.bytes FROM deliveries d INDEXED BY deliveries_key \
     WHERE d.target = ?1 AND d.ordering_key = ?2 AND d.place > ?3 ORDER BY place LIMIT +?4";

/// Reads only the sizes, because the content may be spread over many pages of the database.
static SELECT_SIZES: LazyLock<BulkStatement> = LazyLock::new(|| {
    BulkStatement::in_list(
        "sizing messages",
        &format!("SELECT m.id AS id, {size} AS size FROM messages m WHERE m.id", size = messages::size()),
    )
});

async fn sizes(
    connection: &mut SqliteConnection,
    ids: &[MessageId],
) -> Result<HashMap<MessageId, usize>, DbError> {
    let mut sizes = HashMap::with_capacity(ids.len());
    for row in &SELECT_SIZES.fetch(connection, ids, bind_id).await? {
        let bytes: i64 = column::get(row, "size")?;
        sizes.insert(column::message_id(row, "id")?, usize::try_from(bytes).unwrap_or(usize::MAX));
    }
    Ok(sizes)
}

fn read_scanned(row: &SqliteRow) -> Result<ScannedRows, DbError> {
    let hits = column::get::<Option<&str>>(row, "hits")?.into_iter().flat_map(|hits| hits.split(','));
    let parse = |hex: &str| {
        Uuid::try_parse(hex).map(MessageId).map_err(|_| DbError::Corrupt(format!("column id: {hex}")))
    };

    Ok(ScannedRows {
        count: column::get(row, "count")?,
        last: column::optional_uuid(row, "last")?.map(MessageId),
        hits: hits.map(parse).collect::<Result<_, _>>()?,
    })
}

impl IndexScan {
    async fn run(
        &self,
        connection: &mut SqliteConnection,
        filter: &Filter,
        after: Option<Cursor>,
        limit: u32,
    ) -> Result<ScanResult, DbError> {
        let mut state = ScanState::new(filter, after, limit);
        loop {
            let row = self
                .query(filter, &state)
                .build()
                .fetch_one(&mut *connection)
                .await
                .map_err(DbError::sql("walking over messages"))?;
            if let Some(found) = state.step(read_scanned(&row)?) {
                return Ok(found);
            }
        }
    }

    /// Sums up the next rows of this scan in one, since passing a row on costs more than testing it.
    fn query(&self, filter: &Filter, state: &ScanState) -> QueryBuilder<Sqlite> {
        let last = if filter.order == ListOrder::NewestFirst { "min" } else { "max" };
        let mut query = QueryBuilder::new(format!(
            "SELECT count(*) AS count, {last}(id) AS last, group_concat(hex(id)) FILTER (WHERE hit) AS hits FROM (SELECT "
        ));
        let (id, table) = self.source();
        query.push(id).push(" AS id, (1 = 1");
        self.push_filter(filter, &mut query);
        query.push(") AS hit").push(table);
        self.push_index_condition(&mut query);
        query.push(" AND ").push(id).push(" < ").push_bind(blob(state.below));
        query.push(" AND ").push(id).push(" > ").push_bind(blob(state.above));
        query
            .push(" ORDER BY ")
            .push(id)
            .push(state.direction())
            .push(" LIMIT +")
            .push_bind(state.batch_size)
            .push(")");
        query
    }

    fn source(&self) -> (&'static str, &'static str) {
        match self {
            Self::All => ("m.id", " FROM messages m INDEXED BY messages_id"),
            Self::Target(_) => ("m.id", " FROM messages m INDEXED BY messages_target"),
            Self::Sender(_) => ("m.id", " FROM messages m INDEXED BY messages_sender"),
            Self::Correlation(_) => ("m.id", " FROM messages m INDEXED BY messages_correlation"),
            Self::RareStatus(_) => ("m.id", " FROM messages m INDEXED BY messages_rare"),
            Self::DeadLettersOfTarget(_) => ("m.id", " FROM messages m INDEXED BY messages_dead"),
            Self::Open => ("d.id", " FROM deliveries d CROSS JOIN messages m ON m.seq = d.seq"),
            Self::OpenOfTarget(_) => (
                "d.id",
                " FROM deliveries d INDEXED BY deliveries_target CROSS JOIN messages m ON m.seq = d.seq",
            ),
            Self::Claimed => (
                "d.id",
                " FROM deliveries d INDEXED BY deliveries_lease CROSS JOIN messages m ON m.seq = d.seq",
            ),
            Self::Held => ("h.id", " FROM held h CROSS JOIN messages m ON m.id = h.id"),
        }
    }

    /// Adds the scan's condition on its index. Statuses are written as literals, because otherwise SQLite
    /// does not use a partial index.
    fn push_index_condition(&self, query: &mut QueryBuilder<Sqlite>) {
        match self {
            Self::All | Self::Held => query.push(" WHERE 1 = 1"),
            Self::Target(target) => {
                query.push(" WHERE m.target_service = ").push_bind(target.as_str().to_owned())
            }
            Self::Sender(sender) => {
                query.push(" WHERE m.sender_service = ").push_bind(sender.as_str().to_owned())
            }
            Self::Correlation(id) => correlation::push_index_condition(query.push(" WHERE "), id),
            Self::RareStatus(status) => query
                .push(" WHERE m.status IN ('dead_letter', 'cancelled', 'expired', 'discarded') AND m.status = '")
                .push(status.into_str())
                .push("'"),
            Self::DeadLettersOfTarget(target) => query
                .push(" WHERE m.status = 'dead_letter' AND m.target_service = ")
                .push_bind(target.as_str().to_owned()),
            Self::Open => query.push(" WHERE d.owner IS NULL"),
            Self::OpenOfTarget(target) => {
                query.push(" WHERE d.owner IS NULL AND d.target = ").push_bind(target.as_str().to_owned())
            }
            Self::Claimed => query.push(" WHERE d.owner IS NOT NULL"),
        };
    }

    /// Adds every condition of the filter. Repeating those that the scan already guarantees costs nothing.
    fn push_filter(&self, filter: &Filter, query: &mut QueryBuilder<Sqlite>) {
        if let Some(status) = filter.status {
            let column = match self {
                Self::Open | Self::OpenOfTarget(_) | Self::Claimed => "d.status",
                // With a join, SQLite would read each span to its end, however small the limit.
                Self::Correlation(_) => {
                    "coalesce((SELECT d.status FROM deliveries d WHERE d.id = m.id), m.status)"
                }
                _ => "m.status",
            };
            query.push(" AND ").push(column).push(" = ").push_bind(status.into_str());
        }
        let texts = [
            ("m.target_service", filter.target.as_ref().map(ServiceName::as_str)),
            ("m.sender_service", filter.sender.as_ref().map(ServiceName::as_str)),
            ("m.message_type", filter.message_type.as_deref()),
            ("m.extras ->> 'tenant'", filter.tenant.as_deref()),
        ];
        for (column, wanted) in texts {
            if let Some(wanted) = wanted {
                query.push(" AND ").push(column).push(" IS ").push_bind(wanted.to_owned());
            }
        }
        if let Some(id) = &filter.correlation_id {
            correlation::push_condition(query.push(" AND "), id);
        }
        if let Some(services) = filter.visible_services() {
            let services = serde_json::json!(services).to_string();
            query.push(" AND (m.sender_service IN (SELECT value FROM json_each(").push_bind(services.clone());
            query.push(")) OR m.target_service IN (SELECT value FROM json_each(").push_bind(services);
            query.push(")))");
        }
        if let Some(reason) = filter.dead_reason {
            query.push(" AND m.dead_reason IS ").push_bind(reason.into_str());
        }
        if let Some(error) = &filter.error {
            query.push(" AND coalesce(m.error_message, '') = ").push_bind(error.clone());
        }
        if let Some(after) = filter.created_after {
            query.push(" AND m.created_at >= ").push_bind(after.as_millis());
        }
        if let Some(before) = filter.created_before {
            query.push(" AND m.created_at < ").push_bind(before.as_millis());
        }
    }
}
