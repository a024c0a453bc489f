//! The registry.

use std::sync::atomic::Ordering;

use hub_core::access::Scope;
use hub_core::control::{Command, HealthChange};
use hub_core::error::code;
use hub_core::id::NodeId;
use hub_core::message::{Attempt, AttemptOutcome, Status};
use hub_core::port::{CheckReport, CheckResult, ProposeError, ReadError};
use hub_core::registry::Health;
use hub_core::time::Timestamp;
use serde_json::{Value, json};

use crate::fakes::NOW_MS;
use crate::harness::{Call, Harness, token};

const REGISTER: &str = "/api/v1/services/register";
const SERVICES: &str = "/api/v1/services";

pub(crate) async fn register(harness: &Harness, body: Value) -> crate::harness::TestResponse {
    harness.call(Call::post(REGISTER).admin().json(&body)).await
}

#[tokio::test]
async fn the_short_form_is_enough() {
    let harness = Harness::new();
    let body = json!({"name": "stock", "url": "http://Stock.test:9000/base/"});
    let response = register(&harness, body.clone()).await.expect(201);
    assert_eq!(response.header("location"), Some("/api/v1/services/stock"));
    assert_eq!(response.header("etag"), Some("\"1\""));
    assert_eq!(response.header("hub-revision"), Some("1"));
    let first = response.json();
    assert!(first["secret"].as_str().unwrap().starts_with("whsec_"));
    assert_eq!(first["service"]["instances"][0]["url"], "http://stock.test:9000/base");
    assert_eq!(first["service"]["delivery"]["path"], "/messages");
    let again = register(&harness, body).await.expect(200).json();
    assert_eq!(again.get("secret"), None, "shown once only");
    assert_eq!(again["revision"], 1, "nothing changed");
    assert_eq!(again["service"]["instances"].as_array().unwrap().len(), 1);
}

#[tokio::test]
async fn the_long_form_is_kept() {
    let harness = Harness::new();
    let body = json!({
        "name": "stock", "version": "2",
        "instances": [{"id": "a", "url": "http://a.test", "weight": 7}, {"url": "https://[2001:db8::1]:8443"}],
        "delivery": {"mode": "push", "path": "/in", "timeout_ms": 500, "max_concurrency": 3, "headers": {"X-Team": "a"}, "max_age_s": 60, "rate_per_second": 9},
        "breaker": {"failure_threshold": 3, "slow_ms": 70, "failure_rate": 0.25},
        "retry": {"base_ms": 10, "cap_ms": 20, "max_retries": 0, "retry_on": [404]},
        "health_check": {"path": "/up", "interval_s": 1, "healthy": 1, "unhealthy": 2},
        "message_types": ["a.b"], "metadata": {"z": 1, "a": 2}, "tags": ["blue"],
    });
    register(&harness, body).await.expect(201);
    let shown = harness.call(Call::get("/api/v1/services/stock").admin()).await.expect(200);
    assert_eq!(shown.header("etag"), Some("\"1\""));
    assert_eq!(shown.header("hub-known-leader"), Some("2"));
    let shown = shown.json();
    assert_eq!(shown["delivery"]["headers"], json!({"x-team": "a"}));
    assert_eq!(
        shown["retry"],
        json!({"base_ms": 10, "cap_ms": 20, "max_retries": 0, "retry_on": [404], "never_on": []})
    );
    assert_eq!(shown["delivery"]["rate_per_second"], 9);
    assert_eq!(
        (&shown["breaker"]["failure_threshold"], &shown["breaker"]["failure_rate"]),
        (&json!(3), &json!(0.25))
    );
    assert_eq!(shown["breaker"]["reset_timeout_s"], 60, "left to the defaults");
    assert_eq!(shown["health_check"]["kind"], "http");
    assert_eq!(shown["health_check"]["timeout_s"], 1, "never longer than the interval");
    assert_eq!(shown["instances"][0]["weight"].as_u64(), Some(100));
    assert_eq!(shown["instances"][1]["weight"], 7);
    assert_eq!(shown.get("secrets"), None);
}

