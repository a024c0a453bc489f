//! Decides whether a message says the same as the one that first used its idempotency key, although their
//! bytes differ.

use super::{NewMessage, Record, Status};
use crate::canonical_json::canonical;
use crate::hold;
use crate::time::Timestamp;

impl NewMessage {
    /// Whether it has the same values as `first`. Nothing repeats a message whose content is erased.
    #[must_use]
    pub fn repeats(&self, first: &Record) -> bool {
        // No `..` here: decide for each new field whether a repeat may change it.
        let Self {
            sender,
            target,
            message_type,
            content,
            metadata,
            priority,
            created_at,
            deliver_at,
            expires_at,
            max_retries,
            hold,
            ordering_key,
            // These follow from the others, or from what the fingerprint leaves out, too: headers and the
            // query. The caller compares the tenants.
            id: _,
            correlation_id: _,
            too_old_at: _,
            traceparent: _,
            idempotency: _,
            extras: _,
        } = self;
        let old = &first.message;

        // A time is given as such, or in seconds from the request.
        let is_same_time = |new: Option<Timestamp>, stored: Option<Timestamp>| {
            new == stored || new.map(|at| at.since(*created_at)) == stored.map(|at| at.since(old.created_at))
        };
        // A delivery time that has passed is read as the time of the request.
        let has_become_due =
            *deliver_at == Some(*created_at) && first.deliver_at.is_some_and(|at| at <= *created_at);
        // A sender that asks for no hold would take the first message for sent.
        let is_unreleased =
            first.status == Status::Held || hold::is_unreleased(first.error_message.as_deref());

        old.erased_at().is_none()
            && (hold.is_some() || !is_unreleased)
            && (sender, target, message_type) == (&old.sender, &old.target, &old.message_type)
            && (priority, max_retries, ordering_key) == (&old.priority, &old.max_retries, &old.ordering_key)
            && (has_become_due || is_same_time(*deliver_at, first.deliver_at))
            && is_same_time(*expires_at, old.expires_at)
            && is_same_json(metadata.as_deref().unwrap_or("{}"), old.metadata.as_deref().unwrap_or("{}"))
            && is_same_json(content, &old.content)
    }
}

fn is_same_json(one: &str, other: &str) -> bool {
    one == other || canonical(one) == canonical(other)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use serde_json::{Value, json};
    use uuid::Uuid;

    use super::*;
    use crate::id::MessageId;
    use crate::message::{Draft, Limits};

    fn at(second: u64) -> Timestamp {
        Timestamp::EARLIEST_NOW.plus(Duration::from_secs(second))
    }

    fn sent(second: u64, fields: &Value) -> NewMessage {
        let mut body = json!({"sender_service": "shop", "target_service": "stock", "message_type": "t", "content": null});
        body.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());

        let entry = (MessageId(Uuid::nil()), at(second), Duration::ZERO);
        Draft::parse(&body.to_string())
            .unwrap()
            .check_allowing_expired(&Limits::default(), entry, None)
            .unwrap()
            .0
    }

    fn stored(fields: &Value) -> Record {
        let message = sent(0, fields);
        Record {
            message: message.to_message(),
            status: Status::Pending,
            retry_count: 0,
            processed_at: None,
            error_message: None,
            dead_reason: None,
            deliver_at: message.deliver_at,
            retry_at: None,
            holder: None,
            attempts: Vec::new(),
        }
    }

    #[test]
    fn a_later_request_is_a_repeat_only_if_each_field_has_the_same_value() {
        let variants = [
            json!({}),
            json!({"sender_service": "blog"}),
            json!({"target_service": "mail"}),
            json!({"message_type": "u"}),
            json!({"content": 9_007_199_254_740_992_u64}),
            json!({"content": 9_007_199_254_740_993_u64}),
            json!({"metadata": {"a": 1}}),
            json!({"priority": 9}),
            json!({"max_retries": 0}),
            json!({"ordering_key": "k"}),
            json!({"delay_seconds": 60}),
            json!({"deliver_at": at(5)}),
            json!({"deliver_at": at(500)}),
            json!({"ttl_seconds": 60}),
            json!({"expires_at": at(5)}),
            json!({"expires_at": at(500)}),
        ];

        for first in &variants {
            for second in &variants {
                assert_eq!(
                    sent(10, second).repeats(&stored(first)),
                    first == second,
                    "{first}, then {second}"
                );
            }
        }
    }

    #[test]
    fn only_a_held_message_repeats_one_that_was_not_released() {
        let held = json!({"check": {"path": "/check"}});
        for (status, error) in [(Status::Held, None), (Status::Cancelled, Some(hold::DISCARDED.into()))] {
            let first = Record { status, error_message: error, ..stored(&held) };

            assert!(sent(10, &held).repeats(&first));
            assert!(!sent(10, &json!({})).repeats(&first));
        }
    }

    #[test]
    fn a_content_of_null_does_not_repeat_an_erased_one() {
        let mut first = Record { status: Status::Delivered, ..stored(&json!({"content": 1})) };
        first.erase(at(5), true);

        assert!(!sent(10, &json!({})).repeats(&first));
    }
}
