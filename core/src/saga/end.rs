//! The message that tells the sender of a saga how it has ended. It follows from the ended saga alone, so
//! every leader stores the same one.

use std::time::Duration;

use hub_types::origin::SagaPhase;
use serde_json::json;

use super::{Cause, Move, Outcome, Saga};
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
    pub fn end_message(&self, now: Timestamp, max_age: Duration) -> Option<NewMessage> {
        let id = self.end_message_id().filter(|_| self.erased_at.is_none())?;
        let on_end = self.definition.on_end.as_ref()?;
        let template = Template { content: self.end_content(&on_end.content).into(), ..on_end.clone() };

        // It belongs in the same timeline as the steps.
        let of_steps = self.definition.steps.iter().find_map(|step| step.action.correlation_id.as_deref());
        let correlation_id = of_steps.map_or_else(|| self.correlation_id(), str::to_owned);

        let extras = Extras { ended_saga: Some(self.id), ..Extras::default() };
        Some(NewMessage {
            traceparent: self.definition.traceparent.clone(),
            ..template.to_message(id, &correlation_id, extras, now, max_age)
        })
    }

    /// The replies and the context are JSON text, and stay exactly as they were written.
    fn end_content(&self, context: &str) -> String {
        let failed = self.moves().rfind(|one| one.phase == SagaPhase::Action).filter(|one| !one.is_done());
        let failed_step = failed.and_then(|one| self.definition.steps.get(one.step));
        let is_rejected =
            |one: &&Move| one.report.as_ref().is_some_and(|report| report.outcome == Outcome::Rejected);

        format!(
            r#"{{"saga_id":"{}","status":"{}","cause":{},"failed_step":{},"rejection":{},"replies":{},"context":{context}}}"#,
            self.id,
            self.status().as_str(),
            json!(self.cause.map(Cause::as_str)),
            json!(failed_step.map(|step| step.name.as_str())),
            failed.filter(is_rejected).and_then(Move::reply).unwrap_or("null"),
            self.replies(),
        )
    }
}
