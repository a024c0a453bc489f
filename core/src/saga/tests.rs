//! The rules of a saga, one by one. The model in `tests/models` checks what they achieve together.

use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};
use uuid::Uuid;

use super::Outcome::{Delivered, Failed, NotSent, Rejected};
use super::*;
use crate::delivery::{self, AttemptResult, RetryPolicy, TargetResponse, TransportError};
use crate::formats::Formats;
use crate::id::{NodeId, SagaId};
use crate::message::Status::{Cancelled, DeadLetter, Discarded};
use crate::message::{self, Attempt, Record, Template};
use crate::time::Timestamp;

mod delivery_keys;
mod replies;
mod waits;

const START: Timestamp = Timestamp::EARLIEST_NOW;
const DAY: Duration = Duration::from_secs(86_400);
const TIMEOUT: TargetResponse = TargetResponse::Failed(TransportError::Timeout);
const NO_CONNECTION: TargetResponse = TargetResponse::Failed(TransportError::Connect);

/// One step for each letter: `c` has a compensation, `p` is the pivot, `-` is neither, and `!` is both. `w`
/// is like `c` but also waits for an hour, and `a` only waits.
pub(crate) fn definition(shape: &str) -> Definition {
    let template = |kind| Template::new("shop".parse().unwrap(), "stock".parse().unwrap(), kind, "{}");
    let step = |(index, letter)| Step {
        name: format!("s{index}").parse().unwrap(),
        target: if letter == 'a' { "shop" } else { "stock" }.parse().unwrap(),
        action: (letter != 'a').then(|| template("do")),
        compensation: matches!(letter, 'c' | '!' | 'w').then(|| template("undo")),
        wait_s: matches!(letter, 'w' | 'a').then_some(3_600),
        is_pivot: matches!(letter, 'p' | '!'),
    };
    Definition {
        owner: "shop".into(),
        idempotency_key: None,
        key: None,
        timeout_s: 300,
        steps: shape.chars().enumerate().map(step).collect(),
        on_end: None,
        traceparent: None,
    }
}

pub(crate) fn first_message() -> message::NewMessage {
    after("c", &[]).message(START, DAY, Formats::NEWEST).unwrap()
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
    let state = saga.stuck_reason().map_or_else(|| saga.status().into_str(), <&str>::from);
    if saga.ended_at().is_some() { state.to_owned() } else { format!("{state} {}", saga.current.step) }
}

fn resolution(is_done: bool) -> Resolution {
    Resolution { is_done, by: "ops".into(), note: "checked".into() }
}

const fn http(status: u16) -> TargetResponse {
    TargetResponse::Http { status, retry_after: None }
}

/// A message that has used up its retries with these responses. Each has the body `no`.
fn record(status: message::Status, policy: &RetryPolicy, responses: &[TargetResponse]) -> Record {
    let mut dead_reason = None;
    let mut attempts = Vec::new();
    for (number, response) in (1..).zip(responses) {
        let result = AttemptResult::from_response(response, policy, 0, 0, START, |_| 0);
        if let delivery::Outcome::DeadLetter(reason) = result.outcome {
            dead_reason = Some(reason.into_str().into());
        }
        attempts.push(Attempt {
            number,
            node: NodeId(1),
            instance: None,
            started_at: START,
            duration_ms: 1,
            outcome: result.attempt,
            http_status: if let TargetResponse::Http { status, .. } = response {
                Some(*status)
            } else {
                None
            },
            error_class: None,
            response: Some("no".into()),
        });
    }

    Record {
        message: after("p", &[]).message(START, DAY, Formats::NEWEST).unwrap().to_message(),
        status,
        retry_count: 0,
        processed_at: Some(START),
        error_message: None,
        dead_reason: dead_reason.filter(|_| status != Cancelled),
        deliver_at: None,
        retry_at: None,
        holder: None,
        attempts,
    }
}

fn observe(status: message::Status, policy: &RetryPolicy, responses: &[TargetResponse]) -> Observation {
    Observation::new(&record(status, policy, responses), false)
}

/// Where the saga is once its leader has reported this end of its message.
fn position_after(saga: &Saga, end: Observation) -> String {
    let Instruction::Report(report) = saga.instruction(Some(end), START, DAY) else {
        panic!("nothing is reported");
    };

    let mut saga = saga.clone();
    assert!(saga.advance(saga.current.message, report, START));
    position(&saga)
}

