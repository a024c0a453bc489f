//! The columns of `attempts`, apart from the key `(id, number)`.

use std::borrow::Cow;
use std::sync::Arc;

use hub_core::id::NodeId;
use hub_core::message::{Attempt, AttemptOutcome};
use hub_core::time::Timestamp;
use sqlx::postgres::PgRow;
use sqlx::{Decode, Postgres, Type};

use super::{ColumnType, Columns, PgQuery, array, join};
use crate::postgres::error::PgError;
use crate::postgres::row;
use crate::postgres::text::Charset;

pub(in crate::postgres) const COLUMNS: Columns = Columns(&[
    ("node", ColumnType::Int8),
    ("started_at", ColumnType::Time),
    ("duration_ms", ColumnType::Int8),
    ("outcome", ColumnType::Text),
    ("http_status", ColumnType::Int4),
    ("instance", ColumnType::Text),
    ("error_class", ColumnType::Text),
    ("response", ColumnType::Text),
]);

const OUTCOMES: [AttemptOutcome; 6] = [
    AttemptOutcome::Delivered,
    AttemptOutcome::Failed,
    AttemptOutcome::Rejected,
    AttemptOutcome::NotSent,
    AttemptOutcome::NoAnswer,
    AttemptOutcome::HubFault,
];

/// The values of [`COLUMNS`] for one attempt. The default, all null, is for a settlement that records none.
#[derive(Default)]
pub(in crate::postgres) struct AttemptRow<'a> {
    pub(in crate::postgres) node: Option<i64>,
    pub(in crate::postgres) started_at: Option<i64>,
    duration_ms: Option<i64>,
    pub(in crate::postgres) outcome: Option<&'static str>,
    http_status: Option<i32>,
    instance: Option<&'a str>,
    error_class: Option<Cow<'a, str>>,
    response: Option<Cow<'a, str>>,
}

impl<'a> AttemptRow<'a> {
    pub(in crate::postgres) fn new(attempt: &'a Attempt, charset: Charset) -> Self {
        let Attempt {
            number: _,
            node,
            instance,
            started_at,
            duration_ms,
            outcome,
            http_status,
            error_class,
            response,
        } = attempt;
        Self {
            node: Some(node.0.cast_signed()),
            started_at: Some(started_at.as_millis()),
            duration_ms: Some(i64::from(*duration_ms)),
            outcome: Some(outcome.into_str()),
            http_status: http_status.map(i32::from),
            instance: instance.as_ref().map(|instance| instance.as_str()),
            error_class: error_class.as_deref().map(|text| charset.sanitize(text)),
            response: response.as_deref().map(|text| charset.sanitize(text)),
        }
    }
}

/// Binds one array for each of [`COLUMNS`].
pub(in crate::postgres) fn bind(query: PgQuery, rows: &[AttemptRow<'_>]) -> PgQuery {
    query
        .bind(array(rows, |row| row.node))
        .bind(array(rows, |row| row.started_at))
        .bind(array(rows, |row| row.duration_ms))
        .bind(array(rows, |row| row.outcome))
        .bind(array(rows, |row| row.http_status))
        .bind(array(rows, |row| row.instance))
        .bind(array(rows, |row| row.error_class.as_deref()))
        .bind(array(rows, |row| row.response.as_deref()))
}

/// The select list for [`read`], from `attempts t`: one array `attempt_*` for each column, oldest attempt
/// first.
pub(in crate::postgres) fn select_list() -> String {
    let columns = [("number", ColumnType::Int4)].iter().chain(COLUMNS.0);
    join(columns.map(|(name, kind)| {
        format!("array_agg({} ORDER BY t.number) AS attempt_{name}", kind.read(&format!("t.{name}")))
    }))
}

/// Reads the attempts of one message from a row with the columns of [`select_list`].
pub(in crate::postgres) fn read(row: &PgRow) -> Result<Vec<Attempt>, PgError> {
    let numbers = values::<i32>(row, "attempt_number")?;
    let mut nodes = values::<i64>(row, "attempt_node")?;
    let mut instances = values::<Option<String>>(row, "attempt_instance")?;
    let mut starts = values::<i64>(row, "attempt_started_at")?;
    let mut durations = values::<i64>(row, "attempt_duration_ms")?;
    let mut outcomes = values::<String>(row, "attempt_outcome")?;
    let mut http_statuses = values::<Option<i32>>(row, "attempt_http_status")?;
    let mut error_classes = values::<Option<String>>(row, "attempt_error_class")?;
    let mut responses = values::<Option<String>>(row, "attempt_response")?;
    let corrupt = |what: &str| PgError::Corrupt(format!("an attempt's {what}"));
    let mut attempts = Vec::new();
    for number in numbers {
        let outcome_name = outcomes.next().unwrap_or_default();
        let outcome = OUTCOMES.into_iter().find(|outcome| outcome.into_str() == outcome_name);
        let instance = instances.next().flatten().map(|text| text.parse()).transpose();
        attempts.push(Attempt {
            number: u32::try_from(number).map_err(|_| corrupt("number"))?,
            node: NodeId(nodes.next().ok_or_else(|| corrupt("node"))?.cast_unsigned()),
            instance: instance.map_err(|_| corrupt("instance"))?,
            started_at: Timestamp::from_millis(starts.next().ok_or_else(|| corrupt("start"))?),
            duration_ms: u32::try_from(durations.next().unwrap_or_default()).unwrap_or(u32::MAX),
            outcome: outcome.ok_or_else(|| corrupt("outcome"))?,
            http_status: http_statuses.next().flatten().and_then(|status| u16::try_from(status).ok()),
            error_class: error_classes.next().flatten().map(Arc::from),
            response: responses.next().flatten().map(Arc::from),
        });
    }
    Ok(attempts)
}

/// The values of one aggregated column. It is null if there are no attempts.
fn values<'r, T>(row: &'r PgRow, column: &str) -> Result<std::vec::IntoIter<T>, PgError>
where
    Vec<T>: Decode<'r, Postgres> + Type<Postgres>,
{
    Ok(row::get::<Option<Vec<T>>>(row, column)?.unwrap_or_default().into_iter())
}
