//! What only some messages carry. A store keeps it as one JSON text.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use uuid::Uuid;

use crate::id::{MessageId, SagaId, ServiceName, StepName};
use crate::origin::{SagaContext, SagaOrigin, ScheduleOrigin};
use crate::time::Timestamp;

/// The extras of a message. Checksums cover their JSON text, so do not reorder the fields, and write a new
/// one only if it is set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Extras {
    /// Whether the target's response is kept whole.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub keep_reply: bool,
    /// The topic, if the message is a copy of a publication.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub topic: Option<ServiceName>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub publication_id: Option<MessageId>,
    /// The step, if a saga has sent the message.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub saga: Option<SagaExtras>,
    /// The run, if a schedule has sent the message.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub schedule: Option<ScheduleOrigin>,
    /// Whether it stays the head of its ordering key as a dead letter.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub strict: bool,
    /// The dead letter that the store discards when it accepts this message.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replaces: Option<MessageId>,
    /// Set if the message was accepted as a publication: the clock of the control state that said so, in
    /// milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub topic_as_of: Option<i64>,
    /// When its content was erased.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub erased_at: Option<Timestamp>,
    /// Whether a backfill has made this copy, after the fan-out of its publication.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub backfill: bool,
    /// The saga whose end this message announces.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ended_saga: Option<SagaId>,
    /// On whose behalf it is sent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tenant: Option<Arc<str>>,
    /// The idempotency key that its target gets in place of the id. It is stored, so that all attempts have
    /// the same one, whichever version has made the message.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub delivery_key: Option<Uuid>,
    /// Whether it is a copy that the access rule of its target has not allowed. The store accepts it as the
    /// dead letter `access_denied`. Needs the formats of 0.7.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub denied: bool,
}

/// What the message of a saga carries.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SagaExtras {
    /// Its step.
    pub origin: SagaOrigin,
    /// JSON text of an object: the replies so far, by step.
    pub replies: String,
    /// The same for the values of signals, if any step of the saga waits.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub signals: Option<String>,
    /// Whether its own step waits for a signal.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub waits: bool,
    /// The steps whose null in `replies` stands for a reply that the saga does not have.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub dropped_replies: Vec<StepName>,
}

impl SagaExtras {
    /// Those of a saga without waits.
    #[must_use]
    pub fn new(origin: SagaOrigin, replies: &str) -> Self {
        Self { origin, replies: replies.to_owned(), signals: None, waits: false, dropped_replies: Vec::new() }
    }

    /// What the target gets.
    ///
    /// # Errors
    /// The stored replies or signals are not JSON.
    pub fn to_context(&self) -> Result<SagaContext, serde_json::Error> {
        let SagaOrigin { id, step, phase } = self.origin.clone();
        let replies = RawValue::from_string(self.replies.clone())?;
        let signals = self.signals.clone().map(RawValue::from_string).transpose()?;
        let dropped_replies = self.dropped_replies.clone();
        Ok(SagaContext { id, step, phase, replies, dropped_replies, signals, waits: self.waits })
    }
}

impl Extras {
    /// The extras of a message whose reply is kept.
    #[must_use]
    pub fn keeping_reply() -> Arc<Self> {
        Arc::new(Self { keep_reply: true, ..Self::default() })
    }

    /// A message without any has no extras at all, so that version 0.2 can read it.
    pub(super) fn unless_empty(self) -> Option<Arc<Self>> {
        (self != Self::default()).then(|| Arc::new(self))
    }

    /// The saga that has sent the message, for a step or at its end.
    #[must_use]
    pub fn saga_id(&self) -> Option<SagaId> {
        self.saga.as_ref().map(|saga| saga.origin.id).or(self.ended_saga)
    }

    /// Whether a saga or a schedule has sent this very message, and not the publication that it is a copy of.
    #[must_use]
    pub const fn is_from_saga_or_schedule(&self) -> bool {
        self.publication_id.is_none()
            && (self.saga.is_some() || self.ended_saga.is_some() || self.schedule.is_some())
    }

    /// Approximate length of their text.
    #[must_use]
    pub fn size_hint(&self) -> usize {
        // Escapes can double a text.
        let passed_on = |saga: &SagaExtras| saga.replies.len() + saga.signals.as_deref().map_or(0, str::len);
        128 + 2 * (self.saga.as_ref().map_or(0, passed_on) + self.tenant.as_deref().map_or(0, str::len))
    }

    /// The text that a store keeps.
    #[must_use]
    pub fn to_json(&self) -> String {
        // Flags, names and ids always have a JSON form.
        serde_json::to_string(self).unwrap_or_default()
    }

    /// Reads the text that a store has kept.
    ///
    /// # Errors
    /// The text is damaged.
    pub fn from_json(text: &str) -> Result<Arc<Self>, serde_json::Error> {
        serde_json::from_str(text).map(Arc::new)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_text_has_only_the_fields_that_are_set() {
        let copy = Extras {
            keep_reply: false,
            topic: Some("orders".parse().unwrap()),
            publication_id: Some(MessageId(Uuid::from_u128(1))),
            ..Extras::default()
        };
        let text = r#"{"topic":"orders","publication_id":"00000000-0000-0000-0000-000000000001"}"#;
        assert_eq!(copy.to_json(), text);
        assert_eq!(*Extras::from_json(text).unwrap(), copy);
        assert_eq!(Extras::keeping_reply().to_json(), r#"{"keep_reply":true}"#);
    }
}
