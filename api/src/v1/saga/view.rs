//! Sagas as the API shows them.

use hub_core::control::State;
use hub_core::id::{MessageId, SagaId, ServiceName};
use hub_core::origin::SagaPhase;
use hub_core::saga::{Cause, LateSignal, Move, Outcome, Saga, Signal, Step, StuckReason};
use hub_core::time::Timestamp;
use hub_types::command;
use serde::Serialize;
use serde_json::value::RawValue;
use serde_with::skip_serializing_none;
use utoipa::ToSchema;

use crate::enums::SagaResolution;
use crate::json;
use crate::problem::Problem;
use crate::v1::message::{WaitingFor, breaker_blocker, service_blocker};

/// A saga.
#[skip_serializing_none]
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
    /// The service in whose name it runs.
    #[schema(required = false)]
    sender_service: &'a str,
    /// Its name among the sagas of that service.
    key: Option<&'a str>,
    /// The idempotency key that it was started with.
    idempotency_key: Option<&'a str>,
    /// The step at which it is, until it has ended.
    step: Option<&'a str>,
    /// Why it compensates, or is about to.
    #[schema(value_type = Option<crate::enums::SagaCause>)]
    cause: Option<&'static str>,
    /// Why it is stuck.
    #[schema(value_type = Option<crate::enums::SagaStuckReason>)]
    stuck_reason: Option<&'static str>,
    /// Whether it was open during a restore. An abort then needs an operator.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    was_restored: bool,
    /// What it waits for, until it has ended.
    pub(super) waiting_for: Option<WaitingFor>,
    /// Whether an abort can change its course. At the pivot, it does only if that has had no attempt.
    abortable: bool,
    /// When it started.
    created_at: Timestamp,
    /// When its time runs out, while the timeout applies. That of a wait is in `waiting_for`.
    expires_at: Option<Timestamp>,
    /// When it ended.
    ended_at: Option<Timestamp>,
    /// When its contents and replies were erased.
    erased_at: Option<Timestamp>,
    /// The type of the message that announces its end, if it has asked for one.
    end_message_type: Option<&'a str>,
    /// The id of that message. The store has it a moment after the saga has ended.
    #[schema(value_type = Option<String>, format = "uuid")]
    end_message_id: Option<MessageId>,
    /// Its steps, in order.
    steps: Vec<SagaStepView<'a>>,
}

/// A step of a saga.
#[skip_serializing_none]
#[derive(Debug, Serialize, ToSchema)]
struct SagaStepView<'a> {
    /// Its name.
    name: &'a str,
    /// The participant. For a step without an action, the saga's sender.
    target_service: &'a str,
    /// The message type of its action, if it has one.
    #[schema(value_type = String, required = false)]
    action_type: Option<&'a str>,
    /// That of its compensation, if it has one.
    compensation_type: Option<&'a str>,
    /// Whether it is the pivot, as named at the start or inferred then.
    pivot: bool,
    /// Its state.
    #[schema(value_type = crate::enums::SagaStepStatus)]
    status: &'static str,
    /// The response that has accepted or rejected its action. Null if there is none, or it is empty, not
    /// kept, or hidden.
    #[schema(value_type = Value)]
    #[serialize_always]
    reply: Option<&'a RawValue>,
    /// Its wait, if it needs a signal.
    wait: Option<SagaWaitView>,
    /// The signal that it has got.
    signal: Option<SagaSignalView<'a>>,
    /// The first signal that came after the saga had begun to compensate. Its value or reason is not kept.
    late_signal: Option<SagaSignalView<'a>>,
    /// The messages that the saga has sent for it, oldest first.
    messages: Vec<SagaMessageView<'a>>,
}

/// The wait of a step for its signal.
#[skip_serializing_none]
#[derive(Debug, Serialize, ToSchema)]
struct SagaWaitView {
    /// How long it may take.
    timeout_seconds: u32,
    /// When it began. Absent until then, and if the signal came early.
    began_at: Option<Timestamp>,
    /// When it times out, while the saga waits.
    until: Option<Timestamp>,
    /// Whether its timeout has ended it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    timed_out: bool,
}

