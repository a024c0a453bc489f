//! Reads dead letters: the newest ones grouped by target, type and cause, and those that are no longer kept.

use std::sync::LazyLock;
use std::time::Duration;

use hub_core::id::{MessageId, ServiceName};
use hub_core::message::{DeadGroup, DeadGroups};
use hub_core::target_reason;
use hub_core::time::Timestamp;
use sqlx::sqlite::SqliteRow;

use super::Reader;
use crate::listing::MAX_ID_TIME_SKEW;
use crate::sqlite::column::{self, blob, first_id_at};
use crate::sqlite::error::DbError;
use crate::sqlite::table::messages;

/// Dead letters, newest first: all, or those for the target `?1`. Statuses are literals, or SQLite would not
/// use partial indexes.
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
            "SELECT n.target_service AS target_service, n.dead_reason AS dead_reason, n.error_message AS error_message, \
             n.message_type AS message_type, \
             (SELECT a.response FROM attempts a WHERE a.id = n.id ORDER BY a.number DESC LIMIT 1) AS response, \
             count(*) AS count, min(n.processed_at) AS oldest, max(n.processed_at) AS newest, max(n.id) AS id FROM (",
            newest!(
                "m.target_service, m.sender_service, m.message_type, m.dead_reason, m.error_message, m.processed_at, m.id",
                $which
            ),
            " LIMIT +?2) n WHERE ?3 IS NULL OR n.sender_service = ?3 OR n.target_service = ?3 \
             GROUP BY 1, 2, 3, 4, 5"
        )
    };
}

/// The groups, and whether there are more than `?2` dead letters.
const ALL_GROUPS: [&str; 2] =
    [groups!(all), concat!("SELECT EXISTS (", newest!("m.id", all), " LIMIT 1 OFFSET ?2)")];
const GROUPS_OF_TARGET: [&str; 2] =
    [groups!(target), concat!("SELECT EXISTS (", newest!("m.id", target), " LIMIT 1 OFFSET ?2)")];

// Statuses are literals, or SQLite would not use the partial indexes.
static SIZES: LazyLock<String> = LazyLock::new(|| {
    format!(
        "SELECT m.id AS id, {size} AS size FROM messages m INDEXED BY messages_dead \
         WHERE m.status = 'dead_letter' AND m.target_service = ?1 AND m.id < ?2 \
          AND m.id NOT IN (SELECT id FROM key_locks) ORDER BY m.id DESC LIMIT +?3",
        size = messages::size()
    )
});
const OLDER: &str = "SELECT m.id AS id, m.target_service AS target_service FROM messages m INDEXED BY messages_rare \
     WHERE m.status IN ('dead_letter', 'cancelled', 'expired', 'discarded') AND m.status = 'dead_letter' \
      AND m.id <= ?1 AND m.processed_at <= ?2 \
      AND m.id NOT IN (SELECT id FROM key_locks) ORDER BY m.id LIMIT +?3";

impl Reader {
    /// Groups dead letters; see the port.
    pub(in crate::sqlite) async fn dead_groups(
        &self,
        target: Option<&ServiceName>,
        visible_to: Option<&ServiceName>,
        limit: u32,
    ) -> Result<DeadGroups, DbError> {
        let during = "grouping dead letters";
        let [groups, more] = if target.is_some() { GROUPS_OF_TARGET } else { ALL_GROUPS };
        let target = target.map(ServiceName::as_str);
        let visible_to = visible_to.map(ServiceName::as_str);
        let pool = self.up_to_date_pool().await?;
        let groups = sqlx::query(groups).bind(target).bind(limit).bind(visible_to).fetch_all(&pool);
        let groups = groups.await.map_err(DbError::sql(during))?;
        let more = sqlx::query_scalar(more).bind(target).bind(limit).fetch_one(&pool);
        let more: bool = more.await.map_err(DbError::sql(during))?;
        Ok(DeadGroups::new(groups.iter().map(read_group).collect::<Result<_, _>>()?, !more))
    }

    /// The sizes of dead letters; see the port.
    pub(in crate::sqlite) async fn dead_letter_sizes(
        &self,
        target: &ServiceName,
        before: Option<MessageId>,
        limit: u32,
    ) -> Result<Vec<(MessageId, u64)>, DbError> {
        let before = before.map_or_else(|| vec![u8::MAX; 16], blob);
        let query = sqlx::query(SIZES.as_str()).bind(target.as_str()).bind(before).bind(limit);
        let rows = query.fetch_all(&self.up_to_date_pool().await?).await;
        let rows = rows.map_err(DbError::sql("adding up dead letters"))?;
        rows.iter().map(|row| Ok((column::message_id(row, "id")?, column::unsigned(row, "size")?))).collect()
    }

    /// Up to `limit` dead letters of at least this age, the first accepted first, with their targets.
    pub(in crate::sqlite) async fn dead_letters_past(
        &self,
        age: Duration,
        now: Timestamp,
        limit: u32,
    ) -> Result<Vec<(MessageId, ServiceName)>, DbError> {
        let died_by = now.minus(age);
        // No message is accepted after it has died, so the age limits the ids, too.
        let up_to = first_id_at(died_by.plus(MAX_ID_TIME_SKEW + Duration::from_millis(1)));
        let query = sqlx::query(OLDER).bind(up_to).bind(died_by.as_millis());
        let rows = query.bind(limit).fetch_all(&self.up_to_date_pool().await?).await;
        let rows = rows.map_err(DbError::sql("looking for old dead letters"))?;
        rows.iter()
            .map(|row| Ok((column::message_id(row, "id")?, column::parse(row, "target_service")?)))
            .collect()
    }
}

fn read_group(row: &SqliteRow) -> Result<DeadGroup, DbError> {
    let reason = column::optional_text(row, "dead_reason")?;
    Ok(DeadGroup {
        target: column::parse(row, "target_service")?,
        reason: reason.ok_or_else(|| DbError::Corrupt("a dead letter has no reason".to_owned()))?,
        error: column::optional_text(row, "error_message")?,
        message_type: column::text(row, "message_type")?,
        target_reason: column::optional_text(row, "response")?
            .as_deref()
            .and_then(target_reason::from_response),
        count: column::unsigned(row, "count")?,
        oldest: column::time(row, "oldest")?,
        newest: column::time(row, "newest")?,
        example: column::message_id(row, "id")?,
    })
}
