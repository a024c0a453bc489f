//! The index of waiting messages by flow. For a large backlog, its migration leaves it out, and it is built
//! here without blocking writes. Until it is valid, all messages count as one flow.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use hub_core::fairness::FlowKey;
use sqlx::{Executor as _, PgConnection};

use super::connector::Connector;
use super::error::PgError;
use super::inner::Inner;
use super::row;
use super::session::SessionKind;
use super::setup::{SetupError, setup_error, with_connection};
use crate::ServerUrl;

/// As in `0019_delivery_flows.sql`.
const CREATE: &str = "CREATE INDEX CONCURRENTLY IF NOT EXISTS deliveries_flow \
     ON deliveries (target, priority, flow, due, id) WHERE owner IS NULL AND flow >= 0 AND due < '9999-01-01 00:00+00'";
/// A build that was interrupted leaves an invalid index.
const DROP: &str = "DROP INDEX CONCURRENTLY IF EXISTS deliveries_flow";
/// `is_valid` is null without the index. Other users' builds show only their database.
const STATE: &str = "SELECT (SELECT indisvalid FROM pg_index WHERE indexrelid = to_regclass('deliveries_flow')) AS is_valid, \
     EXISTS (SELECT FROM pg_stat_progress_create_index WHERE datname = current_database()) AS is_building";

/// How often a node looks for the index while it is missing, and while it is there.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
const RECHECK_INTERVAL: Duration = Duration::from_secs(60);

/// A build waits for older transactions, such as that of a `pg_dump`.
const BUILD_TIMEOUT: Duration = Duration::from_secs(3_600);

/// Whether the index is missing. A node that has just started assumes that it is not, so that no claim
/// exceeds a tenant's limit.
#[derive(Default)]
pub(super) struct FlowIndex {
    is_missing: AtomicBool,
}

impl FlowIndex {
    pub(super) fn is_valid(&self) -> bool {
        !self.is_missing.load(Ordering::Relaxed)
    }

    /// The flow under which a message with this stored one is scheduled.
    pub(super) fn flow(&self, stored: FlowKey) -> FlowKey {
        if self.is_valid() { stored } else { FlowKey::UNKNOWN }
    }
}

/// Builds the index of flows if it is missing. Returns whether it has.
///
/// # Errors
/// See [`SetupError`].
pub async fn build_flow_index(url: impl Into<ServerUrl>, deadline: Instant) -> Result<bool, SetupError> {
    build(&Connector::new(url)?, deadline).await
}

async fn build(connector: &Connector, deadline: Instant) -> Result<bool, SetupError> {
    let work = async |mut connection: PgConnection| build_on(&mut connection).await.map_err(setup_error);
    with_connection(connector, deadline, work).await
}

async fn build_on(connection: &mut PgConnection) -> sqlx::Result<bool> {
    // Behind a pooler, a setting would leak to other clients.
    if SessionKind::detect(connection).await? == SessionKind::Dedicated {
        connection.execute("SET statement_timeout = 0; SET lock_timeout = 0").await?;
    }

    loop {
        let (is_valid, is_building): (Option<bool>, bool) =
            sqlx::query_as(STATE).fetch_one(&mut *connection).await?;
        match is_valid {
            Some(true) => return Ok(false),
            // Two builds on one table would wait for each other.
            _ if is_building => tokio::time::sleep(POLL_INTERVAL).await,
            Some(false) => connection.execute(DROP).await.map(drop)?,
            None => return connection.execute(CREATE).await.map(|_| true),
        }
    }
}

/// Watches the index for as long as the store runs, and builds it if this user may.
pub(super) async fn run(inner: &Inner) {
    let mut next_build = inner.ports.clock.instant();
    loop {
        match read_is_valid(inner).await {
            Ok(true) => {
                inner.flow_index.is_missing.store(false, Ordering::Relaxed);
                tokio::time::sleep(RECHECK_INTERVAL).await;
                continue;
            }
            Ok(false) => inner.flow_index.is_missing.store(true, Ordering::Relaxed),
            Err(error) => tracing::debug!(%error, "it is not known whether the index of flows exists"),
        }

        if !inner.flow_index.is_valid() && inner.ports.clock.instant() >= next_build {
            match build(&inner.connector, inner.ports.clock.instant() + BUILD_TIMEOUT).await {
                Ok(true) => tracing::info!("the index of flows is built"),
                Ok(false) => {}
                Err(error) => tracing::warn!(
                    %error,
                    "tenants are not kept apart until the index of flows is built: run `message-hub migrate` as \
                     the owner of the tables"
                ),
            }
            next_build = inner.ports.clock.instant() + RECHECK_INTERVAL;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn read_is_valid(inner: &Inner) -> Result<bool, PgError> {
    let query = || sqlx::query(STATE);
    let rows = inner.reads.read("looking for the index of flows", inner.default_deadline(), query).await?;

    let is_valid = rows.first().map(|row| row::get::<Option<bool>>(row, "is_valid")).transpose()?;
    Ok(is_valid.flatten() == Some(true))
}
