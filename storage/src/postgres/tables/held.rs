//! The columns of `held` that say who releases a message. The others repeat parts of `messages`.

use hub_core::id::ServiceName;
use hub_core::message::{Extras, HoldKind};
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
    ("backfill_topic", ColumnType::Text),
]);

/// The values of [`COLUMNS`] for one message. The default, all null, is for a message that is not held.
#[derive(Default)]
pub(in crate::postgres) struct HoldRow<'a> {
    transaction_id: Option<Uuid>,
    check_path: Option<&'a str>,
    check_at: Option<i64>,
    backfill_topic: Option<&'a str>,
}

impl<'a> HoldRow<'a> {
    pub(in crate::postgres) fn new(hold: Option<&'a HoldKind>, extras: Option<&'a Extras>) -> Self {
        match hold {
            Some(HoldKind::Transaction(id)) => Self { transaction_id: Some(id.0), ..Self::default() },
            Some(HoldKind::Sender { path, check_at }) => {
                Self { check_path: Some(&**path), check_at: Some(check_at.as_millis()), ..Self::default() }
            }
            Some(HoldKind::Backfill) => {
                let topic = extras.and_then(|extras| extras.topic.as_ref());
                Self { backfill_topic: topic.map(ServiceName::as_str), ..Self::default() }
            }
            None => Self::default(),
        }
    }
}

/// Binds one array for each of [`COLUMNS`].
pub(in crate::postgres) fn bind(query: PgQuery, rows: &[HoldRow<'_>]) -> PgQuery {
    query
        .bind(array(rows, |row| row.transaction_id))
        .bind(array(rows, |row| row.check_path))
        .bind(array(rows, |row| row.check_at))
        .bind(array(rows, |row| row.backfill_topic))
}

/// The select list for [`read`], from `held h`.
pub(in crate::postgres) fn select_list() -> String {
    super::select_list(COLUMNS.0, "h")
}

/// Reads a hold from a row with the columns of [`select_list`].
pub(in crate::postgres) fn read(row: &PgRow) -> Result<HoldKind, PgError> {
    Ok(
        match (row::get::<Option<Uuid>>(row, "transaction_id")?, row::get::<Option<&str>>(row, "check_path")?)
        {
            (Some(id), _) => HoldKind::Transaction(TransactionId(id)),
            (None, Some(path)) => {
                HoldKind::Sender { path: path.into(), check_at: row::time(row, "check_at")? }
            }
            (None, None) => HoldKind::Backfill,
        },
    )
}
