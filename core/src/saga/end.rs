//! The message that tells the sender of a saga how it has ended. It follows from the ended saga alone, so
//! every leader stores the same one.

use std::time::Duration;

use hub_types::origin::SagaPhase;
use serde_json::json;
use uuid::Uuid;

use super::{Outcome, Saga};
use crate::digest::hash_parts;
use crate::formats::Formats;
use crate::id::MessageId;
use crate::message::{Extras, NewMessage, Template, derived_id};
use crate::time::Timestamp;

impl Saga {
    /// The id of its end message, if it has asked for one and has ended.
    #[must_use]
    pub fn end_message_id(&self) -> Option<MessageId> {
        self.definition.on_end.as_ref()?;
        Some(derived_id(self.ended_at()?, &[b"saga end", self.id.0.as_bytes()]))
    }

    /// That message, to be stored `now`. `None` after an erasure, which waits until the store has it.
    #[must_use]
    pub fn end_message(&self, now: Timestamp, max_age: Duration, formats: Formats) -> Option<NewMessage> {
        let id = self.end_message_id().filter(|_| self.erased_at.is_none())?;
        let on_end = self.definition.on_end.as_ref()?;
        let template = Template { content: self.end_content(&on_end.content).into(), ..on_end.clone() };

        // It belongs in the same timeline as the steps.
        let of_steps =
            self.definition.steps.iter().find_map(|step| step.action.as_ref()?.correlation_id.as_deref());
        let correlation_id = of_steps.map_or_else(|| self.correlation_id(), str::to_owned);

        let delivery_key =
            (formats >= Formats::V0_7).then(|| self.delivery_key(["end", self.status().into_str()]));
        let extras = Extras { ended_saga: Some(self.id), delivery_key, ..Extras::default() };
        Some(NewMessage {
            traceparent: self.definition.traceparent.clone(),
            ordering_key: self.definition.key.as_deref().map(|key| end_ordering_key(key).into()),
            ..template.to_message(id, &correlation_id, extras, now, max_age)
        })
    }

    /// The replies, the signals and the context are JSON text, and stay exactly as they were written.
    fn end_content(&self, context: &str) -> String {
        let (failed_step, rejection) = self.failure().unzip();
        let failed_step = failed_step.and_then(|index| self.definition.steps.get(index));
        let dropped = self.dropped_replies();
        let dropped = (!dropped.is_empty()).then(|| format!(r#","dropped_replies":{}"#, json!(dropped)));
        let signals = self.signal_values().map(|values| format!(r#","signals":{values}"#));

        format!(
            r#"{{"saga_id":"{}","status":"{}","cause":{},"failed_step":{},"rejection":{},"replies":{}{}{},"context":{context}}}"#,
            self.id,
            self.status().into_str(),
            json!(self.cause.map(<&str>::from)),
            json!(failed_step.map(|step| step.name.as_str())),
            rejection.flatten().as_deref().unwrap_or("null"),
            self.replies(),
            dropped.unwrap_or_default(),
            signals.unwrap_or_default(),
        )
    }

    /// The index of the step that did not succeed, with the JSON text of its rejection.
    fn failure(&self) -> Option<(usize, Option<String>)> {
        // Such a signal can be for a step that the saga has never reached.
        let rejection = self.signals.iter().find_map(|signal| Some((signal.step, signal.rejection()?)));
        if let Some((step, reason)) = rejection {
            return Some((step, Some(json!(reason).to_string())));
        }

        let last = self.moves().rfind(|one| one.phase == SagaPhase::Action)?;
        let rejected = last.report.as_ref().filter(|report| report.outcome == Outcome::Rejected);
        let reply = rejected.and_then(|report| report.reply.as_deref());
        (!self.has_done_step(last)).then(|| (last.step, reply.map(str::to_owned)))
    }
}

/// Keeps the end messages of a saga key in order. It is a hash, because the sender may use the key itself to
/// order other messages.
fn end_ordering_key(key: &str) -> String {
    format!("saga:{}", Uuid::from_bytes(hash_parts(&["saga end order", key])).simple())
}
