//! Circuit breakers.

use hub_core::access::Scope;
use hub_core::breaker::{BreakerVote, Cause, Counts, Report, WindowSnapshot};
use hub_core::control::{BreakerCommand, Command, Reply};
use hub_core::error::code;
use hub_core::id::NodeId;
use hub_core::outlier::{Cooldown, CooldownCause};
use hub_core::port::{LiveBreaker, PeerWindow, ProposeError, StoreError};
use hub_core::time::Timestamp;
use serde_json::{Value, json};

use crate::fakes::NOW_MS;
use crate::harness::{Call, Harness, TestResponse, token};

const BREAKERS: &str = "/api/v1/circuit-breakers";

fn at(rest: &str) -> String {
    format!("{BREAKERS}/{rest}")
}

async fn get(harness: &Harness, rest: &str) -> TestResponse {
    harness.call(Call::get(&at(rest)).admin()).await
}

async fn post(harness: &Harness, rest: &str, body: Value) -> TestResponse {
    harness.call(Call::post(&at(rest)).admin().json(&body)).await
}

/// Makes the nodes 1 to `nodes` members of the cluster. Call this first.
pub fn init_cluster(harness: &Harness, nodes: u64) {
    for node in 1..=nodes {
        harness.admit(node, "0.6.0");
    }
}

/// The node says that `service` failed five times in a row.
fn report_failures(harness: &Harness, node: u64, service: &str) {
    report_failures_at(harness, node, service, 0);
}

/// The same, about a breaker at this epoch.
fn report_failures_at(harness: &Harness, node: u64, service: &str, epoch: u64) {
    let report = Report {
        service: service.parse().unwrap(),
        epoch,
        verdict: BreakerVote::Unhealthy { cause: Cause::Consecutive, since: 700 },
        counts: Counts { calls: 5, failures: 5, slow: 0, consecutive: 5 },
        success_age_ms: None,
        failure_age_ms: Some(10),
        retry_after_ms: None,
    };
    let reports = BreakerCommand::Reports { node: NodeId(node), reports: vec![report] };
    assert_eq!(harness.apply(Command::Breaker(reports)), Reply::Changed(1));
}

/// Opens the breaker of a service, in a cluster of three nodes that were [`init_cluster`].
pub fn trip(harness: &Harness, service: &str) {
    report_failures(harness, 2, service);
    report_failures(harness, 3, service);
}

#[tokio::test]
async fn every_service_has_one_and_nothing_happened_to_it() {
    let harness = Harness::new();
    get(&harness, "stock").await.expect(404).rejected(code::NO_SERVICE);
    get(&harness, "No_Name").await.expect(404).rejected(code::NO_SERVICE);
    harness.register("stock").await;
    harness.fakes.store.depth.store(7, std::sync::atomic::Ordering::SeqCst);
    let shown = get(&harness, "stock").await.expect(200);
    assert_eq!(shown.header("etag"), Some("\"0\""));
    assert_eq!(shown.header("hub-consistency"), Some("linearizable"));
    let shown = shown.json();
    assert_eq!((&shown["state"], &shown["effective_state"]), (&json!("closed"), &json!("closed")));
    assert_eq!(shown["mode"], "auto");
    assert_eq!(shown["config"]["own"], false);
    assert_eq!(shown["config"]["failure_rate"], 0.5);
    assert_eq!(shown["config"]["reset_timeout_s"], 60);
    assert_eq!(shown["backlog"]["waiting"], 7);
    let events = get(&harness, "stock/events").await.expect(200).json();
    assert_eq!(events, json!({"items": []}));
    // The breaker is shown even if the store does not answer.
    *harness.fakes.store.fault.lock() =
        Some(|| StoreError::Unavailable { reason: "away".into(), retryable: true });
    let shown = get(&harness, "stock?consistency=stale").await.expect(200);
    assert_eq!(shown.header("hub-consistency"), Some("stale"));
    assert_eq!(shown.json().get("backlog"), None);
}

