//! The pages of sagas, and the ways that lead to them.

use super::fixtures::{saga_item, saga_step};
use super::*;

const NASTY: &str = "<script>alert(1)</script>";

fn at(second: u32) -> String {
    format!("2026-11-23T08:00:{second:02}Z")
}

fn sent(number: u32, phase: &str, second: u32) -> Value {
    json!({
        "id": ID, "number": number, "phase": phase, "message_type": "t",
        "created_at": at(second), "outcome": "delivered",
    })
}

/// A saga of `shop` that has sent no message. It waits at `approve`, and `pay` will wait, too.
fn waiting_saga() -> Value {
    let until = "2026-11-26T08:00:00Z";
    json!({
        "id": ID, "status": "running", "owner": "checkout", "sender_service": "shop", "key": "order-7",
        "step": "approve", "abortable": true, "created_at": at(0),
        "waiting_for": {"reason": "signal", "explanation": "the step waits for its signal", "until": until},
        "steps": [
            {
                "name": "approve", "target_service": "shop", "status": "waiting", "pivot": false, "messages": [],
                "wait": {"timeout_seconds": 259_200, "began_at": at(0), "until": until},
            },
            {
                "name": "pay", "target_service": "payments", "action_type": "charge", "status": "pending",
                "pivot": false, "messages": [], "wait": {"timeout_seconds": 60},
            },
        ],
    })
}

fn restored_saga() -> Value {
    let mut saga = waiting_saga();
    saga["status"] = json!("stuck");
    saga["stuck_reason"] = json!("restored");
    saga["steps"][0]["status"] = json!("stuck");
    saga["steps"][0]["wait"]["until"].take();
    saga
}

fn operator() -> Value {
    json!({"subject": "ada", "scopes": ["cluster:admin"]})
}

fn manager(service: &str) -> Value {
    json!({"subject": "ada", "scopes": [], "manages": [service]})
}

fn api_for(session: Value, responses: &[(&str, Value)]) -> Router {
    let read = |body: Value| get(move || async move { Json(body) });
    let api = Router::new().route("/api/v1/session", read(fixtures::session(session)));
    responses.iter().fold(api, |api, (path, body)| api.route(&format!("/api/v1{path}"), read(body.clone())))
}

fn saga_page(session: Value, saga: Value) -> String {
    let text = page(api_for(session, &[(&format!("/sagas/{ID}"), saga)]), &format!("/ui/sagas/{ID}"));
    assert!(text.contains("What happened"), "{text}");
    text
}

/// The ids of the dialogs on the page.
fn offered(session: Value, saga: Value) -> String {
    let text = saga_page(session, saga);
    let ids = text.split("<div popover id=\"").skip(1).filter_map(|rest| rest.split('"').next());
    ids.collect::<Vec<_>>().join(" ")
}

#[test]
fn a_saga_without_a_message_shows_what_it_waits_for_and_until_when() {
    let text = saga_page(operator(), waiting_saga());

    for expected in ["Waiting at the step approve", "2026-11-26 08:00:00 UTC", ">order-7<", "<dd>shop</dd>"] {
        assert!(text.contains(expected), "{expected}: {text}");
    }
    assert!(!text.contains("See the attempts"), "{text}");
}

#[test]
fn a_saga_offers_each_person_what_the_api_allows() {
    let all = "signal-approve reject-approve abort signal-pay reject-pay";
    let token =
        |subject, service| json!({"subject": subject, "service": service, "scopes": ["transactions"]});

    for (session, expected) in [
        (operator(), all),
        (manager("shop"), all),
        (token("checkout", "checkout"), all),
        (token("backoffice", "shop"), all),
        (manager("payments"), "signal-pay reject-pay"),
        (manager("shipping"), ""),
    ] {
        assert_eq!(offered(session.clone(), waiting_saga()), expected, "{session}");
    }
}

#[test]
fn only_an_operator_aborts_a_restored_saga() {
    let signals = "signal-approve reject-approve signal-pay reject-pay";

    assert_eq!(offered(manager("shop"), restored_saga()), signals);
    assert_eq!(offered(operator(), restored_saga()), format!("retry resolve-done abort {signals}"));
}

