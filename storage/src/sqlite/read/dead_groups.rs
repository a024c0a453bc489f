//! Groups the newest dead letters by target and cause.

use hub_core::id::ServiceName;
use hub_core::message::{DeadGroup, DeadGroups};
use sqlx::sqlite::SqliteRow;

use super::Reader;
use crate::sqlite::error::DbError;
use crate::sqlite::row;

/// Dead letters, newest first: all, or those for the target `?1`. Statuses are literals, or SQLite would not use partial indexes.
macro_rules! newest {
    ($columns:literal, all) => {
        concat!(
            "SELECT ",
            $columns,
            " FROM messages m INDEXED BY messages_rare \
             WHERE m.status IN ('dead_letter', 'cancelled', 'expired', 'discarded') AND m.status = 'dead_letter' \
             ORDER BY m.id DESC"
        )
    };
    ($columns:literal, target) => {
        concat!(
            "SELECT ",
            $columns,
            " FROM messages m INDEXED BY messages_dead WHERE m.status = 'dead_letter' AND m.target_service = ?1 \
             ORDER BY m.id DESC"
        )
    };
}

macro_rules! groups {
    ($which:ident) => {
        concat!(
            "SELECT n.target_service, n.dead_reason, n.error_message, count(*), min(n.processed_at), max(n.processed_at), \
             max(n.id) FROM (",
            newest!(
                "m.target_service, m.sender_service, m.dead_reason, m.error_message, m.processed_at, m.id",
                $which
            ),
            " LIMIT ?2) n WHERE ?3 IS NULL OR n.sender_service = ?3 OR n.target_service = ?3 \
             GROUP BY 1, 2, 3 ORDER BY 4 DESC, 1, 2, 3"
        )
    };
}

/// The groups, and whether there are more than `?2` dead letters.
const ALL: [&str; 2] =
    [groups!(all), concat!("SELECT EXISTS (", newest!("m.id", all), " LIMIT 1 OFFSET ?2)")];
const OF_TARGET: [&str; 2] =
    [groups!(target), concat!("SELECT EXISTS (", newest!("m.id", target), " LIMIT 1 OFFSET ?2)")];

impl Reader {
    /// Groups dead letters; see the port.
    pub(in crate::sqlite) async fn dead_groups(
        &self,
        target: Option<&ServiceName>,
        visible_to: Option<&ServiceName>,
        limit: u32,
    ) -> Result<DeadGroups, DbError> {
        let during = "grouping dead letters";
        let [groups, more] = if target.is_some() { OF_TARGET } else { ALL };
        let target = target.map(ServiceName::as_str);
        let visible_to = visible_to.map(ServiceName::as_str);
        let pool = self.up_to_date_pool().await?;
        let groups = sqlx::query(groups).bind(target).bind(limit).bind(visible_to).fetch_all(&pool);
        let groups = groups.await.map_err(DbError::sql(during))?;
        let more = sqlx::query_scalar(more).bind(target).bind(limit).fetch_one(&pool);
        let more: bool = more.await.map_err(DbError::sql(during))?;
        Ok(DeadGroups { groups: groups.iter().map(read).collect::<Result<_, _>>()?, complete: !more })
    }
}

fn read(found: &SqliteRow) -> Result<DeadGroup, DbError> {
    let reason = row::text(found, 1, "dead_reason")?;
    Ok(DeadGroup {
        target: row::service(found, 0, "target_service")?,
        reason: reason.ok_or_else(|| DbError::Corrupt("a dead letter has no reason".to_owned()))?,
        error: row::text(found, 2, "error_message")?,
        count: row::get::<i64>(found, 3, "count")?.cast_unsigned(),
        oldest: row::time(found, 4, "processed_at")?,
        newest: row::time(found, 5, "processed_at")?,
        example: row::message_id(row::get(found, 6, "id")?)?,
    })
}
