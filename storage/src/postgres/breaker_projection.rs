//! The projection of the circuit breakers in the table `circuit_breaker_state`, for people who query the
//! database. The hub itself bases no decision on it.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Instant;

use async_trait::async_trait;
use hub_core::breaker::Phase;
use hub_core::id::ServiceName;
use hub_core::port::{BreakerProjection, BreakerSnapshot, Clock, ProjectionError, StoreError};
use hub_core::time::Timestamp;
use serde_json::{Value, json};

use super::connector::Connector;
use super::pool::Pool;
use super::pool_handle::PoolHandle;
use super::row;
use super::setup::SetupError;
use crate::ServerUrl;
use crate::projection_json::{probe as probe_of, settings};

/// Keeps rows of a later state. Repairs rows of the same state.
const UPSERT: &str = "INSERT INTO circuit_breaker_state AS c (service_name, state, failure_count, last_failure_time, \
      last_success_time, reset_timeout, failure_threshold, metadata, revision, generation) \
     SELECT b.service_name, b.state, b.failure_count, hub_time(b.last_failure), hub_time(b.last_success), b.reset_timeout, \
      b.failure_threshold, b.metadata::jsonb, $9::int8, $10::int8 \
     FROM UNNEST($1::text[], $2::text[], $3::int4[], $4::int8[], $5::int8[], $6::int4[], $7::int4[], $8::text[]) \
      AS b (service_name, state, failure_count, last_failure, last_success, reset_timeout, failure_threshold, metadata) \
     ORDER BY b.service_name \
     ON CONFLICT (service_name) DO UPDATE SET state = excluded.state, failure_count = excluded.failure_count, \
      last_failure_time = excluded.last_failure_time, last_success_time = excluded.last_success_time, \
      reset_timeout = excluded.reset_timeout, failure_threshold = excluded.failure_threshold, \
      metadata = excluded.metadata, revision = excluded.revision, generation = excluded.generation \
     WHERE (c.generation, c.revision) <= (excluded.generation, excluded.revision)";
/// Removes the rows of services that no longer exist, and returns the newest revision of the rows that stay.
/// The `SELECT` still sees the removed rows, so its condition excludes them.
const RETAIN: &str = "WITH gone AS (DELETE FROM circuit_breaker_state c WHERE NOT c.service_name = ANY ($1::text[]) \
      AND (c.generation, c.revision) <= ($3::int8, $2::int8)) \
     SELECT coalesce(max(revision), 0) FROM circuit_breaker_state WHERE generation = $3::int8 AND service_name = ANY ($1::text[])";
/// The number of rows, the newest revision of this generation, and whether any row is of a later state.
const INSPECT: &str = "SELECT count(*) AS count, coalesce(max(revision) FILTER (WHERE generation = $2::int8), 0) AS newest, \
      coalesce(bool_or((generation, revision) > ($2::int8, $1::int8)), false) AS superseded FROM circuit_breaker_state";
/// Writes the projection over a connection of its own, so that a locked table delays no message.
pub struct PgBreakerProjection {
    pool: PoolHandle,
    generation: i64,
    /// The newest revision that this process knows to be written.
    written: AtomicI64,
}

impl PgBreakerProjection {
    /// For the cluster's `generation`. Connects to nothing yet.
    ///
    /// # Errors
    /// [`SetupError::Url`].
    pub fn new(
        url: impl Into<ServerUrl>,
        generation: u64,
        clock: Arc<dyn Clock>,
    ) -> Result<Self, SetupError> {
        let pool = Pool::new(Connector::new(url)?, 1, clock);
        let pool = PoolHandle::new(&Arc::new(pool), 1).for_projection();
        Ok(Self { pool, generation: generation.cast_signed(), written: AtomicI64::new(0) })
    }
}

fn int(number: u32) -> i32 {
    i32::try_from(number).unwrap_or(i32::MAX)
}