/// A node's view of a service whose only instance asked for a pause until `until`.
pub fn resting(instance: &str, until: i64) -> LiveBreaker {
    let only = Cooldown { until: Timestamp::from_millis(until), cause: CooldownCause::Throttled };
    let cooldowns = vec![(instance.parse().unwrap(), only)];
    let cooldown = Some(only);
    LiveBreaker {
        verdict: None,
        since: None,
        window: WindowSnapshot::default(),
        limit: 7,
        cooldowns,
        cooldown,
    }
}

#[tokio::test]
async fn what_nodes_say_is_shown() {
    let harness = Harness::new();
    init_cluster(&harness, 3);
    harness.register("stock").await;
    report_failures(&harness, 2, "stock");
    let shown = get(&harness, "stock").await.expect(200).json();
    assert_eq!(shown["state"], "closed");
    assert_eq!(shown["votes"][0]["node_id"], 2);
    assert_eq!(shown["votes"][0]["stand"], "unhealthy");
    assert_eq!(shown["votes"][0]["cause"], "consecutive");
    assert_eq!(shown["votes"][0]["counts"]["failures"], 5);
    assert!(shown["decide_at"].is_string());
    assert_eq!(shown["windows"][0], json!({"node_id": 1, "status": "unused"}), "node 1 has not called it");
    let window = WindowSnapshot {
        counts: Counts { calls: 9, failures: 2, ..Counts::default() },
        ..WindowSnapshot::default()
    };
    let live = LiveBreaker { verdict: Some(Cause::FailureRate), window, ..resting("a", NOW_MS) };
    *harness.fakes.breakers.0.lock() = Some(live.clone());
    let other = LiveBreaker { verdict: None, limit: 3, ..live };
    harness.fakes.neighbours.windows.lock().insert(NodeId(2), PeerWindow::Reported(other));
    let shown = get(&harness, "stock").await.expect(200).json();
    let live = &shown["windows"][0];
    assert_eq!((&live["node_id"], &live["unhealthy"]), (&json!(1), &json!("failure_rate")));
    assert_eq!((&live["counts"]["calls"], &live["limit"]), (&json!(9), &json!(7)));
    assert_eq!(live["resting"][0]["reason"], "retry_after");
    assert_eq!(shown["windows"][1]["limit"], 3);
    assert_eq!(shown["windows"][1].get("unhealthy"), None);
    assert_eq!(shown["windows"][2], json!({"node_id": 3, "status": "unreachable"}), "not guessed");
    assert_eq!(shown["live_failure_count"], 4, "of those that answered");
    // A list does not ask the other nodes.
    let asked = || harness.fakes.neighbours.request_count.load(std::sync::atomic::Ordering::SeqCst);
    let before = asked();
    harness.call(Call::get(BREAKERS).admin()).await.expect(200);
    assert_eq!(asked(), before);
    // Two of three nodes are a majority.
    report_failures(&harness, 3, "stock");
    let shown = get(&harness, "stock").await.expect(200);
    assert_eq!(shown.header("etag"), Some("\"6\""));
    let shown = shown.json();
    assert_eq!((&shown["state"], &shown["effective_state"]), (&json!("open"), &json!("open")));
    assert_eq!(shown["trip_count"], 1);
    assert_eq!(shown["failure_count"], 10);
    assert!(shown["retry_at"].is_string() && shown["last_failure_time"].is_string());
    // Past `retry_at` the next due message is the probe.
    harness.fakes.clock.0.store(NOW_MS + 100_000, std::sync::atomic::Ordering::SeqCst);
    assert_eq!(get(&harness, "stock").await.expect(200).json()["effective_state"], "probe_due");
    let event = get(&harness, "stock/events").await.expect(200).json()["items"][0].clone();
    assert_eq!(event["why"], "votes");
    assert_eq!((&event["unhealthy"], &event["objections"]), (&json!(2), &json!(0)));
    assert_eq!(
        (&event["from"], &event["to"], &event["by"]),
        (&json!("closed"), &json!("open"), &json!("cluster"))
    );
}

