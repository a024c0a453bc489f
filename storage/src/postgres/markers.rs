//! The table `markers`, by which the cluster notices that the database went back in time.

use std::time::{Duration, Instant};

use async_trait::async_trait;
use hub_core::control::Marker;
use hub_core::id::MessageId;
use hub_core::port::{MarkerStatus, MarkerStore, StoreError};
use hub_core::time::Timestamp;
use uuid::Uuid;

use super::error::PgError;
use super::inner::Inner;
use super::pool_handle::PoolHandle;
use super::row;
use super::store::Store;

/// An open connection usually finds a marker within this time, so that no new one is needed.
const POOL_HEAD_START: Duration = Duration::from_millis(250);

const WRITE: &str = "WITH server AS (INSERT INTO servers (started_at, primary_since) \
     SELECT pg_postmaster_start_time(), CASE WHEN EXISTS (SELECT FROM servers) THEN hub_time($6) ELSE 'epoch' END ON CONFLICT DO NOTHING) \
     INSERT INTO markers (writer, sequence, complete_until) SELECT $1, $2, hub_time($3) \
     WHERE $4::uuid IS NULL OR EXISTS (SELECT FROM markers WHERE writer = $4 AND sequence >= $5) \
     ON CONFLICT (writer) DO UPDATE SET sequence = excluded.sequence, complete_until = excluded.complete_until RETURNING 1";
/// A standby returns no row.
const FIND: &str = "SELECT CASE WHEN NOT EXISTS (SELECT FROM markers WHERE writer = $1 AND sequence >= $2) \
     THEN (SELECT coalesce(hub_millis(max(complete_until)), 0) FROM markers) END AS missing_since WHERE NOT pg_is_in_recovery()";
/// A sum, because a write may commit after one with a later time.
const CHANGE_TOKEN: &str = "SELECT coalesce(sum(hub_millis(touched_at)) % 1e18, 0)::int8 + hub_millis(pg_postmaster_start_time()) FROM backlog";

/// A standby, which may still get the messages, refuses the row lock.
const MISSING_MESSAGES: &str = "SELECT w.id FROM unnest($1::uuid[]) AS w(id) \
     WHERE NOT EXISTS (SELECT FROM messages m WHERE m.id = ANY (ARRAY[w.id]) FOR KEY SHARE)";

const PRIMARY_SINCE: &str =
    "SELECT hub_millis(primary_since) AS since FROM servers WHERE started_at = pg_postmaster_start_time()";

pub(super) async fn find(
    pool: &PoolHandle,
    marker: Marker,
    deadline: Instant,
) -> Result<MarkerStatus, PgError> {
    let query = || sqlx::query(FIND).bind(marker.writer).bind(marker.sequence.cast_signed());
    let rows = pool.read("looking for a marker", deadline, query).await?;
    let row = rows.first().ok_or_else(|| PgError::Blocked("the server is a standby".to_owned()))?;

    Ok(row::optional_time(row, "missing_since")?
        .map_or(MarkerStatus::Present, |since| MarkerStatus::Missing { since }))
}

async fn primary_since(inner: &Inner, deadline: Instant) -> Result<Option<Timestamp>, PgError> {
    let rows = inner.work.read("looking for a failover", deadline, || sqlx::query(PRIMARY_SINCE)).await?;
    rows.first().map(|row| row::time(row, "since")).transpose()
}

/// Whether the database may have lost writes about this message that the control state does not know of.
/// Every failover can lose those after the last marker, and a restart looks the same.
pub(super) async fn may_lack_writes(inner: &Inner, message: MessageId, deadline: Instant) -> bool {
    let Some(marker) = inner.ports.control.as_ref().and_then(|control| control.marker()) else {
        return false;
    };

    match tokio::try_join!(find(&inner.work, marker, deadline), primary_since(inner, deadline)) {
        Ok((status, since)) => {
            status != MarkerStatus::Present || since.is_none_or(|since| message.time() <= since)
        }
        Err(error) => {
            tracing::debug!(%error, "cannot tell whether the database has lost writes");
            true
        }
    }
}

#[async_trait]
impl MarkerStore for Store {
    fn writer_id(&self, random: Uuid) -> Uuid {
        self.inner().connector.timeline().map_or(random, |timeline| timeline.writer(random))
    }

    async fn write_marker(
        &self,
        previous: Option<Marker>,
        marker: Marker,
        deadline: Instant,
    ) -> Result<bool, StoreError> {
        let inner = self.inner();
        let now = inner.ports.clock.now();

        // A marker without a predecessor may follow a loss that is not recorded yet. It must not hide when
        // that began.
        let complete_until = previous.map_or(Timestamp::EPOCH, |_| now);
        let query = sqlx::query(WRITE)
            .bind(marker.writer)
            .bind(marker.sequence.cast_signed())
            .bind(complete_until.as_millis())
            .bind(previous.map(|previous| previous.writer))
            .bind(previous.map(|previous| previous.sequence.cast_signed()))
            .bind(now.as_millis());
        let pool = if previous.is_some() { &inner.work } else { &inner.work.accepting_loss() };
        Ok(!pool.write("writing a marker", deadline, query).await?.is_empty())
    }

    async fn find_marker(&self, marker: Marker, deadline: Instant) -> Result<MarkerStatus, StoreError> {
        let pool = &self.inner().work;
        let pooled = find(pool, marker, deadline);
        let on_any_server = async {
            tokio::time::sleep(POOL_HEAD_START).await;
            find(&pool.accepting_loss(), marker, deadline).await
        };

        // Either can use up the deadline: the pool while it refuses the server, and a new connection while a
        // pooler is full.
        tokio::select! {
            Ok(MarkerStatus::Present) = pooled => Ok(MarkerStatus::Present),
            found = on_any_server => found.map_err(PgError::into_read_error),
        }
    }

    async fn missing_messages(
        &self,
        ids: &[MessageId],
        deadline: Instant,
    ) -> Result<Vec<MessageId>, StoreError> {
        let ids: Vec<_> = ids.iter().map(|id| id.0).collect();
        let pool = self.inner().work.accepting_loss();
        let rows = pool
            .read("looking for lost messages", deadline, || sqlx::query(MISSING_MESSAGES).bind(&ids))
            .await;
        rows.and_then(|rows| rows.iter().map(|row| row::message_id(row, "id")).collect())
            .map_err(PgError::into_read_error)
    }

    async fn primary_since(&self, deadline: Instant) -> Result<Option<Timestamp>, StoreError> {
        primary_since(self.inner(), deadline).await.map_err(PgError::into_read_error)
    }

    async fn change_token(&self, deadline: Instant) -> Result<i64, StoreError> {
        let rows =
            self.inner().work.read("looking for changes", deadline, || sqlx::query(CHANGE_TOKEN)).await;
        rows.and_then(|rows| rows.first().map_or(Ok(0), row::scalar)).map_err(PgError::into_read_error)
    }
}
