//! Sagas as the API shows them.

use hub_core::control::State;
use hub_core::id::{MessageId, SagaId};
use hub_core::origin::SagaPhase;
use hub_core::saga::{Cause, Move, Outcome, Saga, Step, StuckReason};
use hub_core::time::Timestamp;
use hub_types::command;
use serde::Serialize;
use serde_json::value::RawValue;
use utoipa::ToSchema;

use crate::enums::SagaResolution;
use crate::json;
use crate::problem::Problem;
use crate::v1::message::{WaitingFor, breaker_blocker, service_blocker};

/// A saga.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct SagaView<'a> {
    /// Its id.
    #[schema(value_type = String, format = "uuid")]
    id: SagaId,
    /// Its state. `completed` and `compensated` are final.
    #[schema(value_type = crate::enums::SagaStatus)]
    status: &'static str,
    /// The subject of the token that started it.
    owner: &'a str,
    /// The key that it was started with.
    #[serde(skip_serializing_if = "Option::is_none")]
    idempotency_key: Option<&'a str>,
    /// The step at which it is, until it has ended.
    #[serde(skip_serializing_if = "Option::is_none")]
    step: Option<&'a str>,
    /// Why it compensates, or is about to.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<crate::enums::SagaCause>)]
    cause: Option<&'static str>,
    /// Why it is stuck.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<crate::enums::SagaStuckReason>)]
    stuck_reason: Option<&'static str>,
    /// What it waits for, until it has ended.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) waiting_for: Option<WaitingFor>,
    /// Whether an abort would change its course.
    abortable: bool,
    /// When it started.
    #[schema(value_type = String, format = DateTime)]
    created_at: Timestamp,
    /// When its time runs out, while the timeout applies.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, format = DateTime)]
    expires_at: Option<Timestamp>,
    /// When it ended.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, format = DateTime)]
    ended_at: Option<Timestamp>,
    /// When its contents and replies were erased.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, format = DateTime)]
    erased_at: Option<Timestamp>,
    /// The type of the message that announces its end, if it has asked for one.
    #[serde(skip_serializing_if = "Option::is_none")]
    end_message_type: Option<&'a str>,
    /// The id of that message. The store has it a moment after the saga has ended.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, format = "uuid")]
    end_message_id: Option<MessageId>,
    /// Its steps, in order.
    steps: Vec<SagaStepView<'a>>,
}

/// A step of a saga.
#[derive(Debug, Serialize, ToSchema)]
struct SagaStepView<'a> {
    /// Its name.
    name: &'a str,
    /// The participant.
    target_service: &'a str,
    /// The message type of its action.
    #[schema(required = false)]
    action_type: &'a str,
    /// That of its compensation, if it has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    compensation_type: Option<&'a str>,
    /// Whether it is the pivot.
    pivot: bool,
    /// Its state.
    #[schema(value_type = crate::enums::SagaStepStatus)]
    status: &'static str,
    /// The response that has accepted or rejected its action. Null if there is none, or it is empty, longer
    /// than 4 KiB, or hidden.
    #[schema(value_type = Value)]
    reply: Option<&'a RawValue>,
    /// The messages that the saga has sent for it, oldest first.
    messages: Vec<SagaMessageView<'a>>,
}

/// A message of a saga. The saga keeps this much after the message is deleted.
#[derive(Debug, Serialize, ToSchema)]
struct SagaMessageView<'a> {
    /// Its id. The store has the newest message a moment after the saga shows it.
    #[schema(value_type = String, format = "uuid")]
    id: MessageId,
    /// Its place among all messages of the saga, from 1.
    number: usize,
    /// Whether it does the step, or undoes it.
    phase: SagaPhase,
    /// Its type.
    message_type: &'a str,
    /// Its content. Contents and replies are hidden, unless the caller started the saga or has
    /// `messages:admin`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Value>)]
    content: Option<&'a RawValue>,
    /// When the saga decided to send it.
    #[schema(value_type = String, format = DateTime)]
    created_at: Timestamp,
    /// How it has ended.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<crate::enums::SagaMessageOutcome>)]
    outcome: Option<&'static str>,
    /// The response that has accepted or rejected it.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Value>)]
    reply: Option<&'a RawValue>,
    /// Why it was not delivered.
    #[serde(skip_serializing_if = "Option::is_none")]
    error_message: Option<&'a str>,
    /// What an operator has decided.
    #[serde(skip_serializing_if = "Option::is_none")]
    resolution: Option<SagaResolutionView<'a>>,
}