/// A signal for a step.
#[skip_serializing_none]
#[derive(Debug, Serialize, ToSchema)]
struct SagaSignalView<'a> {
    /// Whether it rejects the step.
    rejects: bool,
    /// Its value. Hidden like the contents of messages.
    #[schema(value_type = Option<Value>)]
    value: Option<&'a RawValue>,
    /// The reason, if it rejects the step. Hidden likewise.
    reject: Option<&'a str>,
    /// The caller that sent it.
    by: &'a str,
    /// When it arrived.
    received_at: Timestamp,
}

impl<'a> SagaSignalView<'a> {
    fn new(signal: &'a Signal, shows_contents: bool) -> Result<Self, Problem> {
        Ok(Self {
            rejects: signal.rejection().is_some(),
            value: signal.value().filter(|_| shows_contents).map(json::stored).transpose()?,
            reject: signal.rejection().filter(|_| shows_contents),
            by: &signal.by,
            received_at: signal.received_at,
        })
    }
}

impl<'a> From<&'a LateSignal> for SagaSignalView<'a> {
    fn from(LateSignal { rejects, by, received_at }: &'a LateSignal) -> Self {
        Self { rejects: *rejects, value: None, reject: None, by, received_at: *received_at }
    }
}

/// A message of a saga. The saga keeps this much after the message is deleted.
#[skip_serializing_none]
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
    /// Its content. Contents and replies are hidden, unless the caller started the saga, manages its sender,
    /// or has `messages:admin`. For a saga with a key, any token of its sender sees them.
    #[schema(value_type = Option<Value>)]
    content: Option<&'a RawValue>,
    /// When the saga decided to send it.
    created_at: Timestamp,
    /// How it has ended.
    #[schema(value_type = Option<crate::enums::SagaMessageOutcome>)]
    outcome: Option<&'static str>,
    /// The response that has accepted or rejected it.
    #[schema(value_type = Option<Value>)]
    reply: Option<&'a RawValue>,
    /// Why it was not delivered, or why its reply is not kept.
    error_message: Option<&'a str>,
    /// What an operator has decided.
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
#[skip_serializing_none]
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
    /// The service in whose name it runs.
    #[schema(required = false)]
    sender_service: &'a str,
    /// Its name among the sagas of that service.
    key: Option<&'a str>,
    /// The idempotency key that it was started with.
    idempotency_key: Option<&'a str>,
    /// The step at which it is, or at which it ended.
    step: &'a str,
    /// The participant of that step.
    target_service: &'a str,
    /// Why it compensates, or has compensated.
    #[schema(value_type = Option<crate::enums::SagaCause>)]
    cause: Option<&'static str>,
    /// Why it is stuck.
    #[schema(value_type = Option<crate::enums::SagaStuckReason>)]
    stuck_reason: Option<&'static str>,
    /// When its wait times out, while it waits for a signal.
    waiting_until: Option<Timestamp>,
    /// When it started.
    created_at: Timestamp,
    /// When it last moved, became stuck, or ended.
    updated_at: Timestamp,
    /// When it ended.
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
    pub(super) searched_to: Option<Timestamp>,
}

impl<'a> From<&'a Saga> for SagaItem<'a> {
    fn from(saga: &'a Saga) -> Self {
        let (step, target_service) =
            saga.step().map(|step| (step.name.as_str(), step.target.as_str())).unwrap_or_default();
        Self {
            id: saga.id,
            status: saga.status().into_str(),
            owner: &saga.definition.owner,
            idempotency_key: saga.definition.idempotency_key.as_ref().map(|(key, _)| &**key),
            sender_service: saga.definition.sender().map_or("", ServiceName::as_str),
            key: saga.definition.key.as_deref(),
            step,
            target_service,
            waiting_until: saga.waits_until(),
            cause: saga.cause.map(<&str>::from),
            stuck_reason: saga.stuck_reason().map(<&str>::from),
            created_at: saga.created_at,
            updated_at: saga.updated_at,
            ended_at: saga.ended_at(),
        }
    }
}

