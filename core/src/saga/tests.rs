//! The rules of a saga, one by one. The model in `tests/models` checks what they achieve together.

use std::sync::Arc;
use std::time::Duration;

use uuid::Uuid;

use super::Outcome::{Delivered, Failed, NotSent, Rejected};
use super::*;
use crate::id::SagaId;
use crate::message::{self, Template};
use crate::time::Timestamp;

const START: Timestamp = Timestamp::EARLIEST_NOW;
const DAY: Duration = Duration::from_secs(86_400);

/// One step for each letter: `c` has a compensation, `p` is the pivot, `-` is neither, and `!` is both.
pub(crate) fn definition(shape: &str) -> Definition {
    let template = |kind| Template::new("shop".parse().unwrap(), "stock".parse().unwrap(), kind, "{}");
    let step = |(index, letter)| Step {
        name: format!("s{index}").parse().unwrap(),
        action: template("do"),
        compensation: matches!(letter, 'c' | '!').then(|| template("undo")),
        is_pivot: matches!(letter, 'p' | '!'),
    };
    Definition {
        owner: "shop".into(),
        key: None,
        timeout_s: 300,
        steps: shape.chars().enumerate().map(step).collect(),
        traceparent: None,
    }
}

fn after(shape: &str, outcomes: &[Outcome]) -> Saga {
    let mut saga = Saga::start(SagaId(Uuid::from_u128(1)), Arc::new(definition(shape)), START);
    for outcome in outcomes {
        report(&mut saga, *outcome, START);
    }
    saga
}

fn report(saga: &mut Saga, outcome: Outcome, now: Timestamp) {
    assert!(saga.advance(saga.current.message, outcome.into(), now));
}

fn position(saga: &Saga) -> String {
    let state = saga.stuck_reason().map_or_else(|| saga.status().as_str(), StuckReason::as_str);
    if saga.ended_at().is_some() { state.to_owned() } else { format!("{state} {}", saga.current.step) }
}

fn resolution(is_done: bool) -> Resolution {
    Resolution { is_done, by: "ops".into(), note: "checked".into() }
}

#[test]
fn each_end_of_a_message_leads_to_its_next_move() {
    for (shape, outcomes, expected) in [
        ("cp-", &[Delivered, Delivered, Delivered][..], "completed"),
        ("ccp", &[Delivered, NotSent], "compensating 0"),
        ("ccp", &[Delivered, Failed], "compensating 1"),
        ("ccp", &[Delivered, Rejected], "compensating 1"),
        ("c-c", &[Delivered, Delivered, Failed, Delivered], "compensating 0"),
        ("cp", &[NotSent], "compensated"),
        ("p-", &[Rejected], "compensated"),
        ("cp", &[Delivered, Rejected, Delivered], "compensated"),
        ("cp", &[Delivered, Failed], "pivot_unknown 1"),
        ("cp", &[Delivered, Failed, Rejected], "compensating 0"),
        ("p-", &[Delivered, Rejected], "action_failed 1"),
        ("p-", &[Delivered, Rejected, Delivered], "completed"),
        ("cp", &[Failed, Rejected], "compensation_failed 0"),
    ] {
        assert_eq!(position(&after(shape, outcomes)), expected, "{shape} after {outcomes:?}");
    }
}

#[test]
fn a_late_or_repeated_report_changes_nothing() {
    let mut saga = after("cp", &[Delivered, Failed]);
    let before = saga.clone();
    assert!(!saga.advance(saga.history[0].message, Delivered.into(), START));
    assert!(!saga.advance(saga.current.message, Failed.into(), START.plus(DAY)));
    assert_eq!(saga, before);
}

#[test]
fn the_timeout_applies_only_before_the_pivot_and_not_to_a_last_step_that_is_done() {
    for (shape, expected, cause) in
        [("cp", "compensating 0", Some(Cause::Timeout)), ("c", "completed", None), ("p-", "running 1", None)]
    {
        let mut saga = after(shape, &[]);
        assert_eq!(saga.message(START, DAY).unwrap().expires_at.is_some(), shape != "p-");
        report(&mut saga, Delivered, START.plus(DAY));
        assert_eq!((position(&saga).as_str(), saga.cause), (expected, cause));
    }
    assert_eq!(after("c", &[Failed]).message(START, DAY).unwrap().expires_at, None, "a compensation");
}

#[test]
fn an_abort_waits_for_the_current_action_and_is_refused_from_the_pivot_on() {
    let mut saga = after("cp", &[]);
    saga.abort(START).unwrap();
    assert_eq!(position(&saga), "running 0");
    report(&mut saga, Delivered, START);
    saga.abort(START).unwrap();
    assert_eq!((position(&saga).as_str(), saga.cause), ("compensating 0", Some(Cause::Aborted)));
    assert_eq!(after("cp", &[Delivered]).abort(START), Err(Refused::PastPivot));
    assert_eq!(after("c", &[Delivered]).abort(START), Err(Refused::PastPivot));
}