#[tokio::test]
async fn a_resting_instance_is_shown_until_its_service_is_resumed() {
    let harness = Harness::new();
    init_cluster(&harness, 2);
    harness.register("stock").await;
    let message =
        json!({"sender_service": "shop", "target_service": "stock", "message_type": "t", "content": 1});
    let sent = harness.call(Call::post("/api/v1/messages").admin().json(&message)).await.expect(202);
    let path = format!("/api/v1/messages/{}", sent.json()["id"].as_str().unwrap());
    let health = || harness.call(Call::get("/api/v1/services/stock/health").admin());
    let instance = health().await.expect(200).json()["instances"][0].clone();
    assert_eq!(instance.get("resting"), None);

    let now = NOW_MS + 60_000;
    harness.fakes.clock.0.store(now, std::sync::atomic::Ordering::SeqCst);
    let until = Timestamp::from_millis(now + 300_000);
    let live = resting(instance["id"].as_str().unwrap(), until.as_millis());
    // Only the other node delivers.
    harness.fakes.neighbours.windows.lock().insert(NodeId(2), PeerWindow::Reported(live));
    let shown = harness.read(&path).await;
    assert_eq!(shown["retry_at"], until.to_string());
    assert_eq!(shown["held_back_by"], "retry_after");
    let resting = health().await.expect(200).json()["instances"][0]["resting"].clone();
    assert_eq!(resting, json!({"until": until.to_string(), "reason": "retry_after"}));

    // A service may register again every few seconds.
    harness.register("stock").await;
    assert_eq!(get(&harness, "stock/events").await.expect(200).json()["items"], json!([]));
    let resume = || harness.call(Call::put("/api/v1/services/stock/resume").admin());
    resume().await.expect(200);
    let event = get(&harness, "stock/events").await.expect(200).json()["items"][0].clone();
    assert_eq!((&event["why"], &event["reason"]), (&json!("reset"), &json!("resumed")));
    // An operator's override of the breaker itself stays in force.
    post(&harness, "stock/force-open", json!({"reason": "test"})).await.expect(200);
    resume().await.expect(200);
    assert_eq!(get(&harness, "stock").await.expect(200).json()["mode"], "forced_open");
}

#[tokio::test]
async fn an_open_breaker_speaks_for_a_service_that_nobody_checks() {
    let harness = Harness::new();
    init_cluster(&harness, 3);
    let checked = json!({"name": "checked", "url": "http://a.test", "health_check": {"kind": "http"}});
    harness.call(Call::post("/api/v1/services/register").admin().json(&checked)).await.expect(201);
    harness.register("stock").await;
    for (service, status) in [("stock", "critical"), ("checked", "passing")] {
        let path = format!("/api/v1/services/{service}");
        let shown = harness.read(&path).await;
        assert_eq!(shown["status"], "passing");
        report_failures(&harness, 2, service);
        report_failures(&harness, 3, service);
        let shown = harness.read(&path).await;
        assert_eq!(shown["status"], status, "{service}");
    }
    let critical = harness.read("/api/v1/services?status=critical").await;
    assert_eq!(critical["items"].as_array().unwrap().len(), 1);
}

#[tokio::test]
async fn lists_are_paged_and_filtered() {
    let harness = Harness::new();
    for name in ["a", "b", "c", "d"] {
        harness.register(name).await;
    }
    for name in ["b", "d"] {
        post(&harness, &format!("{name}/force-open"), json!({"reason": "test"})).await.expect(200);
    }
    let names = |page: &Value| -> Vec<String> {
        page["items"]
            .as_array()
            .unwrap()
            .iter()
            .map(|item| item["service"].as_str().unwrap().to_owned())
            .collect()
    };
    let page = harness.read(&format!("{BREAKERS}?limit=3")).await;
    assert_eq!(names(&page), ["a", "b", "c"]);
    let cursor = page["next_cursor"].as_str().unwrap();
    let page = harness
        .call(Call::get(&format!("{BREAKERS}?limit=3&cursor={cursor}")).admin())
        .await
        .expect(200)
        .json();
    assert_eq!((names(&page), &page["next_cursor"]), (vec!["d".to_owned()], &Value::Null));
    let open = harness.read(&format!("{BREAKERS}?state=open")).await;
    assert_eq!(names(&open), ["b", "d"]);
    let half = harness.read(&format!("{BREAKERS}?state=half_open")).await;
    assert_eq!(names(&half), Vec::<String>::new());
    for query in ["state=ajar", "limit=0", "colour=red"] {
        harness
            .call(Call::get(&format!("{BREAKERS}?{query}")).admin())
            .await
            .expect(400)
            .rejected(code::BAD_REQUEST);
    }
}

