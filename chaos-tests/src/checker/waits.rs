//! A saga passes a wait only with a signal that was sent, keeps each signal that it has taken and no other,
//! and hands their values on.
//!
//! A signal without a response may have been taken or not. What the saga shows at its end settles that.

use std::collections::BTreeMap;

use super::index::{Index, SagaTrace};
use crate::history::{SignalContent, SignalOutcome, Time, WaitState, WaitingSaga};

pub(super) fn check(index: &Index<'_>) -> Vec<String> {
    let mut violations = Vec::new();
    for (saga, trace) in index.waiting_sagas() {
        violations.extend(passed_without_signal(index, saga, trace));
        violations.extend(against_responses(saga, trace));
        violations.extend(wrong_values(index, saga, trace));
    }
    violations
}

fn passed_without_signal(index: &Index<'_>, saga: &WaitingSaga, trace: &SagaTrace<'_>) -> Vec<String> {
    let completed_at = trace.ended.and_then(|(at, completed)| completed.then_some(at));

    let mut violations = Vec::new();
    for (position, step) in saga.steps.iter().enumerate().filter(|(_, step)| step.waits) {
        let later = saga.steps.iter().skip(position + 1);
        let arrivals = later.filter_map(|later| index.arrived(later.action.as_deref()?));
        let Some(passed_at) = arrivals.chain(completed_at).min() else { continue };

        if !was_signalled_by(trace, &step.name, passed_at) {
            violations.push(format!("{} passed the wait of {} without a signal", saga.key, step.name));
        }
    }
    violations
}

/// Whether a value was sent for the step before this time, which the hub has not refused.
fn was_signalled_by(trace: &SagaTrace<'_>, step: &str, time: Time) -> bool {
    let is_refused = |signal| {
        trace
            .answers
            .iter()
            .any(|(answered, outcome)| *answered == signal && *outcome != SignalOutcome::Taken)
    };
    trace.signals.iter().any(|&(at, signal)| {
        at < time && signal.step == step && signal.content.value().is_some() && !is_refused(signal)
    })
}

/// Compares what the saga shows with the signals that were sent, and with the responses to them.
fn against_responses(saga: &WaitingSaga, trace: &SagaTrace<'_>) -> Vec<String> {
    let mut violations = Vec::new();

    for (signal, outcome) in &trace.answers {
        let state = trace.shown.iter().find(|state| state.step == signal.step);
        let is_shown = state.is_some_and(|state| state.signal.as_ref() == Some(&signal.content));

        let offence = match outcome {
            SignalOutcome::Taken if !is_shown => "has lost",
            SignalOutcome::Taken if state.is_some_and(|state| state.timed_out) => "has timed out despite",
            SignalOutcome::Late | SignalOutcome::Second if is_shown => "shows the refused",
            _ => continue,
        };
        violations.push(format!("{} {offence} {:?} for {}", saga.key, signal.content, signal.step));
    }

    for WaitState { step, signal, .. } in trace.shown {
        let Some(content) = signal else { continue };
        if !trace.signals.iter().any(|(_, sent)| sent.step == *step && sent.content == *content) {
            violations.push(format!("{} shows {content:?} for {step}, which nobody sent", saga.key));
        }
    }
    violations
}

