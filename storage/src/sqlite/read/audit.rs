//! Reads the audit log, newest first.

use std::sync::Arc;

use hub_core::audit::{Filter, Page, Record};
use hub_core::time::Timestamp;
use sqlx::sqlite::SqliteRow;
use sqlx::{QueryBuilder, Sqlite};
use uuid::Uuid;

use super::Reader;
use crate::sqlite::error::DbError;
use crate::sqlite::row;

pub(in crate::sqlite) fn record(found: &SqliteRow) -> Result<Record, DbError> {
    let id: Vec<u8> = row::get(found, 0, "id")?;
    let id = Uuid::from_slice(&id).map_err(|error| DbError::Corrupt(format!("column id: {error}")))?;
    let text = |column, name| row::get::<&str>(found, column, name).map(Arc::from);
    Ok(Record {
        id,
        at: Timestamp::from_millis(row::get(found, 1, "at")?),
        actor: text(2, "actor")?,
        action: text(3, "action")?,
        target: text(4, "target")?,
        reason: row::text(found, 5, "reason")?,
    })
}

impl Reader {
    /// Counts the records from before that time, up to `limit`.
    pub(in crate::sqlite) async fn count_old_audits(
        &self,
        before: Timestamp,
        limit: u32,
    ) -> Result<u32, DbError> {
        let query = "SELECT count(*) FROM (SELECT 1 FROM audit a WHERE a.id < ?1 LIMIT ?2)";
        let query = sqlx::query(query).bind(row::first_id_at(before)).bind(limit);
        let found = query.fetch_one(&self.up_to_date_pool().await?).await;
        row::get(&found.map_err(DbError::sql("counting old audit records"))?, 0, "count")
    }

    /// Reads one page.
    pub(in crate::sqlite) async fn audits(
        &self,
        filter: &Filter,
        after: Option<Uuid>,
        limit: u32,
    ) -> Result<Page, DbError> {
        let mut query: QueryBuilder<Sqlite> =
            QueryBuilder::new("SELECT id, at, actor, action, target, reason FROM audit WHERE 1 = 1");
        if let Some(id) = after {
            query.push(" AND id < ").push_bind(id.as_bytes().to_vec());
        }
        for (column, wanted) in
            [("actor", &filter.actor), ("action", &filter.action), ("target", &filter.target)]
        {
            if let Some(wanted) = wanted {
                query.push(" AND ").push(column).push(" = ").push_bind(wanted.to_string());
            }
        }
        if let Some(moment) = filter.after {
            query.push(" AND at >= ").push_bind(moment.as_millis());
        }
        if let Some(moment) = filter.before {
            query.push(" AND at < ").push_bind(moment.as_millis());
        }
        query.push(" ORDER BY id DESC LIMIT ").push_bind(i64::from(limit) + 1);
        let found = query.build().fetch_all(&self.up_to_date_pool().await?).await;
        let rows = found.map_err(DbError::sql("reading the audit log"))?;
        Ok(Page::from_overfetch(rows.iter().map(record).collect::<Result<_, _>>()?, limit))
    }
}