#[tokio::test]
async fn every_mistake_is_named() {
    let harness = Harness::new();
    let body = json!({
        "name": "register",
        "url": "http://a.test",
        "instances": [{"id": "A!", "url": "http://b.test", "weight": 0}, {"url": "ftp://c"}, 7, {}],
        "delivery": {"mode": "carrier pigeon", "timeout_ms": 1, "rate_per_second": 0, "colour": 1, "headers": {"host": "x", "n": 1}},
        "retry": {"retry_on": "all"},
        "health_check": {"kind": "astrology", "interval_s": 0},
        "breaker": {"window_s": "long", "colour": 1},
        "tags": [1],
        "extra": true,
    });
    let response = register(&harness, body).await.expect(422).rejected(code::INVALID_FIELDS);
    let pointers = response.pointers();
    for pointer in [
        "/name",
        "/url",
        "/instances/0/id",
        "/instances/0/weight",
        "/instances/1/url",
        "/instances/2",
        "/instances/3/url",
        "/delivery/mode",
        "/delivery/timeout_ms",
        "/delivery/rate_per_second",
        "/delivery/colour",
        "/delivery/headers/n",
        "/retry/retry_on",
        "/health_check/kind",
        "/health_check/interval_s",
        "/breaker/window_s",
        "/breaker/colour",
        "/tags/0",
        "/extra",
    ] {
        assert!(pointers.iter().any(|found| found == pointer), "{pointer} not in {pointers:?}");
    }
    let body = json!({"name": "a", "url": "http://a.test", "delivery": {"headers": {"Host": "x"}}, "tags": ["a", "a"]});
    let response = register(&harness, body).await.expect(422);
    assert_eq!(response.pointers(), ["/delivery/headers/host", "/tags/1"]);
    let body = json!({"name": "a", "url": "http://a.test", "breaker": {"failure_rate": 7, "window_s": 1}});
    let response = register(&harness, body).await.expect(422);
    assert_eq!(response.pointers(), ["/breaker/window_s", "/breaker/failure_rate"]);
    register(&harness, json!({})).await.expect(422);
    register(&harness, json!([])).await.expect(422);
    harness.call(Call::post(REGISTER).admin().text("{")).await.expect(400).rejected(code::NOT_JSON);
}

#[tokio::test]
async fn what_is_not_built_is_refused() {
    let harness = Harness::new();
    let body = json!({"name": "a", "url": "http://a.test", "delivery": {"mode": "amqp"}});
    let response = register(&harness, body).await.expect(422).rejected(code::NOT_BUILT);
    assert_eq!(response.pointers(), ["/delivery/mode"]);
}

#[tokio::test]
async fn a_service_says_where_it_takes_part_in_transactions() {
    let harness = Harness::new();
    let body = |path: &str| json!({"name": "a", "url": "http://a.test", "transactions": {"path": path}});
    let shown = register(&harness, json!({"name": "a", "url": "http://a.test"})).await.expect(201).json();
    assert_eq!(shown["service"]["transactions"], json!({"path": "/transactions"}));
    let shown = register(&harness, body("/tx")).await.expect(200).json();
    assert_eq!(shown["service"]["transactions"], json!({"path": "/tx"}));
    for path in ["tx", "/tx?a=1", "/../tx"] {
        let response = register(&harness, body(path)).await.expect(422).rejected(code::INVALID_FIELDS);
        assert_eq!(response.pointers(), ["/transactions/path"], "{path}");
    }
}

