//! What a message takes over from the one that it is made from.
//!
//! No pattern or literal here has `..`, so a new field does not compile until it has a decision.

use std::time::Duration;

use super::correlation::with_correlation_id;
use super::{Extras, Message, NewMessage, late_due_time};
use crate::time::Timestamp;

/// How a message comes from another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Derivation {
    /// The fan-out copies a publication for a subscriber.
    Copy,
    /// A job does so later.
    Backfill,
    /// A message that has ended is sent again.
    Resend,
    /// New content takes the place of a dead letter.
    Correction,
}

impl Derivation {
    const fn is_copy(self) -> bool {
        matches!(self, Self::Copy | Self::Backfill)
    }

    fn extras(self, original: &Message) -> Extras {
        let Extras {
            keep_reply,
            topic,
            publication_id,
            schedule,
            tenant,
            strict,
            // These describe the original alone.
            saga: _,
            ended_saga: _,
            delivery_key: _,
            replaces: _,
            topic_as_of: _,
            erased_at: _,
            backfill: _,
            denied: _,
        } = original.extras.as_deref().cloned().unwrap_or_default();

        Extras {
            keep_reply: keep_reply && !self.is_copy(),
            topic: if self.is_copy() { Some(original.target.clone()) } else { topic },
            publication_id: if self.is_copy() { Some(original.id) } else { publication_id },
            schedule,
            tenant,
            // For the others, the target's present setting decides.
            strict: strict && self == Self::Correction,
            replaces: (self == Self::Correction).then_some(original.id),
            backfill: self == Self::Backfill,
            saga: None,
            ended_saga: None,
            delivery_key: None,
            topic_as_of: None,
            erased_at: None,
            denied: false,
        }
    }
}

impl NewMessage {
    /// A message that the hub makes `now`. The caller gives it its id, and a copy its target.
    pub(crate) fn derive(
        original: &Message,
        derivation: Derivation,
        now: Timestamp,
        max_age: Duration,
    ) -> Self {
        let Message {
            id,
            sender,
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
            extras: _,
        } = original.clone();
        let is_copy = derivation.is_copy();
        let created_at = if is_copy { created_at } else { now };

        Self {
            id,
            sender,
            target,
            message_type,
            content,
            metadata,
            correlation_id: original.correlation_id(),
            priority,
            created_at,
            deliver_at: late_due_time(created_at, now),
            // Whoever sends an expired message again wants it delivered late.
            expires_at: expires_at.filter(|end| is_copy || *end > now),
            too_old_at: now.plus(max_age),
            max_retries,
            // The trace of a message that has ended is over.
            traceparent: traceparent.filter(|_| is_copy),
            idempotency: None,
            hold: None,
            ordering_key,
            extras: derivation.extras(original).unless_empty(),
        }
    }

    /// Completes the message of a request with what a sender cannot set, and with the tenant and the
    /// correlation id if it has none.
    pub fn inherit_from(&mut self, original: &Message, derivation: Derivation) {
        let mut extras = derivation.extras(original);
        let own = self.extras.take().unwrap_or_default();
        extras.keep_reply = own.keep_reply;
        extras.topic_as_of = own.topic_as_of;
        extras.strict |= own.strict;
        extras.tenant = own.tenant.clone().or(extras.tenant);

        if extras.strict {
            self.make_strict();
        }
        self.extras = extras.unless_empty();

        if let Some(id) = original.correlation_id().filter(|_| self.correlation_id.is_none())
            && let Some(metadata) = with_correlation_id(self.metadata.as_deref(), &id, usize::MAX)
        {
            self.metadata = Some(metadata);
            self.correlation_id = Some(id);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::sync::Arc;

    use serde_json::json;
    use uuid::Uuid;

    use super::*;
    use crate::id::{MessageId, SagaId};
    use crate::message::{Priority, SagaExtras};
    use crate::origin::ScheduleOrigin;

    const NOW: Timestamp = Timestamp::EPOCH;
    const ALWAYS_KEPT: &str =
        "sender message_type content metadata priority expires_at max_retries ordering_key schedule tenant";

    /// A message in which every field is set.
    fn original() -> Message {
        let id = |number| MessageId(Uuid::from_u128(number));
        let origin = serde_json::from_value(json!({"id": id(4), "step": "pay", "phase": "action"})).unwrap();
        let extras = Extras {
            keep_reply: true,
            topic: "orders".parse().ok(),
            publication_id: Some(id(2)),
            saga: Some(SagaExtras::new(origin, "{}")),
            schedule: Some(ScheduleOrigin {
                name: "nightly".parse().unwrap(),
                scheduled_at: NOW.to_string(),
            }),
            strict: true,
            replaces: Some(id(3)),
            topic_as_of: Some(1),
            erased_at: Some(NOW),
            tenant: Some("acme".into()),
            backfill: true,
            ended_saga: Some(SagaId(Uuid::max())),
            delivery_key: Some(Uuid::max()),
            denied: true,
        };
        Message {
            id: id(1),
            sender: "shop".parse().unwrap(),
            target: "mail".parse().unwrap(),
            message_type: "t".into(),
            content: "1".into(),
            metadata: Some(r#"{"correlation_id":"order-7"}"#.into()),
            priority: Priority::new(7).unwrap(),
            created_at: Timestamp::from_millis(-1),
            expires_at: Some(Timestamp::from_millis(9_000)),
            max_retries: Some(3),
            traceparent: Some("trace".into()),
            ordering_key: Some("ada".into()),
            extras: Some(Arc::new(extras)),
        }
    }

    /// The fields that have the original's value, without those that the caller sets.
    fn kept_fields(new: &NewMessage) -> BTreeSet<String> {
        let fields = |message: Message| {
            let mut fields = json!(message).as_object().unwrap().clone();
            fields.extend(json!(message.extras).as_object().unwrap().clone());
            fields
        };
        let old = fields(original());

        let kept = fields(new.to_message()).into_iter().filter(|(name, value)| old[name] == *value);
        kept.map(|(name, _)| name).filter(|name| name != "id" && name != "target").collect()
    }

    #[test]
    fn each_derivation_keeps_exactly_the_fields_that_were_decided_for_it() {
        for (derivation, own) in [
            (Derivation::Copy, "created_at traceparent"),
            (Derivation::Backfill, "created_at traceparent backfill"),
            (Derivation::Resend, "keep_reply topic publication_id"),
            (Derivation::Correction, "keep_reply topic publication_id strict"),
        ] {
            let new = NewMessage::derive(&original(), derivation, NOW, Duration::ZERO);

            let expected = ALWAYS_KEPT.split(' ').chain(own.split(' ')).map(str::to_owned).collect();
            assert_eq!(kept_fields(&new), expected, "{derivation:?}");
        }
    }

    #[test]
    fn a_request_without_metadata_gets_the_topic_and_the_correlation_id_of_its_original() {
        for derivation in [Derivation::Resend, Derivation::Correction] {
            let bare = Message { metadata: None, extras: None, ..original() };
            let mut request = NewMessage::derive(&bare, Derivation::Resend, NOW, Duration::ZERO);

            request.inherit_from(&original(), derivation);

            assert_eq!(request.correlation_id.as_deref(), Some("order-7"));
            assert_eq!(request.metadata, original().metadata);
            assert_eq!(request.to_message().publication(), original().publication());
        }
    }
}
