//! Recognises a repeat whose bytes differ from the first request, for example in the order of its fields, or
//! because only one of them names a tenant. The stores compare only fingerprints, so such a repeat takes the
//! fingerprint of the first message.

use std::time::Instant;

use hub_core::error::code;
use hub_core::id::MessageId;
use hub_core::message::{Fingerprint, NewMessage};
use hub_core::port::{AcceptMode, AcceptRefusal, Accepted, Consistency, KeyUse, StoreError};

use crate::extract::{fingerprint, without_tenants};
use crate::hub::Hub;
use crate::problem::Problem;

/// How many bytes at the start of a message's fingerprint do not depend on its tenant.
const BODY_BYTES: usize = 8;

/// The fingerprint of a message. It tells tenants apart even after the message is deleted.
pub(super) fn message_fingerprint(text: &str, tenant: Option<&str>) -> Fingerprint {
    toggle_tenant(fingerprint(&without_tenants(text.as_bytes())), tenant)
}

/// Adds the tenant to a fingerprint, or takes it out again. Versions before 0.7 stored all without it.
fn toggle_tenant(Fingerprint(mut bytes): Fingerprint, tenant: Option<&str>) -> Fingerprint {
    if let Some(Fingerprint(mask)) = tenant.map(|tenant| fingerprint(tenant.as_bytes())) {
        bytes.iter_mut().zip(mask).skip(BODY_BYTES).for_each(|(byte, mask)| *byte ^= mask);
    }
    Fingerprint(bytes)
}

/// What the key of each message was used for. One with the values of the first message is changed to count as
/// the same body.
pub(super) async fn match_repeats(
    hub: &Hub,
    messages: &mut [NewMessage],
    deadline: Instant,
) -> Result<Vec<KeyUse>, StoreError> {
    let keys: Vec<_> = messages.iter().filter_map(|message| message.idempotency.clone()).collect();
    if keys.is_empty() {
        return Ok(vec![KeyUse::Unused; messages.len()]);
    }
    let mut stored = hub.store_call(deadline, hub.store.find_repeats(&keys, deadline)).await?.into_iter();

    let mut uses = Vec::with_capacity(messages.len());
    for message in messages {
        let key_use = message.idempotency.as_ref().and_then(|_| stored.next()).unwrap_or(KeyUse::Unused);
        uses.push(compare_by_value(hub, message, key_use, deadline).await?);
    }
    Ok(uses)
}

async fn compare_by_value(
    hub: &Hub,
    message: &mut NewMessage,
    key_use: KeyUse,
    deadline: Instant,
) -> Result<KeyUse, StoreError> {
    let (KeyUse::OtherBody(first, stored), Some(key)) = (key_use, &message.idempotency) else {
        return Ok(key_use);
    };
    let has_same_bytes = key.fingerprint.0[..BODY_BYTES] == stored.0[..BODY_BYTES];

    // This node has the key, and so has the message that was written with it.
    let first = hub.store_call(deadline, hub.store.get(first, Consistency::Stale, deadline)).await?;
    let tenant = message.tenant();
    let is_other_tenant = match first.as_ref().and_then(|first| first.message.tenant()) {
        Some(first) => tenant.is_some_and(|tenant| tenant != first),
        // It may have had one before it was deleted or erased.
        None => tenant.is_some() && has_same_bytes && toggle_tenant(key.fingerprint, tenant) != stored,
    };
    if is_other_tenant {
        return Ok(KeyUse::OtherTenant);
    }

    if (has_same_bytes || first.is_some_and(|first| message.repeats(&first)))
        && let Some(key) = &mut message.idempotency
    {
        key.fingerprint = stored;
        return Ok(KeyUse::SameBody);
    }
    Ok(key_use)
}

/// Stores the messages. Only those that the store refuses for their keys are compared by value, and offered
/// again.
pub(super) async fn store_or_replay(
    hub: &Hub,
    messages: Vec<NewMessage>,
    mode: AcceptMode,
    deadline: Instant,
) -> Result<Vec<Result<Accepted, Problem>>, StoreError> {
    let results = hub.accept(messages.clone(), mode, deadline).await?;
    let mut outcomes: Vec<_> = results.into_iter().map(|result| result.map_err(Problem::from)).collect();
    if !outcomes.iter().any(is_key_reused) {
        return Ok(outcomes);
    }

    // Other messages of the request may be stored, so an error is no rejection.
    let retried = Box::pin(retry_mismatches(hub, messages, &mut outcomes, mode, deadline)).await;
    retried
        .map_err(|error| StoreError::Unknown(format!("a repeated message could not be compared: {error}")))?;
    Ok(outcomes)
}

async fn retry_mismatches(
    hub: &Hub,
    messages: Vec<NewMessage>,
    outcomes: &mut [Result<Accepted, Problem>],
    mode: AcceptMode,
    deadline: Instant,
) -> Result<(), StoreError> {
    // Of an atomic batch, nothing is stored yet.
    let (mut messages, outcomes): (Vec<_>, Vec<_>) = messages
        .into_iter()
        .zip(outcomes)
        .filter(|(_, outcome)| mode == AcceptMode::Atomic || is_key_reused(outcome))
        .unzip();

    let uses = match_repeats(hub, &mut messages, deadline).await?;
    let results = hub.accept(messages, mode, deadline).await?;

    for ((outcome, result), key_use) in outcomes.into_iter().zip(results).zip(uses) {
        *outcome = result.map_err(|refusal| match (refusal, key_use) {
            (AcceptRefusal::KeyReused, KeyUse::OtherBody(first, _)) => key_reused(first),
            (AcceptRefusal::KeyReused, KeyUse::OtherTenant) => other_tenant(),
            (refusal, _) => refusal.into(),
        });
    }
    Ok(())
}

fn is_key_reused(outcome: &Result<Accepted, Problem>) -> bool {
    outcome.as_ref().is_err_and(|problem| problem.code() == code::KEY_REUSED)
}

pub(super) fn key_reused(first: MessageId) -> Problem {
    let detail = format!("this Idempotency-Key was already used for another body, that of message {first}");
    Problem::new(code::KEY_REUSED, detail).message_id(first)
}

/// Fails if a request and the first one with its key name different tenants.
pub(crate) fn require_same_tenant(tenant: Option<&str>, first: Option<&str>) -> Result<(), Problem> {
    if tenant.zip(first).is_some_and(|(tenant, first)| tenant != first) {
        Err(other_tenant())
    } else {
        Ok(())
    }
}

/// Names nothing of the first request, so that no caller goes on with the message of another tenant.
pub(super) fn other_tenant() -> Problem {
    let detail = "this Idempotency-Key was already used for another tenant: put the tenant into the key. If all tenants \
                  share this work, send it without one. A handler passes its own tenant on, unless you give \
                  `tenant=NO_TENANT` in Python, `tenant: NO_TENANT` in TypeScript, or `NoTenant()` in Go";
    Problem::new(code::KEY_REUSED, detail)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn without_its_tenant_a_fingerprint_is_that_of_earlier_versions() {
        let earlier = fingerprint(br#"{"content":1}"#);
        let of_acme = message_fingerprint(r#"{"content":1,"tenant":"acme"}"#, Some("acme"));

        assert_eq!(message_fingerprint(r#"{"content":1}"#, None), earlier);
        assert_ne!(of_acme, earlier);
        assert_eq!(toggle_tenant(of_acme, Some("acme")), earlier);
    }
}