#[tokio::test]
async fn addresses_that_are_never_called() {
    let harness = Harness::new();
    let response =
        register(&harness, json!({"name": "a", "url": "http://169.254.169.254"})).await.expect(422);
    assert_eq!(response.rejected(code::URL_REFUSED).pointers(), ["/url"]);
    let body = json!({"name": "a", "instances": [{"url": "http://a.test"}, {"url": "http://169.254.0.1"}]});
    let response = register(&harness, body).await.expect(422).rejected(code::URL_REFUSED);
    assert_eq!(response.pointers(), ["/instances/1/url"]);
    for url in ["http://user:pw@a.test", "http://a.test?x=1", "file:///etc/passwd", "a.test"] {
        let response = register(&harness, json!({"name": "a", "url": url})).await.expect(422);
        assert_eq!(response.pointers(), ["/url"], "{url}");
    }
}

#[tokio::test]
async fn revisions_guard_updates() {
    let harness = Harness::new();
    let update = |revision: &str, version: &str| {
        let body = json!({"name": "stock", "url": "http://stock.test", "version": version});
        Call::post(REGISTER).admin().header("if-match", revision).json(&body)
    };
    harness.call(update("\"1\"", "1")).await.expect(412).rejected(code::REVISION);
    harness.register("stock").await;
    let revision = harness.fakes.control.view().services.values().next().unwrap().revision;
    harness.call(update(&format!("\"{revision}\""), "1")).await.expect(200);
    harness.call(update(&revision.to_string(), "2")).await.expect(412).rejected(code::REVISION);
    harness.call(update("W/\"1\"", "2")).await.expect(400).rejected(code::BAD_REQUEST);
}

#[tokio::test]
async fn repeats_of_a_request_are_one() {
    let harness = Harness::new();
    let call = |url: &str| {
        let body = json!({"name": "stock", "url": url});
        Call::post(REGISTER).admin().header("idempotency-key", "k").json(&body)
    };
    let first = harness.call(call("http://a.test")).await.expect(201).json();
    let again = harness.call(call("http://a.test")).await.expect(201).json();
    assert_eq!(first["secret"], again["secret"], "a repeat may show it again: it is the same request");
    harness.call(call("http://b.test")).await.expect(422).rejected(code::KEY_REUSED);
}

#[tokio::test]
async fn lists_pages_and_filters() {
    let harness = Harness::new();
    for name in ["a", "b", "c"] {
        let tags = if name == "b" { json!(["blue"]) } else { json!([]) };
        let body = json!({"name": name, "instances": [{"id": "i", "url": format!("http://{name}.test")}], "tags": tags,
            "health_check": {"kind": "http"}});
        register(&harness, body).await.expect(201);
    }
    let names = |response: &crate::harness::TestResponse| {
        let items = response.json()["items"].as_array().unwrap().clone();
        items.iter().map(|item| item["name"].as_str().unwrap_or_default().to_owned()).collect::<Vec<_>>()
    };
    let first = harness.call(Call::get(&format!("{SERVICES}?limit=2")).admin()).await.expect(200);
    assert_eq!(names(&first), ["a", "b"]);
    let rest = harness.call(Call::get(&format!("{SERVICES}?limit=2&cursor=b")).admin()).await.expect(200);
    assert_eq!(names(&rest), ["c"]);
    assert_eq!(rest.json()["next_cursor"], Value::Null);
    assert_eq!(names(&harness.call(Call::get(&format!("{SERVICES}?tag=blue")).admin()).await), ["b"]);
    let change = HealthChange {
        service: "c".parse().unwrap(),
        instance: "i".parse().unwrap(),
        url: "http://c.test".into(),
        health: Health::Critical,
    };
    harness.apply(Command::SetHealth(vec![change]));
    let critical =
        harness.call(Call::get(&format!("{SERVICES}?status=critical&consistency=stale")).admin()).await;
    assert_eq!(names(&critical), ["c"]);
    assert_eq!(critical.header("hub-consistency"), Some("stale"));
    harness.call(Call::get(&format!("{SERVICES}?status=ill")).admin()).await.expect(400);
    let health = harness.read(&format!("{SERVICES}/health")).await;
    assert_eq!(
        health["items"][2],
        json!({
            "service": "c", "status": "critical", "protected": true, "paused": false, "checked": true, "available": 1,
            "total": 1, "mode": "push"
        })
    );
    let health = harness.read(&format!("{SERVICES}/c/health")).await;
    assert_eq!(health["instances"][0]["health"], "critical");
    let routes = harness.read(&format!("{SERVICES}/c/routes")).await;
    assert_eq!(
        (&routes["protected"], &routes["instances"][0]["id"]),
        (&json!(true), &json!("i")),
        "all it has"
    );
    let out = Call::put(&format!("{SERVICES}/c/instances/i/maintenance")).admin();
    harness.call(out.json(&json!({"maintenance": true}))).await.expect(200);
    let routes = harness.read(&format!("{SERVICES}/c/routes")).await;
    assert_eq!(
        (&routes["protected"], &routes["instances"]),
        (&json!(false), &json!([])),
        "not under maintenance"
    );
    let routes = harness.read(&format!("{SERVICES}/a/routes")).await;
    assert_eq!(routes["instances"][0]["url"], "http://a.test");
}