/// The fields that have no column of their own.
fn metadata(snapshot: &BreakerSnapshot) -> Value {
    let record = &*snapshot.record;
    let config = &snapshot.config;
    let (opened_at, votes) = match &record.phase {
        Phase::Closed(closed) => (None, closed.votes.len()),
        Phase::Open { opened_at, .. } | Phase::HalfOpen { opened_at, .. } => (Some(*opened_at), 0),
    };
    let probe = match &record.phase {
        Phase::HalfOpen { probe, .. } => Some(probe_of(probe)),
        Phase::Closed(_) | Phase::Open { .. } => None,
    };
    let mut fields = settings(config);
    // These have columns of their own.
    fields.remove("reset_timeout_s");
    fields.remove("failure_threshold");
    let own = json!({
        "epoch": record.epoch,
        "mode": record.mode.into_str(),
        "mode_until": record.mode_until,
        "actor": record.actor.as_deref(),
        "reason": record.reason.as_deref(),
        "trip_count": record.trip_count,
        "opened_at": opened_at,
        "retry_at": record.retry_at(),
        "votes": votes,
        "probe": probe,
    });
    if let Value::Object(own) = own {
        fields.extend(own);
    }
    Value::Object(fields)
}

fn projection_error(error: impl Into<StoreError>) -> ProjectionError {
    ProjectionError::Failed(error.into().to_string())
}

#[async_trait]
impl BreakerProjection for PgBreakerProjection {
    async fn write(
        &self,
        snapshots: Vec<BreakerSnapshot>,
        revision: u64,
        deadline: Instant,
    ) -> Result<(), ProjectionError> {
        if snapshots.is_empty() {
            return Ok(());
        }
        let texts = |of: fn(&BreakerSnapshot) -> String| snapshots.iter().map(of).collect::<Vec<String>>();
        let ints = |of: fn(&BreakerSnapshot) -> u32| {
            snapshots.iter().map(|snapshot| int(of(snapshot))).collect::<Vec<i32>>()
        };
        let times = |of: fn(&BreakerSnapshot) -> Option<Timestamp>| {
            snapshots
                .iter()
                .map(|snapshot| of(snapshot).map(Timestamp::as_millis))
                .collect::<Vec<Option<i64>>>()
        };
        let query = sqlx::query(UPSERT)
            .bind(texts(|snapshot| snapshot.service.to_string()))
            .bind(texts(|snapshot| snapshot.record.state().into_str().to_owned()))
            .bind(ints(|snapshot| snapshot.record.failure_count))
            .bind(times(|snapshot| snapshot.record.last_failure))
            .bind(times(|snapshot| snapshot.record.last_success))
            .bind(ints(|snapshot| snapshot.config.reset_timeout_s))
            .bind(ints(|snapshot| snapshot.config.failure_threshold))
            .bind(texts(|snapshot| metadata(snapshot).to_string()))
            .bind(revision.cast_signed())
            .bind(self.generation);
        self.pool.write("copying breakers", deadline, query).await.map_err(projection_error)?;
        self.written.fetch_max(revision.cast_signed(), Ordering::AcqRel);
        Ok(())
    }

    async fn finish(
        &self,
        kept: Option<Vec<ServiceName>>,
        revision: u64,
        deadline: Instant,
    ) -> Result<(), ProjectionError> {
        let Some(kept) = kept else { return Ok(()) };
        let names: Vec<String> = kept.iter().map(ToString::to_string).collect();
        let query = sqlx::query(RETAIN).bind(names).bind(revision.cast_signed()).bind(self.generation);
        let rows = self
            .pool
            .write("removing copies of breakers", deadline, query)
            .await
            .map_err(projection_error)?;
        let newest = rows.first().map_or(Ok(0), row::scalar).map_err(projection_error)?;
        self.written.store(newest, Ordering::Release);
        Ok(())
    }

    /// The database may have lost rows, because it was restored or failed over to a standby that was behind.
    async fn is_intact(
        &self,
        count: usize,
        revision: u64,
        deadline: Instant,
    ) -> Result<bool, ProjectionError> {
        let query = || sqlx::query(INSPECT).bind(revision.cast_signed()).bind(self.generation);
        let rows = self
            .pool
            .read("looking at the copies of breakers", deadline, query)
            .await
            .map_err(projection_error)?;
        let row = rows
            .first()
            .ok_or_else(|| ProjectionError::Failed("no answer to the check of copies".to_owned()))?;
        let row_count: i64 = row::get(row, "count").map_err(projection_error)?;
        let newest: i64 = row::get(row, "newest").map_err(projection_error)?;
        let superseded: bool = row::get(row, "superseded").map_err(projection_error)?;
        let written = self.written.load(Ordering::Acquire);
        Ok(superseded || (usize::try_from(row_count) == Ok(count) && newest >= written))
    }
}