impl<'a> SagaView<'a> {
    pub(super) fn new(
        saga: &'a Saga,
        late_signals: &'a [(usize, LateSignal)],
        shows_contents: bool,
        state: &State,
        now: Timestamp,
    ) -> Result<Self, Problem> {
        let shows_contents = shows_contents && saga.erased_at.is_none();
        let current = saga.step().filter(|_| saga.ended_at().is_none());
        let steps = saga.definition.steps.iter().enumerate();
        Ok(Self {
            id: saga.id,
            status: saga.status().into_str(),
            owner: &saga.definition.owner,
            idempotency_key: saga.definition.idempotency_key.as_ref().map(|(key, _)| &**key),
            sender_service: saga.definition.sender().map_or("", ServiceName::as_str),
            key: saga.definition.key.as_deref(),
            step: current.map(|step| step.name.as_str()),
            cause: saga.cause.map(<&str>::from),
            stuck_reason: saga.stuck_reason().map(<&str>::from),
            was_restored: saga.was_restored,
            waiting_for: current.map(|step| waiting_for(saga, step, state, now)),
            abortable: current.is_some()
                && (saga.is_before_pivot() || saga.may_withdraw_pivot(state.formats))
                && (!saga.is_rolling_back() || !saga.is_active()),
            created_at: saga.created_at,
            expires_at: current.and_then(|_| saga.expires_at()),
            ended_at: saga.ended_at(),
            erased_at: saga.erased_at,
            end_message_type: saga.definition.on_end.as_ref().map(|end| &*end.message_type),
            end_message_id: saga.end_message_id(),
            steps: steps
                .map(|(index, step)| step_view(saga, index, step, late_signals, shows_contents))
                .collect::<Result<_, _>>()?,
        })
    }
}

fn step_view<'a>(
    saga: &'a Saga,
    index: usize,
    step: &'a Step,
    late_signals: &'a [(usize, LateSignal)],
    shows_contents: bool,
) -> Result<SagaStepView<'a>, Problem> {
    let shown = |text: Option<&'a str>| text.filter(|_| shows_contents).map(json::stored).transpose();
    let mut messages = Vec::new();
    let sent =
        saga.moves().filter_map(|one| Some((one, saga.definition.steps.get(one.step)?.template(one.phase)?)));
    for (number, (one, template)) in (1..).zip(sent).filter(|(_, (one, _))| one.step == index) {
        messages.push(SagaMessageView {
            id: one.message,
            number,
            phase: one.phase,
            message_type: &template.message_type,
            content: shown(Some(&template.content))?,
            created_at: one.message.time(),
            outcome: one.report.as_ref().map(|report| report.outcome.into_str()),
            reply: shown(one.reply())?,
            error_message: one.report.as_ref().and_then(|report| report.error.as_deref()),
            resolution: one.resolution.as_ref().map(|resolution| SagaResolutionView {
                outcome: if resolution.is_done { SagaResolution::Done } else { SagaResolution::Failed },
                by: &resolution.by,
                note: &resolution.note,
            }),
        });
    }

    let late_signal = late_signals.iter().find(|(step, _)| *step == index);
    Ok(SagaStepView {
        name: step.name.as_str(),
        target_service: step.target.as_str(),
        action_type: step.action.as_ref().map(|message| &*message.message_type),
        compensation_type: step.compensation.as_ref().map(|message| &*message.message_type),
        pivot: step.is_pivot,
        status: step_status(saga, index),
        reply: messages
            .iter()
            .rfind(|message| message.phase == SagaPhase::Action)
            .and_then(|action| action.reply),
        wait: step.wait_s.map(|timeout_seconds| wait_view(saga, index, timeout_seconds)),
        signal: saga
            .signal_of(index)
            .map(|signal| SagaSignalView::new(signal, shows_contents))
            .transpose()?,
        late_signal: late_signal.map(|(_, signal)| signal.into()),
        messages,
    })
}

fn wait_view(saga: &Saga, index: usize, timeout_seconds: u32) -> SagaWaitView {
    let wait = saga
        .moves()
        .rfind(|one| one.step == index && one.phase == SagaPhase::Action)
        .and_then(|one| one.wait);

    SagaWaitView {
        timeout_seconds,
        began_at: wait.map(|wait| wait.began_at),
        until: saga.waits_until().filter(|_| saga.current.step == index),
        timed_out: wait.is_some_and(|wait| wait.has_timed_out),
    }
}