#[test]
fn a_pivot_is_rejected_only_if_its_participant_says_so_or_no_attempt_can_have_done_it() {
    let plain = RetryPolicy::default;
    let never_on = |status| RetryPolicy { never_on: vec![status], ..plain() };
    let retry_on = |status| RetryPolicy { retry_on: vec![status], ..plain() };

    for (policy, responses, expected) in [
        (plain(), vec![TIMEOUT, http(500), http(422)], "compensating 0"),
        (plain(), vec![NO_CONNECTION, http(429), http(400)], "compensating 0"),
        (never_on(402), vec![http(402)], "compensating 0"),
        (retry_on(422), vec![http(422), http(422), NO_CONNECTION], "compensating 0"),
        (never_on(504), vec![http(504)], "pivot_unknown 1"),
        (never_on(408), vec![http(408)], "pivot_unknown 1"),
        (never_on(303), vec![http(303)], "pivot_unknown 1"),
        (never_on(409), vec![TIMEOUT, http(409)], "pivot_unknown 1"),
        (plain(), vec![TIMEOUT, http(400)], "pivot_unknown 1"),
        (plain(), vec![http(502), http(413)], "pivot_unknown 1"),
        (plain(), vec![http(404)], "pivot_unknown 1"),
        (retry_on(422), vec![TIMEOUT, http(422)], "pivot_unknown 1"),
    ] {
        let end = observe(Discarded, &policy, &responses);
        assert_eq!(position_after(&after("cp", &[Delivered]), end), expected, "{responses:?}");
    }
}

#[test]
fn an_attempt_whose_node_died_leaves_a_later_400_uncertain() {
    let record = record(Discarded, &RetryPolicy::default(), &[http(400)]);
    assert_eq!(Observation::new(&record, true).report.outcome, Failed);
}