/// An operator's decision about a stuck saga.
#[derive(Debug, Serialize, ToSchema)]
struct SagaResolutionView<'a> {
    /// `done` or `failed`.
    outcome: SagaResolution,
    /// The operator.
    by: &'a str,
    /// What the operator has done or found.
    note: &'a str,
}

/// A saga in a list.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct SagaItem<'a> {
    /// Its id.
    #[schema(value_type = String, format = "uuid")]
    id: SagaId,
    /// Its state.
    #[schema(value_type = crate::enums::SagaStatus)]
    status: &'static str,
    /// The subject of the token that started it.
    owner: &'a str,
    /// The key that it was started with.
    #[serde(skip_serializing_if = "Option::is_none")]
    idempotency_key: Option<&'a str>,
    /// The step at which it is, or at which it ended.
    step: &'a str,
    /// The participant of that step.
    target_service: &'a str,
    /// Why it compensates, or has compensated.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<crate::enums::SagaCause>)]
    cause: Option<&'static str>,
    /// Why it is stuck.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<crate::enums::SagaStuckReason>)]
    stuck_reason: Option<&'static str>,
    /// When it started.
    #[schema(value_type = String, format = DateTime)]
    created_at: Timestamp,
    /// When it last moved, became stuck, or ended.
    #[schema(value_type = String, format = DateTime)]
    updated_at: Timestamp,
    /// When it ended.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, format = DateTime)]
    ended_at: Option<Timestamp>,
}

/// A page of sagas.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct SagaPage<'a> {
    /// The sagas.
    pub(super) items: Vec<SagaItem<'a>>,
    /// Where the next page starts; null at the end.
    #[schema(required = true)]
    pub(super) next_cursor: Option<String>,
    /// Present if the search ran out of time before the page was full: it has covered the sagas that started
    /// since this time. It goes on at `next_cursor`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, format = DateTime)]
    pub(super) searched_to: Option<Timestamp>,
}

impl<'a> From<&'a Saga> for SagaItem<'a> {
    fn from(saga: &'a Saga) -> Self {
        let (step, target_service) =
            saga.step().map(|step| (step.name.as_str(), step.action.target.as_str())).unwrap_or_default();
        Self {
            id: saga.id,
            status: saga.status().as_str(),
            owner: &saga.definition.owner,
            idempotency_key: saga.definition.key.as_ref().map(|(key, _)| &**key),
            step,
            target_service,
            cause: saga.cause.map(Cause::as_str),
            stuck_reason: saga.stuck_reason().map(StuckReason::as_str),
            created_at: saga.created_at,
            updated_at: saga.updated_at,
            ended_at: saga.ended_at(),
        }
    }
}

impl<'a> SagaView<'a> {
    pub(super) fn new(
        saga: &'a Saga,
        shows_contents: bool,
        state: &State,
        now: Timestamp,
    ) -> Result<Self, Problem> {
        let shows_contents = shows_contents && saga.erased_at.is_none();
        let current = saga.step().filter(|_| saga.ended_at().is_none());
        let steps = saga.definition.steps.iter().enumerate();
        Ok(Self {
            id: saga.id,
            status: saga.status().as_str(),
            owner: &saga.definition.owner,
            idempotency_key: saga.definition.key.as_ref().map(|(key, _)| &**key),
            step: current.map(|step| step.name.as_str()),
            cause: saga.cause.map(Cause::as_str),
            stuck_reason: saga.stuck_reason().map(StuckReason::as_str),
            waiting_for: current.map(|step| waiting_for(saga, step, state, now)),
            abortable: current.is_some()
                && saga.is_before_pivot()
                && (saga.cause.is_none() || !saga.is_active()),
            created_at: saga.created_at,
            expires_at: current.and_then(|_| saga.expires_at()),
            ended_at: saga.ended_at(),
            erased_at: saga.erased_at,
            end_message_type: saga.definition.on_end.as_ref().map(|end| &*end.message_type),
            end_message_id: saga.end_message_id(),
            steps: steps
                .map(|(index, step)| step_view(saga, index, step, shows_contents))
                .collect::<Result<_, _>>()?,
        })
    }
}

