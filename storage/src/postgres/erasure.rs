//! Erases the content of messages and sagas. The old versions of the rows stay until the server vacuums them.

use std::time::Instant;

use hub_core::erasure::ERASED_CONTENT;
use hub_core::message::{Extras, Status};
use hub_core::port::{Erasure, StoreError};

use super::error::PgError;
use super::inner::Inner;
use super::tables::array;
use super::{record, settle};

/// Keeps the response of an attempt for which [`is_fan_out`](hub_core::message::Attempt::is_fan_out) holds.
pub(super) const ERASE: &str = "WITH erased AS (UPDATE messages m \
      SET content = $3::text::json, metadata = NULL, metadata_text = NULL, correlation_id = NULL, extras = u.extras, flow = 0, \
      ordering_key = CASE WHEN NOT $7::bool THEN m.ordering_key END \
      FROM unnest($1::uuid[], $2::text[]) AS u(id, extras) WHERE m.id = ANY (ARRAY[u.id])), \
     responses AS (UPDATE attempts a SET response = NULL FROM unnest($1::uuid[]) AS u(id) WHERE a.id = ANY (ARRAY[u.id]) \
      AND a.response IS NOT NULL AND NOT (a.outcome = 'delivered' AND a.node <> 0 AND a.instance IS NULL)) \
     INSERT INTO archive (id, ended_at, record) SELECT $4::uuid, hub_time($5::int8), $6::bytea WHERE $4::uuid IS NOT NULL \
     ON CONFLICT (id) DO UPDATE SET record = excluded.record";

/// Returns the state of each message. A final state never changes, so the write needs no lock from the read.
pub(super) async fn erase(
    inner: &Inner,
    erasure: &Erasure,
    deadline: Instant,
) -> Result<Vec<Option<Status>>, StoreError> {
    let summaries = record::summaries(inner, &erasure.messages, deadline).await;
    let summaries = summaries.map_err(PgError::into_read_error)?;

    let ended: Vec<_> = summaries
        .iter()
        .filter(|(_, summary)| summary.status.is_final())
        .map(|(id, summary)| (id.0, Extras::erased(summary.extras.as_deref(), erasure.at).to_json()))
        .collect();
    let saga = erasure.saga.as_ref();
    let query = |_, _| {
        sqlx::query(ERASE)
            .bind(array(&ended, |(id, _)| *id))
            .bind(array(&ended, |(_, extras)| extras.as_str()))
            .bind(ERASED_CONTENT)
            .bind(saga.map(|row| row.id))
            .bind(saga.map(|row| row.ended_at.as_millis()))
            .bind(saga.map(|row| row.record.clone()))
            .bind(erasure.removes_ordering_keys)
    };
    settle::execute_with_retry(inner, "erasing content", deadline, &mut false, query).await?;

    Ok(erasure.messages.iter().map(|id| summaries.get(id).map(|summary| summary.status)).collect())
}
