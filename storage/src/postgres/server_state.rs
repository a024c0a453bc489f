//! Tells the hub's current database from others that its URL may lead to, such as an old primary that has
//! started again.

use hub_core::control::Marker;
use sqlx::postgres::PgRow;
use sqlx::{AssertSqlSafe, Connection as _, Executor as _, PgConnection, Row as _, SqlSafeStr};
use uuid::Uuid;

use super::session::{SERVER_ID, ServerId};
use super::timeline::Timeline;

const SERVER_COLUMNS: &str = "pg_is_in_recovery() AS is_standby, \
     to_regclass('markers') IS NOT NULL AND to_regclass('database_id') IS NOT NULL AS has_tables, \
     to_regclass('replaced_clusters') IS NOT NULL AS can_fence";

/// The name of a WAL file begins with the timeline. The control file shows a promotion only after the next
/// checkpoint.
const TIMELINE: &str = "SELECT system_identifier, ('x' || left(pg_walfile_name(pg_current_wal_lsn()), 8))::bit(32)::int8 \
     FROM pg_control_system()";

/// What a server says about its copy of the database.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct ServerState {
    pub(super) id: ServerId,
    pub(super) is_standby: bool,
    /// Whether it has the marker that was asked for, if any was.
    pub(super) has_marker: bool,
    /// Whether another cluster has taken over from the one that asked.
    pub(super) has_fenced: bool,
    /// `None` without the hub's tables.
    database: Option<Uuid>,
    /// The time of its newest marker.
    marked_at: Option<i64>,
    pub(super) timeline: Option<Timeline>,
}

/// Why a server must not be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum WrongServer {
    #[error(
        "the server lacks writes that the cluster has made; it is used once the leader has recorded that loss"
    )]
    Behind,
    #[error(
        "the server is a former primary, and lacks the writes since the failover: make the new primary reachable. If it is gone \
         for good, restart the nodes with MESSAGE_HUB_POSTGRES__ACCEPT_DATABASE={0}"
    )]
    FormerPrimary(Uuid),
    #[error("the server has another database than the one that holds this cluster's messages")]
    OtherDatabase,
    #[error("another cluster has taken over the database")]
    Fenced,
}

impl ServerState {
    /// Prepares no statement, because the connection may lead to a pooler that has not been checked yet. The
    /// timeline is taken from `known` if that is the same server.
    pub(super) async fn read(
        connection: &mut PgConnection,
        marker: Option<Marker>,
        cluster: Option<Uuid>,
        known: Option<&Self>,
    ) -> sqlx::Result<Self> {
        let server =
            connection.fetch_one(AssertSqlSafe(format!("SELECT {SERVER_ID}, {SERVER_COLUMNS}"))).await?;
        let mut state = Self {
            id: ServerId(server.try_get("server_id")?),
            is_standby: server.try_get("is_standby")?,
            has_marker: marker.is_none(),
            ..Self::default()
        };

        if server.try_get("has_tables")? {
            let can_fence = server.try_get("can_fence")?;
            let select = AssertSqlSafe(select_markers(marker, cluster.filter(|_| can_fence)));
            // Without a marker to check, the user may be one that cannot read the hub's tables, such as a
            // relay's.
            let row = if marker.is_some() {
                Some(connection.fetch_one(select).await?)
            } else {
                fetch_unless_refused(connection, select).await?
            };
            if let Some(row) = row {
                state.database = row.try_get("id")?;
                state.marked_at = row.try_get("marked_at")?;
                state.has_marker = row.try_get("has_marker")?;
                state.has_fenced = row.try_get("has_fenced")?;
            }
        }

        if let Some(known) = known.filter(|known| known.id == state.id) {
            state.timeline = known.timeline;
        } else if !state.is_standby {
            state.timeline = read_timeline(connection).await?;
        }
        Ok(state)
    }

    /// Of several primaries, the one with the highest rank is the current one.
    pub(super) fn rank(&self) -> impl Ord + use<> {
        (self.has_marker, self.marked_at, self.timeline.map(|timeline| timeline.number))
    }