#[test]
fn a_422_that_was_retried_keeps_its_reply_unless_that_was_cut() {
    let policy = RetryPolicy { retry_on: vec![422], ..RetryPolicy::default() };
    let mut record = record(Discarded, &policy, &[http(422)]);
    assert_eq!(Observation::new(&record, false).report.reply.as_deref(), Some(r#""no""#));

    record.attempts[0].response = Some("1".repeat(Attempt::MAX_RESPONSE_BYTES).into());
    assert_eq!(Observation::new(&record, false).report.reply, None);
}

#[test]
fn a_pivot_that_is_cancelled_before_it_was_sent_makes_the_saga_compensate() {
    for (status, response, expected) in [
        (Cancelled, NO_CONNECTION, "compensating 0"),
        (Cancelled, TIMEOUT, "pivot_unknown 1"),
        (DeadLetter, NO_CONNECTION, "pivot_unknown 1"),
    ] {
        let end = observe(status, &RetryPolicy::default(), &[response]);
        assert_eq!(position_after(&after("cp", &[Delivered]), end), expected, "{status}");
    }
}

#[test]
fn after_a_retry_or_a_restore_only_a_422_proves_that_the_pivot_has_not_happened() {
    let mut restored = after("cp", &[]);
    restored.mark_restored(START);

    for (mut saga, stuck) in
        [(after("cp", &[Delivered, Failed]), "pivot_unknown 1"), (restored, "restored 0")]
    {
        saga.retry(saga.current.message, START).unwrap();
        for (status, response, expected) in [
            (Cancelled, NO_CONNECTION, stuck),
            (Discarded, http(400), stuck),
            (Discarded, http(422), "compensating 0"),
        ] {
            let end = observe(status, &RetryPolicy::default(), &[response]);
            assert_eq!(position_after(&saga, end), expected);
        }
    }
}

#[test]
fn a_saga_needs_the_services_of_later_actions_and_of_compensations_that_can_still_come() {
    let needed = |mut saga: Saga| {
        for step in &mut Arc::make_mut(&mut saga.definition).steps {
            step.target = step.name.as_str().parse().unwrap();
        }
        (0..5).filter(|index| saga.needs(&format!("s{index}").parse().unwrap())).collect::<Vec<_>>()
    };
    let mut restored = after("c-cp-", &[Delivered; 2]);
    restored.mark_restored(START);

    assert_eq!(needed(after("c-cp-", &[Delivered; 3])), [0, 2, 3, 4]);
    assert_eq!(needed(after("c-cp-", &[Delivered; 4])), [4]);
    assert_eq!(needed(after("c-cp-", &[Delivered, Rejected])), [0]);
    assert_eq!(needed(restored), [0, 1, 2, 3, 4]);
    assert!(needed(after("c-cp-", &[Delivered; 5])).is_empty());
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
        ("cp", &[Delivered, NotSent], "compensating 0"),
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
        assert_eq!(saga.message(START, DAY, Formats::NEWEST).unwrap().expires_at.is_some(), shape != "p-");
        report(&mut saga, Delivered, START.plus(DAY));
        assert_eq!((position(&saga).as_str(), saga.cause), (expected, cause));
    }
    assert_eq!(
        after("c", &[Failed]).message(START, DAY, Formats::NEWEST).unwrap().expires_at,
        None,
        "a compensation"
    );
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
fn a_restore_can_hide_a_compensation_until_the_pivot_is_done() {
    for (shape, outcomes, expected) in [
        ("cp-", &[][..], true),
        ("cp-", &[Delivered], true),
        ("cp-", &[Delivered, Delivered], false),
        ("cp-", &[Rejected], false),
        ("-p", &[], false),
    ] {
        let mut saga = after(shape, outcomes);
        assert!(!saga.may_have_undone_steps());
        saga.mark_restored(START);
        assert_eq!(saga.may_have_undone_steps(), expected, "{shape} after {outcomes:?}");
    }
}

#[test]
fn a_message_counts_as_not_sent_only_while_the_store_would_still_have_an_earlier_copy() {
    let saga = after("c", &[]);
    let cancelled = Some(observe(Cancelled, &RetryPolicy::default(), &[]));
    for (now, retention, outcome) in
        [(START, DAY, NotSent), (START.plus(DAY), DAY, Failed), (START, Duration::from_secs(1), Failed)]
    {
        let report = Report { error: Some("cancelled".into()), ..outcome.into() };
        assert_eq!(saga.instruction(cancelled.clone(), now, retention), Instruction::Report(report));
    }
}

#[test]
fn a_message_carries_the_replies_of_the_actions_that_are_done() {
    let mut saga = after("ccc", &[Delivered]);
    for (outcome, reply) in [(Delivered, r#"{"n":1e400}"#), (Rejected, r#""no""#)] {
        saga.advance(saga.current.message, Report { reply: Some(reply.into()), ..outcome.into() }, START);
    }
    let message = saga.message(START, DAY, Formats::NEWEST).unwrap().to_message();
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
    let extras = saga.message(START, DAY, Formats::NEWEST).unwrap().extras.unwrap();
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

#[test]
fn the_only_action_after_the_last_compensation_or_wait_is_the_pivot() {
    for (shape, declined, expected) in [
        ("c-", &[][..], "cp"),
        ("-c-", &[0], "-cp"),
        ("c-a-", &[], "c-ap"),
        ("w-", &[], "wp"),
        ("c-", &[1], "c-"),
        ("c--", &[1, 2], "c--"),
        ("c-p-", &[], "c-p-"),
        ("c-c", &[], "c-c"),
        ("c-a", &[], "c-a"),
        ("a--", &[], "a--"),
        ("-", &[], "-"),
    ] {
        let mut inferred = definition(shape);
        inferred.infer_pivot(|index| declined.contains(&index)).unwrap();
        assert_eq!(inferred, definition(expected), "{shape}, declined {declined:?}");
        assert!(inferred.check().is_empty(), "{shape}");
    }
}

#[test]
fn no_pivot_is_guessed_among_several_actions() {
    for (declined, pointer) in
        [(None, "/steps/1/pivot"), (Some(1), "/steps/2/pivot"), (Some(2), "/steps/1/pivot")]
    {
        let error = definition("c--").infer_pivot(|index| declined == Some(index)).unwrap_err();
        assert_eq!(error.pointer, pointer);
    }
}

#[test]
fn a_pivot_that_no_release_could_read_is_stuck_and_not_rejected() {
    let policy = RetryPolicy { retry_on: vec![422], ..RetryPolicy::default() };
    let mut record = record(DeadLetter, &policy, &[http(422)]);
    record.attempts[0].error_class = Some(delivery::Unreadable::Type.error_class().into());

    let end = Observation::new(&record, false);

    assert_eq!(position_after(&after("cp", &[Delivered]), end), "pivot_unknown 1");
}

/// A saga with an end message. The reply to each message is its number.
fn announcing(outcomes: &[Outcome]) -> Saga {
    let on_end = Template::new("shop".parse().unwrap(), "shop".parse().unwrap(), "ended", "7");
    let mut saga = after("cp", &[]);
    Arc::make_mut(&mut saga.definition).on_end = Some(on_end);

    for (number, outcome) in (1..).zip(outcomes) {
        let report = Report { reply: Some(format!("{number}").into()), ..(*outcome).into() };
        assert!(saga.advance(saga.current.message, report, START));
    }
    saga
}

fn end_content(saga: &Saga) -> Value {
    serde_json::from_str(&saga.end_message(START, DAY, Formats::NEWEST).unwrap().content).unwrap()
}

#[test]
fn the_end_message_of_a_completed_saga_has_all_replies() {
    let saga = announcing(&[Delivered, Delivered]);

    let expected = json!({
        "saga_id": saga.id, "status": "completed", "cause": null, "failed_step": null, "rejection": null,
        "replies": {"s0": 1, "s1": 2}, "context": 7,
    });
    assert_eq!(end_content(&saga), expected);
}

#[test]
fn the_end_message_of_a_compensated_saga_names_the_step_and_its_rejection() {
    let saga = announcing(&[Delivered, Rejected, Delivered]);

    let expected = json!({
        "saga_id": saga.id, "status": "compensated", "cause": "rejected", "failed_step": "s1", "rejection": 2,
        "replies": {"s0": 1}, "context": 7,
    });
    assert_eq!(end_content(&saga), expected);
}

#[test]
fn a_stuck_saga_has_no_end_message_yet_and_still_needs_its_sender() {
    let saga = announcing(&[Delivered, Failed]);

    assert_eq!(saga.end_message_id(), None);
    assert!(saga.needs(&"shop".parse().unwrap()));
}
