//! Pages over a small API of their own, without a node.

pub(crate) mod fixtures;
mod sagas;

use std::collections::BTreeSet;

use axum::body::Body;
use axum::http::header::{COOKIE, LOCATION};
use axum::http::{HeaderMap, Request, StatusCode};
use axum::response::Response;
use axum::routing::{get, post};
use axum::{Json, Router};
use futures::FutureExt;
use http_body_util::BodyExt;
use serde_json::{Value, json};
use tower::ServiceExt;

use self::fixtures::{AT, ID, attempt, group, message};
use crate::{Settings, pages};

/// An API whose caller may do everything. It also responds to `path` with `body`.
fn api(path: &str, body: Value) -> Router {
    let session = json!({
        "subject": "ada", "needs_token": false, "scopes": ["messages:admin", "breakers:admin", "cluster:admin"],
    });
    let read = |body: Value| get(move || async move { Json(body) });
    Router::new().route("/api/v1/session", read(session)).route(path, read(body))
}

fn respond(api: Router, request: Request<Body>) -> Response {
    let settings = Settings { version: "1".to_owned(), session_cookie: "session", sso: None };
    pages(api, settings).oneshot(request).now_or_never().unwrap().unwrap()
}

fn text(response: Response) -> String {
    let body = response.into_body().collect().now_or_never().unwrap().unwrap();
    String::from_utf8(body.to_bytes().to_vec()).unwrap()
}

fn page(api: Router, path: &str) -> String {
    text(respond(api, Request::get(path).body(Body::empty()).unwrap()))
}

/// Posts a form with these fields.
fn submit(api: Router, fields: &str) -> Response {
    let request = Request::post("/ui/act").header(COOKIE, "message-hub-form=k");
    respond(api, request.body(Body::from(format!("form=k&{fields}"))).unwrap())
}

/// Sends a form that calls `POST /messages`. The API answers with `status`. If it accepts the message, the id
/// is the key that it gets.
fn submit_form(status: StatusCode, key: &str) -> Response {
    let send = move |headers: HeaderMap| async move {
        let accepted = json!({"id": headers["idempotency-key"].to_str().unwrap(), "status": "pending", "created_at": AT});
        (status, Json(if status.is_success() { accepted } else { fixtures::problem(json!({})) }))
    };
    let api = api("/api/v1/other", Value::Null).route("/api/v1/messages", post(send));
    submit(api, &format!("key={key}&path=/api/v1/messages&body={{}}&then=/ui/messages/{{id}}"))
}

