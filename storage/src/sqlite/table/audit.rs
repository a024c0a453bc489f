//! The table `audit`: what operators did.

use std::sync::LazyLock;

use hub_core::audit::Record;
use sqlx::SqliteConnection;
use sqlx::sqlite::SqliteRow;

use super::select_list;
use crate::sqlite::bulk::{BulkStatement, Query};
use crate::sqlite::column;
use crate::sqlite::error::DbError;

/// In the order of [`bind`].
pub(super) const COLUMNS: &[&str] = &["id", "at", "actor", "action", "target", "reason"];

/// Selects all columns of a record `a`.
pub(in crate::sqlite) fn select_all() -> String {
    select_list("a", COLUMNS)
}

pub(in crate::sqlite) fn read(row: &SqliteRow) -> Result<Record, DbError> {
    Ok(Record {
        id: column::uuid(row, "id")?,
        at: column::time(row, "at")?,
        actor: column::text(row, "actor")?,
        action: column::text(row, "action")?,
        target: column::text(row, "target")?,
        reason: column::optional_text(row, "reason")?,
    })
}

fn bind(query: Query, record: &Record) -> Query {
    let Record { id, at, actor, action, target, reason } = record;
    query
        .bind(id.as_bytes().to_vec())
        .bind(at.as_millis())
        .bind(actor.clone())
        .bind(action.clone())
        .bind(target.clone())
        .bind(reason.clone())
}

/// Inserts the records that are not there yet.
pub(in crate::sqlite) async fn insert(
    connection: &mut SqliteConnection,
    records: &[Record],
) -> Result<(), DbError> {
    static INSERT: LazyLock<BulkStatement> = LazyLock::new(|| {
        BulkStatement::insert("writing the audit log", "INSERT OR IGNORE INTO audit", COLUMNS)
    });
    INSERT.execute(connection, records, bind).await
}