fn step_view<'a>(
    saga: &'a Saga,
    index: usize,
    step: &'a Step,
    shows_contents: bool,
) -> Result<SagaStepView<'a>, Problem> {
    let shown = |text: Option<&'a str>| text.filter(|_| shows_contents).map(json::stored).transpose();
    let mut messages = Vec::new();
    for (number, one) in (1..).zip(saga.moves()).filter(|(_, one)| one.step == index) {
        let template = step
            .compensation
            .as_ref()
            .filter(|_| one.phase == SagaPhase::Compensation)
            .unwrap_or(&step.action);
        messages.push(SagaMessageView {
            id: one.message,
            number,
            phase: one.phase,
            message_type: &template.message_type,
            content: shown(Some(&template.content))?,
            created_at: one.message.time(),
            outcome: one.report.as_ref().map(|report| report.outcome.as_str()),
            reply: shown(one.reply())?,
            error_message: one.report.as_ref().and_then(|report| report.error.as_deref()),
            resolution: one.resolution.as_ref().map(|resolution| SagaResolutionView {
                outcome: if resolution.is_done { SagaResolution::Done } else { SagaResolution::Failed },
                by: &resolution.by,
                note: &resolution.note,
            }),
        });
    }
    Ok(SagaStepView {
        name: step.name.as_str(),
        target_service: step.action.target.as_str(),
        action_type: &step.action.message_type,
        compensation_type: step.compensation.as_ref().map(|message| &*message.message_type),
        pivot: step.is_pivot,
        status: step_status(saga, index),
        reply: messages
            .iter()
            .rfind(|message| message.phase == SagaPhase::Action)
            .and_then(|action| action.reply),
        messages,
    })
}

fn step_status(saga: &Saga, index: usize) -> &'static str {
    if index == saga.current.step && saga.ended_at().is_none() {
        return saga.status().as_str();
    }
    let last = |phase| saga.moves().rfind(|one| one.step == index && one.phase == phase);
    let is_rejected = |one: &Move| {
        !one.is_done() && one.report.as_ref().is_some_and(|report| report.outcome == Outcome::Rejected)
    };
    match (last(SagaPhase::Action), last(SagaPhase::Compensation)) {
        // Its compensation had nothing to undo.
        (Some(action), _) if is_rejected(action) => "rejected",
        (_, Some(compensation)) if compensation.is_done() => "compensated",
        (Some(action), _) if action.is_done() => "done",
        (Some(action), _) if action.report.is_some() || action.resolution.is_some() => "failed",
        _ if saga.cause.is_some() => "skipped",
        _ => "pending",
    }
}

/// Why a saga is stuck, as a sentence; `None` if it is not.
pub(crate) fn explain_stuck(saga: &Saga) -> Option<String> {
    let Step { name, action, .. } = saga.step()?;
    let service = &action.target;
    let error = saga.current.report.as_ref().and_then(|report| report.error.as_deref());
    let error = error.map(|error| format!(" ({error})")).unwrap_or_default();
    Some(match saga.stuck_reason()? {
        StuckReason::PivotUnknown => {
            format!("it is unknown whether {service} has done the pivot \"{name}\"{error}")
        }
        StuckReason::ActionFailed => {
            format!("{service} has not done the step \"{name}\" after the pivot{error}")
        }
        StuckReason::CompensationFailed => format!("{service} has not undone the step \"{name}\"{error}"),
        StuckReason::Restored => {
            format!(
                "the cluster was restored or recovered, or its database lost writes, so the saga may have gone beyond the step \"{name}\"{error}: check its participants"
            )
        }
    })
}

fn waiting_for(saga: &Saga, step: &Step, state: &State, now: Timestamp) -> WaitingFor {
    if let Some(explanation) = explain_stuck(saga) {
        return WaitingFor::new("operator", explanation).action(command::sagas_retry(saga.id));
    }
    if state.restore_hold.is_none() && state.transactions_paused() {
        return WaitingFor::new("transactions_resume", "transactions and sagas are paused")
            .action(command::transactions_resume());
    }
    let (name, service) = (&step.name, &step.action.target);
    let answer = |explanation: String| {
        WaitingFor::new("answer", explanation).action(command::messages_get(saga.current.message))
    };
    if saga.is_aborting() {
        return answer(format!(
            "the saga is aborted, and compensates once the action of \"{name}\" has ended"
        ));
    }
    service_blocker(service, state, now)
        .or_else(|| breaker_blocker(service, state, state.breakers.get(service)?.retry_at()))
        .unwrap_or_else(|| {
            answer(format!(
                "{service} has not finished the {} of \"{name}\" yet",
                saga.current.phase.as_str()
            ))
        })
}