#[test]
fn every_correction_replaces_its_dead_letter() {
    let mut refused = message("dead_letter", "replay");
    refused["attempts"] = json!([attempt(json!({"outcome": "rejected", "http_status": 422}))]);

    let text = page(api(&format!("/api/v1/messages/{ID}"), refused), &format!("/ui/messages/{ID}"));

    for expected in [format!(r#"messages?replaces={ID}">"#), format!("--replaces {ID}")] {
        assert!(text.contains(&expected), "{expected}: {text}");
    }
}

#[test]
fn a_form_that_is_sent_twice_has_the_same_key() {
    let done = submit_form(StatusCode::ACCEPTED, ID);
    assert_eq!(done.headers()[LOCATION], format!("/ui/messages/{ID}?"));
    let unknown = text(submit_form(StatusCode::GATEWAY_TIMEOUT, "once"));
    assert!(unknown.contains(r#"name="key" value="once""#) && unknown.contains(">Try again<"), "{unknown}");
    assert!(!text(submit_form(StatusCode::UNPROCESSABLE_ENTITY, "once")).contains(">Try again<"));
}

#[test]
fn who_signs_in_after_sending_a_form_sees_a_page() {
    let back = respond(Router::new(), Request::get("/ui/act").body(Body::empty()).unwrap());
    assert_eq!((back.status(), &back.headers()[LOCATION]), (StatusCode::SEE_OTHER, &"/ui".parse().unwrap()));
}

#[test]
fn each_form_has_a_key_of_its_own() {
    let mut refused = message("dead_letter", "replay");
    refused["content"] = json!({"order": "A-1"});
    refused["attempts"] = json!([attempt(json!({"outcome": "rejected", "http_status": 422}))]);
    let text = page(api(&format!("/api/v1/messages/{ID}"), refused), &format!("/ui/messages/{ID}"));
    let keys: Vec<&str> = text.split(r#"name="key" value=""#).skip(1).map(|rest| &rest[..32]).collect();
    assert!(text.contains(">Correct and send<") && keys.len() > 2, "{text}");
    assert_eq!(keys.iter().collect::<BTreeSet<_>>().len(), keys.len(), "{keys:?}");
}

#[test]
fn a_page_that_does_not_exist_has_the_menu_and_a_way_out() {
    let text = page(api("/api/v1/other", Value::Null), "/ui/nowhere");
    assert!(text.contains("There is no such page") && text.contains("<nav"), "{text}");
    assert!(text.contains("messages\">Messages</a>") && !text.contains("nowhere\""), "{text}");
    let stranger = Router::new().route("/api/v1/session", get(|| async { StatusCode::UNAUTHORIZED }));
    assert!(!page(stranger, "/ui/nowhere").contains("<nav"));
}

/// An API whose caller has a token of these scopes. It refuses every other call.
fn api_with_scopes(service: Option<&str>, scopes: &[&str]) -> Router {
    let session = json!({"subject": "ada", "service": service, "needs_token": true, "scopes": scopes});
    let problem =
        fixtures::problem(json!({"title": "Scope missing", "detail": "the token needs another scope"}));
    let refusal = move || async move { (StatusCode::FORBIDDEN, Json(problem)) };
    Router::new().route("/api/v1/session", get(move || async move { Json(session) })).fallback(refusal)
}

/// The names in the menu.
fn menu(text: &str) -> String {
    let (_, rest) = text.split_once("<nav").unwrap();
    let (links, _) = rest.split_once("</nav>").unwrap();
    let names: Vec<&str> =
        links.split("</a>").filter_map(|link| link.rsplit_once('>')).map(|(_, name)| name).collect();
    names.join(", ")
}

#[test]
fn the_menu_lists_what_the_token_opens() {
    let all = "Overview, Messages, Dead letters, Services, Topics, Schedules, Circuit breakers, Transactions, Sagas, Access, Cluster, Audit log, API";
    assert_eq!(menu(&page(api("/api/v1/other", Value::Null), "/ui/nowhere")), all);
    let of = |service, scopes: &[&str]| {
        // This page cannot be opened, and keeps the menu.
        let text = page(api_with_scopes(service, scopes), "/ui/transactions/1");
        assert!(text.contains("Scope missing"), "{text}");
        menu(&text)
    };
    assert_eq!(
        of(Some("ada"), &["messages:send", "messages:read"]),
        "Messages, Dead letters, Schedules, API"
    );
    assert_eq!(of(None, &["messages:read"]), "API", "the token has no messages of its own");
    assert_eq!(of(None, &["messages:track"]), "Messages, Dead letters, Schedules, API");
    assert_eq!(
        of(None, &["services:read"]),
        "Overview, Services, Topics, Circuit breakers, Access, Cluster, API"
    );
}

#[test]
fn the_first_page_is_one_that_the_token_opens() {
    let first = |api: Router| respond(api, Request::get("/ui").body(Body::empty()).unwrap());
    for (scope, next) in [("messages:read", "/ui/messages"), ("breakers:admin", "/ui/breakers")] {
        let found = first(api_with_scopes(Some("ada"), &["messages:receive", scope]));
        assert_eq!(found.status(), StatusCode::SEE_OTHER);
        assert_eq!(found.headers()[LOCATION], next);
    }
    // The token opens no page at all, so the overview says what it lacks.
    assert_eq!(first(api_with_scopes(Some("ada"), &["messages:receive"])).status(), StatusCode::FORBIDDEN);
    let overview = fixtures::overview(&[]);
    assert_eq!(first(api("/api/v1/overview", overview)).status(), StatusCode::OK);
}

#[test]
fn the_overview_links_only_what_the_token_opens() {
    let finding =
        |kind: &str| json!({"kind": kind, "severity": "warning", "explanation": kind, "messages": 0});
    let findings = [finding("transactions_stuck"), finding("node_away")];
    let mut overview = fixtures::overview(&findings);
    overview["messages"] =
        json!({"open": 3, "in_flight": 0, "dead_letters": 0, "accepted_total": 3, "delivered_total": 0});
    let api = api_with_scopes(None, &["services:read"])
        .route("/api/v1/overview", get(move || async move { Json(overview) }));
    let text = page(api, "/ui");
    let (content, _) = text.split_once("<main").unwrap().1.split_once("</main>").unwrap();
    let links: Vec<&str> =
        content.split("href=\"").skip(1).filter_map(|rest| rest.split('"').next()).collect();
    assert_eq!(links, ["/ui/cluster", "/ui/services"]);
    assert!(
        content.contains("Transactions_stuck") && content.contains("<b>3</b> in the backlog"),
        "{content}"
    );
}

#[test]
fn transactions_of_a_restored_cluster_cannot_be_resumed_before_it() {
    let shown = |cluster: Value| {
        let list = json!({"items": [], "pause": {"by": "restore", "since": AT}});
        let api = api("/api/v1/transactions", list)
            .route("/api/v1/cluster", get(move || async move { Json(fixtures::cluster(cluster)) }));
        let text = page(api, "/ui/transactions");
        ["Resume transactions", "resumed the cluster"].map(|label| text.contains(&format!(">{label}<")))
    };
    assert_eq!(shown(json!({"standstill": {"backup_at": "2026-11-23T08:55:00Z"}})), [false, true]);
    assert_eq!(shown(json!({})), [true, false]);
}

#[test]
fn paused_transactions_say_who_paused_them() {
    let list = json!({"items": [], "pause": {"by": "bob", "since": "2026-11-23T08:55:00Z"}});
    let api = api("/api/v1/transactions", list)
        .route("/api/v1/cluster", get(|| async { Json(fixtures::cluster(json!({}))) }));
    let text = page(api, "/ui/transactions");
    assert!(text.contains("All transactions are paused, by bob, since "), "{text}");
}

#[test]
fn after_a_recovery_the_participants_of_transactions_start_first() {
    for by in ["recovery", "restore"] {
        let list = json!({"items": [], "pause": {"by": by, "since": "2026-11-23T08:55:00Z"}});
        let api = api("/api/v1/transactions", list)
            .route("/api/v1/cluster", get(|| async { Json(fixtures::cluster(json!({}))) }));
        let text = page(api, "/ui/transactions");
        let expected =
            format!("Transactions are paused after a {by}. Start their participants, then resume.");
        assert!(text.contains(&expected), "{text}");
    }
}

#[test]
fn letters_that_a_service_refused_for_good_are_sent_again_only_after_a_warning() {
    let groups = json!({"items": [group("rejected", None), group("exhausted", None)], "complete": true});
    for path in ["/ui/dead-letters", "/ui/services/orders"] {
        let api = api("/api/v1/dead-letters/groups", groups.clone())
            .route("/api/v1/dead-letters", get(|| async { Json(json!({"items": []})) }));
        let text = page(api, path);
        assert_eq!(text.matches(">Replay all…<").count(), 1, "{text}");
        assert_eq!(text.matches("orders refused this content for good").count(), 1, "{text}");
    }
}

#[test]
fn a_list_keeps_its_time() {
    let list = json!({"items": [message("pending", "turn")], "next_cursor": "c"});
    let text = page(api("/api/v1/messages", list), "/ui/messages?since=1h");
    assert!(text.contains("?since=1h&#38;cursor=c\"") && text.contains("messages.csv?since=1h\""), "{text}");
}

#[test]
fn a_service_that_may_not_be_seen_is_not_called_unregistered() {
    let path = "/api/v1/services/orders";
    let unseen = api("/api/v1/other", Value::Null).route(path, get(|| async { StatusCode::FORBIDDEN }));
    let text = page(unseen, "/ui/services/orders");
    assert!(text.contains("services:read") && !text.contains("registered"), "{text}");
    assert!(page(api("/api/v1/other", Value::Null), "/ui/services/orders").contains("not registered"));
}

#[test]
fn a_service_that_the_hub_has_paused_can_be_tested() {
    let service = fixtures::service(json!({
        "paused": true, "pause": {"reason": "gone", "by": "a", "since": AT}, "instances": [fixtures::instance("a")],
    }));
    let mut refused = message("retrying", "service_resume");
    refused["attempts"] = json!([attempt(json!({"outcome": "rejected", "http_status": 410}))]);
    let list = json!({"items": [refused.clone()]});
    let api = api("/api/v1/services/orders", service)
        .route("/api/v1/messages", get(move || async move { Json(list) }))
        .route(&format!("/api/v1/messages/{ID}"), get(move || async move { Json(refused) }));
    let text = page(api, "/ui/services/orders");
    assert!(text.contains("its instance a has answered 410"), "{text}");
    assert!(text.contains(">Send a test message<") && text.contains(">Change the address…<"), "{text}");
}

#[test]
fn a_service_shows_why_its_circuit_breaker_changed() {
    let event = |minute: u32, from: &str, to: &str, why: &str| {
        let at = format!("2026-11-23T08:{minute}:00Z");
        json!({"at": at, "from": from, "to": to, "why": why, "epoch": 1, "by": "cluster"})
    };
    let mut opened = event(10, "closed", "open", "votes");
    opened["unhealthy"] = json!(2);
    let mut held = event(50, "closed", "closed", "mode_set");
    held.as_object_mut().unwrap().extend([
        ("mode".to_owned(), json!("forced_open")),
        ("actor".to_owned(), json!("bob")),
        ("reason".to_owned(), json!("a new release")),
    ]);
    let mut events = vec![held, event(49, "half_open", "closed", "probes_succeeded")];
    for minute in (11..49).rev().step_by(2) {
        events.push(event(minute, "half_open", "open", "probe_failed"));
        events.push(event(minute - 1, "open", "half_open", "probe_granted"));
    }
    events.push(opened);
    let api_with_events = api("/api/v1/circuit-breakers/orders/events", json!({"items": events}));
    let text = page(api_with_events, "/ui/services/orders");
    let (_, list) = text.split_once("<h2>Circuit breaker</h2>").unwrap();
    let (list, _) = list.split_once("</ol>").unwrap();
    let expected = ["Set to stay open", "works again", "and it failed", "as 2 nodes reported"];
    let entries: Vec<&str> = list.split("<li").skip(1).collect();
    assert_eq!(entries.len(), expected.len(), "{list}");
    assert!(entries.iter().zip(expected).all(|(entry, expected)| entry.contains(expected)), "{list}");
    assert!(entries[0].contains("bob: a new release") && entries[3].contains("08:10:00 UTC"), "{list}");
    assert!(!page(api("/api/v1/other", Value::Null), "/ui/services/orders").contains("Circuit breaker</h2>"));
}

#[test]
fn a_message_offers_what_the_hub_allows() {
    let of = |message: Value, mode: &str| {
        let breaker = fixtures::breaker(json!({"mode": mode, "actor": "bob"}));
        let api = api(&format!("/api/v1/messages/{ID}"), message)
            .route("/api/v1/circuit-breakers/orders", get(move || async move { Json(breaker) }));
        let text = page(api, &format!("/ui/messages/{ID}"));
        ["Cancel…", "Discard…", "Try now", "Let it decide again"]
            .map(|label| text.contains(&format!(">{label}<")))
    };
    assert_eq!(of(message("held", "sender"), "auto"), [false, true, false, false]);
    assert_eq!(of(message("pending", "circuit_breaker"), "auto"), [true, false, true, false]);
    assert_eq!(of(message("pending", "circuit_breaker"), "forced_open"), [true, false, false, true]);
}

#[test]
fn an_administrator_decides_about_a_message_whose_transaction_may_be_lost() {
    let offered = |action: &str, scope: &str| {
        let mut held = message("held", "transaction");
        held["waiting_for"]["action"] = json!(action);
        let api = api_with_scopes(Some("shop"), &[scope])
            .route(&format!("/api/v1/messages/{ID}"), get(move || async move { Json(held) }));
        let text = page(api, &format!("/ui/messages/{ID}"));
        assert!(text.contains("It waits."), "{text}");
        ["Confirm", "Discard…"].map(|label| text.contains(&format!(">{label}<")))
    };
    let lost = &format!("message-hub messages confirm {ID}");
    assert_eq!(offered(lost, "messages:admin"), [true, true]);
    assert_eq!(offered(lost, "messages:send"), [false, false]);
    assert_eq!(offered("message-hub transactions show 2", "messages:admin"), [false, false]);
}

#[test]
fn the_checks_of_every_node_are_shown() {
    let check = |status: &str, detail: &str| json!({"status": status, "detail": detail});
    let nodes = [
        json!({"id": 1, "live": true, "troubles": {"disk": check("degraded", "1 GiB free")}}),
        json!({"id": 2, "live": true, "troubles": {"disk": check("failing", "2 MiB free")}}),
        json!({"id": 3, "live": true, "troubles": {}}),
        json!({"id": 4, "live": false, "troubles": {"clock": check("degraded", "an hour ahead")}}),
    ];
    let cluster = fixtures::cluster(json!({"nodes": nodes.map(fixtures::node)}));
    let text = page(api("/api/v1/cluster", cluster), "/ui/cluster");
    let checks: Vec<&str> = text.split("<h2>Node ").skip(1).collect();
    let expected = ["1 GiB free", "2 MiB free", "All its checks pass.", "It is down"];
    assert_eq!(checks.len(), expected.len(), "{text}");
    for (part, expected) in checks.iter().zip(expected) {
        assert!(part.contains(expected), "{expected}: {part}");
    }
    assert!(!text.contains("an hour ahead"), "{text}");
}

#[test]
fn a_lost_node_is_removed_only_while_a_majority_answers() {
    let advice = |live: [bool; 3]| {
        let nodes = [1, 2, 3].map(|id| fixtures::node(json!({"id": id, "live": live[id - 1]})));
        let mut cluster = fixtures::cluster(json!({"nodes": nodes}));
        cluster["groups"]["control"]["voters"] = json!([1, 2, 3]);
        let text = page(api("/api/v1/cluster", cluster), "/ui/cluster");
        ["cluster remove 3", "cluster recover"].map(|command| text.contains(command))
    };
    assert_eq!(advice([true, true, false]), [true, false]);
    assert_eq!(advice([true, false, false]), [false, true]);
}

#[test]
fn a_response_that_cannot_be_read_is_an_error_and_no_empty_list() {
    let api = api("/api/v1/other", Value::Null).route("/api/v1/messages", get(|| async { r#"{"items": ["# }));
    for path in ["/ui/messages", "/ui/messages.csv"] {
        assert_eq!(
            respond(api.clone(), Request::get(path).body(Body::empty()).unwrap()).status(),
            StatusCode::BAD_GATEWAY
        );
    }
}

#[test]
fn an_invalid_service_name_gets_no_command() {
    let text = page(api("/api/v1/other", Value::Null), "/ui/services/shop%3Becho%20MARK%3B");
    assert!(text.contains("No service can have this name") && !text.contains("MARK"), "{text}");
}

#[test]
fn equal_attempts_share_a_line_and_a_timeout_leads_to_pull() {
    let mut slow = message("retrying", "retry");
    let timeout = |number: u32| {
        let mut one = attempt(json!({"outcome": "no_answer", "error_class": "timeout"}));
        one["number"] = number.into();
        one
    };
    slow["attempts"] = json!([
        attempt(json!({"outcome": "failed", "http_status": 500})),
        timeout(2),
        timeout(3),
        timeout(4)
    ]);
    let text = page(api(&format!("/api/v1/messages/{ID}"), slow), &format!("/ui/messages/{ID}"));
    for expected in ["Attempt 1:", "Attempts 2 to 4:", "at most 300 s", "Hub-Defer"] {
        assert!(text.contains(expected), "{expected}: {text}");
    }
}

#[test]
fn a_group_that_was_not_counted_to_its_end_says_so() {
    let mut group = group("exhausted", Some("out of stock"));
    group["count"] = json!(10_000);
    let api = api("/api/v1/dead-letters/groups", json!({"items": [group], "complete": false}));
    let text = page(api, "/ui/services/orders");
    for expected in ["at least 10,000", "and all older ones", "out of stock"] {
        assert!(text.contains(expected), "{expected}: {text}");
    }
}

#[test]
fn the_buttons_and_the_link_of_a_group_name_its_type_and_the_reason_of_the_target() {
    let groups = json!({"items": [group("rejected", Some("no handler"))], "complete": true});

    let text = page(api("/api/v1/dead-letters/groups", groups), "/ui/services/orders").replace("&#39;", "'");

    let command = "dead-letters discard --service orders --type order.created --dead-reason rejected --exact-error \
                   'target answered' --target-reason 'no handler' --before ";
    for expected in [command, "target_reason=no%20handler", "3 messages of the type order.created"] {
        assert!(text.contains(expected), "{expected}: {text}");
    }
}

/// The page of `orders`, whose statistics have this field.
fn service_page_with(field: &str, value: Value, service: Option<Value>) -> String {
    let own = fixtures::service_stats(json!({field: value}));
    let stats = fixtures::stats(json!({"services": [own], "flows": [fixtures::flow("orders", "orders")]}));

    let mut api = api("/api/v1/stats", stats);
    if let Some(service) = service {
        api = api.route("/api/v1/services/orders", get(move || async move { Json(service) }));
    }
    page(api, "/ui/services/orders")
}

#[test]
fn a_service_says_since_when_nobody_has_polled_and_has_its_buttons_first() {
    let service = fixtures::service(json!({"delivery": {"mode": "pull"}}));

    let text = service_page_with("unpolled_since", json!("2026-11-23T08:55:00Z"), Some(service));

    let (top, rest) = text.split_once(r#"id="numbers""#).unwrap();
    for expected in ["Nobody has polled", "08:55:00 UTC", ">Pause deliveries…<"] {
        assert!(top.contains(expected), "{expected}: {top}");
    }
    assert!(rest.contains(">1 message<"), "{rest}");
}

#[test]
fn a_deleted_topic_is_created_again_and_not_registered() {
    let text = service_page_with("deleted_topic", json!(true), None);
    assert!(text.contains("topics create orders") && !text.contains("services register"), "{text}");
}

#[test]
fn a_topic_shows_how_far_a_backfill_has_got() {
    let backfill = json!({
        "job": 7, "since": "2026-11-23T08:55:00Z", "status": "running", "matched": 2_000, "done": 1_200, "skipped": 5,
        "failed": 0, "holds_new_copies": true,
    });
    let subscription = json!({"service": "mail", "message_types": [], "metadata": {}, "backfill": backfill});
    let topics = json!({"items": [{"name": "news", "paused": false, "created_at": AT, "subscriptions": [subscription]}]});

    let text = page(api("/api/v1/topics", topics), "/ui/topics");

    for expected in [r#"max="2000" value="1205""#, "1,200 of 2,000, 5 skipped", "with an ordering key wait"] {
        assert!(text.contains(expected), "{expected}: {text}");
    }
}

#[test]
fn a_search_that_has_found_nothing_goes_on_until_it_is_stopped() {
    let nothing = json!({"items": [], "searched_to": "2026-11-23T08:55:00Z", "next_cursor": "c"});
    for list in ["messages", "sagas"] {
        let show = |query: &str| {
            page(api(&format!("/api/v1/{list}"), nothing.clone()), &format!("/ui/{list}{query}"))
        };

        let going_on = show("");
        assert!(going_on.contains("http-equiv=\"refresh\"") && going_on.contains("08:55:00"), "{going_on}");

        let stopped = show("?stop=1");
        assert!(!stopped.contains("http-equiv") && stopped.contains("Keep searching"), "{stopped}");
    }
}

#[test]
fn a_response_without_a_field_of_its_view_is_an_error_and_no_empty_cell() {
    let mut item = message("pending", "turn");
    item.as_object_mut().unwrap().remove("message_type");

    let text = page(api("/api/v1/messages", json!({"items": [item]})), "/ui/messages");

    assert!(text.contains("The answer cannot be read") && text.contains("message_type"), "{text}");
}

#[test]
fn metadata_stays_as_it_was_written() {
    let metadata = r#"{"z":12345678901234567890123,"a":1.10}"#;
    let service = fixtures::service(json!({"metadata": "X", "owners": {"metadata": "operator"}}));
    let body = service.to_string().replace(r#""X""#, metadata);
    let api =
        api("/api/v1/other", Value::Null).route("/api/v1/services/orders", get(move || async move { body }));

    let text = page(api, "/ui/services/orders");

    assert!(text.contains(&metadata.replace('"', "&#34;")), "{text}");
}

#[test]
fn a_filter_that_a_page_does_not_have_is_refused_and_not_ignored() {
    for (address, cause) in [
        ("/ui/dead-letters?target_service=orders", "no parameter &#34;target_service&#34;"),
        ("/ui/dead-letters?service=orders&service=mail", "service more than once"),
        ("/ui/dead-letters.csv?status=held", "no parameter &#34;status&#34;"),
        ("/ui/dead-letters/preview?action=discard&correlation_id=7", "no parameter &#34;correlation_id&#34;"),
        ("/ui/messages?since=2h", "must be 1h, 1d or 7d"),
        ("/ui/sagas?since=1h", "no parameter &#34;since&#34;"),
    ] {
        let text = page(api("/api/v1/other", Value::Null), address);
        assert!(text.contains("This filter cannot be used") && text.contains(cause), "{address}: {text}");
    }
}

#[test]
fn groups_are_left_out_where_the_filter_is_narrower_than_they_are() {
    let groups = json!({"items": [group("exhausted", None)], "complete": true});
    for (query, has_groups) in [
        ("service=orders&utm_source=mail", true),
        ("tenant=acme", false),
        ("died_after=2026-11-23T08:55", false),
    ] {
        let api = api("/api/v1/dead-letters/groups", groups.clone())
            .route("/api/v1/dead-letters", get(|| async { Json(json!({"items": []})) }));
        let text = page(api, &format!("/ui/dead-letters?{query}"));
        assert!(
            text.contains("<h1>Dead letters") && text.contains("By cause") == has_groups,
            "{query}: {text}"
        );
    }
}

#[test]
fn the_job_of_a_preview_has_the_filter_of_the_page_and_ends_where_the_count_did() {
    let dry_run = |Json(body): Json<Value>| async move {
        let filter = json!({"service": "orders", "sender": "shop", "tenant": "acme", "died_after": "2026-11-23T08:55:00Z"});
        assert_eq!(body, json!({"action": "discard", "filter": filter, "dry_run": true}));
        Json(fixtures::job_preview(json!({"matched": 200})))
    };
    let api = api("/api/v1/other", Value::Null).route("/api/v1/dead-letters/jobs", post(dry_run));

    let query = "action=discard&service=orders&sender_service=shop&tenant=acme&died_after=2026-11-23T08:55";
    let text = page(api, &format!("/ui/dead-letters/preview?{query}"));

    assert!(text.contains(">Discard 200 dead letters<"), "{text}");
    let options = "--service orders --sender shop --tenant acme --after 2026-11-23T08:55:00Z --before 2026-11-23T09:00:00.000Z";
    assert!(text.contains(options), "{text}");
}

#[test]
fn the_preview_of_a_replay_counts_what_would_be_out_of_order_and_offers_both_choices() {
    let preview = fixtures::job_preview(json!({"matched": 5, "out_of_order": 2}));
    let api = api("/api/v1/other", Value::Null)
        .route("/api/v1/dead-letters/jobs", post(|| async { Json(preview) }));

    let text = page(api, "/ui/dead-letters/preview?action=replay").replace("&#34;", "'");

    assert!(text.contains("2 of them would arrive after") && !text.contains(">Replay 5 dead"), "{text}");
    for choice in ["send", "skip"] {
        for expected in [format!("'out_of_order':'{choice}'"), format!("--out-of-order {choice}")] {
            assert!(text.contains(&expected), "{expected}: {text}");
        }
    }
}

#[test]
fn a_replay_that_would_be_out_of_order_asks_for_a_choice() {
    let refuse = || async {
        (StatusCode::CONFLICT, Json(fixtures::problem(json!({"code": "HUB-1216", "message_id": ID}))))
    };
    let api = api("/api/v1/other", Value::Null).fallback(refuse);

    let job = text(submit(api.clone(), "path=/api/v1/dead-letters/jobs&id=1&text:action=replay"));
    for expected in [r#"name="id" value="1""#, r#"name="text:out_of_order" value="skip""#, r#"name="path""#] {
        assert!(job.contains(expected), "{expected}: {job}");
    }

    let single = text(submit(api, "path=/api/v1/dead-letters/1/replay"));
    assert!(single.contains("replay?out_of_order=send"), "{single}");
    assert_eq!(single.matches(r#"name="path""#).count(), 1, "{single}");
}

#[test]
fn the_valid_token_of_a_proxy_counts_when_the_session_has_ended() {
    let session = |headers: HeaderMap| async move {
        let is_valid = headers["authorization"] == "Bearer valid";
        (if is_valid { StatusCode::OK } else { StatusCode::UNAUTHORIZED }, Json(fixtures::session(json!({}))))
    };
    let request =
        Request::get("/ui/session").header(COOKIE, "session=ended").header("authorization", "Bearer valid");

    let response =
        respond(Router::new().route("/api/v1/session", get(session)), request.body(Body::empty()).unwrap());

    assert_eq!(response.status(), StatusCode::OK);
}

#[test]
fn a_form_after_the_end_of_its_session_leads_back_to_its_page_which_says_that_nothing_was_done() {
    let ended = Router::new().route("/api/v1/session", get(|| async { StatusCode::UNAUTHORIZED }));
    let request = Request::post("/ui/act")
        .header(COOKIE, "message-hub-form=k; session=ended")
        .header("referer", "http://hub/ui/dead-letters?service=orders&done=began");

    let response = respond(ended, request.body(Body::from("form=k")).unwrap());

    let then = "%2Fui%2Fdead-letters%3Fservice%3Dorders%26done%3Dsigned_out";
    assert_eq!(response.headers()[LOCATION], format!("/ui/sign-in?then={then}&ended=1"));
}

#[test]
fn a_service_whose_key_a_dead_letter_blocks_has_a_banner() {
    let key = json!({
        "ordering_key": "order-7", "cause": "dead_letter", "head": ID, "since": AT, "waiting": 1, "action": "replay",
    });
    let keys = json!({"items": [key], "more": false});
    let api = api("/api/v1/services/orders/blocked-keys", keys)
        .route("/api/v1/services/orders/backlog", get(|| async { Json(fixtures::backlog(2)) }));

    let text = page(api, "/ui/services/orders");

    assert!(text.contains("A dead letter blocks the ordering key <code>order-7</code>"), "{text}");
}

#[test]
fn a_scope_for_the_own_service_gives_no_button_for_the_message_of_another_sender() {
    for (service, has_button) in [("shop", true), ("orders", false)] {
        let api = api_with_scopes(Some(service), &["messages:read", "messages:send"])
            .route(&format!("/api/v1/messages/{ID}"), get(|| async { Json(message("pending", "turn")) }));
        assert_eq!(page(api, &format!("/ui/messages/{ID}")).contains(">Cancel…<"), has_button, "{service}");
    }
}
