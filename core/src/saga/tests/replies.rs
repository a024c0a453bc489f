//! Which replies a saga keeps, and how it marks the others.

use super::*;

/// Delivers the current message, and reports that as the leader does. `None` is a response that was cut.
fn deliver(saga: &mut Saga, response: Option<&str>) {
    let mut record = record(message::Status::Delivered, &RetryPolicy::default(), &[http(200)]);
    record.attempts[0].response = response.map(Into::into);
    record.attempts[0].error_class = response.is_none().then(|| Attempt::REPLY_CUT.into());

    let Instruction::Report(report) = saga.instruction(Some(Observation::new(&record, false)), START, DAY)
    else {
        panic!("nothing is reported");
    };
    assert!(saga.advance(saga.current.message, report, START));
}

/// The `replies` and the `dropped_replies` of the current message.
fn passed_on(saga: &Saga) -> (Value, Value) {
    let message = saga.message(START, DAY, Formats::NEWEST).unwrap().to_message();
    let context = json!(message.saga().unwrap().to_context().unwrap());
    (context["replies"].clone(), context["dropped_replies"].clone())
}

#[test]
fn long_replies_are_kept_within_the_budget_and_short_ones_always() {
    let text = |bytes: usize| json!("x".repeat(bytes - 2));
    let mut saga = after("ccccccp", &[]);

    for bytes in [65_536, 65_536, 65_536, 65_536, 4_097, 4_096] {
        deliver(&mut saga, Some(&text(bytes).to_string()));
    }

    let long = text(65_536);
    let replies = json!({"s0": long, "s1": long, "s2": long, "s3": long, "s4": null, "s5": text(4_096)});
    assert!(passed_on(&saga) == (replies, json!(["s4"])));
}

#[test]
fn a_reply_that_was_cut_is_marked_and_an_empty_one_is_not() {
    let mut saga = announcing(&[]);

    deliver(&mut saga, None);
    assert_eq!(passed_on(&saga), (json!({"s0": null}), json!(["s0"])));

    deliver(&mut saga, Some(""));
    let end = end_content(&saga);
    assert_eq!(
        [&end["replies"], &end["dropped_replies"]],
        [&json!({"s0": null, "s1": null}), &json!(["s0"])]
    );
}

#[test]
fn the_reply_of_a_step_that_is_done_by_hand_is_marked() {
    let mut saga = after("p-", &[Failed]);

    saga.resolve(saga.current.message, resolution(true), START).unwrap();

    assert_eq!(passed_on(&saga), (json!({"s0": null}), json!(["s0"])));
}

#[test]
fn an_empty_response_to_a_repeated_action_leaves_the_first_reply_or_its_mark() {
    let mut saga = after("cccp", &[]);
    deliver(&mut saga, Some("7"));
    deliver(&mut saga, None);
    saga.mark_restored(START);
    saga.retry(saga.current.message, START).unwrap();

    deliver(&mut saga, Some(""));
    deliver(&mut saga, Some(""));

    assert_eq!(passed_on(&saga), (json!({"s0": 7, "s1": null}), json!(["s1"])));
}