#[tokio::test]
async fn modes_are_set_for_a_time_and_a_reason() {
    let harness = Harness::new();
    harness.register("stock").await;
    let held = post(&harness, "stock/force-open", json!({"reason": "provider is down"})).await.expect(200);
    assert_eq!(held.header("etag"), Some("\"3\""), "a record begins at its log index");
    assert_eq!(held.header("hub-revision"), Some("2"));
    let held = held.json();
    assert_eq!(held["effective_state"], "forced_open");
    assert_eq!((&held["mode"], &held["state"]), (&json!("forced_open"), &json!("open")));
    assert_eq!((&held["actor"], &held["reason"]), (&json!("admin"), &json!("provider is down")));
    // By default, a mode lasts an hour.
    assert_eq!(held["mode_until"], "2026-11-23T09:55:00.123Z");
    let until = json!({"reason": "x", "until": "2026-11-23T12:00:00+01:00"});
    let closed = post(&harness, "stock/force-close", until).await.expect(200).json();
    assert_eq!(closed["effective_state"], "forced_closed");
    assert_eq!(closed["mode_until"], "2026-11-23T11:00:00.000Z");
    let watched = post(&harness, "stock/observe", json!({"reason": "new target"})).await.expect(200).json();
    assert_eq!(watched["effective_state"], "observe");
    let auto = harness.call(Call::post(&at("stock/auto")).admin()).await.expect(200).json();
    assert_eq!((&auto["mode"], &auto["epoch"], auto.get("mode_until")), (&json!("auto"), &json!(6), None));
    let reset = harness.call(Call::post(&at("stock/reset")).admin()).await.expect(200).json();
    assert_eq!((&reset["state"], &reset["epoch"]), (&json!("closed"), &json!(7)));
    post(&harness, "stock/reset", json!({"reason": "mended"})).await.expect(200);
    let events = get(&harness, "stock/events").await.expect(200).json();
    let why: Vec<&str> =
        events["items"].as_array().unwrap().iter().map(|event| event["why"].as_str().unwrap()).collect();
    assert_eq!(why, ["reset", "reset", "mode_set", "mode_set", "mode_set", "mode_set"]);
    assert_eq!(events["items"][0]["reason"], "mended");
    assert_eq!(events["items"][0]["actor"], "admin");
    assert_eq!(events["items"][3]["mode"], "observe");
    // Once its time is over, the mode has no effect, even before the log entry that ends it.
    post(&harness, "stock/force-open", json!({"reason": "again"})).await.expect(200);
    harness.fakes.clock.0.store(NOW_MS + 3_600_001, std::sync::atomic::Ordering::SeqCst);
    assert_eq!(get(&harness, "stock").await.expect(200).json()["effective_state"], "probe_due");
}

#[tokio::test]
async fn a_breaker_that_opens_by_itself_names_no_operator() {
    let harness = Harness::new();
    init_cluster(&harness, 3);
    harness.register("stock").await;
    let reset = post(&harness, "stock/reset", json!({"reason": "resumed"})).await.expect(200).json();
    assert_eq!((&reset["actor"], &reset["reason"]), (&json!("admin"), &json!("resumed")));
    let epoch = reset["epoch"].as_u64().unwrap();
    report_failures_at(&harness, 2, "stock", epoch);
    report_failures_at(&harness, 3, "stock", epoch);
    let shown = get(&harness, "stock").await.expect(200).json();
    assert_eq!((&shown["state"], shown.get("actor"), shown.get("reason")), (&json!("open"), None, None));
}

