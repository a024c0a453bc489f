//! Reads that the queue and the sweeper make before they propose anything.

use std::collections::BTreeSet;
use std::sync::LazyLock;
use std::time::Duration;

use hub_core::delivery::LEASE_EXPIRED_ERROR;
use hub_core::fairness::{FlowCounts, FlowKey};
use hub_core::id::{MessageId, ServiceName};
use hub_core::message::Attempt;
use hub_core::port::RetryScope;
use hub_core::time::Timestamp;

use super::Reader;
use crate::sqlite::error::DbError;
use crate::sqlite::table::idempotency_log;
use crate::sqlite::table::messages::{PUBLICATION_IS_FINISHED, SELECT_PRUNABLE};
use crate::sqlite::{column, migrations};

const ENDED_TARGETS: &str = "SELECT e.target AS target, sum(e.old) AS old FROM (SELECT d.target, \
      d.expires_at IS NULL OR d.expires_at > ?1 AS old FROM deliveries d \
     INDEXED BY deliveries_end WHERE d.owner IS NULL AND d.ends_at <= ?1 ORDER BY d.ends_at, d.id LIMIT +?2) e \
     GROUP BY e.target";

static ANY_WORK: LazyLock<String> = LazyLock::new(|| {
    format!(
        "SELECT EXISTS (SELECT 1 FROM deliveries d INDEXED BY deliveries_end WHERE d.owner IS NULL AND d.ends_at <= ?2) \
         OR EXISTS (SELECT 1 FROM deliveries d INDEXED BY deliveries_lease WHERE d.owner IS NOT NULL AND d.lease_end <= ?2) \
         OR EXISTS ({SELECT_PRUNABLE} AND {PUBLICATION_IS_FINISHED}) \
         OR EXISTS (SELECT 1 FROM idempotency i INDEXED BY idempotency_age WHERE i.stored_at <= ?3) \
         OR EXISTS (SELECT 1 FROM held h INDEXED BY held_end WHERE h.expires_at IS NOT NULL AND h.expires_at <= ?2) \
         OR EXISTS (SELECT 1 FROM key_locks k WHERE k.expires_at <= ?2) AS has_work, \
         (SELECT min(d.ends_at) FROM deliveries d INDEXED BY deliveries_end WHERE d.owner IS NULL) AS ends_at, \
         (SELECT min(h.expires_at) FROM held h INDEXED BY held_end WHERE h.expires_at IS NOT NULL) AS expires_at"
    )
});

/// Messages of a target that wait for a later retry, scanned priority by priority in the order in which they
/// are due.
const RETRIES: &str = "SELECT d.id AS id FROM (SELECT 9 AS priority UNION ALL SELECT 8 UNION ALL SELECT 7 UNION ALL SELECT 6 \
      UNION ALL SELECT 5 UNION ALL SELECT 4 UNION ALL SELECT 3 UNION ALL SELECT 2 UNION ALL SELECT 1 \
      UNION ALL SELECT 0) p CROSS JOIN deliveries d INDEXED BY deliveries_retry \
     WHERE d.target = ?1 AND d.priority = p.priority AND d.status = 'retrying' AND d.due > ?2 \
      AND (?3 OR NOT EXISTS (SELECT 1 FROM attempts a WHERE a.id = d.id AND a.number = d.attempt \
       AND a.error_class IN (?4, ?7))) \
      AND (?6 IS NULL OR (d.attempt - d.retry_count < ?6 \
       AND EXISTS (SELECT 1 FROM attempts a WHERE a.id = d.id AND a.number = d.attempt AND a.outcome = 'failed'))) \
     LIMIT +?5";

/// The newest due message of a target that has not failed yet. Looks only at the due messages of each
/// priority, because millions of others may be scheduled for later, or behind the head of an ordering key.
const UNTRIED: &str = "SELECT max((SELECT d.id FROM deliveries d INDEXED BY deliveries_due \
     WHERE d.target = ?1 AND d.priority = p.column1 AND d.owner IS NULL AND d.due <= ?2 AND d.error_message IS NULL \
     AND (d.expires_at IS NULL OR d.expires_at > ?2) ORDER BY d.due DESC, d.id DESC LIMIT 1)) AS id \
     FROM (VALUES (0), (1), (2), (3), (4), (5), (6), (7), (8), (9)) p";

