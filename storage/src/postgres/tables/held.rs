//! The columns of `held` that say who releases a message. The others repeat parts of `messages`.

use hub_core::message::HoldKind;
use hub_core::transaction::TransactionId;
use sqlx::postgres::PgRow;
use uuid::Uuid;

use super::{ColumnType, Columns, PgQuery, array};
use crate::postgres::error::PgError;
use crate::postgres::row;

pub(in crate::postgres) const COLUMNS: Columns = Columns(&[
    ("transaction_id", ColumnType::Uuid),
    ("check_path", ColumnType::Text),
    ("check_at", ColumnType::Time),
]);

/// The values of [`COLUMNS`] for one message. The default, all null, is for a message that is not held.
#[derive(Default)]
pub(in crate::postgres) struct HoldRow<'a> {
    transaction_id: Option<Uuid>,
    check_path: Option<&'a str>,
    check_at: Option<i64>,
}

impl<'a> From<&'a HoldKind> for HoldRow<'a> {
    fn from(hold: &'a HoldKind) -> Self {
        match hold {
            HoldKind::Transaction(id) => {
                Self { transaction_id: Some(id.0), check_path: None, check_at: None }
            }
            HoldKind::Sender { path, check_at } => {
                Self { transaction_id: None, check_path: Some(&**path), check_at: Some(check_at.as_millis()) }
            }
        }
    }
}

/// Binds one array for each of [`COLUMNS`].
pub(in crate::postgres) fn bind(query: PgQuery, rows: &[HoldRow<'_>]) -> PgQuery {
    query
        .bind(array(rows, |row| row.transaction_id))
        .bind(array(rows, |row| row.check_path))
        .bind(array(rows, |row| row.check_at))
}

/// The select list for [`read`], from `held h`.
pub(in crate::postgres) fn select_list() -> String {
    super::select_list(COLUMNS.0, "h")
}

/// Reads a hold from a row with the columns of [`select_list`].
pub(in crate::postgres) fn read(row: &PgRow) -> Result<HoldKind, PgError> {
    Ok(match row::get::<Option<Uuid>>(row, "transaction_id")? {
        Some(id) => HoldKind::Transaction(TransactionId(id)),
        None => HoldKind::Sender {
            path: row::get::<&str>(row, "check_path")?.into(),
            check_at: row::time(row, "check_at")?,
        },
    })
}