#[tokio::test]
async fn bad_orders_have_a_problem_each() {
    let harness = Harness::new();
    harness.register("stock").await;
    for call in ["force-open", "force-close", "observe"] {
        let rest = format!("stock/{call}");
        let missing = post(&harness, &rest, json!({})).await.expect(422).rejected(code::BREAKER_REASON);
        assert_eq!(missing.pointers(), ["/reason"]);
        harness.call(Call::post(&at(&rest)).admin()).await.expect(422).rejected(code::BREAKER_REASON);
        post(&harness, &format!("gone/{call}"), json!({"reason": "x"}))
            .await
            .expect(404)
            .rejected(code::NO_SERVICE);
    }
    let bad = [
        (json!({"reason": "x", "until": "tomorrow"}), "/until"),
        (json!({"reason": "x", "until": "2026-11-23T08:00:00Z"}), "/until"),
        (json!({"reason": "x", "until": "2027-11-23T08:00:00Z"}), "/until"),
        (json!({"reason": "x".repeat(201)}), "/reason"),
        (json!({"reason": " "}), "/reason"),
        (json!({"reason": "two\nlines"}), "/reason"),
        (json!({"reason": 7}), "/reason"),
        (json!({"reason": "x", "for": "1h"}), "/for"),
    ];
    for (body, pointer) in bad {
        let response =
            post(&harness, "stock/force-open", body).await.expect(422).rejected(code::INVALID_FIELDS);
        assert_eq!(response.pointers(), [pointer]);
    }
    let until = json!({"until": "2026-11-23T12:00:00Z"});
    post(&harness, "stock/auto", until.clone()).await.expect(422).rejected(code::INVALID_FIELDS);
    post(&harness, "stock/reset", until).await.expect(422).rejected(code::INVALID_FIELDS);
    post(&harness, "gone/reset", json!({})).await.expect(404).rejected(code::NO_SERVICE);
    let stale = Call::post(&at("stock/reset")).admin().header("if-match", "\"999\"");
    harness.call(stale).await.expect(412).rejected(code::BREAKER_EPOCH);
    assert_eq!(get(&harness, "stock").await.json()["epoch"], 0, "nothing was changed");
    *harness.fakes.control.fault.lock() = Some(ProposeError::NoLeader);
    post(&harness, "stock/reset", json!({})).await.expect(503).rejected(code::NO_LEADER);
}

#[tokio::test]
async fn settings() {
    let harness = Harness::new();
    harness.register("stock").await;
    let put = |body: Value| Call::put(&at("stock/config")).admin().json(&body);
    let set = harness
        .call(put(json!({"failure_threshold": 3, "slow_ms": 2_000, "failure_rate": 0.25, "reason": "slow"})));
    let set = set.await.expect(200);
    assert_eq!(set.header("etag"), Some("\"3\""));
    let config = set.json()["config"].clone();
    assert_eq!(config["own"], true);
    assert_eq!((&config["failure_threshold"], &config["slow_ms"]), (&json!(3), &json!(2_000)));
    assert_eq!((&config["failure_rate"], &config["min_calls"]), (&json!(0.25), &json!(20)));
    // Replaced as a whole, and only at the epoch that was seen.
    let guarded = put(json!({"min_calls": 5})).header("if-match", "\"0\"");
    let stale = harness.call(guarded).await.expect(412).rejected(code::BREAKER_EPOCH);
    assert!(stale.json()["detail"].as_str().unwrap().contains("epoch 3"));
    let guarded = put(json!({"min_calls": 5})).header("if-match", "\"3\"");
    let config = harness.call(guarded).await.expect(200).json()["config"].clone();
    assert_eq!((&config["failure_threshold"], config.get("slow_ms")), (&json!(5), None));
    assert_eq!(harness.call(put(json!({}))).await.expect(200).json()["config"]["own"], false);

    let wrong = json!({"failure_threshold": 0, "failure_rate": 1.5, "slow_rate": 0.0001, "max_open_s": 10, "window_s": -4});
    let response = harness.call(put(wrong)).await.expect(422).rejected(code::BREAKER_CONFIG);
    let mut pointers = response.pointers();
    pointers.sort_unstable();
    assert_eq!(pointers, ["/failure_rate", "/failure_threshold", "/max_open_s", "/slow_rate", "/window_s"]);
    let unreadable = json!({"failure_threshold": "many", "min_calls": 1.5, "colour": 1});
    let response = harness.call(put(unreadable)).await.expect(422).rejected(code::INVALID_FIELDS);
    assert_eq!(response.pointers().len(), 3);
    harness
        .call(Call::put(&at("gone/config")).admin().json(&json!({})))
        .await
        .expect(404)
        .rejected(code::NO_SERVICE);
    harness.call(Call::put(&at("stock/config")).admin()).await.expect(415).rejected(code::MEDIA_TYPE);
}