#[tokio::test]
async fn reads_are_fresh_unless_they_may_be_stale() {
    let harness = Harness::new();
    harness.register("stock").await;
    let before = harness.fakes.control.barriers.load(Ordering::SeqCst);
    harness.call(Call::get("/api/v1/services/stock?consistency=stale").admin()).await.expect(200);
    assert_eq!(harness.fakes.control.barriers.load(Ordering::SeqCst), before);
    harness.call(Call::get("/api/v1/services/stock").admin()).await.expect(200);
    assert_eq!(harness.fakes.control.barriers.load(Ordering::SeqCst), before + 1);
    for (fault, code) in [
        (ReadError::NoLeader, code::NO_LEADER),
        (ReadError::Behind, code::NODE_BEHIND),
        (ReadError::Stopped, code::DRAINING),
    ] {
        *harness.fakes.control.read_fault.lock() = Some(fault);
        harness.call(Call::get("/api/v1/services/stock").admin()).await.expect(503).rejected(code);
    }
    harness.call(Call::get("/api/v1/services/stock?consistency=stale").admin()).await.expect(200);
    harness.call(Call::get("/api/v1/services/stock?consistency=eventual").admin()).await.expect(400);
}

#[tokio::test]
async fn failures_of_the_control_group() {
    let harness = Harness::new();
    for (fault, status, code) in [
        (ProposeError::NoLeader, 503, code::NO_LEADER),
        (ProposeError::Overloaded, 503, code::OVERLOADED),
        (ProposeError::Stopped, 503, code::DRAINING),
        (ProposeError::TooLarge { bytes: 1 }, 413, code::TOO_LARGE),
        (ProposeError::Unknown("cut".into()), 504, code::UNKNOWN_OUTCOME),
    ] {
        *harness.fakes.control.fault.lock() = Some(fault);
        let response = register(&harness, json!({"name": "a", "url": "http://a.test"}))
            .await
            .expect(status)
            .rejected(code);
        assert_eq!(response.json().get("outcome").is_some(), status == 504);
    }
}

