//! Measures the database, and finds the oldest history for the byte limit.

use std::sync::LazyLock;
use std::time::Duration;

use futures::TryStreamExt as _;
use hub_core::id::MessageId;
use hub_core::job::HistoryRange;
use hub_core::time::Timestamp;

use super::Reader;
use crate::sqlite::column;
use crate::sqlite::database::PAGE_SIZE;
use crate::sqlite::error::DbError;
use crate::sqlite::table::messages;
use crate::sqlite::table::retention::Retention;

/// About what a message takes beside its content and metadata: its other columns, its index entries and one
/// attempt.
const ROW_OVERHEAD: u64 = 300;
const MAX_BATCH_ROWS: usize = 1_000;

const SELECT_USAGE: &str = "SELECT (SELECT * FROM pragma_page_count) - (SELECT * FROM pragma_freelist_count) AS pages, \
     (SELECT min(m.processed_at) FROM messages m INDEXED BY messages_final \
      WHERE m.status IN ('delivered', 'cancelled', 'expired', 'discarded')) AS oldest";

static SELECT_OLDEST: LazyLock<String> = LazyLock::new(|| {
    format!(
        "SELECT m.seq AS seq, m.id AS id, m.created_at AS created_at, m.processed_at AS processed_at, m.extras AS extras, \
         m.sender_service AS sender, m.target_service AS target, \
         {size} + coalesce((SELECT sum(octet_length(a.response)) FROM attempts a WHERE a.id = m.id), 0) AS bytes \
         FROM messages m INDEXED BY messages_final WHERE m.status IN ('delivered', 'cancelled', 'expired', 'discarded') \
         AND (m.processed_at, m.seq) > (?1, ?2) AND m.processed_at <= ?3 AND m.id NOT IN (SELECT id FROM key_locks) \
         ORDER BY m.processed_at, m.seq LIMIT {MAX_BATCH_ROWS}",
        size = messages::stored_size()
    )
});

/// What the database holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Usage {
    /// The size of its pages that are in use.
    pub bytes: u64,
    /// It has every message that has finished since then; `None` if it has no finished message.
    pub history_since: Option<Timestamp>,
    /// Nothing that has finished later was deleted before its retention ended.
    pub trimmed_until: Timestamp,
    /// How long it remembers an idempotency key.
    pub key_retention: Duration,
}

/// A position in the history, which is ordered by the time at which messages have finished. The default is
/// its beginning.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HistoryCursor {
    finished_at: Timestamp,
    seq: i64,
}

/// A part of the history.
#[derive(Clone, Debug)]
pub struct HistoryBatch {
    /// Its messages that the store itself does not need, the oldest first.
    pub messages: Vec<FinishedMessage>,
    /// Whether it has ended before the history did.
    pub has_more: bool,
}

/// A message that the byte limit may take, as far as the store knows.
#[derive(Clone, Debug)]
pub struct FinishedMessage {
    pub id: MessageId,
    /// The later of its creation and its end, which come from different clocks.
    pub(in crate::sqlite) time: Timestamp,
    pub(in crate::sqlite) needs_tombstone: bool,
    publication: Option<MessageId>,
    sender: String,
    target: String,
}

impl FinishedMessage {
    /// Whether one of the ranges holds it.
    pub fn is_in(&self, ranges: &[HistoryRange]) -> bool {
        ranges.iter().any(|range| range.contains(self.id, &self.sender, &self.target))
    }
}

impl Reader {
    pub(in crate::sqlite) async fn retention(&self) -> Retention {
        match &self.writer {
            Some(writer) => writer.retention().await,
            None => Retention::default(),
        }
    }

    /// Measures what is committed. Forces no commit.
    pub(in crate::sqlite) async fn usage(&self) -> Result<Usage, DbError> {
        let retention = self.retention().await;
        let row = sqlx::query(SELECT_USAGE)
            .fetch_one(&self.pool())
            .await
            .map_err(DbError::sql("measuring the database"))?;
        Ok(Usage {
            bytes: column::unsigned(&row, "pages")? * PAGE_SIZE,
            history_since: column::optional_time(&row, "oldest")?
                .map(|oldest| oldest.max(retention.trimmed_until)),
            trimmed_until: retention.trimmed_until,
            key_retention: retention.keys,
        })
    }

    /// Moves the cursor over about `bytes` of the messages that had finished at `before`. Returns them,
    /// without the copies of unfinished publications, which a fan-out may store again.
    pub(in crate::sqlite) async fn oldest_history(
        &self,
        cursor: &mut HistoryCursor,
        before: Timestamp,
        bytes: u64,
    ) -> Result<HistoryBatch, DbError> {
        let during = "looking for the oldest history";
        let mut connection = self.up_to_date_pool().await?.acquire().await.map_err(DbError::sql(during))?;
        let query = sqlx::query(SELECT_OLDEST.as_str())
            .bind(cursor.finished_at.as_millis())
            .bind(cursor.seq)
            .bind(before.as_millis());

        let mut found = Vec::new();
        let mut passed = 0;
        let mut rows = query.fetch(&mut *connection);
        while passed < bytes
            && let Some(row) = rows.try_next().await.map_err(DbError::sql(during))?
        {
            *cursor = HistoryCursor {
                finished_at: column::time(&row, "processed_at")?,
                seq: column::get(&row, "seq")?,
            };
            passed += column::unsigned(&row, "bytes")? + ROW_OVERHEAD;

            let id = column::message_id(&row, "id")?;
            match column::extras(&row, "extras") {
                Ok(extras) => found.push(FinishedMessage {
                    id,
                    time: cursor.finished_at.max(column::time(&row, "created_at")?),
                    needs_tombstone: extras.as_ref().is_some_and(|extras| extras.is_from_saga_or_schedule()),
                    publication: extras.and_then(|extras| extras.publication_id),
                    // A damaged name must not stop the limit.
                    sender: column::get(&row, "sender").unwrap_or_default(),
                    target: column::get(&row, "target").unwrap_or_default(),
                }),
                Err(error) => self.damaged().report(id, &error),
            }
        }
        drop(rows);
        let has_more = passed >= bytes || found.len() == MAX_BATCH_ROWS;

        let publications: Vec<_> = found.iter().filter_map(|message| message.publication).collect();
        let unfinished = messages::unfinished(&mut connection, &publications).await?;
        found.retain(|message| {
            message.publication.is_none_or(|publication| !unfinished.contains(&publication))
        });
        Ok(HistoryBatch { messages: found, has_more })
    }
}
