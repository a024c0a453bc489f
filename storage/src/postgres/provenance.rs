//! Finds out whether a marker was written to this very database, and not to one that this is a copy of.

use hub_core::control::Marker;
use hub_core::time::Timestamp;
use sqlx::PgConnection;

use super::server_state::read_timeline;
use super::timeline::Timeline;

/// A database that is not migrated yet lacks the column.
const SELECT_LOCATION: &str =
    "SELECT to_jsonb(m) ->> 'location' FROM markers m WHERE writer = $1 AND sequence >= $2";
const SELECT_MARKED_AT: &str = "SELECT coalesce(hub_millis(max(complete_until)), 0) FROM markers";

/// Where a marker was written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MarkerOrigin {
    /// To this database, on this server and its current timeline.
    Here,
    /// To another database, or before a failover.
    Elsewhere,
    /// The marker or the server does not say.
    Unknown,
}

/// What the markers say about a control state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Provenance {
    /// Where the state's marker was written.
    pub origin: MarkerOrigin,
    /// The time of the newest marker of any cluster.
    pub marked_at: Timestamp,
}

/// `marker` is the newest that the control state has.
pub(super) async fn read(connection: &mut PgConnection, marker: Option<Marker>) -> sqlx::Result<Provenance> {
    let marked_at: i64 = sqlx::query_scalar(SELECT_MARKED_AT).fetch_one(&mut *connection).await?;
    let origin = match marker {
        Some(marker) => find_origin(connection, marker).await?,
        None => MarkerOrigin::Unknown,
    };
    Ok(Provenance { origin, marked_at: Timestamp::from_millis(marked_at) })
}

async fn find_origin(connection: &mut PgConnection, marker: Marker) -> sqlx::Result<MarkerOrigin> {
    let select = sqlx::query_scalar(SELECT_LOCATION).bind(marker.writer).bind(marker.sequence.cast_signed());
    let row: Option<Option<String>> = select.fetch_optional(&mut *connection).await?;

    Ok(match row {
        None => MarkerOrigin::Elsewhere,
        Some(Some(location)) => {
            compare(Some(location), sqlx::query_scalar("SELECT hub_location()").fetch_one(connection).await?)
        }
        // A marker from before version 0.7 names only the server and its timeline.
        Some(None) => compare(Timeline::of_writer(marker.writer), read_timeline(connection).await?),
    })
}

fn compare<T: PartialEq>(then: Option<T>, now: Option<T>) -> MarkerOrigin {
    match then.zip(now) {
        Some((then, now)) if then == now => MarkerOrigin::Here,
        Some(_) => MarkerOrigin::Elsewhere,
        None => MarkerOrigin::Unknown,
    }
}
