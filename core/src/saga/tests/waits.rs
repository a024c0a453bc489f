//! Waits, signals, and an abort at the pivot.

use super::*;
use crate::digest::hash_parts;
use crate::formats::Formats;
use crate::message::Fingerprint;

const HOUR: Duration = Duration::from_secs(3_600);

fn signal(step: usize, content: SignalContent) -> Signal {
    let fingerprint = Fingerprint(hash_parts(&[format!("{content:?}")]));
    Signal { step, content, fingerprint, by: "ada".into(), received_at: START }
}

fn value(step: usize, text: &str) -> Signal {
    signal(step, SignalContent::Value(text.into()))
}

fn rejection(step: usize) -> Signal {
    signal(step, SignalContent::Rejection("card \"declined\"".into()))
}

/// The content of the end message, after all compensations.
fn end_content(mut saga: Saga) -> Value {
    while saga.status() == Status::Compensating {
        report(&mut saga, Delivered, START);
    }

    let on_end = Template::new("shop".parse().unwrap(), "shop".parse().unwrap(), "ended", "7");
    Arc::make_mut(&mut saga.definition).on_end = Some(on_end);
    serde_json::from_str(&saga.end_message(START, DAY, Formats::NEWEST).unwrap().content).unwrap()
}

#[test]
fn a_step_that_waits_needs_both_its_action_and_its_signal_in_any_order() {
    let mut late = after("wp", &[Delivered]);
    assert_eq!((position(&late), late.waits_until()), ("running 0".to_owned(), Some(START.plus(HOUR))));
    assert_eq!(late.instruction(None, START, DAY), Instruction::Stop);
    late.signal(value(0, "1.0"), START).unwrap();

    let mut early = after("wp", &[]);
    early.signal(value(0, "1.0"), START).unwrap();
    assert_eq!((position(&early), early.waits_until()), ("running 0".to_owned(), None));
    report(&mut early, Delivered, START);

    for saga in [late, early] {
        let message = saga.message(START, DAY, Formats::NEWEST).unwrap().to_message();
        assert_eq!(position(&saga), "running 1");
        assert_eq!(message.saga().unwrap().signals.as_deref(), Some(r#"{"s0":1.0}"#));
    }
}

#[test]
fn a_step_without_an_action_waits_as_soon_as_it_is_reached_and_has_no_reply() {
    let mut saga = after("aac", &[]);
    assert!(saga.is_waiting() && saga.message(START, DAY, Formats::NEWEST).is_none());

    saga.signal(value(1, "2"), START).unwrap();
    saga.signal(value(0, "1"), START).unwrap();

    let message = saga.message(START, DAY, Formats::NEWEST).unwrap().to_message();
    let extras = message.saga().unwrap();
    assert_eq!((&*extras.replies, extras.signals.as_deref()), ("{}", Some(r#"{"s0":1,"s1":2}"#)));
}

#[test]
fn the_first_signal_wins_and_only_the_same_one_may_come_again() {
    let mut saga = after("w", &[Delivered]);
    saga.signal(value(0, "1"), START).unwrap();
    let completed = saga.clone();

    assert_eq!(saga.signal(value(0, "1"), START.plus(HOUR)), Ok(()));
    for other in [value(0, "2"), rejection(0)] {
        assert_eq!(saga.signal(other, START), Err(Refused::OtherSignal { status: Status::Completed }));
    }
    assert_eq!(saga, completed);
}

#[test]
fn a_rejection_a_timeout_and_an_abort_each_compensate_the_waiting_step_too() {
    let ended_by = |end: fn(&mut Saga) -> Result<(), Refused>| {
        let mut saga = after("cwp", &[Delivered, Delivered]);
        end(&mut saga).unwrap();
        assert_eq!(position(&saga), "compensating 1");
        assert!(saga.message(START, DAY, Formats::NEWEST).unwrap().to_message().saga().unwrap().waits);

        let end = end_content(saga);
        json!([end["cause"], end["failed_step"], end["rejection"], end["signals"]])
    };

    assert_eq!(
        ended_by(|saga| saga.signal(rejection(1), START)),
        json!(["rejected", "s1", "card \"declined\"", {}])
    );
    assert_eq!(ended_by(|saga| saga.time_out(1, START)), json!(["timeout", "s1", null, {}]));
    assert_eq!(ended_by(|saga| saga.abort(START)), json!(["aborted", "s1", null, {}]));
}

#[test]
fn an_early_rejection_acts_as_an_abort_even_if_the_last_action_succeeds() {
    for (shape, step, expected) in [("cwp", 1, "compensating 0"), ("w", 0, "compensating 0")] {
        let mut saga = after(shape, &[]);
        saga.signal(rejection(step), START).unwrap();
        assert_eq!(saga.interruption(START), Some(Cause::Rejected));

        report(&mut saga, Delivered, START);
        assert_eq!(position(&saga), expected);
        assert_eq!(end_content(saga)["failed_step"], format!("s{step}"));
    }
}

#[test]
fn a_signal_is_late_from_the_moment_of_an_abort() {
    let mut saga = after("wp", &[]);
    saga.abort(START).unwrap();

    assert_eq!(saga.signal(value(0, "1"), START), Err(Refused::LateSignal { status: Status::Running }));
    assert!(saga.signals.is_empty());
}

#[test]
fn a_value_after_a_rejection_is_a_late_signal() {
    let mut saga = after("a", &[]);
    saga.signal(rejection(0), START).unwrap();

    assert_eq!(saga.signal(value(0, "1"), START), Err(Refused::LateSignal { status: Status::Compensated }));
}

#[test]
fn the_deadline_of_a_saga_moves_by_the_time_that_it_has_waited() {
    let mut saga = after("wcp", &[Delivered]);
    assert_eq!(saga.expires_at(), None);

    saga.signal(value(0, "1"), START.plus(HOUR)).unwrap();

    assert_eq!(
        (position(&saga), saga.expires_at()),
        ("running 1".to_owned(), Some(START.plus(HOUR).plus(Duration::from_secs(300))))
    );
}

#[test]
fn an_action_that_ends_after_the_timeout_of_its_saga_begins_no_wait() {
    let mut saga = after("wp", &[]);

    report(&mut saga, Delivered, START.plus(HOUR));

    assert_eq!((position(&saga), saga.cause), ("compensating 0".to_owned(), Some(Cause::Timeout)));
}

#[test]
fn a_restored_saga_takes_signals_and_its_retry_keeps_them_and_waits_anew() {
    let mut saga = after("awp", &[]);
    saga.mark_restored(START);
    assert_eq!((saga.waits_until(), saga.has_open_wait()), (None, true));
    assert_eq!(saga.time_out(0, START), Err(Refused::NotWaiting));

    saga.signal(value(0, "1"), START).unwrap();
    assert_eq!(position(&saga), "restored 0");

    let later = START.plus(DAY);
    saga.retry(saga.current.message, later).unwrap();
    report(&mut saga, Delivered, later);
    assert_eq!((position(&saga), saga.waits_until()), ("running 1".to_owned(), Some(later.plus(HOUR))));
}

#[test]
fn a_wait_that_times_out_after_a_restore_needs_an_operator_again() {
    let mut saga = after("ap", &[]);
    saga.mark_restored(START);
    saga.retry(saga.current.message, START).unwrap();

    saga.time_out(0, START.plus(HOUR)).unwrap();

    assert_eq!((position(&saga), saga.cause, saga.has_open_wait()), ("restored 0".to_owned(), None, false));
}

#[test]
fn a_wait_is_refused_at_the_pivot_and_beyond_90_days() {
    let pointers = |step: usize, wait_s| {
        let mut definition = definition("cp-");
        definition.steps[step].wait_s = Some(wait_s);
        definition.check().into_iter().map(|error| error.pointer).collect::<Vec<_>>()
    };

    assert!(pointers(0, MAX_WAIT_S).is_empty());
    assert_eq!(pointers(0, MAX_WAIT_S + 1), ["/steps/0/wait/timeout_seconds"]);
    assert_eq!([pointers(1, 1), pointers(2, 1)], [["/steps/1/wait"], ["/steps/2/wait"]]);
}

#[test]
fn an_abort_at_the_pivot_has_no_cause_until_the_message_is_withdrawn() {
    let mut saga = after("cp-", &[Delivered]);
    assert_eq!(saga.abort_under(Formats::V0_5, START), Err(Refused::PastPivot));
    saga.abort_under(Formats::V0_6, START).unwrap();
    assert_eq!(saga.cause, None);

    let mut delivered = saga.clone();
    report(&mut delivered, Delivered, START);
    assert_eq!((position(&delivered), delivered.is_rolling_back()), ("running 2".to_owned(), false));

    report(&mut saga, NotSent, START);
    assert_eq!((position(&saga), saga.cause), ("compensating 0".to_owned(), Some(Cause::Aborted)));
}

#[test]
fn a_pivot_is_withdrawn_only_while_the_store_can_prove_that_it_was_never_tried() {
    let mut saga = after("cp", &[Delivered]);
    saga.abort_under(Formats::V0_6, START).unwrap();
    let seen = |status, responses: &[TargetResponse]| observe(status, &RetryPolicy::default(), responses);
    let untried = || seen(message::Status::Pending, &[]);

    assert_eq!(saga.instruction(Some(untried()), START, DAY), Instruction::Withdraw);
    for (observation, now) in [
        (seen(message::Status::Delivering, &[]), START),
        (seen(message::Status::Retrying, &[TIMEOUT]), START),
        (untried().after_database_restart(), START),
        (untried(), START.plus(DAY)),
    ] {
        assert_eq!(saga.instruction(Some(observation), now, DAY), Instruction::RefuseAbort);
    }
}

#[test]
fn an_erasure_removes_the_key_and_what_the_signals_say() {
    let mut saga = after("aa", &[]);
    Arc::make_mut(&mut saga.definition).key = Some("secret".into());
    saga.signal(value(0, r#""secret""#), START).unwrap();
    saga.signal(signal(1, SignalContent::Rejection("secret".into())), START).unwrap();

    saga.erase(START);

    assert!(!format!("{saga:?}").contains("secret"), "{saga:?}");
    assert_eq!(saga.signal(value(0, r#""secret""#), START), Ok(()), "a repeat is still recognised");
}

#[test]
fn a_requested_abort_stops_a_restored_saga_until_an_operator_aborts_or_resolves_it() {
    let mut saga = after("wp", &[Delivered]);
    saga.mark_restored(START);
    saga.retry(saga.current.message, START).unwrap();
    report(&mut saga, Delivered, START);

    saga.request_abort(START).unwrap();
    saga.signal(value(0, "1"), START).unwrap();

    assert_eq!((position(&saga), saga.has_open_wait()), ("restored 0".to_owned(), false));
    assert_eq!(saga.retry(saga.current.message, START), Err(Refused::AbortPending));

    let mut resolved = saga.clone();
    resolved.resolve(saga.current.message, resolution(true), START).unwrap();
    assert_eq!((position(&resolved), resolved.is_rolling_back()), ("running 1".to_owned(), false));

    saga.abort(START).unwrap();
    assert_eq!((position(&saga), saga.is_abort_pending), ("compensating 0".to_owned(), false));
}
