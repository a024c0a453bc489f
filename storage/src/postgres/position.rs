//! The position of a database in its own history, so that it can be matched with a backup of the rest of the
//! hub.

use std::time::Instant;

use hub_core::time::Timestamp;
use sqlx::{Connection, PgConnection, Row};
use uuid::Uuid;

use super::connector::Connector;
use super::setup::{self, SetupError};
use crate::ServerUrl;

const SELECT_DATABASE: &str = "SELECT id, current_setting('server_version') AS server, \
     round(extract(epoch FROM clock_timestamp()) * 1000)::bigint AS clock, pg_is_in_recovery() AS is_standby FROM database_id";
/// The name of a WAL file begins with the timeline: eight hexadecimal digits.
const SELECT_WAL: &str = "SELECT lsn::text, left(pg_walfile_name(lsn), 8) FROM pg_current_wal_lsn() AS lsn";

/// The position of a database.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WalPosition {
    /// Identifies the database. A copy of it has the same id.
    pub id: u128,
    /// The server's version, for display.
    pub server: String,
    /// The time on its clock.
    pub clock: Timestamp,
    /// The position in its write-ahead log, such as `1/4A7F20`, and the timeline; `None` if the server
    /// refuses to tell.
    pub wal: Option<(String, u32)>,
}

/// Connects and reads the position, until `deadline`. Everything committed before the call is before the
/// position.
///
/// # Errors
/// The database cannot report its position. This includes standbys.
pub async fn position(url: impl Into<ServerUrl>, deadline: Instant) -> Result<WalPosition, SetupError> {
    let work = async |mut connection: PgConnection| {
        let found = query_position(&mut connection).await;
        // It does not matter whether the connection closes cleanly.
        drop(connection.close().await);
        found
    };
    setup::with_connection(&Connector::new(url)?, deadline, work).await
}

async fn query_position(connection: &mut PgConnection) -> Result<WalPosition, SetupError> {
    let row = sqlx::query(SELECT_DATABASE).fetch_one(&mut *connection).await.map_err(setup::setup_error)?;
    if row.try_get("is_standby").map_err(setup::setup_error)? {
        return Err(SetupError::Failed("the server is a standby".to_owned()));
    }

    Ok(WalPosition {
        id: row.try_get::<Uuid, _>("id").map_err(setup::setup_error)?.as_u128(),
        server: row.try_get("server").map_err(setup::setup_error)?,
        clock: Timestamp::from_millis(row.try_get("clock").map_err(setup::setup_error)?),
        wal: query_wal(connection).await?,
    })
}

async fn query_wal(connection: &mut PgConnection) -> Result<Option<(String, u32)>, SetupError> {
    let (lsn, timeline): (String, String) = match sqlx::query_as(SELECT_WAL).fetch_one(connection).await {
        Ok(found) => found,
        Err(sqlx::Error::Database(refusal)) => {
            tracing::info!(%refusal, "the server does not tell its WAL position; the backup names only the time");
            return Ok(None);
        }
        Err(error) => return Err(setup::setup_error(error)),
    };

    let timeline = u32::from_str_radix(&timeline, 16)
        .map_err(|_| SetupError::Failed(format!("the server names the timeline {timeline:?}")))?;
    Ok(Some((lsn, timeline)))
}
