//! Converts a saga to its views, and explains what it waits for.

use hub_core::control::State;
use hub_core::id::ServiceName;
use hub_core::origin::SagaPhase;
use hub_core::saga::{Cause, LateSignal, Move, Outcome, Resolution, Saga, Signal, Step, StuckReason};
use hub_core::time::Timestamp;
use hub_types::command;
use hub_types::enums::SagaResolution;
use hub_types::message::WaitingFor;
use hub_types::saga::{
    SagaItem, SagaMessageView, SagaResolutionView, SagaSignalView, SagaStepView, SagaView, SagaWaitView,
};

use crate::json;
use crate::problem::Problem;
use crate::v1::message::{breaker_blocker, service_blocker};

pub(crate) fn saga_item(saga: &Saga) -> SagaItem {
    let (step, target_service) =
        saga.step().map(|step| (step.name.to_string(), step.target.to_string())).unwrap_or_default();

    SagaItem {
        id: saga.id,
        status: saga.status().into_str().to_owned(),
        owner: saga.definition.owner.to_string(),
        idempotency_key: saga.definition.idempotency_key.as_ref().map(|(key, _)| key.to_string()),
        sender_service: saga.definition.sender().map(ServiceName::to_string).unwrap_or_default(),
        key: saga.definition.key.as_deref().map(str::to_owned),
        step,
        target_service,
        waiting_until: saga.waits_until(),
        cause: saga.cause.map(|cause| cause.into_str().to_owned()),
        stuck_reason: saga.stuck_reason().map(|reason| reason.into_str().to_owned()),
        created_at: saga.created_at,
        updated_at: saga.updated_at,
        ended_at: saga.ended_at(),
    }
}

pub(super) fn saga_view(
    saga: &Saga,
    late_signals: &[(usize, LateSignal)],
    shows_contents: bool,
    state: &State,
    now: Timestamp,
) -> Result<SagaView, Problem> {
    let shows_contents = shows_contents && saga.erased_at.is_none();
    let current = saga.step().filter(|_| saga.ended_at().is_none());
    let steps = saga.definition.steps.iter().enumerate();
    let item = saga_item(saga);

    Ok(SagaView {
        id: item.id,
        status: item.status,
        owner: item.owner,
        idempotency_key: item.idempotency_key,
        sender_service: item.sender_service,
        key: item.key,
        step: current.map(|_| item.step),
        cause: item.cause,
        stuck_reason: item.stuck_reason,
        was_restored: saga.was_restored,
        waiting_for: current.map(|step| waiting_for(saga, step, state, now)),
        abortable: current.is_some()
            && (saga.is_before_pivot() || saga.may_withdraw_pivot(state.formats))
            && (!saga.is_rolling_back() || !saga.is_active()),
        created_at: item.created_at,
        expires_at: current.and_then(|_| saga.expires_at()),
        ended_at: item.ended_at,
        erased_at: saga.erased_at,
        end_message_type: saga.definition.on_end.as_ref().map(|end| end.message_type.to_string()),
        end_message_id: saga.end_message_id(),
        steps: steps
            .map(|(index, step)| step_view(saga, index, step, late_signals, shows_contents))
            .collect::<Result<_, _>>()?,
    })
}

fn step_view(
    saga: &Saga,
    index: usize,
    step: &Step,
    late_signals: &[(usize, LateSignal)],
    shows_contents: bool,
) -> Result<SagaStepView, Problem> {
    let messages = message_views(saga, index, shows_contents)?;
    let last_action = messages.iter().rfind(|message| message.phase == SagaPhase::Action.into_str());
    let late_signal = late_signals.iter().find(|(step, _)| *step == index);

    Ok(SagaStepView {
        name: step.name.to_string(),
        target_service: step.target.to_string(),
        action_type: step.action.as_ref().map(|message| message.message_type.to_string()),
        compensation_type: step.compensation.as_ref().map(|message| message.message_type.to_string()),
        pivot: step.is_pivot,
        status: step_status(saga, index).to_owned(),
        reply: last_action.and_then(|action| action.reply.clone()),
        wait: step.wait_s.map(|timeout_seconds| wait_view(saga, index, timeout_seconds)),
        signal: saga.signal_of(index).map(|signal| signal_view(signal, shows_contents)).transpose()?,
        late_signal: late_signal.map(|(_, signal)| late_signal_view(signal)),
        messages,
    })
}

/// The messages of the step at `index`.
fn message_views(saga: &Saga, index: usize, shows_contents: bool) -> Result<Vec<SagaMessageView>, Problem> {
    let sent =
        saga.moves().filter_map(|one| Some((one, saga.definition.steps.get(one.step)?.template(one.phase)?)));

    let mut messages = Vec::new();
    for (number, (one, template)) in (1..).zip(sent).filter(|(_, (one, _))| one.step == index) {
        messages.push(SagaMessageView {
            id: one.message,
            number,
            phase: one.phase.into_str().to_owned(),
            message_type: template.message_type.to_string(),
            content: json::stored_if(shows_contents, Some(&template.content))?,
            created_at: one.message.time(),
            outcome: one.report.as_ref().map(|report| report.outcome.into_str().to_owned()),
            reply: json::stored_if(shows_contents, one.reply())?,
            error_message: one.report.as_ref().and_then(|report| report.error.as_deref()).map(str::to_owned),
            resolution: one.resolution.as_ref().map(resolution_view),
        });
    }
    Ok(messages)
}

fn resolution_view(resolution: &Resolution) -> SagaResolutionView {
    let outcome = if resolution.is_done { SagaResolution::Done } else { SagaResolution::Failed };

    SagaResolutionView {
        outcome: outcome.into_str().to_owned(),
        by: resolution.by.to_string(),
        note: resolution.note.to_string(),
    }
}

fn signal_view(signal: &Signal, shows_contents: bool) -> Result<SagaSignalView, Problem> {
    Ok(SagaSignalView {
        rejects: signal.rejection().is_some(),
        value: json::stored_if(shows_contents, signal.value())?,
        reject: signal.rejection().filter(|_| shows_contents).map(str::to_owned),
        by: signal.by.to_string(),
        received_at: signal.received_at,
    })
}

fn late_signal_view(signal: &LateSignal) -> SagaSignalView {
    SagaSignalView {
        rejects: signal.rejects,
        value: None,
        reject: None,
        by: signal.by.to_string(),
        received_at: signal.received_at,
    }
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
