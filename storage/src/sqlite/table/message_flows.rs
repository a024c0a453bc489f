//! The table `message_flows`: the flow of each message that was held or has become a dead letter. Its row
//! goes with that of its message.

use std::sync::LazyLock;

use hub_core::fairness::FlowKey;
use hub_core::id::MessageId;
use sqlx::SqliteConnection;

use crate::sqlite::bulk::BulkStatement;
use crate::sqlite::column::blob;
use crate::sqlite::error::DbError;

pub(super) const COLUMNS: &[&str] = &["seq", "flow"];

/// The flow of a message `m`.
pub(super) const LOOKUP: &str = "coalesce((SELECT f.flow FROM message_flows f WHERE f.seq = m.seq), 0)";

/// Writes flows, each with the `seq` of its message.
pub(in crate::sqlite) async fn upsert(
    connection: &mut SqliteConnection,
    rows: &[(i64, FlowKey)],
) -> Result<(), DbError> {
    static UPSERT: LazyLock<BulkStatement> =
        LazyLock::new(|| BulkStatement::insert("writing flows", "REPLACE INTO message_flows", COLUMNS));
    UPSERT.execute(connection, rows, |query, (seq, flow)| query.bind(*seq).bind(flow.to_stored())).await
}

pub(in crate::sqlite) async fn delete(
    connection: &mut SqliteConnection,
    seqs: &[i64],
) -> Result<(), DbError> {
    static DELETE: LazyLock<BulkStatement> =
        LazyLock::new(|| BulkStatement::in_list("deleting flows", "DELETE FROM message_flows WHERE seq"));
    DELETE.execute(connection, seqs, |query, seq| query.bind(*seq)).await
}

/// Deletes the row of a message that is erased: with the hash, one could confirm a guess of its tenant.
pub(super) async fn delete_by_id(connection: &mut SqliteConnection, id: MessageId) -> sqlx::Result<()> {
    const DELETE: &str =
        "DELETE FROM message_flows WHERE seq = (SELECT m.seq FROM messages m WHERE m.id = ?)";
    sqlx::query(DELETE).bind(blob(id)).execute(connection).await.map(drop)
}
