//! A message with every field set, and the check that a store has kept all of it.
//!
//! The literals and patterns here have no `..`, so a new field of a message fails to compile until it is set
//! and checked. The tests of `store copy` and of the repair use the same message.
//! `cli/tests/cluster/every_field.rs` covers the way through the API.

use std::sync::Arc;
use std::time::{Duration, Instant};

use hub_core::id::{MessageId, SagaId, ServiceName};
use hub_core::message::{
    Extras, Filter, Fingerprint, HoldKind, IdempotencyKey, Message, NewMessage, Priority, Record, SagaExtras,
    Status,
};
use hub_core::origin::{SagaOrigin, SagaPhase, ScheduleOrigin};
use hub_core::port::{Consistency, HeldMessage, HoldResolution, KeyUse, MessageStore, TransactionStore};
use hub_core::time::Timestamp;

use super::fixtures::{MAX_AGE, message_id, service};
use super::{CaseResult, Failure, Harness, ensure_eq};

const HOUR: Duration = Duration::from_secs(3_600);

/// A message in which no field has its default value. It is held, and scheduled for an hour from `now`. Its
/// texts contain what databases and JSON parsers like to reject or normalise.
#[must_use]
pub fn full_message(id: MessageId, sender: ServiceName, target: ServiceName, now: Timestamp) -> NewMessage {
    NewMessage {
        id,
        sender: sender.clone(),
        target,
        message_type: "thing.happened".into(),
        content: "{ \"text\": \"\\u0000 \u{c4}da's \\ud800\", \"n\": 1.50e2 }".into(),
        metadata: Some("{\"correlation_id\":\"a\\u0000\\\\b\"}".into()),
        correlation_id: Some("a\0\\b".into()),
        priority: Priority::new(Priority::MAX).unwrap_or_default(),
        created_at: now,
        deliver_at: Some(now.plus(HOUR)),
        expires_at: Some(now.plus(2 * HOUR)),
        too_old_at: now.plus(MAX_AGE),
        max_retries: Some(100),
        traceparent: Some("00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01".into()),
        idempotency: Some(IdempotencyKey {
            caller: "caller".to_owned(),
            key: "every field".to_owned(),
            fingerprint: Fingerprint([7; 16]),
        }),
        hold: Some(HoldKind::Sender { path: "/check".into(), check_at: now.plus(HOUR / 2) }),
        ordering_key: Some("\u{c4}da's \\ \"key\"".into()),
        extras: Some(Arc::new(Extras {
            keep_reply: true,
            strict: false,
            denied: false,
            replaces: None,
            topic_as_of: Some(now.as_millis()),
            backfill: true,
            erased_at: None,
            tenant: Some("tenant".into()),
            ended_saga: Some(SagaId(id.0)),
            delivery_key: Some(id.0),
            topic: Some(sender),
            publication_id: Some(id),
            saga: "pay".parse().ok().map(|step| SagaExtras {
                origin: SagaOrigin { id: SagaId(id.0), step, phase: SagaPhase::Compensation },
                replies: "{\"a\": \"\\u0000 \u{c4}\", \"n\": 1.50e2}".to_owned(),
                signals: Some("{\"pay\": \"\\u0000\"}".to_owned()),
                waits: true,
                dropped_replies: "reserve".parse().into_iter().collect(),
            }),
            schedule: "nightly"
                .parse()
                .ok()
                .map(|name| ScheduleOrigin { name, scheduled_at: "2027-01-01T02:30:00+01:00".to_owned() }),
        })),
    }
}

/// Checks that a store shows every field of a [`full_message`] that is still held. Returns what its target
/// must get.
///
/// # Errors
/// A field is lost or changed, or the store fails.
pub async fn check_every_field(
    store: &dyn MessageStore,
    transactions: &dyn TransactionStore,
    sent: &NewMessage,
    deadline: Instant,
) -> Result<Message, Failure> {
    let NewMessage {
        id,
        sender,
        target,
        message_type,
        content,
        metadata,
        correlation_id,
        priority,
        created_at,
        deliver_at,
        expires_at,
        // No read shows it. The cases in `sweep` check its effect.
        too_old_at: _,
        max_retries,
        traceparent,
        idempotency,
        hold,
        ordering_key,
        extras,
    } = sent.clone();
    let message = Message {
        id,
        sender: sender.clone(),
        target,
        message_type,
        content,
        metadata,
        priority,
        created_at,
        expires_at,
        max_retries,
        traceparent,
        ordering_key,
        extras,
    };
    let record = Record {
        message: message.clone(),
        status: Status::Held,
        retry_count: 0,
        processed_at: None,
        error_message: None,
        dead_reason: None,
        deliver_at,
        retry_at: None,
        holder: None,
        attempts: Vec::new(),
    };
    let found = store.get(id, Consistency::Linearizable, deadline).await?;
    ensure_eq!(found.as_ref(), Some(&record), "read by its id");

    let filter = Filter { correlation_id, ..Filter::default() };
    ensure_eq!(store.list(&filter, None, 10).await?.items, [record], "listed by its correlation id");

    let keys = Vec::from_iter(idempotency);
    ensure_eq!(store.find_repeats(&keys, deadline).await?, [KeyUse::SameBody], "its idempotency key");

    let key = message.ordering_key.clone().map(|key| (message.target.clone(), key));
    let held = Vec::from_iter(hold.map(|hold| HeldMessage { id, sender, key, hold, created_at }));
    ensure_eq!(transactions.held(created_at.plus(HOUR), None, 10).await?, held, "its hold");
    Ok(message)
}

pub(super) async fn is_read_and_claimed_unchanged(harness: &Harness) -> CaseResult {
    let now = harness.now();
    let sent = full_message(message_id(now, 1), service("sender")?, service("target")?, now);
    harness.accept(sent.clone()).await?;
    let expected =
        check_every_field(&*harness.store, &*harness.transactions, &sent, harness.deadline()).await?;
    // A store that claims a message as it accepts it hands over this one, without reading it.
    ensure_eq!(sent.to_message(), expected, "handed over");

    harness.transactions.end_hold(vec![(sent.id, HoldResolution::Release)], harness.deadline()).await?;
    harness.advance(HOUR).await?;
    ensure_eq!(harness.claim_one("target").await?.message, expected, "claimed");
    Ok(())
}
