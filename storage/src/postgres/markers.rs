//! The table `markers`, by which the cluster notices that the database went back in time.

use std::time::Instant;

use async_trait::async_trait;
use hub_core::control::Marker;
use hub_core::port::{MarkerStatus, MarkerStore, StoreError};
use hub_core::time::Timestamp;

use super::error::PgError;
use super::inner::Inner;
use super::row;
use super::store::Store;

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

const PRIMARY_SINCE: &str =
    "SELECT hub_millis(primary_since) AS since FROM servers WHERE started_at = pg_postmaster_start_time()";

pub(super) async fn find(inner: &Inner, marker: Marker, deadline: Instant) -> Result<MarkerStatus, PgError> {
    let query = || sqlx::query(FIND).bind(marker.writer).bind(marker.sequence.cast_signed());
    let rows = inner.work.read("looking for a marker", deadline, query).await?;
    let row = rows.first().ok_or_else(|| PgError::Blocked("the server is a standby".to_owned()))?;

    Ok(row::optional_time(row, "missing_since")?
        .map_or(MarkerStatus::Present, |since| MarkerStatus::Missing { since }))
}

/// Whether the database may have lost writes that the control state does not know of yet.
pub(super) async fn may_be_rewound(inner: &Inner, deadline: Instant) -> bool {
    let Some(marker) = inner.ports.control.as_ref().and_then(|control| control.marker()) else {
        return false;
    };

    match find(inner, marker, deadline).await {
        Ok(status) => status != MarkerStatus::Present,
        Err(error) => {
            tracing::debug!(%error, "cannot tell whether the database has lost writes");
            true
        }
    }
}

#[async_trait]
impl MarkerStore for Store {
    async fn write_marker(
        &self,
        previous: Option<Marker>,
        marker: Marker,
        deadline: Instant,
    ) -> Result<bool, StoreError> {
        let inner = self.inner();
        let now = inner.ports.clock.now();

        // A marker without a predecessor may follow a loss that is not recorded yet. It must not hide when that began.
        let complete_until = previous.map_or(Timestamp::EPOCH, |_| now);
        let query = sqlx::query(WRITE)
            .bind(marker.writer)
            .bind(marker.sequence.cast_signed())
            .bind(complete_until.as_millis())
            .bind(previous.map(|previous| previous.writer))
            .bind(previous.map(|previous| previous.sequence.cast_signed()))
            .bind(now.as_millis());
        Ok(!inner.work.write("writing a marker", deadline, query).await?.is_empty())
    }

    async fn find_marker(&self, marker: Marker, deadline: Instant) -> Result<MarkerStatus, StoreError> {
        find(self.inner(), marker, deadline).await.map_err(PgError::into_read_error)
    }

    async fn primary_since(&self, deadline: Instant) -> Result<Option<Timestamp>, StoreError> {
        let rows =
            self.inner().work.read("looking for a failover", deadline, || sqlx::query(PRIMARY_SINCE)).await;
        rows.and_then(|rows| rows.first().map(|row| row::time(row, "since")).transpose())
            .map_err(PgError::into_read_error)
    }

    async fn change_token(&self, deadline: Instant) -> Result<i64, StoreError> {
        let rows =
            self.inner().work.read("looking for changes", deadline, || sqlx::query(CHANGE_TOKEN)).await;
        rows.and_then(|rows| rows.first().map_or(Ok(0), row::scalar)).map_err(PgError::into_read_error)
    }
}