/// The same for the flow `?3`.
const UNTRIED_IN_FLOW: &str = "SELECT max((SELECT d.id FROM deliveries d INDEXED BY deliveries_flow \
     WHERE d.target = ?1 AND d.priority = p.column1 AND d.flow = ?3 AND d.owner IS NULL AND d.due <= ?2 \
     AND d.error_message IS NULL AND (d.expires_at IS NULL OR d.expires_at > ?2) ORDER BY d.due DESC, d.id DESC LIMIT 1)) AS id \
     FROM (VALUES (0), (1), (2), (3), (4), (5), (6), (7), (8), (9)) p";

/// Due messages of a target that have had more retries than they may.
const EXHAUSTED: &str = "SELECT d.id AS id FROM deliveries d INDEXED BY deliveries_retry CROSS JOIN messages m ON m.seq = d.seq \
     WHERE d.target = ?1 AND d.status = 'retrying' AND d.due <= ?2 AND d.error_message = ?3 \
      AND d.retry_count > coalesce(m.max_retries, ?4) LIMIT +?5";

/// The messages that a sweep would end.
#[derive(Debug)]
pub(in crate::sqlite) struct SweepPreview {
    /// Whether there is anything to do.
    pub(in crate::sqlite) has_work: bool,
    /// Targets of messages that have expired or are too old, each with the number of those that are too old.
    pub(in crate::sqlite) targets: Vec<(ServiceName, u64)>,
    /// When the next message expires or becomes too old.
    pub(in crate::sqlite) next: Option<Timestamp>,
}

impl Reader {
    /// Targets with due messages (including expired claims), and when the next other message becomes due.
    ///
    /// # Errors
    /// The database cannot be read.
    pub async fn due(&self, now: Timestamp) -> Result<(Vec<ServiceName>, Option<Timestamp>), DbError> {
        let Some(writer) = &self.writer else { return Ok((Vec::new(), None)) };
        // In this order, because a message whose claim ends in between is waiting afterwards.
        let (mut due, mut next) =
            writer.expired_claims(now).await.inspect_err(|error| self.report_damage(error))?;
        for (target, first) in self.first_due().await? {
            if first <= now {
                due.insert(target);
            } else {
                next = Some(next.map_or(first, |other| other.min(first)));
            }
        }
        Ok((due.into_iter().collect(), next))
    }

    /// Whether a claim for the target may find a message at `now`. Forces no commit.
    pub(in crate::sqlite) async fn has_due(
        &self,
        target: &ServiceName,
        now: Timestamp,
    ) -> Result<bool, DbError> {
        match &self.writer {
            Some(writer) => writer.has_due(target, now).await.inspect_err(|error| self.report_damage(error)),
            None => Ok(false),
        }
    }

    /// When the first waiting message of each target became or becomes due.
    pub(in crate::sqlite) async fn first_due(&self) -> Result<Vec<(ServiceName, Timestamp)>, DbError> {
        match &self.writer {
            Some(writer) => writer.first_due().await.inspect_err(|error| self.report_damage(error)),
            None => Ok(Vec::new()),
        }
    }

    /// The claimed messages of each flow of a target. Forces no commit.
    pub(in crate::sqlite) async fn claim_counts(&self, target: &ServiceName) -> FlowCounts {
        match &self.writer {
            Some(writer) => writer.claim_counts(target).await,
            None => FlowCounts::default(),
        }
    }

    /// The targets with a claim that has expired at `now`. Forces no commit.
    pub(in crate::sqlite) async fn expired_claims(
        &self,
        now: Timestamp,
    ) -> Result<BTreeSet<ServiceName>, DbError> {
        let Some(writer) = &self.writer else { return Ok(BTreeSet::new()) };
        Ok(writer.expired_claims(now).await.inspect_err(|error| self.report_damage(error))?.0)
    }