#[tokio::test]
async fn operating() {
    let harness = Harness::new();
    let body = json!({"name": "stock", "instances": [{"id": "a", "url": "http://a.test"}]});
    register(&harness, body).await.expect(201);
    let path = "/api/v1/services/stock";
    let paused = harness.call(Call::put(&format!("{path}/pause")).admin()).await.expect(200);
    assert_eq!(paused.json()["paused"], true);
    assert_eq!(paused.header("etag"), Some("\"2\""));
    let resumed = harness.call(Call::put(&format!("{path}/resume")).admin().text("{}")).await.expect(200);
    assert_eq!(resumed.json()["paused"], false);
    let maintenance = format!("{path}/instances/a/maintenance");
    let out =
        harness.call(Call::put(&maintenance).admin().json(&json!({"maintenance": true}))).await.expect(200);
    assert_eq!(out.json()["status"], "maintenance");
    for body in [json!({}), json!({"maintenance": 1}), json!({"maintenance": true, "x": 1}), json!(7)] {
        harness.call(Call::put(&maintenance).admin().json(&body)).await.expect(422);
    }
    let nobody = format!("{path}/instances/b/maintenance");
    let call = Call::put(&nobody).admin().json(&json!({"maintenance": true}));
    harness.call(call).await.expect(404).rejected(code::NO_INSTANCE);
    let secret = harness.call(Call::post(&format!("{path}/secret/rotate")).admin()).await.expect(200);
    assert_eq!(secret.header("cache-control"), Some("no-store"));
    assert!(secret.json()["secret"].as_str().unwrap().starts_with("whsec_"));
    for call in [
        Call::put("/api/v1/services/nobody/pause"),
        Call::put("/api/v1/services/NOBODY/pause"),
        Call::post("/api/v1/services/nobody/secret/rotate"),
        Call::post("/api/v1/services/nobody/test"),
        Call::get("/api/v1/services/nobody"),
        Call::get("/api/v1/services/nobody/backlog"),
        Call::delete("/api/v1/services/nobody"),
        Call::delete("/api/v1/services/nobody?drain=true"),
        Call::delete("/api/v1/services/nobody/instances/a"),
    ] {
        harness.call(call.admin()).await.expect(404).rejected(code::NO_SERVICE);
    }
}

#[tokio::test]
async fn a_secret_is_not_changed_without_end() {
    let harness = Harness::new();
    harness.register("stock").await;
    let rotate = || harness.call(Call::post("/api/v1/services/stock/secret/rotate").admin());
    for _ in 1..5 {
        rotate().await.expect(200);
    }
    let refused = rotate().await.expect(429).rejected(code::TOO_MANY_SECRETS);
    assert!(refused.header("retry-after").unwrap().parse::<u32>().unwrap() > 80_000, "a day after the first");
}

#[tokio::test]
async fn removing() {
    let harness = Harness::with(|options| options.long_deadline = std::time::Duration::from_millis(250));
    let body = json!({"name": "stock", "instances": [{"id": "a", "url": "http://a.test"}, {"id": "b", "url": "http://b.test"}]});
    register(&harness, body).await.expect(201);
    let path = "/api/v1/services/stock";
    harness.call(Call::delete(&format!("{path}/instances/a")).admin()).await.expect(204);
    harness
        .call(Call::delete(&format!("{path}/instances/a")).admin())
        .await
        .expect(404)
        .rejected(code::NO_INSTANCE);
    harness.fakes.store.depth.store(3, Ordering::SeqCst);
    let backlog = harness.call(Call::get(&format!("{path}/backlog")).admin()).await.expect(200);
    assert_eq!(backlog.header("hub-consistency"), Some("stale"), "counters may lag, and say so");
    let backlog = backlog.json();
    assert_eq!((backlog["depth"].as_u64(), backlog["oldest_age_s"].as_f64()), (Some(3), Some(1.5)));
    let drain = format!("{path}?drain=true");
    harness.call(Call::delete(&drain).admin()).await.expect(409).rejected(code::BACKLOG_LEFT);
    harness.call(Call::get(path).admin()).await.expect(200);
    harness.fakes.store.depth.store(0, Ordering::SeqCst);
    for _ in 0..2 {
        let again = Call::delete(&drain).admin().header("idempotency-key", "remove");
        harness.call(again).await.expect(204);
    }
    harness.call(Call::get(path).admin()).await.expect(404).rejected(code::NO_SERVICE);
}

#[tokio::test]
async fn test_messages() {
    let harness = Harness::new();
    harness.register("stock").await;
    *harness.fakes.store.on_accept.lock() = Some(|record| {
        record.status = Status::DeadLetter;
        record.error_message = Some("target answered 500".into());
        record.attempts.push(Attempt {
            number: 1,
            node: NodeId(1),
            instance: None,
            started_at: record.message.created_at,
            duration_ms: 3,
            outcome: AttemptOutcome::Failed,
            http_status: Some(500),
            error_class: None,
            response: None,
        });
    });
    let response = harness.call(Call::post("/api/v1/services/stock/test").admin()).await.expect(200).json();
    assert_eq!(response["status"], "dead_letter");
    assert_eq!(response["attempt"]["http_status"], 500);
    assert_eq!(response["error"], "target answered 500");
    let left = harness.fakes.store.records.lock().values().next().unwrap().status;
    assert_eq!(left, Status::Discarded, "a test leaves no dead letter");
}

