//! A PostgreSQL whose clock stands still until the test moves it.

use std::sync::Arc;

use hub_core::time::Timestamp;
use sqlx::{Connection, PgConnection};
use tokio::sync::Mutex;

use super::{ClockHook, ClockHookFuture};
use crate::postgres::setup::{MAKE_UPCOMING_PARTITIONS, PARTITION_DAYS_AHEAD};

/// Gives a migrated database such a clock. It shows the same time as a new
/// [`ManualClock`](super::ManualClock).
pub const INSTALL_MANUAL_CLOCK: &str = "CREATE TABLE hands (at timestamptz NOT NULL); \
     INSERT INTO hands VALUES (hub_time(1800000000000)); \
     CREATE OR REPLACE FUNCTION hub_now() RETURNS timestamptz LANGUAGE sql STABLE AS 'SELECT at FROM hands'";

/// Replaces the partitions of such a database with those that a node creates at its time. Do this in a
/// template, so that no node has to do it in each copy.
///
/// # Errors
/// The database refuses.
pub async fn make_partitions(mut connection: PgConnection) -> sqlx::Result<()> {
    sqlx::query("SELECT hub_drop_partitions(now() + interval '1 year')").execute(&mut connection).await?;
    sqlx::query(MAKE_UPCOMING_PARTITIONS).bind(PARTITION_DAYS_AHEAD).execute(&mut connection).await?;
    connection.close().await
}

/// Moves the database's clock with the stage's, over this connection.
#[must_use]
pub fn database_clock_hook(connection: PgConnection) -> ClockHook {
    let connection = Arc::new(Mutex::new(connection));
    Arc::new(move |now: Timestamp| -> ClockHookFuture {
        let connection = Arc::clone(&connection);
        Box::pin(async move {
            let query = sqlx::query("UPDATE hands SET at = hub_time($1)").bind(now.as_millis());
            let done = query.execute(&mut *connection.lock().await).await;
            done.map(drop).map_err(|error| error.to_string())
        })
    })
}
