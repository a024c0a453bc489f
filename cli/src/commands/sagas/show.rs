//! Prints sagas.

use hub_types::enums::SagaStatus;
use hub_types::saga::{SagaItem, SagaMessageView, SagaSignalView, SagaStepView, SagaView};
use message_hub_client::Answer;

use crate::output::{self, Column, json_cell, optional};
use crate::{Failure, Output};

pub(super) const LIST: &[Column<SagaItem>] = &[
    ("ID", |saga| saga.id.to_string()),
    ("STATUS", |saga| saga.status.clone()),
    ("STEP", |saga| saga.step.clone()),
    ("SERVICE", |saga| saga.target_service.clone()),
    ("WHY STUCK", |saga| optional(saga.stuck_reason.as_ref())),
    ("WAITS UNTIL", |saga| optional(saga.waiting_until)),
    ("OWNER", |saga| saga.owner.clone()),
    ("KEY", |saga| optional(saga.key.as_ref())),
    ("IDEMPOTENCY KEY", |saga| optional(saga.idempotency_key.as_ref())),
    ("STARTED", |saga| saga.created_at.to_string()),
];

pub(super) const ENDED_LIST: &[Column<SagaItem>] = &[
    ("ID", |saga| saga.id.to_string()),
    ("STATUS", |saga| saga.status.clone()),
    ("CAUSE", |saga| optional(saga.cause.as_ref())),
    ("OWNER", |saga| saga.owner.clone()),
    ("KEY", |saga| optional(saga.key.as_ref())),
    ("IDEMPOTENCY KEY", |saga| optional(saga.idempotency_key.as_ref())),
    ("STARTED", |saga| saga.created_at.to_string()),
    ("ENDED", |saga| optional(saga.ended_at)),
];

/// The sagas of a key, of which at most one for each sender is open.
pub(super) const KEY_LIST: &[Column<SagaItem>] = &[
    ("ID", |saga| saga.id.to_string()),
    ("SENDER", |saga| saga.sender_service.clone()),
    ("STATUS", |saga| saga.status.clone()),
    ("STEP", |saga| saga.step.clone()),
    ("CAUSE", |saga| optional(saga.cause.as_ref())),
    ("WAITS UNTIL", |saga| optional(saga.waiting_until)),
    ("STARTED", |saga| saga.created_at.to_string()),
    ("ENDED", |saga| optional(saga.ended_at)),
];

const ITEM: &[Column<SagaView>] = &[
    ("id", |saga| saga.id.to_string()),
    ("status", |saga| saga.status.clone()),
    ("cause", |saga| optional(saga.cause.as_ref())),
    ("step", |saga| optional(saga.step.as_ref())),
    ("why", |saga| optional(saga.waiting_for.as_ref().map(|wait| &wait.explanation))),
    ("waits until", |saga| optional(saga.waiting_for.as_ref().and_then(|wait| wait.until))),
    ("what helps", |saga| optional(saga.waiting_for.as_ref().and_then(|wait| wait.action.as_ref()))),
    ("owner", |saga| saga.owner.clone()),
    ("sender", |saga| saga.sender_service.clone()),
    ("key", |saga| optional(saga.key.as_ref())),
    ("idempotency key", |saga| optional(saga.idempotency_key.as_ref())),
    ("started", |saga| saga.created_at.to_string()),
    ("times out", |saga| optional(saga.expires_at)),
    ("ended", |saga| optional(saga.ended_at)),
    ("end message", |saga| optional(saga.end_message_id)),
    ("erased", |saga| optional(saga.erased_at)),
];

const STEPS: &[Column<SagaStepView>] = &[
    ("STEP", |step| step.name.clone()),
    ("SERVICE", |step| step.target_service.clone()),
    ("PIVOT", |step| step.pivot.to_string()),
    ("STATUS", |step| step.status.clone()),
];

/// A signal, after the name of its step.
type StepSignal = (String, SagaSignalView);

const SIGNALS: &[Column<StepSignal>] = &[
    ("SIGNAL FOR", |(step, _)| step.clone()),
    ("VALUE", |(_, signal)| json_cell(signal.value.as_deref())),
    ("REJECTION", |(_, signal)| optional(signal.reject.as_ref())),
    ("BY", |(_, signal)| signal.by.clone()),
    ("RECEIVED", |(_, signal)| signal.received_at.to_string()),
];

const LATE_SIGNALS: &[Column<StepSignal>] = &[
    ("LATE SIGNAL FOR", |(step, _)| step.clone()),
    ("BY", |(_, signal)| signal.by.clone()),
    ("RECEIVED", |(_, signal)| signal.received_at.to_string()),
];

const MESSAGES: &[Column<SagaMessageView>] = &[
    ("MESSAGE", |message| message.id.to_string()),
    ("TYPE", |message| message.message_type.clone()),
    ("PHASE", |message| message.phase.clone()),
    ("OUTCOME", |message| optional(message.outcome.as_ref())),
    ("REPLY", |message| json_cell(message.reply.as_deref())),
    ("ERROR", |message| optional(message.error_message.as_ref())),
    ("RESOLVED", |message| optional(message.resolution.as_ref().map(|resolution| &resolution.note))),
];

/// Prints the saga in a response, with its steps, signals and messages.
pub(super) fn show(output: Output, response: &Answer) -> Result<(), Failure> {
    if !output.is_table() {
        return output.raw(&response.body);
    }

    let saga: SagaView = response.json()?;
    output::print_item(&saga, ITEM)?;
    output::print_list(&saga.steps, STEPS)?;

    let (mut signals, mut late_signals, mut messages) = (Vec::new(), Vec::new(), Vec::new());
    for step in saga.steps {
        signals.extend(step.signal.map(|signal| (step.name.clone(), signal)));
        late_signals.extend(step.late_signal.map(|signal| (step.name, signal)));
        messages.extend(step.messages);
    }
    messages.sort_by_key(|message| message.number);

    output::print_list(&signals, SIGNALS)?;
    output::print_list(&late_signals, LATE_SIGNALS)?;
    output::print_list(&messages, MESSAGES)?;

    if saga.status == SagaStatus::Stuck.into_str() {
        if let Some(SagaMessageView { id, .. }) = messages.last() {
            output::note(&format!("to see each attempt and response: message-hub messages get {id}"));
        }
        output::note(&format!(
            "if you settle the step by hand, an operator runs: message-hub sagas resolve {} --outcome done --note TEXT",
            saga.id
        ));
    }
    Ok(())
}