#[test]
fn only_a_stuck_move_can_be_resolved_and_only_the_pivot_as_failed() {
    let mut saga = after("cp", &[Delivered, Failed]);
    let pivot = saga.current.message;
    saga.resolve(pivot, resolution(false), START).unwrap();
    assert_eq!(saga.retry(pivot, START), Err(Refused::NotStuck { status: Status::Compensating }));
    report(&mut saga, Failed, START);
    assert_eq!(saga.resolve(pivot, resolution(true), START), Err(Refused::OtherMove));
    assert_eq!(saga.resolve(saga.current.message, resolution(false), START), Err(Refused::NotPivot));
    saga.resolve(saga.current.message, resolution(true), START).unwrap();
    assert_eq!(position(&saga), "compensated");
}

#[test]
fn each_retry_has_a_new_message_and_the_history_stays_bounded() {
    let mut saga = after("p", &[]);
    let mut messages = std::collections::BTreeSet::new();
    for _ in 0..200 {
        assert!(messages.insert(saga.current.message));
        report(&mut saga, Failed, START);
        saga.retry(saga.current.message, START).unwrap();
    }
    assert_eq!(saga.history.len(), 100);
}

#[test]
fn a_restored_saga_repeats_all_actions_or_compensates_all_steps() {
    let mut restored = after("cccp", &[Delivered]);
    restored.mark_restored(START);
    assert!(!restored.advance(restored.current.message, Delivered.into(), START));

    for (outcome, expected) in
        [(Delivered, "running 1"), (Rejected, "compensating 2"), (Failed, "restored 0")]
    {
        let mut saga = restored.clone();
        saga.retry(saga.current.message, START).unwrap();
        report(&mut saga, outcome, START.plus(DAY));
        assert_eq!(position(&saga), expected);
    }
    restored.abort(START).unwrap();
    assert_eq!(position(&restored), "compensating 2");
}

#[test]
fn a_message_counts_as_not_sent_only_while_the_store_would_still_have_an_earlier_copy() {
    let saga = after("c", &[]);
    let cancelled = Some(Observation { status: message::Status::Cancelled, report: NotSent.into() });
    for (now, retention, outcome) in
        [(START, DAY, NotSent), (START.plus(DAY), DAY, Failed), (START, Duration::from_secs(1), Failed)]
    {
        assert_eq!(saga.instruction(cancelled.clone(), now, retention), Instruction::Report(outcome.into()));
    }
}

#[test]
fn a_message_carries_the_replies_of_the_actions_that_are_done() {
    let mut saga = after("ccc", &[Delivered]);
    for (outcome, reply) in [(Delivered, r#"{"n":1e400}"#), (Rejected, r#""no""#)] {
        saga.advance(saga.current.message, Report { reply: Some(reply.into()), ..outcome.into() }, START);
    }
    let message = saga.message(START, DAY).unwrap().to_message();
    assert_eq!(&*message.message_type, "undo");
    assert_eq!(message.saga().unwrap().replies, r#"{"s0":null,"s1":{"n":1e400}}"#);
    assert_eq!(*message.metadata.unwrap(), format!(r#"{{"correlation_id":"saga:{}"}}"#, saga.id));
}

#[test]
fn the_rejection_of_a_step_that_is_done_by_hand_is_not_passed_on_as_its_reply() {
    let mut saga = after("p--", &[Delivered]);
    let rejection = Report { reply: Some(r#""no""#.into()), ..Rejected.into() };
    assert!(saga.advance(saga.current.message, rejection, START));
    saga.resolve(saga.current.message, resolution(true), START).unwrap();
    let extras = saga.message(START, DAY).unwrap().extras.unwrap();
    assert_eq!(extras.saga.as_ref().unwrap().replies, r#"{"s0":null,"s1":null}"#);
}

#[test]
fn a_definition_that_cannot_work_is_refused_with_its_field() {
    let mut twins = definition("cc");
    twins.steps[1].name = twins.steps[0].name.clone();
    for (definition, pointer) in [
        (definition(""), "/steps"),
        (definition(&"c".repeat(21)), "/steps"),
        (definition("pc"), "/steps/1/compensation"),
        (definition("!"), "/steps/0/compensation"),
        (definition("pp"), "/steps/1/pivot"),
        (twins, "/steps/1/name"),
    ] {
        assert_eq!(definition.check().iter().map(|error| &error.pointer).collect::<Vec<_>>(), [pointer]);
    }
}
