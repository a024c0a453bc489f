//! The table `archive`: transactions that have ended.

use std::sync::LazyLock;

use hub_core::control::ArchiveRow;
use sqlx::SqliteConnection;
use sqlx::sqlite::SqliteRow;

use super::select_list;
use crate::sqlite::bulk::{BulkStatement, Query};
use crate::sqlite::column;
use crate::sqlite::command::ArchiveEntry;
use crate::sqlite::error::DbError;

/// In the order of [`bind`].
pub(super) const COLUMNS: &[&str] = &["id", "ended_at", "record"];

/// Selects all columns of a row `a`.
pub(in crate::sqlite) fn select_all() -> String {
    select_list("a", COLUMNS)
}

pub(in crate::sqlite) fn read(row: &SqliteRow) -> Result<ArchiveRow, DbError> {
    Ok(ArchiveRow {
        id: column::uuid(row, "id")?,
        ended_at: column::time(row, "ended_at")?,
        record: column::get(row, "record")?,
    })
}

fn bind(query: Query, entry: &ArchiveEntry) -> Query {
    let ArchiveEntry { id, ended_at, record } = entry;
    query.bind(id.0.as_bytes().to_vec()).bind(ended_at.as_millis()).bind(record.to_vec())
}

/// Inserts the rows that are not there yet.
pub(in crate::sqlite) async fn insert(
    connection: &mut SqliteConnection,
    entries: &[ArchiveEntry],
) -> Result<(), DbError> {
    static INSERT: LazyLock<BulkStatement> = LazyLock::new(|| {
        BulkStatement::insert("archiving transactions", "INSERT OR IGNORE INTO archive", COLUMNS)
    });
    INSERT.execute(connection, entries, bind).await
}

/// Inserts a row, or replaces the one that is there.
pub(in crate::sqlite) async fn replace(
    connection: &mut SqliteConnection,
    entry: ArchiveEntry,
) -> Result<(), DbError> {
    static REPLACE: LazyLock<BulkStatement> =
        LazyLock::new(|| BulkStatement::insert("erasing a saga", "REPLACE INTO archive", COLUMNS));
    REPLACE.execute(connection, &[entry], bind).await
}