#[tokio::test]
async fn the_same_key_is_one_change() {
    let harness = Harness::new();
    harness.register("stock").await;
    let hold = |reason: &str| {
        let call = Call::post(&at("stock/force-open")).admin().header("idempotency-key", "k");
        call.json(&json!({"reason": reason}))
    };
    let first = harness.call(hold("a")).await.expect(200).json();
    assert_eq!(harness.call(hold("a")).await.expect(200).json()["epoch"], first["epoch"]);
    harness.call(hold("b")).await.expect(422).rejected(code::KEY_REUSED);
}

#[tokio::test]
async fn who_may() {
    let harness = Harness::new();
    harness.register("stock").await;
    let own = token("stock", &[Scope::ServicesRegister]);
    harness.call(Call::get(&at("stock")).token(&own)).await.expect(200);
    harness.call(Call::get(&at("other")).token(&own)).await.expect(403).rejected(code::SCOPE);
    let reset = |token: &str| Call::post(&at("stock/reset")).token(token);
    harness.call(reset(&own)).await.expect(403).rejected(code::SCOPE);
    harness.call(reset(&token("ops", &[Scope::ClusterAdmin]))).await.expect(403).rejected(code::SCOPE);
    let long = "é".repeat(120);
    let shown = harness.call(reset(&token(&long, &[Scope::BreakersAdmin]))).await.expect(200).json();
    assert_eq!(shown["actor"], "é".repeat(100), "cut to 200 bytes");
}

#[tokio::test]
async fn watching() {
    let harness = Harness::new();
    harness.register("a").await;
    harness.register("b").await;
    let watch = |query: String| harness.call(Call::get(&at(&format!("watch{query}"))).admin());
    let services = |response: &TestResponse| -> Vec<String> {
        let items = response.json()["items"].as_array().unwrap().clone();
        items.iter().map(|item| item["service"].as_str().unwrap().to_owned()).collect()
    };
    let first = watch(String::new()).await.expect(200);
    assert_eq!(services(&first), Vec::<String>::new(), "nothing happened to any");
    let index = first.json()["index"].as_u64().unwrap();
    // What has nothing to do with breakers wakes nobody.
    harness.register("c").await;
    let same = watch(format!("?index={index}&wait=0")).await.expect(200);
    assert_eq!(services(&same), Vec::<String>::new());
    let waiting = watch(format!("?index={index}&wait=60"));
    tokio::pin!(waiting);
    let early = tokio::time::timeout(std::time::Duration::from_millis(100), &mut waiting).await;
    assert!(early.is_err(), "did not wait");
    post(&harness, "b/force-open", json!({"reason": "x"})).await.expect(200);
    let woken = waiting.await.expect(200);
    assert_eq!(services(&woken), ["b"]);
    assert_eq!(services(&watch("?state=closed".to_owned()).await.expect(200)), Vec::<String>::new());
    assert_eq!(services(&watch("?state=open&consistency=stale".to_owned()).await.expect(200)), ["b"]);
    harness.call(Call::get(&at("watch?state=ajar")).admin()).await.expect(400).rejected(code::BAD_REQUEST);
    harness.call(Call::get(&at("watch")).token(&token("a", &[Scope::MessagesRead]))).await.expect(403);
}

