//! Determines whether a copy can go into a database, based on what the database holds.

use std::fmt;
use std::time::Instant;

use sqlx::PgConnection;
use sqlx::postgres::PgRow;

use crate::copy::{CopyProgress, Origin};
use crate::postgres::error::{PgError, with_deadline};
use crate::postgres::row;

const SELECT_PROGRESS: &str = "SELECT cluster, node, entry, seq, keys_seen, messages, open, dead_letters, attempts, keys, \
     finished_at IS NOT NULL AS finished FROM store_copy";
const HAS_DATA: &str = "SELECT EXISTS (SELECT 1 FROM messages) OR EXISTS (SELECT 1 FROM idempotency)";

/// The state of a database relative to a copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DestinationState {
    /// It holds no messages.
    Empty,
    /// It holds part of this copy, perhaps all of it.
    Partial(CopyProgress),
    /// It holds this finished copy, and hubs may already be using it.
    Finished(CopyProgress),
    /// It holds messages that did not come from a copy.
    Occupied,
    /// It holds part of an earlier copy of the same node, which has applied more entries since.
    Outdated(Origin),
    /// It holds part of a copy of another node.
    Foreign(Origin),
    /// It holds a finished copy of another node, or of this node at another time.
    FinishedOther(Origin),
}

impl DestinationState {
    /// Whether it holds only an unfinished copy.
    pub(super) const fn is_unfinished(&self) -> bool {
        matches!(self, Self::Partial(_) | Self::Outdated(_) | Self::Foreign(_))
    }
}

impl fmt::Display for DestinationState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Empty => f.write_str("the database holds no messages"),
            Self::Partial(_) => f.write_str("the database holds a part of this copy"),
            Self::Finished(_) => f.write_str("the database holds this copy"),
            Self::Occupied => f.write_str("the database holds messages that did not come from this copy"),
            Self::Outdated(origin) => write!(
                f,
                "the database holds a part of an earlier copy of this node, up to entry {}: the node has run since",
                origin.entry
            ),
            Self::Foreign(origin) => {
                write!(f, "the database holds a part of a copy of {}", DisplayOrigin(*origin))
            }
            Self::FinishedOther(origin) => {
                write!(f, "the database holds a finished copy of {}", DisplayOrigin(*origin))
            }
        }
    }
}

struct DisplayOrigin(Origin);

impl fmt::Display for DisplayOrigin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Origin { cluster, node, entry } = self.0;
        write!(f, "node {node} of cluster {cluster:032x}, up to entry {entry}")
    }
}

/// The stored form of a cluster's id.
pub(super) fn cluster_text(cluster: u128) -> String {
    format!("{cluster:032x}")
}

/// Determines the state of the database. A database of an earlier version may lack the table of copies, or
/// all tables.
pub(super) async fn inspect(
    connection: &mut PgConnection,
    origin: Origin,
    deadline: Instant,
) -> Result<DestinationState, PgError> {
    let during = "checking the contents of the database";
    let tables_exist =
        sqlx::query_as("SELECT to_regclass('store_copy') IS NOT NULL, to_regclass('messages') IS NOT NULL");
    let (has_copy_table, messages): (bool, bool) =
        with_deadline(during, deadline, tables_exist.fetch_one(&mut *connection)).await?;
    if !messages {
        return Ok(DestinationState::Empty);
    }
    if has_copy_table {
        let rows =
            with_deadline(during, deadline, sqlx::query(SELECT_PROGRESS).fetch_all(&mut *connection)).await?;
        if let Some(row) = rows.first() {
            return classify(row, origin);
        }
    }
    let holds = sqlx::query_scalar(HAS_DATA).fetch_one(connection);
    let holds: bool = with_deadline(during, deadline, holds).await?;
    Ok(if holds { DestinationState::Occupied } else { DestinationState::Empty })
}

fn classify(row: &PgRow, origin: Origin) -> Result<DestinationState, PgError> {
    let cluster: &str = row::get(row, "cluster")?;
    let cluster = u128::from_str_radix(cluster, 16)
        .map_err(|_| PgError::Corrupt(format!("column cluster: {cluster:?}")))?;
    let count = |column| row::get::<i64>(row, column).map(i64::cast_unsigned);
    let stored = Origin { cluster, node: count("node")?, entry: count("entry")? };
    let done = CopyProgress {
        seq: row::get(row, "seq")?,
        keys_read: count("keys_seen")?,
        messages: count("messages")?,
        open: count("open")?,
        dead_letters: count("dead_letters")?,
        attempts: count("attempts")?,
        keys: count("keys")?,
    };
    let finished: bool = row::get(row, "finished")?;
    let same_node = (stored.cluster, stored.node) == (origin.cluster, origin.node);
    Ok(match (stored == origin, finished) {
        (true, true) => DestinationState::Finished(done),
        (true, false) => DestinationState::Partial(done),
        (false, true) => DestinationState::FinishedOther(stored),
        (false, false) if same_node => DestinationState::Outdated(stored),
        (false, false) => DestinationState::Foreign(stored),
    })
}
