//! Reads the audit log, newest first.

use hub_core::audit::{Filter, Page};
use hub_core::time::Timestamp;
use sqlx::{QueryBuilder, Sqlite};
use uuid::Uuid;

use super::Reader;
use crate::sqlite::column;
use crate::sqlite::error::DbError;
use crate::sqlite::table::audit;

impl Reader {
    /// Counts the records from before that time, up to `limit`.
    pub(in crate::sqlite) async fn count_old_audits(
        &self,
        before: Timestamp,
        limit: u32,
    ) -> Result<u32, DbError> {
        let query = "SELECT count(*) AS count FROM (SELECT 1 FROM audit a WHERE a.id < ?1 LIMIT +?2)";
        let query = sqlx::query(query).bind(column::first_id_at(before)).bind(limit);
        let found = query.fetch_one(&self.up_to_date_pool().await?).await;
        column::get(&found.map_err(DbError::sql("counting old audit records"))?, "count")
    }

    /// Reads one page.
    pub(in crate::sqlite) async fn audits(
        &self,
        filter: &Filter,
        after: Option<Uuid>,
        limit: u32,
    ) -> Result<Page, DbError> {
        let mut query: QueryBuilder<Sqlite> =
            QueryBuilder::new(format!("SELECT {} FROM audit a WHERE 1 = 1", audit::select_all()));
        if let Some(id) = after {
            query.push(" AND id < ").push_bind(id.as_bytes().to_vec());
        }
        if let Some(actor) = &filter.actor {
            let name = format!(" ({actor})");
            query.push(" AND (actor = ").push_bind(actor.to_string());
            query.push(" OR instr(actor, ").push_bind(format!("{actor} (")).push(") = 1");
            query.push(" OR lower(substr(actor, -length(").push_bind(name.clone());
            query.push("))) = lower(").push_bind(name).push("))");
        }
        for (column, wanted) in [("action", &filter.action), ("target", &filter.target)] {
            if let Some(wanted) = wanted {
                query.push(" AND ").push(column).push(" = ").push_bind(wanted.to_string());
            }
        }
        if let Some(time) = filter.after {
            query.push(" AND at >= ").push_bind(time.as_millis());
        }
        if let Some(time) = filter.before {
            query.push(" AND at < ").push_bind(time.as_millis());
        }
        query.push(" ORDER BY id DESC LIMIT +").push_bind(i64::from(limit) + 1);
        let found = query.build().fetch_all(&self.up_to_date_pool().await?).await;
        let rows = found.map_err(DbError::sql("reading the audit log"))?;
        Ok(Page::from_overfetch(rows.iter().map(audit::read).collect::<Result<_, _>>()?, limit))
    }
}