#[tokio::test]
async fn what_operators_did_is_written_down() {
    let harness = Harness::new();
    harness.register("stock").await;
    post(&harness, "stock/force-open", json!({"reason": "down"})).await.expect(200);
    post(&harness, "stock/force-open", json!({})).await.expect(422);
    post(&harness, "stock/reset", json!({})).await.expect(200);
    // Actions by the service itself are not recorded.
    let own = Call::put("/api/v1/services/stock/pause").token(&token("stock", &[Scope::ServicesRegister]));
    harness.call(own).await.expect(200);
    let pause = Call::put("/api/v1/services/stock/pause").admin().header("hub-reason", "a test");
    harness.call(pause).await.expect(200);
    harness.call(Call::post("/api/v1/cluster/drain").admin().json(&json!({"node_id": 3}))).await.expect(200);
    let audit = |query: &str| harness.call(Call::get(&format!("/api/v1/audit{query}")).admin());
    let all = audit("").await.expect(200).json();
    let mut told: Vec<(String, String)> = Vec::new();
    for item in all["items"].as_array().unwrap() {
        assert_eq!(item["actor"], "admin");
        told.push((item["action"].as_str().unwrap().to_owned(), item["target"].as_str().unwrap().to_owned()));
    }
    told.sort();
    let wanted = [
        ("breaker.force_open", "stock"),
        ("breaker.reset", "stock"),
        ("cluster.drain", "3"),
        ("cluster.drain.asked", "3"),
        ("service.pause", "stock"),
        ("service.pause.asked", "stock"),
    ];
    assert_eq!(told, wanted.map(|(action, target)| (action.to_owned(), target.to_owned())));
    let held = audit("?action=breaker.force_open&target=stock&actor=admin").await.expect(200).json();
    assert_eq!((held["items"][0]["reason"].as_str(), &held["next_cursor"]), (Some("down"), &Value::Null));
    let page = audit("?limit=3").await.expect(200).json();
    let cursor = page["next_cursor"].as_str().unwrap();
    let rest = audit(&format!("?limit=3&cursor={cursor}")).await.expect(200).json();
    assert_eq!(rest["items"].as_array().unwrap().len(), 3);
    let none = audit("?before=2020-01-01T00:00:00Z").await.expect(200).json();
    assert_eq!(none["items"], json!([]));
    for query in ["?cursor=x", "?after=yesterday", "?colour=red", "?limit=501"] {
        audit(query).await.expect(400).rejected(code::BAD_REQUEST);
    }
    harness.call(Call::get("/api/v1/audit").token(&token("a", &[Scope::MessagesRead]))).await.expect(403);
    // Operators can act even if the store does not answer.
    *harness.fakes.store.fault.lock() =
        Some(|| StoreError::Unavailable { reason: "away".into(), retryable: true });
    post(&harness, "stock/reset", json!({})).await.expect(200);
    audit("").await.expect(503).rejected(code::STORE_UNAVAILABLE);
}

#[tokio::test]
async fn what_a_service_registered_with_counts_until_an_operator_says_otherwise() {
    let harness = Harness::new();
    let body = |threshold: u32| json!({"name": "stock", "url": "http://stock.test", "breaker": {"failure_threshold": threshold}});
    let register = |body: Value| Call::post("/api/v1/services/register").admin().json(&body);
    harness.call(register(body(7))).await.expect(201);
    let config = async |harness: &Harness| harness.read(&at("stock")).await["config"].clone();
    let shown = config(&harness).await;
    assert_eq!((&shown["own"], &shown["registered"]), (&json!(false), &json!(true)));
    assert_eq!((&shown["failure_threshold"], &shown["window_s"]), (&json!(7), &json!(30)));
    // The same again writes nothing.
    let before = harness.call(register(body(7))).await.expect(200).json()["revision"].clone();
    assert_eq!(harness.call(register(body(7))).await.expect(200).json()["revision"], before);
    // An operator's settings take precedence, and stay when the service registers again.
    let put = |body: Value| Call::put(&at("stock/config")).admin().json(&body);
    harness.call(put(json!({"min_calls": 9}))).await.expect(200);
    harness.call(register(body(8))).await.expect(200);
    let shown = config(&harness).await;
    assert_eq!(
        (&shown["own"], &shown["failure_threshold"], &shown["min_calls"]),
        (&json!(true), &json!(7), &json!(9))
    );
    // Once they are removed, the newest registration with settings applies. If it has none for the breaker,
    // the defaults apply.
    harness.call(put(json!({}))).await.expect(200);
    assert_eq!(config(&harness).await["failure_threshold"], 8);
    harness.call(register(json!({"name": "stock", "url": "http://stock.test"}))).await.expect(200);
    assert_eq!(config(&harness).await["failure_threshold"], 8);
    harness
        .call(register(json!({"name": "stock", "url": "http://stock.test", "tags": ["x"]})))
        .await
        .expect(200);
    let shown = config(&harness).await;
    assert_eq!((&shown["registered"], &shown["failure_threshold"]), (&json!(false), &json!(5)));
}