    /// `current` is the last server that had the cluster's marker.
    pub(super) fn check(&self, marker: Marker, current: Option<&Self>) -> Result<(), WrongServer> {
        if self.has_fenced {
            return Err(WrongServer::Fenced);
        }

        // A standby takes no writes, and may still get the marker.
        if self.has_marker || self.is_standby {
            return Ok(());
        }

        if current.is_some_and(|current| current.database != self.database) {
            return Err(WrongServer::OtherDatabase);
        }

        Err(match (self.database, self.timeline, Timeline::of_writer(marker.writer)) {
            (Some(database), Some(own), Some(newest)) if own.precedes(newest) => {
                WrongServer::FormerPrimary(database)
            }
            _ => WrongServer::Behind,
        })
    }
}

/// `None` if the server does not tell it.
pub(super) async fn read_timeline(connection: &mut PgConnection) -> sqlx::Result<Option<Timeline>> {
    let Some(row) = fetch_unless_refused(connection, TIMELINE).await? else { return Ok(None) };
    Ok(Some(Timeline::new(row.try_get(0)?, row.try_get(1)?)))
}

fn select_markers(marker: Option<Marker>, cluster: Option<Uuid>) -> String {
    let has_marker = match marker {
        Some(Marker { writer, sequence }) => {
            format!("EXISTS (SELECT FROM markers WHERE writer = '{writer}' AND sequence >= {sequence})")
        }
        None => "true".to_owned(),
    };
    let has_fenced = match cluster {
        Some(cluster) => format!("EXISTS (SELECT FROM replaced_clusters WHERE cluster = '{cluster}')"),
        None => "false".to_owned(),
    };
    format!(
        "SELECT (SELECT id FROM database_id), hub_millis(max(complete_until)) AS marked_at, {has_marker} AS has_marker, \
         {has_fenced} AS has_fenced FROM markers"
    )
}

/// For facts that a server may withhold. Some hosted ones do not show their write-ahead log.
async fn fetch_unless_refused(
    connection: &mut PgConnection,
    select: impl SqlSafeStr,
) -> sqlx::Result<Option<PgRow>> {
    // Within the caller's transaction this is a savepoint, so that a refusal does not abort it.
    let mut transaction = connection.begin().await?;
    let row = transaction.fetch_one(select.into_sql_str()).await;
    transaction.rollback().await?;

    match row {
        Err(sqlx::Error::Database(refusal)) => {
            tracing::debug!(%refusal, "the server does not say how current it is");
            Ok(None)
        }
        row => row.map(Some),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn without_marker(system: i64, number: i64) -> ServerState {
        ServerState {
            database: Some(Uuid::from_u128(1)),
            timeline: Some(Timeline::new(system, number)),
            ..ServerState::default()
        }
    }

    #[test]
    fn a_server_without_the_marker_is_refused_with_its_cause() {
        let current = ServerState { has_marker: true, ..without_marker(7, 2) };
        let marker = Marker { writer: Timeline::new(7, 2).writer(Uuid::nil()), sequence: 1 };
        let other = ServerState { database: Some(Uuid::from_u128(2)), ..without_marker(7, 2) };

        assert_eq!(current.check(marker, Some(&current)), Ok(()));
        assert_eq!(
            without_marker(7, 1).check(marker, None),
            Err(WrongServer::FormerPrimary(Uuid::from_u128(1)))
        );
        assert_eq!(
            without_marker(7, 3).check(marker, Some(&current)),
            Err(WrongServer::Behind),
            "a promoted standby"
        );
        assert_eq!(
            without_marker(8, 1).check(marker, Some(&current)),
            Err(WrongServer::Behind),
            "a restored dump"
        );
        assert_eq!(other.check(marker, Some(&current)), Err(WrongServer::OtherDatabase));
    }

    #[test]
    fn the_newest_marker_ranks_before_the_newest_timeline() {
        let server =
            |marked_at, timeline| ServerState { marked_at: Some(marked_at), ..without_marker(7, timeline) };

        assert!(server(20, 1).rank() > server(10, 2).rank());
        assert!(server(10, 2).rank() > server(10, 1).rank());
    }
}
