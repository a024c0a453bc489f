//! Looks up messages that were not new.

use std::collections::HashMap;
use std::time::Instant;

use hub_core::id::NodeId;
use hub_core::message::IdempotencyKey;
use hub_core::time::Timestamp;
use sqlx::PgConnection;
use uuid::Uuid;

use super::batch::{Row, Verdict};
use crate::postgres::fault::{Fault, within};
use crate::postgres::link::Link;
use crate::postgres::{row, text};

pub(in crate::postgres) const KNOWN: &str = include_str!("../sql/known.sql");

/// The place of each known key, and the body that it was first used with. A key in its last minute does not count, because it
/// could expire before the message that repeats it is written.
pub(in crate::postgres) const KEYS: &str = "SELECT u.place, k.fingerprint \
     FROM unnest($1::text[], $2::text[]) WITH ORDINALITY AS u(caller, key, place) \
     JOIN idempotency k ON k.caller = ANY (ARRAY[u.caller]) AND k.key = ANY (ARRAY[u.key]) \
     WHERE k.stored_at > hub_now() - interval '23 hours 59 minutes'";

/// A message found by its id.
struct ById {
    created_at: Timestamp,
    claimed: bool,
}

/// A message found by its key.
struct ByKey {
    id: Uuid,
    accepted_at: Timestamp,
    fingerprint: Vec<u8>,
}

/// Returns verdicts for the `rows` that already exist, found by id or else by key.
pub(super) async fn known(
    connection: &mut PgConnection,
    rows: &[&Row],
    node: NodeId,
    deadline: Instant,
) -> Result<HashMap<Uuid, Verdict>, Fault> {
    let ids: Vec<Uuid> = rows.iter().map(|row| row.message.id.0).collect();
    let key = |row: &&Row| row.message.idempotency.clone();
    let callers: Vec<Option<String>> =
        rows.iter().map(|row| Some(text::exact(&key(row)?.caller).into_owned())).collect();
    let keys: Vec<Option<String>> =
        rows.iter().map(|row| Some(text::exact(&key(row)?.key).into_owned())).collect();
    let query = sqlx::query(KNOWN).bind(ids).bind(callers).bind(keys).fetch_all(connection);
    let found = within("looking messages up", deadline, query).await?;
    let mut by_id = HashMap::new();
    let mut by_key = HashMap::new();
    for found in &found {
        let asked: Uuid = row::get(found, 1)?;
        let at = row::time(found, 3)?;
        if row::get::<i32>(found, 0)? == 0 {
            let owner: Option<i64> = row::get(found, 5)?;
            let attempt: Option<i32> = row::get(found, 6)?;
            let claimed = owner == Some(node.0.cast_signed()) && attempt == Some(1);
            by_id.insert(asked, ById { created_at: at, claimed });
        } else {
            let fingerprint = row::get(found, 4)?;
            by_key.insert(asked, ByKey { id: row::get(found, 2)?, accepted_at: at, fingerprint });
        }
    }
    let mut verdicts = HashMap::new();
    for row in rows {
        let id = row.message.id.0;
        let verdict = match (by_id.get(&id), by_key.get(&id), &row.message.idempotency) {
            (Some(known), ..) => Verdict::Known { created_at: known.created_at, claimed: known.claimed },
            (None, Some(first), Some(key)) if first.fingerprint == key.fingerprint.0 => {
                Verdict::Replayed { id: first.id, created_at: first.accepted_at }
            }
            (None, Some(_), _) => Verdict::KeyReused,
            (None, None, _) => continue,
        };
        verdicts.insert(id, verdict);
    }
    Ok(verdicts)
}

/// Whether a message was accepted under each key with the same body.
pub(in crate::postgres) async fn repeats(
    link: &Link,
    keys: &[IdempotencyKey],
    deadline: Instant,
) -> Result<Vec<bool>, Fault> {
    match look_up(link, keys, deadline).await {
        Err(fault) if fault.is_of_the_data() => {}
        found => return found,
    }
    let mut repeats = Vec::with_capacity(keys.len());
    for key in keys {
        match look_up(link, std::slice::from_ref(key), deadline).await {
            // The server cannot store this key, so no message has it.
            Err(fault) if fault.is_of_the_data() => repeats.push(false),
            found => repeats.extend(found?),
        }
    }
    Ok(repeats)
}

async fn look_up(link: &Link, keys: &[IdempotencyKey], deadline: Instant) -> Result<Vec<bool>, Fault> {
    let callers: Vec<String> = keys.iter().map(|key| text::exact(&key.caller).into_owned()).collect();
    let names: Vec<String> = keys.iter().map(|key| text::exact(&key.key).into_owned()).collect();
    let query = || sqlx::query(KEYS).bind(callers.clone()).bind(names.clone());
    let found = link.read("looking up idempotency keys", deadline, query).await?;
    let mut first: HashMap<i64, Vec<u8>> = HashMap::new();
    for found in &found {
        first.insert(row::get(found, 0)?, row::get(found, 1)?);
    }
    let same = |(place, key): (i64, &IdempotencyKey)| {
        first.get(&place).is_some_and(|fingerprint| *fingerprint == key.fingerprint.0)
    };
    Ok((1..).zip(keys).map(same).collect())
}