/// An action has the values of the steps before it, and may have those that came early. Compensations and the
/// end message have all values, because a saga takes no signal once it compensates.
fn wrong_values(index: &Index<'_>, saga: &WaitingSaga, trace: &SagaTrace<'_>) -> Vec<String> {
    let values: BTreeMap<_, _> = trace
        .shown
        .iter()
        .filter_map(|state| {
            Some((state.step.as_str(), state.signal.as_ref().and_then(SignalContent::value)?))
        })
        .collect();
    let all: Vec<_> = values.keys().copied().collect();

    let mut required = Vec::new();
    let mut passed = Vec::new();
    for step in &saga.steps {
        required.extend(step.action.as_deref().map(|key| (key, passed.clone())));
        required.extend(step.compensation.as_deref().map(|key| (key, all.clone())));
        passed.extend(step.waits.then_some(step.name.as_str()));
    }
    required.retain(|(key, _)| index.arrived(key).is_some());
    required.extend(trace.ended.map(|_| (saga.key.as_str(), all)));

    let mut violations = Vec::new();
    for (key, steps) in required {
        let carried = index.keys.get(key).map(|trace| trace.carried.as_slice()).unwrap_or_default();
        if carried.is_empty() {
            violations.push(format!("{key} arrived without signals"));
        }

        for signals in carried {
            let missing = steps.iter().filter(|step| !signals.contains_key(**step));
            violations.extend(missing.map(|step| format!("{key} arrived without the value of {step}")));

            let wrong =
                signals.iter().filter(|(step, value)| values.get(step.as_str()) != Some(&value.as_str()));
            violations
                .extend(wrong.map(|(step, value)| format!("{key} got the wrong value {value} of {step}")));
        }
    }
    violations
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::script::Script;
    use crate::history::SignalOutcome::{Late, Second, Taken};
    use crate::history::{Event, Signal};

    fn value(text: &str) -> Signal {
        Signal { saga: "s".into(), step: "pay".into(), content: SignalContent::Value(text.into()) }
    }

    fn started() -> Script {
        Script::default().start_checkout("s", "order")
    }

    fn answered(script: Script, signal: Signal, outcome: SignalOutcome) -> Script {
        script.then(Event::SignalSent(signal.clone())).then(Event::SignalAnswered { signal, outcome })
    }

    fn paid() -> Script {
        answered(started(), value("a"), Taken)
    }

    fn carried(script: Script, key: &str, value: Option<&str>) -> Script {
        let signals = value.map(|value| ("pay".to_owned(), value.to_owned())).into_iter().collect();
        script.then(Event::Carried { key: key.into(), signals })
    }

    fn arrive_with(script: Script, key: &str, value: Option<&str>) -> Script {
        carried(script, key, value).arrive(key)
    }

    fn shown(script: Script, value: Option<&str>, timed_out: bool) -> Script {
        let signal = value.map(|value| SignalContent::Value(value.into()));
        let state = WaitState { step: "pay".into(), signal, began: true, timed_out };
        script.then(Event::WaitsShown { saga: "s".into(), waits: vec![state] })
    }

    fn shipped(script: Script) -> Script {
        shown(arrive_with(script, "s.ship", Some("a")), Some("a"), false)
    }

    #[test]
    fn a_wait_is_passed_only_after_a_value_was_sent() {
        shipped(paid()).passes(check);

        shipped(started()).fails(check, "without a signal");
        answered(shipped(started()), value("a"), Taken).fails(check, "without a signal");
        shipped(answered(started(), value("a"), Late)).fails(check, "without a signal");
        started().end_saga("s", true).fails(check, "without a signal");

        let rejection = Signal { content: SignalContent::Reject("no".into()), ..value("a") };
        shipped(answered(started(), rejection, Taken)).fails(check, "without a signal");
    }

    #[test]
    fn a_signal_that_was_taken_is_shown_and_its_wait_has_not_timed_out() {
        paid().fails(check, "has lost");
        shown(paid(), None, false).fails(check, "has lost");
        shown(paid(), Some("b"), false).fails(check, "has lost");
        shown(paid(), Some("a"), true).fails(check, "has timed out despite");
    }

    #[test]
    fn a_signal_that_was_refused_has_no_effect() {
        shipped(answered(paid(), value("b"), Second)).passes(check);
        shown(answered(started(), value("a"), Late), None, true).passes(check);

        for outcome in [Late, Second] {
            shown(answered(started(), value("b"), outcome), Some("b"), false).fails(check, "the refused");
        }
        let refused = answered(paid(), value("b"), Second);
        shipped(arrive_with(refused, "s.pay", Some("b"))).fails(check, "wrong value b");
    }

    #[test]
    fn a_saga_shows_no_signal_that_nobody_sent() {
        shown(started(), Some("a"), false).fails(check, "nobody sent");
    }

    #[test]
    fn a_signal_without_a_response_may_be_taken_or_not() {
        let sent = started().then(Event::SignalSent(value("a")));
        shipped(sent.clone()).passes(check);
        shown(sent, None, true).passes(check);
    }

    #[test]
    fn later_steps_compensations_and_the_end_message_get_the_value() {
        let paid = shown(paid(), Some("a"), false);
        arrive_with(paid.clone(), "s.pay", None).passes(check);

        for key in ["s.ship", "s.refund"] {
            arrive_with(paid.clone(), key, Some("a")).passes(check);
            arrive_with(paid.clone(), key, Some("b")).fails(check, "wrong value b");
            arrive_with(paid.clone(), key, None).fails(check, "without the value of pay");
            paid.clone().arrive(key).fails(check, "without signals");
        }

        let ended = paid.end_saga("s", true);
        carried(ended.clone(), "s", Some("a")).passes(check);
        carried(ended, "s", None).fails(check, "without the value of pay");
    }
}