#[tokio::test]
async fn a_test_message_waits_for_nothing() {
    let harness = Harness::new();
    harness.register("stock").await;
    let test = || harness.call(Call::post("/api/v1/services/stock/test").admin());
    let sent = || harness.fakes.direct.0.load(Ordering::SeqCst);
    *harness.fakes.breakers.1.lock() = Some(Timestamp::from_millis(NOW_MS + 60_000));
    let response = test().await.expect(200).json();
    assert_eq!(
        (&response["status"], &response["attempt"]["http_status"]),
        (&json!("delivered"), &json!(204))
    );
    assert_eq!(sent(), 1, "past the open breaker");
    harness.call(Call::put("/api/v1/services/stock/pause").admin()).await.expect(200);
    let response = test().await.expect(200).json();
    assert_eq!(response["error"], "admin has paused deliveries to stock");
    assert_eq!((response.get("attempt"), sent()), (None, 1));
    assert!(harness.fakes.store.records.lock().is_empty());
}

#[tokio::test]
async fn a_service_reads_itself() {
    let harness = Harness::new();
    harness.register("stock").await;
    let own = token("stock", &[Scope::ServicesRegister]);
    harness.call(Call::get("/api/v1/services/stock/routes").token(&own)).await.expect(200);
    let other = token("shop", &[Scope::ServicesRegister]);
    harness
        .call(Call::get("/api/v1/services/stock/routes").token(&other))
        .await
        .expect(403)
        .rejected(code::SCOPE);
    let reader = token("stock", &[Scope::MessagesRead]);
    harness.call(Call::get("/api/v1/services/stock/backlog").token(&reader)).await.expect(200);
}

#[tokio::test]
async fn every_node_shows_the_last_check_or_says_why_it_cannot() {
    let harness = Harness::new();
    let body = json!({"name": "stock", "instances": [
        {"id": "a", "url": "http://a.test"}, {"id": "b", "url": "http://b.test"}, {"id": "c", "url": "http://c.test"},
        {"id": "d", "url": "http://d.test"}, {"id": "e", "url": "http://e.test"},
    ]});
    register(&harness, body).await.expect(201);
    let observed = |observed| CheckResult {
        at: Timestamp::from_millis(NOW_MS),
        took_ms: 7,
        observed,
        detail: "answered 429".into(),
    };
    let report = |node: u64, last| CheckReport { checked_by: Some(NodeId(node)), last };
    *harness.fakes.health.0.lock() = [
        ("a".parse().unwrap(), report(1, Some(observed(Some(Health::Warning))))),
        ("b".parse().unwrap(), report(2, None)),
        ("c".parse().unwrap(), report(1, Some(observed(None)))),
        ("d".parse().unwrap(), report(3, None)),
        ("e".parse().unwrap(), report(2, None)),
    ]
    .into();
    let reported = [("b".parse().unwrap(), observed(Some(Health::Warning)))].into();
    harness.fakes.neighbours.checks.lock().insert(NodeId(2), reported);
    let shown = harness.read(&format!("{SERVICES}/stock/health")).await;
    let check = |at: usize| {
        let instance = &shown["instances"][at];
        (instance["checked_by"].clone(), instance.get("last_check").cloned())
    };
    let mut last = json!({"at": "2026-11-23T08:55:00.123Z", "took_ms": 7, "result": "warning", "detail": "answered 429"});
    assert_eq!(check(0), (json!(1), Some(last.clone())));
    assert_eq!(check(1), (json!(2), Some(last.clone())), "node 2 was asked");
    assert_eq!((check(3), check(4)), ((json!(3), None), (json!(2), None)));
    let missing = |at: usize| shown["instances"][at].get("last_check_missing").cloned();
    assert_eq!(missing(3), Some(json!("node 3 does not answer")));
    assert_eq!((missing(1), missing(4)), (None, None), "node 2 has not checked the last one yet");
    last.as_object_mut().unwrap().remove("result");
    assert_eq!(check(2), (json!(1), Some(last)));
}

