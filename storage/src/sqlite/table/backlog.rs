//! The table `backlog`: the counters of each target.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use hub_core::backlog::Backlog;
use hub_core::id::ServiceName;
use sqlx::SqliteConnection;
use sqlx::sqlite::SqliteRow;

use super::select_list;
use crate::sqlite::bulk::{BulkStatement, Query};
use crate::sqlite::column;
use crate::sqlite::error::DbError;

/// In the order of [`bind`].
pub(super) const COLUMNS: &[&str] =
    &["target", "depth", "bytes", "in_flight", "accepted_total", "delivered_total", "dead_letters"];

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::sqlite) struct Counters {
    pub(in crate::sqlite) depth: u64,
    pub(in crate::sqlite) bytes: u64,
    pub(in crate::sqlite) in_flight: u64,
    pub(in crate::sqlite) accepted_total: u64,
    pub(in crate::sqlite) delivered_total: u64,
    pub(in crate::sqlite) dead_letters: u64,
}

impl Counters {
    /// The counters for display, without the age of the oldest message.
    pub(in crate::sqlite) const fn backlog(self) -> Backlog {
        let Self { depth, bytes, in_flight, accepted_total, delivered_total, dead_letters } = self;
        Backlog { depth, bytes, in_flight, oldest: None, accepted_total, delivered_total, dead_letters }
    }
}

/// Selects all columns of a row `b`.
pub(in crate::sqlite) fn select_all() -> String {
    select_list("b", COLUMNS)
}

pub(in crate::sqlite) fn read(row: &SqliteRow) -> Result<(ServiceName, Counters), DbError> {
    let target = column::parse(row, "target")?;
    let counters = Counters {
        depth: column::unsigned(row, "depth")?,
        bytes: column::unsigned(row, "bytes")?,
        in_flight: column::unsigned(row, "in_flight")?,
        accepted_total: column::unsigned(row, "accepted_total")?,
        delivered_total: column::unsigned(row, "delivered_total")?,
        dead_letters: column::unsigned(row, "dead_letters")?,
    };
    Ok((target, counters))
}

fn bind(query: Query, (target, counters): &(ServiceName, Counters)) -> Query {
    let Counters { depth, bytes, in_flight, accepted_total, delivered_total, dead_letters } = counters;
    query
        .bind(target.as_str().to_owned())
        .bind(depth.cast_signed())
        .bind(bytes.cast_signed())
        .bind(in_flight.cast_signed())
        .bind(accepted_total.cast_signed())
        .bind(delivered_total.cast_signed())
        .bind(dead_letters.cast_signed())
}

/// Reads the counters of all targets.
pub(in crate::sqlite) async fn load(
    connection: &mut SqliteConnection,
) -> Result<BTreeMap<ServiceName, Counters>, DbError> {
    static SELECT: LazyLock<String> = LazyLock::new(|| format!("SELECT {} FROM backlog b", select_all()));
    let rows = sqlx::query(SELECT.as_str())
        .fetch_all(connection)
        .await
        .map_err(DbError::sql("reading the counters"))?;
    rows.iter().map(read).collect()
}

/// Writes the counters of these targets.
pub(in crate::sqlite) async fn upsert(
    connection: &mut SqliteConnection,
    counters: &BTreeMap<ServiceName, Counters>,
) -> Result<(), DbError> {
    static UPSERT: LazyLock<BulkStatement> =
        LazyLock::new(|| BulkStatement::insert("writing counters", "REPLACE INTO backlog", COLUMNS));
    let rows: Vec<(ServiceName, Counters)> = counters.clone().into_iter().collect();
    UPSERT.execute(connection, &rows, bind).await
}
