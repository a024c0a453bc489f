//! Looks up messages that were not new.

use std::collections::HashMap;
use std::time::Instant;

use hub_core::id::NodeId;
use hub_core::message::{Fingerprint, IdempotencyKey};
use hub_core::port::KeyUse;
use hub_core::time::Timestamp;
use sqlx::PgConnection;
use uuid::Uuid;

use super::batch::{PendingRow, RowOutcome};
use crate::postgres::error::{PgError, with_deadline};
use crate::postgres::pool_handle::PoolHandle;
use crate::postgres::{row, text};

pub(in crate::postgres) const FIND_EXISTING: &str = include_str!("../sql/find_existing.sql");

/// The position of each known key, and the message that it was first used with. A key in its last minute does
/// not count, because it could expire before the message that repeats it is written.
pub(in crate::postgres) const FIND_KEYS: &str = "SELECT u.ordinal, k.message, k.fingerprint \
     FROM unnest($1::text[], $2::text[]) WITH ORDINALITY AS u(caller, key, ordinal) \
     JOIN idempotency k ON k.caller = ANY (ARRAY[u.caller]) AND k.key = ANY (ARRAY[u.key]) \
     WHERE k.stored_at > hub_now() - interval '23 hours 59 minutes'";

/// A message found by its id.
struct FoundById {
    created_at: Timestamp,
    claimed: bool,
}

/// A message found by its key.
struct FoundByKey {
    id: Uuid,
    accepted_at: Timestamp,
    fingerprint: Fingerprint,
}

/// Returns outcomes for the `rows` that already exist, found by id or else by key.
pub(super) async fn find_existing(
    connection: &mut PgConnection,
    rows: &[&PendingRow],
    node: NodeId,
    deadline: Instant,
) -> Result<HashMap<Uuid, RowOutcome>, PgError> {
    let ids: Vec<Uuid> = rows.iter().map(|row| row.message.id.0).collect();
    let key = |row: &&PendingRow| row.message.idempotency.clone();
    let callers: Vec<Option<String>> =
        rows.iter().map(|row| Some(text::escape(&key(row)?.caller).into_owned())).collect();
    let keys: Vec<Option<String>> =
        rows.iter().map(|row| Some(text::escape(&key(row)?.key).into_owned())).collect();
    let query = sqlx::query(FIND_EXISTING).bind(ids).bind(callers).bind(keys).fetch_all(connection);
    let results = with_deadline("looking messages up", deadline, query).await?;
    let mut by_id = HashMap::new();
    let mut by_key = HashMap::new();
    for row in &results {
        let requested_id: Uuid = row::get(row, "requested_id")?;
        let at = row::time(row, "created_at")?;
        if row::get(row, "by_key")? {
            let id = row::get(row, "id")?;
            let fingerprint = Fingerprint(row::get(row, "fingerprint")?);
            by_key.insert(requested_id, FoundByKey { id, accepted_at: at, fingerprint });
        } else {
            let owner: Option<i64> = row::get(row, "owner")?;
            let attempt: Option<i32> = row::get(row, "attempt")?;
            let claimed = owner == Some(node.0.cast_signed()) && attempt == Some(1);
            by_id.insert(requested_id, FoundById { created_at: at, claimed });
        }
    }
    let mut outcomes = HashMap::new();
    for row in rows {
        let id = row.message.id.0;
        let outcome = match (by_id.get(&id), by_key.get(&id), &row.message.idempotency) {
            (Some(existing), ..) => {
                RowOutcome::Existing { created_at: existing.created_at, claimed: existing.claimed }
            }
            (None, Some(first), Some(key)) if first.fingerprint == key.fingerprint => {
                RowOutcome::Replayed { id: first.id, created_at: first.accepted_at }
            }
            (None, Some(first), _) => RowOutcome::KeyReused {
                id: first.id,
                created_at: first.accepted_at,
                fingerprint: first.fingerprint,
            },
            (None, None, _) => continue,
        };
        outcomes.insert(id, outcome);
    }
    Ok(outcomes)
}

/// What each key was used for.
pub(in crate::postgres) async fn find_repeats(
    pool: &PoolHandle,
    keys: &[IdempotencyKey],
    deadline: Instant,
) -> Result<Vec<KeyUse>, PgError> {
    match query_repeats(pool, keys, deadline).await {
        Err(error) if error.is_data_exception() => {}
        result => return result,
    }
    let mut repeats = Vec::with_capacity(keys.len());
    for key in keys {
        match query_repeats(pool, std::slice::from_ref(key), deadline).await {
            // The server cannot store this key, so no message has it.
            Err(error) if error.is_data_exception() => repeats.push(KeyUse::Unused),
            result => repeats.extend(result?),
        }
    }
    Ok(repeats)
}

async fn query_repeats(
    pool: &PoolHandle,
    keys: &[IdempotencyKey],
    deadline: Instant,
) -> Result<Vec<KeyUse>, PgError> {
    let callers: Vec<String> = keys.iter().map(|key| text::escape(&key.caller).into_owned()).collect();
    let names: Vec<String> = keys.iter().map(|key| text::escape(&key.key).into_owned()).collect();
    let query = || sqlx::query(FIND_KEYS).bind(callers.clone()).bind(names.clone());
    let results = pool.read("looking up idempotency keys", deadline, query).await?;
    let mut first: HashMap<i64, _> = HashMap::new();
    for row in &results {
        let stored = (row::message_id(row, "message")?, Fingerprint(row::get(row, "fingerprint")?));
        first.insert(row::get(row, "ordinal")?, stored);
    }
    Ok((1..).zip(keys).map(|(position, key)| KeyUse::of(key, first.get(&position).copied())).collect())
}