#[tokio::test]
async fn heartbeats() {
    let harness = Harness::new();
    let instances = json!([{"id": "i", "url": "http://a.test"}]);
    for (name, kind) in [("told", "ttl"), ("asked", "tcp")] {
        let check = json!({"kind": kind, "deregister_after_s": 60});
        let body = json!({"name": name, "instances": instances, "health_check": check});
        let response = register(&harness, body).await.expect(201).json();
        assert_eq!(response["service"]["health_check"]["kind"], kind);
        assert_eq!(response["service"]["health_check"]["deregister_after_s"], 60);
    }
    let beat = |service: &str, instance: &str| {
        Call::put(&format!("{SERVICES}/{service}/instances/{instance}/heartbeat"))
    };
    let index = harness.fakes.control.view().revision;
    harness.call(beat("told", "i").admin()).await.expect(204);
    let own = token("told", &[Scope::ServicesRegister]);
    harness.call(beat("told", "i").token(&own)).await.expect(204);
    assert_eq!(*harness.fakes.heartbeats.received.lock(), ["told/i", "told/i"]);
    assert_eq!(harness.fakes.control.view().revision, index, "nothing of it is in the log");
    for (service, instance) in [("told", "j"), ("told", "NO ID"), ("nobody", "i")] {
        let call = beat(service, &instance.replace(' ', "%20")).admin();
        harness.call(call).await.expect(404).rejected(code::HEARTBEAT_UNKNOWN);
    }
    harness.call(beat("asked", "i").admin()).await.expect(409).rejected(code::HEARTBEAT_NOT_EXPECTED);
    harness.call(beat("asked", "i").token(&own)).await.expect(403).rejected(code::FOREIGN_SERVICE);
    harness.call(beat("told", "i").admin().text("{\"x\":1}")).await.expect(422);
    *harness.fakes.heartbeats.leaderless.lock() = true;
    let response = harness.call(beat("told", "i").admin()).await.expect(503).rejected(code::NO_LEADER);
    assert!(response.header("retry-after").is_some());
    for (field, value) in [("deregister_after_s", json!(0)), ("kind", json!("psychic"))] {
        let body = json!({"name": "a", "url": "http://a.test", "health_check": {field: value}});
        let response = register(&harness, body).await.expect(422);
        assert_eq!(response.pointers(), [format!("/health_check/{field}")]);
    }
}

#[tokio::test]
async fn a_setting_that_cannot_take_effect_gets_a_warning() {
    let harness = Harness::new();

    for (delivery, expected) in [
        (json!({"mode": "pull", "timeout_ms": 10_000, "max_age_s": 60}), None),
        (json!({"mode": "pull", "max_concurrency": 5}), Some("`delivery.max_concurrency` has no effect")),
        (json!({"mode": "pull", "timeout_ms": 500}), Some("`delivery.timeout_ms` has no effect")),
        (json!({"mode": "push", "max_concurrency": 768}), None),
        (json!({"mode": "push", "max_concurrency": 769}), Some("at most 768 delivery slots")),
    ] {
        let body = json!({"name": "stock", "delivery": delivery});
        let call = Call::post(&format!("{REGISTER}?dry_run=true")).admin().json(&body);
        let registered = harness.call(call).await.expect(200).json();

        match expected {
            Some(words) => assert!(registered["warnings"].to_string().contains(words), "{registered}"),
            None => assert_eq!(registered.get("warnings"), None),
        }
    }
}