#[test]
fn a_retry_asks_for_the_confirmation_that_the_api_needs() {
    use hub_types::command::{sagas_retry, sagas_retry_confirmed};

    for (action, is_asked) in [(sagas_retry_confirmed(ID), true), (sagas_retry(ID), false)] {
        let mut saga = restored_saga();
        saga["waiting_for"]["action"] = json!(action);

        let text = saga_page(operator(), saga);

        assert_eq!(text.contains(r#"name="json:nothing_undone" value="true" required"#), is_asked, "{text}");
    }
}

#[test]
fn an_abort_at_the_pivot_warns_that_it_may_be_too_late() {
    let mut saga = waiting_saga();
    saga["step"] = json!("ship");
    saga["steps"] = json!([saga_step(
        json!({"name": "ship", "pivot": true, "status": "running", "messages": [sent(1, "action", 0)]})
    )]);

    let text = saga_page(operator(), saga);

    assert!(text.contains("unless its pivot has had an attempt"), "{text}");
}

#[test]
fn an_abort_that_is_only_stored_is_not_called_done() {
    let api = api_for(operator(), &[(&format!("/sagas/{ID}"), waiting_saga())]);

    let text = page(api, &format!("/ui/sagas/{ID}?done=aborted"));

    assert!(text.contains("The abort is stored."), "{text}");
}

#[test]
fn the_timeline_has_messages_waits_and_signals_in_order_and_as_text() {
    let wait = |second| json!({"timeout_seconds": 60, "began_at": at(second)});
    let steps = [
        json!({
            "name": "pay", "wait": wait(1),
            "messages": [sent(1, "action", 0), sent(2, "compensation", 2)],
            "signal": {"rejects": false, "value": {"note": NASTY}, "by": "bank", "received_at": at(2)},
        }),
        json!({
            "name": "approve", "wait": wait(2),
            "signal": {"rejects": true, "reject": NASTY, "by": "ada", "received_at": at(2)},
        }),
        json!({
            "name": "pack", "wait": {"timeout_seconds": 60},
            "late_signal": {"rejects": false, "by": "stock", "received_at": at(4)},
        }),
    ];
    let saga = fixtures::saga(json!({
        "status": "compensated", "cause": "rejected", "key": NASTY, "ended_at": at(3), "steps": steps.map(saga_step),
    }));

    let text = saga_page(operator(), saga);

    let (_, timeline) = text.split_once("What happened").unwrap();
    let entries: Vec<&str> = timeline.split("<li").skip(1).collect();
    let expected = [
        "Action of pay",
        "Wait for the signal of pay",
        "{&#34;note&#34;:&#34;&#60;script&#62;",
        "Wait for the signal of approve",
        "Reason: <q><bdi>&#60;script&#62;",
        "Compensation of pay",
        "Compensated",
        "for pack from stock",
    ];
    assert_eq!(entries.len(), expected.len(), "{timeline}");
    assert!(entries.iter().zip(expected).all(|(entry, expected)| entry.contains(expected)), "{timeline}");
    assert!(!text.contains(NASTY) && !text.contains("<div popover"), "{text}");
}

#[test]
fn the_list_passes_on_its_filters_and_shows_the_key_and_the_end_of_the_wait() {
    let item = saga_item(json!({"key": "order-7", "waiting_until": at(30)}));
    let api = api_for(manager("shop"), &[("/sagas", json!({"items": [item]}))]);

    let text = page(api, "/ui/sagas?key=order-7&waiting=true");

    for expected in ["?key=order-7&#38;waiting=true", "--key order-7 --waiting", ">order-7<", "08:00:30 UTC"]
    {
        assert!(text.contains(expected), "{expected}: {text}");
    }
    assert!(menu(&text).contains("Sagas"), "{text}");
}

#[test]
fn the_list_of_waiting_sagas_offers_an_operator_to_retry_those_that_were_restored() {
    let restored = saga_item(json!({"status": "stuck", "stuck_reason": "restored"}));
    let running = saga_item(json!({}));

    for (session, item, is_offered) in
        [(operator(), &restored, true), (operator(), &running, false), (manager("shop"), &restored, false)]
    {
        let text = page(api_for(session, &[("/sagas", json!({"items": [item]}))]), "/ui/sagas?waiting=true");
        assert!(text.contains(ID), "{text}");
        assert_eq!(text.contains("sagas retry --waiting"), is_offered, "{text}");
    }
}

/// An API in which `order-7` is the key of this many sagas, and the correlation id of these entries.
fn api_with_key(sagas: usize, entries: Value) -> Router {
    let saga = saga_item(json!({"key": "order-7"}));
    let timeline = json!({"items": entries, "more_messages": false, "more_transactions": false});
    api_for(operator(), &[("/sagas", json!({"items": vec![saga; sagas]})), ("/timeline", timeline)])
}

#[test]
fn the_search_finds_sagas_by_key_and_hides_no_correlation_id() {
    let timeline = "/ui/timeline?correlation_id=order7";

    for (sagas, entries, expected) in [
        (1, json!([]), &*format!("/ui/sagas/{ID}")),
        (2, json!([]), "/ui/sagas?key=order7"),
        (1, json!([{"at": AT, "kind": "message", "message": message("pending", "turn")}]), timeline),
        (0, json!([]), timeline),
    ] {
        let request = Request::get("/ui/find?q=order7").body(Body::empty()).unwrap();
        assert_eq!(respond(api_with_key(sagas, entries), request).headers()[LOCATION], expected);
    }
}

#[test]
fn the_timeline_shows_a_saga_with_the_key_once() {
    let entry = json!({"at": at(0), "kind": "saga", "saga": saga_item(json!({"key": "order-7"}))});

    for entries in [json!([]), json!([entry])] {
        let text = page(api_with_key(1, entries), "/ui/timeline?correlation_id=order-7");
        assert_eq!(text.matches(">Saga order-7<").count(), 1, "{text}");
        assert!(!text.contains("Nothing that you may see"), "{text}");
    }
}

#[test]
fn a_saga_that_is_held_up_is_linked_or_else_its_service() {
    let finding = json!({
        "kind": "sagas_held_up", "severity": "warning", "explanation": "a handler still runs",
        "service": "payments", "messages": 1, "action": hub_types::command::sagas_get(ID),
    });
    let overview = [("/overview", fixtures::overview(&[finding]))];

    for (session, link) in [
        (manager("payments"), format!("/ui/sagas/{ID}")),
        (json!({"scopes": ["services:read"]}), "/ui/services/payments".to_owned()),
    ] {
        let text = page(api_for(session, &overview), "/ui");
        assert!(text.contains(&format!("{link}\">A handler")) && !text.contains("in the backlog"), "{text}");
    }
}