    /// The newest message of a target, or of one of its flows, that is due at `now` and has not failed yet.
    pub(in crate::sqlite) async fn untried(
        &self,
        target: &ServiceName,
        flow: Option<FlowKey>,
        now: Timestamp,
    ) -> Result<Option<MessageId>, DbError> {
        let query = |sql| sqlx::query(sql).bind(target.as_str()).bind(now.as_millis());
        let row = flow
            .map_or_else(|| query(UNTRIED), |flow| query(UNTRIED_IN_FLOW).bind(flow.to_stored()))
            .fetch_one(&self.up_to_date_pool().await?)
            .await
            .map_err(DbError::sql("looking for a message that has not failed"))?;
        Ok(column::optional_uuid(&row, "id")?.map(MessageId))
    }

    /// Up to `limit` messages of a target whose last lease has expired.
    pub(in crate::sqlite) async fn exhausted(
        &self,
        target: &ServiceName,
        max_retries: u32,
        now: Timestamp,
        limit: u32,
    ) -> Result<Vec<MessageId>, DbError> {
        let rows = sqlx::query(EXHAUSTED)
            .bind(target.as_str())
            .bind(now.as_millis())
            .bind(LEASE_EXPIRED_ERROR)
            .bind(max_retries)
            .bind(limit)
            .fetch_all(&self.up_to_date_pool().await?)
            .await
            .map_err(DbError::sql("looking for messages without retries"))?;
        rows.iter().map(|row| column::message_id(row, "id")).collect()
    }

    /// Up to `limit` messages of a target that wait for a retry after `now`.
    pub(in crate::sqlite) async fn retries(
        &self,
        target: &ServiceName,
        retries: RetryScope,
        now: Timestamp,
        limit: u32,
    ) -> Result<Vec<MessageId>, DbError> {
        let rows = sqlx::query(RETRIES)
            .bind(target.as_str())
            .bind(now.as_millis())
            .bind(retries == RetryScope::All)
            .bind(Attempt::RETRY_AFTER)
            .bind(limit)
            .bind(retries.max_free_attempts())
            .bind(Attempt::SNOOZED)
            .fetch_all(&self.up_to_date_pool().await?)
            .await
            .map_err(DbError::sql("looking for retries"))?;
        rows.iter().map(|row| column::message_id(row, "id")).collect()
    }

    /// The messages that a sweep at `now` would end, among the first `limit` messages.
    pub(in crate::sqlite) async fn preview_sweep(
        &self,
        now: Timestamp,
        retention: Duration,
        limit: u32,
    ) -> Result<SweepPreview, DbError> {
        let during = "looking for messages to sweep";
        // First, because a snapshot holds the writer while it waits for all connections.
        let keys_before = now.minus(self.retention().await.keys);

        let mut connection = self.up_to_date_pool().await?.acquire().await.map_err(DbError::sql(during))?;
        let row = sqlx::query(ANY_WORK.as_str())
            .bind(now.minus(retention).as_millis())
            .bind(now.as_millis())
            .bind(keys_before.as_millis())
            .fetch_one(&mut *connection)
            .await
            .map_err(DbError::sql(during))?;
        let has_work = column::get(&row, "has_work")?
            || (migrations::has_v0_4_schema(&mut connection).await?
                && idempotency_log::last_expired(&mut connection, keys_before, 1).await?.is_some());

        let ends = [column::optional_time(&row, "ends_at")?, column::optional_time(&row, "expires_at")?];
        let next = ends.into_iter().flatten().min();
        let mut targets = Vec::new();
        if has_work {
            let rows = sqlx::query(ENDED_TARGETS)
                .bind(now.as_millis())
                .bind(limit)
                .fetch_all(&mut *connection)
                .await
                .map_err(DbError::sql(during))?;
            for row in &rows {
                targets.push((column::parse(row, "target")?, column::unsigned(row, "old")?));
            }
        }
        Ok(SweepPreview { has_work, targets, next })
    }
}
