//! The table `compressed_contents`: the content of the messages whose own column `content` is empty, which no
//! JSON is.

use std::sync::{Arc, LazyLock};

use hub_core::id::MessageId;
use sqlx::SqliteConnection;
use sqlx::sqlite::SqliteRow;

use crate::sqlite::bulk::BulkStatement;
use crate::sqlite::column::{self, blob};
use crate::sqlite::compression::CompressedContent;
use crate::sqlite::error::DbError;

pub(super) const COLUMNS: &[&str] = &["seq", "original_bytes", "frame"];

/// An expression for a value from the row `z` of a message `m`; null if its content is not compressed.
pub(super) fn lookup(value: &str) -> String {
    format!(
        "CASE WHEN octet_length(m.content) = 0 THEN (SELECT {value} FROM compressed_contents z WHERE z.seq = m.seq) END"
    )
}

/// Selects what [`read`] needs for a message `m`.
pub(super) fn select() -> String {
    format!("{} AS original_bytes, {} AS frame", lookup("z.original_bytes"), lookup("z.frame"))
}

/// Reads and decompresses the content of a message; `None` if it is not compressed.
pub(super) fn read(row: &SqliteRow) -> Result<Option<Arc<str>>, DbError> {
    let Some(frame) = column::get::<Option<&[u8]>>(row, "frame")? else { return Ok(None) };
    let compressed = CompressedContent {
        original_bytes: column::get(row, "original_bytes")?,
        frame: frame.to_vec().into(),
    };

    compressed
        .decompress()
        .map(Some)
        .map_err(|error| DbError::Corrupt(format!("compressed content: {error}")))
}

/// Inserts contents, each with the `seq` of its message.
pub(super) async fn insert(
    connection: &mut SqliteConnection,
    rows: &[(i64, &CompressedContent)],
) -> Result<(), DbError> {
    static INSERT: LazyLock<BulkStatement> = LazyLock::new(|| {
        BulkStatement::insert(
            "inserting compressed content",
            "INSERT OR FAIL INTO compressed_contents",
            COLUMNS,
        )
    });
    INSERT
        .execute(connection, rows, |query, (seq, CompressedContent { original_bytes, frame })| {
            query.bind(*seq).bind(*original_bytes).bind(frame.to_vec())
        })
        .await
}

pub(in crate::sqlite) async fn delete(
    connection: &mut SqliteConnection,
    seqs: &[i64],
) -> Result<(), DbError> {
    static DELETE: LazyLock<BulkStatement> = LazyLock::new(|| {
        BulkStatement::in_list("deleting compressed content", "DELETE FROM compressed_contents WHERE seq")
    });
    DELETE.execute(connection, seqs, |query, seq| query.bind(*seq)).await
}

/// Deletes the row of a message that gets other content.
pub(super) async fn delete_by_id(connection: &mut SqliteConnection, id: MessageId) -> sqlx::Result<()> {
    const DELETE: &str =
        "DELETE FROM compressed_contents WHERE seq = (SELECT m.seq FROM messages m WHERE m.id = ?)";
    sqlx::query(DELETE).bind(blob(id)).execute(connection).await.map(drop)
}
