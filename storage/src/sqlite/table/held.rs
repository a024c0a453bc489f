//! The table `held`: one row for each held message, which says who decides about it.

use std::sync::LazyLock;

use hub_core::id::MessageId;
use hub_core::message::{HoldKind, NewMessage};
use hub_core::port::HeldMessage;
use hub_core::time::Timestamp;
use hub_core::transaction::TransactionId;
use sqlx::SqliteConnection;
use sqlx::sqlite::SqliteRow;

use super::prefixed_list;
use crate::sqlite::bulk::{BulkStatement, Query, bind_id};
use crate::sqlite::column::{self, blob};
use crate::sqlite::error::DbError;

/// In the order of [`bind`].
pub(super) const COLUMNS: &[&str] =
    &["id", "sender", "created_at", "expires_at", "transaction_id", "check_path", "check_at"];

/// Selects all columns of a row `h`. Their names begin with `h.`.
pub(in crate::sqlite) fn select_all() -> String {
    prefixed_list("h", COLUMNS)
}

/// Needs the `target` and the `ordering_key` of its message, too. If they are damaged, the message counts as
/// one without a key.
pub(in crate::sqlite) fn read(row: &SqliteRow) -> Result<HeldMessage, DbError> {
    Ok(HeldMessage {
        id: column::message_id(row, "h.id")?,
        sender: column::parse(row, "h.sender")?,
        created_at: column::time(row, "h.created_at")?,
        key: column::parse(row, "target").ok().zip(column::optional_text(row, "ordering_key").ok().flatten()),
        hold: read_hold(row)?,
    })
}

/// Reads only the hold; `None` if an outer join found nothing.
pub(in crate::sqlite) fn read_joined_hold(row: &SqliteRow) -> Result<Option<HoldKind>, DbError> {
    column::get::<Option<&[u8]>>(row, "h.id")?.map(|_| read_hold(row)).transpose()
}

fn read_hold(row: &SqliteRow) -> Result<HoldKind, DbError> {
    Ok(match (column::optional_uuid(row, "h.transaction_id")?, column::optional_text(row, "h.check_path")?) {
        (Some(id), _) => HoldKind::Transaction(TransactionId(id)),
        (None, Some(path)) => HoldKind::Sender { path, check_at: column::time(row, "h.check_at")? },
        (None, None) => HoldKind::Backfill,
    })
}

fn bind(query: Query, (message, hold): &(&NewMessage, &HoldKind)) -> Query {
    let (transaction_id, check_path, check_at) = match hold {
        HoldKind::Transaction(id) => (Some(id.0.as_bytes().to_vec()), None, None),
        HoldKind::Sender { path, check_at } => (None, Some(path.clone()), Some(check_at.as_millis())),
        HoldKind::Backfill => (None, None, None),
    };
    query
        .bind(blob(message.id))
        .bind(message.sender.as_str().to_owned())
        .bind(message.created_at.as_millis())
        .bind(message.expires_at.map(Timestamp::as_millis))
        .bind(transaction_id)
        .bind(check_path)
        .bind(check_at)
}

pub(in crate::sqlite) async fn insert(
    connection: &mut SqliteConnection,
    held: &[(&NewMessage, &HoldKind)],
) -> Result<(), DbError> {
    static INSERT: LazyLock<BulkStatement> =
        LazyLock::new(|| BulkStatement::insert("writing held messages", "INSERT INTO held", COLUMNS));
    INSERT.execute(connection, held, bind).await
}

/// Inserts the copies that wait for a backfill, each with its place. Needs the schema of version 0.4, unless
/// there are none.
pub(in crate::sqlite) async fn insert_copies(
    connection: &mut SqliteConnection,
    copies: &[(&NewMessage, i64)],
) -> Result<(), DbError> {
    static INSERT: LazyLock<BulkStatement> = LazyLock::new(|| {
        let columns = [COLUMNS, &["topic", "subscriber", "place", "bytes"]].concat();
        BulkStatement::insert("writing held copies", "INSERT INTO held", &columns)
    });

    INSERT.execute(connection, copies, bind_copy).await
}

fn bind_copy(query: Query, (copy, place): &(&NewMessage, i64)) -> Query {
    bind(query, &(*copy, &HoldKind::Backfill))
        .bind(copy.extras.as_ref().and_then(|extras| extras.topic.as_ref()).map(ToString::to_string))
        .bind(copy.target.to_string())
        .bind(*place)
        .bind(copy.bytes().cast_signed())
}

pub(in crate::sqlite) async fn delete(
    connection: &mut SqliteConnection,
    ids: &[MessageId],
) -> Result<(), DbError> {
    static DELETE: LazyLock<BulkStatement> =
        LazyLock::new(|| BulkStatement::in_list("removing held messages", "DELETE FROM held WHERE id"));
    DELETE.execute(connection, ids, bind_id).await
}