fn step_status(saga: &Saga, index: usize) -> &'static str {
    if index == saga.current.step && saga.ended_at().is_none() {
        return if saga.is_waiting() { "waiting" } else { saga.status().into_str() };
    }
    let last = |phase| saga.moves().rfind(|one| one.step == index && one.phase == phase);
    let is_rejected = |one: &Move| {
        !one.is_done() && one.report.as_ref().is_some_and(|report| report.outcome == Outcome::Rejected)
    };
    match (last(SagaPhase::Action), last(SagaPhase::Compensation)) {
        // Its compensation had nothing to undo.
        (Some(action), _) if is_rejected(action) => "rejected",
        (_, Some(compensation)) if compensation.is_done() => "compensated",
        _ if saga.signal_of(index).and_then(Signal::rejection).is_some() => "rejected",
        (Some(action), _) if saga.has_done_step(action) => "done",
        (Some(action), _)
            if action.report.is_some() || action.resolution.is_some() || action.wait.is_some() =>
        {
            "failed"
        }
        _ if saga.cause.is_some() => "skipped",
        _ => "pending",
    }
}

/// Why a saga is stuck, as a sentence; `None` if it is not.
pub(crate) fn explain_stuck(saga: &Saga) -> Option<String> {
    let Step { name, target: service, .. } = saga.step()?;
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
        StuckReason::Restored if saga.is_abort_pending => {
            "a caller has asked to abort it, but a restore may have lost its later steps: abort it unless its pivot has happened".to_owned()
        }
        StuckReason::Restored if saga.current.wait.is_some_and(|wait| wait.has_timed_out) => format!(
            "the wait of \"{name}\" has timed out after a restore, which may have lost its signal and the later steps: check its participants"
        ),
        StuckReason::Restored => {
            format!(
                "the cluster was restored or recovered, or its database lost writes, so the saga may have gone beyond the step \"{name}\"{error}: check its participants"
            )
        }
    })
}

/// Why a saga needs only the end of its current action to compensate, as a sentence; `None` if it does not.
pub(crate) fn explain_interruption(saga: &Saga, now: Timestamp) -> Option<String> {
    let why = match saga.interruption(now)? {
        Cause::Timeout => "has timed out",
        Cause::Rejected => "is rejected by a signal",
        Cause::Aborted | Cause::Failed => "is aborted",
    };
    Some(format!("the saga {why}, and compensates once the action of \"{}\" has ended", saga.step()?.name))
}

fn waiting_for(saga: &Saga, step: &Step, state: &State, now: Timestamp) -> WaitingFor {
    if let Some(explanation) = explain_stuck(saga) {
        let (caution, action) = if saga.is_abort_pending {
            ("", command::sagas_abort(saga.id))
        } else if saga.may_have_undone_steps() {
            (", and retry only if none has undone its step", command::sagas_retry_confirmed(saga.id))
        } else {
            ("", command::sagas_retry(saga.id))
        };
        return WaitingFor::new("operator", explanation + caution).action(action);
    }
    if state.restore_hold.is_none() && state.transactions_paused() {
        let abort = if saga.is_abort_pending { ", and so is the decision about its abort" } else { "" };
        return WaitingFor::new("transactions_resume", format!("transactions and sagas are paused{abort}"))
            .action(command::transactions_resume());
    }
    let (name, service) = (&step.name, &step.target);
    if saga.is_waiting() {
        return WaitingFor::new("signal", format!("the step \"{name}\" waits for its signal"))
            .until(saga.waits_until())
            .action(command::sagas_signal(saga.id, name));
    }

    let answer = |explanation: String| {
        WaitingFor::new("answer", explanation).action(command::messages_get(saga.current.message))
    };
    if let Some(explanation) = explain_interruption(saga, now) {
        return answer(explanation);
    }
    if saga.is_abort_pending {
        return answer(format!("the saga compensates, unless the pivot \"{name}\" has had an attempt"));
    }
    service_blocker(service, state, now)
        .or_else(|| breaker_blocker(service, state, state.breakers.get(service)?.retry_at()))
        .unwrap_or_else(|| {
            answer(format!(
                "{service} has not finished the {} of \"{name}\" yet",
                saga.current.phase.into_str()
            ))
        })
}
