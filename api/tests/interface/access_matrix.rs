//! Every way to put a message before a service, or to read one, against an allowed, a forbidden and a revoked
//! caller, and every operation against managers.

use std::collections::BTreeSet;

use hub_core::access::Scope;
use hub_core::error::code;
use hub_core::message::Status;
use serde_json::{Value, json};

use crate::harness::{Call, Harness, TestResponse, signed, token};

/// Each makes a new message or subscription. Words in capitals stand for the caller's own; see
/// [`World::call`].
const WAYS_IN: &[(&str, &str, &str)] = &[
    ("sendMessage", "POST /messages", r#"{MESSAGE}"#),
    ("sendMessage", "POST /messages", r#"{"topic": "orders", BODY}"#),
    ("sendMessage", "POST /messages?dry_run=true", r#"{MESSAGE}"#),
    ("sendMessage", "POST /messages?allow_unregistered=true", r#"{"target_service": "later", BODY}"#),
    ("sendMessage", "POST /messages?hold=true", r#"{MESSAGE, "check": {"path": "/check"}}"#),
    ("sendMessage", "POST /messages?resends=DEAD", r#"{MESSAGE}"#),
    ("sendMessage", "POST /messages?replaces=DEAD", r#"{MESSAGE}"#),
    ("sendMessage", "POST /messages", r#"{MESSAGE, "transaction_id": "TRANSACTION"}"#),
    ("sendMessages", "POST /messages/batch", r#"{"messages": [{MESSAGE}]}"#),
    ("beginTransaction", "POST /transactions", r#"{"messages": [{MESSAGE}]}"#),
    ("beginTransaction", "POST /transactions", r#"{"participants": [{"service": "stock"}]}"#),
    ("attachMessages", "POST /transactions/TRANSACTION/messages", r#"{"messages": [{MESSAGE}]}"#),
    (
        "enlistParticipants",
        "POST /transactions/TRANSACTION/participants",
        r#"{"participants": [{"service": "stock"}]}"#,
    ),
    ("startSaga", "POST /sagas", SAGA),
    ("putSchedule", "PUT /schedules/NAME", SCHEDULE),
    ("putSchedule", "PUT /schedules/NAME?allow_unregistered=true", SCHEDULE),
    ("patchSchedule", "PATCH /schedules/NAME", SCHEDULE),
    ("patchSubscription", "PATCH /topics/orders/subscriptions/NAME", ""),
    ("putSchedule", "PUT /schedules/news", r#"{"every_seconds": 60, "message": {"topic": "orders", BODY}}"#),
    ("runSchedule", "POST /schedules/NAME/run", ""),
    ("subscribe", "PUT /topics/orders/subscriptions/NAME", ""),
    ("subscribe", "PUT /topics/orders/subscriptions/NAME", r#"{"since": "2020-01-01T00:00:00Z"}"#),
];

/// Each would deliver a copy that the rule of its subscriber has denied. The ways that lead to such a copy
/// need the workers, so they are in `cli/tests/cluster/access.rs`.
const WAYS_FOR_A_DENIED_COPY: &[(&str, &str)] = &[
    ("POST /dead-letters/DEAD/replay", ""),
    ("POST /dead-letters/DEAD/replay?out_of_order=send", ""),
    ("POST /messages?resends=DEAD", r#"{"sender_service": "NAME", MESSAGE}"#),
    ("POST /messages?replaces=DEAD", r#"{"sender_service": "NAME", MESSAGE}"#),
];

/// Each shows the text in the last column to the owner alone.
const READS: &[(&str, &str, &str)] = &[
    ("getMessage", "GET /messages/DEAD", "secret"),
    ("listMessages", "GET /messages", "secret"),
    ("getTimeline", "GET /timeline?correlation_id=order-7", "secret"),
    ("getDeadLetter", "GET /dead-letters/DEAD", "secret"),
    ("listDeadLetters", "GET /dead-letters", "secret"),
    ("receiveMessages", "POST /services/NAME/receive", "secret"),
    ("listCheckBacks", "GET /services/NAME/check-backs", "items"),
    ("getSaga", "GET /sagas/SAGA", "secret"),
    ("getSchedule", "GET /schedules/NAME", "secret"),
    ("listSchedules", "GET /schedules", "secret"),
    ("getTransaction", "GET /transactions/TRANSACTION", "secret"),
];

/// No rule applies to these: they go on with what was accepted, or are for the target itself, or for
/// operators.
const OWNERS_AND_OPERATORS: &[(&str, &str, &str)] = &[
    ("replayDeadLetter", "POST /dead-letters/DEAD/replay", ""),
    ("confirmMessage", "POST /messages/HELD/confirm", ""),
    ("enableSchedule", "POST /schedules/NAME/enable", ""),
    ("prepareTransaction", "POST /transactions/TRANSACTION/prepare", ""),
    ("commitTransaction", "POST /transactions/TRANSACTION/commit", ""),
    ("abortSaga", "POST /sagas/SAGA/abort", ""),
    ("abortSagaByKey", "POST /sagas/abort", ABORT_BY_KEY),
    ("signalSaga", "POST /sagas/SAGA/signal", SIGNAL),
    ("signalSagaByKey", "POST /sagas/signal", SIGNAL_BY_KEY),
    ("expireSagaWait", "POST /sagas/SAGA/expire", SIGNAL),
    ("retrySaga", "POST /sagas/SAGA/retry", ""),
    ("resolveSaga", "POST /sagas/SAGA/resolve", r#"{"outcome": "done", "note": "n"}"#),
    ("testService", "POST /services/NAME/test", ""),
    ("startMessageJob", "POST /messages/jobs", r#"{"action": "resend", "filter": {"service": "stock"}}"#),
    ("startDeadLetterJob", "POST /dead-letters/jobs", r#"{"action": "replay", "filter": {}}"#),
    ("backUpCluster", "GET /cluster/backup", ""),
];

/// The operations that neither send a message nor show a content.
const OTHERS: &str = "
    ackMessage ackMessages cancelMessage checkQuorum configureBreaker createTopic deleteSchedule deleteServiceAccess
    deleteTopic deleteTopicAccess deregisterInstance deregisterService disableSchedule discardDeadLetter discardMessage
    drainNode eraseMessage eraseSaga extendLease finishUpgrade forceBreakerClosed forceBreakerOpen getBreaker getCluster getDeadLetterJob
    getMessageJob getOverview getService getServiceAccess getServiceBacklog getServiceHealth getServiceRoutes getSession
    getStats getTopic getTopicAccess getTransactionOutcome groupDeadLetters health heartbeatInstance liftRevocation
    listAccessRules listAudit listBlockedKeys listServiceFlows listBreakerEvents listBreakers listDeadLetterJobs listMessageJobs
    listRevocations listSagas listServiceHealth listServiceStats listServices listTopics listTransactions livez metrics
    nackMessage observeBreaker patchService pauseService pauseTransactions putServiceAccess putTopicAccess readyz registerService
    patchServiceAccess patchTopicAccess
    releaseLease removeNode renewTransaction reportRelay resetBreaker resolveBranch resumeCluster resumeService resumeTransactions
    retryService revokeTokens rollBackTransaction rotateServiceSecret setBreakerAuto setInstanceMaintenance signIn signOut
    stopDeadLetterJob stopMessageJob transferLeader undrainNode unsubscribe watchBreakers watchServices";

/// All that the manager of `stock` and `orders` may do to them.
const MANAGED: &[(&str, &str, &str)] = &[
    ("getMessage", "GET /messages/DEAD", ""),
    ("getDeadLetter", "GET /dead-letters/DEAD", ""),
    ("replayDeadLetter", "POST /dead-letters/DEAD/replay", ""),
    ("discardDeadLetter", "DELETE /dead-letters/DEAD", ""),
    ("cancelMessage", "DELETE /messages/OPEN", ""),
    (
        "startDeadLetterJob",
        "POST /dead-letters/jobs",
        r#"{"action": "replay", "filter": {"service": "stock"}}"#,
    ),
    (
        "startDeadLetterJob",
        "POST /dead-letters/jobs",
        r#"{"action": "discard", "filter": {"ids": ["DEAD"]}}"#,
    ),
    ("startMessageJob", "POST /messages/jobs", r#"{"action": "cancel", "filter": {"service": "stock"}}"#),
    ("getDeadLetterJob", "GET /dead-letters/jobs/1", ""),
    ("stopDeadLetterJob", "DELETE /dead-letters/jobs/1", ""),
    ("getMessageJob", "GET /messages/jobs/2", ""),
    ("stopMessageJob", "DELETE /messages/jobs/2", ""),
    ("getService", "GET /services/stock", ""),
    ("getServiceRoutes", "GET /services/stock/routes", ""),
    ("getServiceHealth", "GET /services/stock/health", ""),
    ("getServiceBacklog", "GET /services/stock/backlog", ""),
    ("listBlockedKeys", "GET /services/stock/blocked-keys", ""),
    ("listServiceFlows", "GET /services/stock/flows", ""),
    ("getStats", "GET /stats?service=stock", ""),
    ("pauseService", "PUT /services/orders/pause", ""),
    ("resumeService", "PUT /services/stock/resume", ""),
    ("retryService", "POST /services/stock/retry", ""),
    ("getBreaker", "GET /circuit-breakers/stock", ""),
    ("listBreakerEvents", "GET /circuit-breakers/stock/events", ""),
    ("resetBreaker", "POST /circuit-breakers/stock/reset", ""),
    ("setBreakerAuto", "POST /circuit-breakers/stock/auto", ""),
    ("forceBreakerOpen", "POST /circuit-breakers/stock/force-open", REASON),
    ("forceBreakerClosed", "POST /circuit-breakers/stock/force-close", REASON),
    ("observeBreaker", "POST /circuit-breakers/stock/observe", REASON),
    ("configureBreaker", "PUT /circuit-breakers/stock/config", BREAKER_CONFIG),
    ("getSaga", "GET /sagas/SAGA", ""),
    ("signalSaga", "POST /sagas/SAGA/signal", SIGNAL),
    ("signalSagaByKey", "POST /sagas/signal", SIGNAL_BY_KEY),
    ("getTopic", "GET /topics/orders", ""),
    ("getServiceAccess", "GET /services/stock/access", ""),
    ("putServiceAccess", "PUT /services/stock/access", r#"{"senders": []}"#),
    ("patchServiceAccess", "PATCH /services/stock/access", r#"{"senders": []}"#),
    ("deleteServiceAccess", "DELETE /services/stock/access", ""),
    ("getTopicAccess", "GET /topics/orders/access", ""),
    ("putTopicAccess", "PUT /topics/orders/access", r#"{"senders": []}"#),
    ("patchTopicAccess", "PATCH /topics/orders/access", r#"{"senders": []}"#),
    ("deleteTopicAccess", "DELETE /topics/orders/access", ""),
];

/// Any manager may read these. Each shows the text in the last column to that one alone.
const MANAGED_LISTS: &[(&str, &str, &str)] = &[
    ("listMessages", "GET /messages", "secret"),
    ("getTimeline", "GET /timeline?correlation_id=order-7", "secret"),
    ("listDeadLetters", "GET /dead-letters", "secret"),
    ("groupDeadLetters", "GET /dead-letters/groups", "stock"),
    ("listDeadLetterJobs", "GET /dead-letters/jobs", "stock"),
    ("listMessageJobs", "GET /messages/jobs", "stock"),
    ("listServices", "GET /services", "stock"),
    ("listServiceHealth", "GET /services/health", "stock"),
    ("listServiceStats", "GET /stats/services", "stock"),
    ("listBreakers", "GET /circuit-breakers", "stock"),
    ("listTopics", "GET /topics", "orders"),
    ("listSagas", "GET /sagas", "stock"),
    ("listAccessRules", "GET /access", "stock"),
    ("getOverview", "GET /overview", "stock"),
];

/// What the manager of `shop` sees of that which `shop` has sent, started and scheduled: the text in the last
/// column, and no content.
const SENT: &[(&str, &str, &str)] = &[
    ("getMessage", "GET /messages/DEAD", "DEAD"),
    ("getMessage", "GET /messages/HELD", "HELD"),
    ("getDeadLetter", "GET /dead-letters/DEAD", "DEAD"),
    ("listMessages", "GET /messages?target_service=stock", "OPEN"),
    ("listDeadLetters", "GET /dead-letters", "DEAD"),
    ("getTimeline", "GET /timeline?correlation_id=order-7", "DEAD"),
    ("getTimeline", "GET /timeline?correlation_id=saga:SAGA", "SAGA"),
    ("getSaga", "GET /sagas/SAGA", "SAGA"),
    ("listSagas", "GET /sagas", "SAGA"),
    ("getSchedule", "GET /schedules/NAME", "every_seconds"),
    ("listSchedules", "GET /schedules", "every_seconds"),
    ("getOverview", "GET /overview", "stock has dead letters from shop"),
];

const TEAM: &[&str] = &["sto*", "orders"];
const OTHER_TEAM: &[&str] = &["blog", "stock-*"];
const REASON: &str = r#"{"reason": "repair"}"#;
const BREAKER_CONFIG: &str = r#"{"failure_threshold": 9}"#;

const SAGA: &str =
    r#"{"steps": [{"name": "a", "target_service": "stock", "action": {BODY}, "compensation": {BODY}}]}"#;
const WAITING_SAGA: &str = r#"{"key": "7", "steps": [{"name": "a", "target_service": "stock", "action": {BODY}, "wait": {"timeout_seconds": 9}}]}"#;
const SIGNAL: &str = r#"{"step": "a"}"#;
const SIGNAL_BY_KEY: &str = r#"{"sender_service": "shop", "key": "7", "step": "a"}"#;
const ABORT_BY_KEY: &str = r#"{"sender_service": "shop", "key": "7"}"#;
const SCHEDULE: &str = r#"{"every_seconds": 60, "message": {MESSAGE}}"#;

/// What one service has done before the rules came, which allow only `shop`.
struct World {
    harness: Harness,
    words: Vec<(&'static str, String)>,
}

impl World {
    async fn of(owner: &str, mode: &str) -> Self {
        let words = [
            ("NAME", owner),
            ("MESSAGE", r#""target_service": "stock", BODY"#),
            ("BODY", r#""message_type": "t", "content": "secret""#),
        ];
        let mut world = Self {
            harness: Harness::with_all_modes(|_| {}).await,
            words: words.map(|(word, text)| (word, text.to_owned())).into(),
        };

        for (word, line, body) in [
            (None, "POST /services/register", r#"{"name": "NAME", "delivery": {"mode": "pull"}}"#),
            (None, "POST /messages", r#"{"target_service": "NAME", BODY}"#),
            (None, "PUT /schedules/NAME", SCHEDULE),
            (Some("DEAD"), "POST /messages", r#"{MESSAGE, "metadata": {"correlation_id": "order-7"}}"#),
            (Some("OPEN"), "POST /messages", r#"{MESSAGE}"#),
            (Some("HELD"), "POST /messages?hold=true", r#"{MESSAGE, "check": {"path": "/check"}}"#),
            (Some("TRANSACTION"), "POST /transactions", r#"{"metadata": {"note": "secret"}}"#),
            (Some("SAGA"), "POST /sagas", WAITING_SAGA),
        ] {
            let response = world.harness.call_as(owner, world.call(line, body)).await;
            assert!(response.status.is_success(), "{line}: {}", response.text());
            world.words.extend(word.map(|word| (word, response.json()["id"].as_str().unwrap().to_owned())));
        }
        let dead = world.fill("DEAD").parse().unwrap();
        world.harness.fakes.store.records.lock().entry(dead).and_modify(|record| {
            record.status = Status::DeadLetter;
            record.dead_reason = Some("rejected".into());
            record.processed_at = Some(record.message.created_at);
        });

        let mut rule = json!({"senders": [{"service": "shop"}], "mode": mode});
        world.harness.set_rule("services/stock", &rule).await.expect(201);
        world.harness.set_rule("services/later", &rule).await.expect(201);
        rule["subscribers"] = json!(["shop"]);
        world.harness.set_rule("topics/orders", &rule).await.expect(201);
        world
    }

    /// The same, but `DEAD` is a denied copy from a topic without a rule.
    async fn with_denied_copy(owner: &str) -> Self {
        let world = Self::of(owner, "enforce").await;
        for line in ["PUT /topics/news", "PUT /topics/news/subscriptions/stock"] {
            world.harness.call(world.call(line, "").admin()).await.expect(201);
        }

        let dead = world.fill("DEAD").parse().unwrap();
        let copy = json!({"topic": "news", "publication_id": world.fill("OPEN"), "denied": true});
        world.harness.fakes.store.records.lock().entry(dead).and_modify(|record| {
            record.dead_reason = Some("access_denied".into());
            record.message.extras = serde_json::from_value(copy).unwrap();
        });
        world
    }

    /// The same after a manager of the team has paused `stock`, and begun a job of each kind.
    async fn managed() -> Self {
        let world = Self::of("shop", "enforce").await;
        for (line, body) in [
            ("POST /dead-letters/jobs", r#"{"action": "replay", "filter": {"service": "stock"}}"#),
            ("POST /messages/jobs", r#"{"action": "cancel", "filter": {"service": "stock"}}"#),
            ("PUT /services/stock/pause", ""),
        ] {
            assert!(world.manage(&["stock"], line, body).await.status.is_success(), "{line}");
        }
        world
    }

    /// Calls with a token that has no scope.
    async fn manage(&self, patterns: &[&str], line: &str, body: &str) -> TestResponse {
        let token = signed(&json!({"sub": format!("manager of {patterns:?}"), "manages": patterns}));
        self.harness.call(self.call(line, body).token(&token)).await
    }

    fn fill(&self, text: &str) -> String {
        self.words.iter().fold(text.to_owned(), |text, (word, value)| text.replace(word, value))
    }

    fn call(&self, line: &str, body: &str) -> Call {
        let (method, path) = line.split_once(' ').unwrap();
        let call = Call::new(method.parse().unwrap(), &format!("/api/v1{}", self.fill(path)));
        if body.is_empty() { call } else { call.text(self.fill(body)) }
    }
}

/// Id, method and path of each operation.
fn operations() -> Vec<(String, String, String)> {
    let document: Value = serde_json::from_str(&hub_api::document("0.0.0")).unwrap();
    let mut all = Vec::new();
    for (path, item) in document["paths"].as_object().unwrap() {
        for (method, operation) in item.as_object().unwrap() {
            all.push((
                operation["operationId"].as_str().unwrap().to_owned(),
                method.to_uppercase(),
                path.clone(),
            ));
        }
    }
    all
}

#[test]
fn every_operation_has_a_row() {
    let rows = [WAYS_IN, READS, OWNERS_AND_OPERATORS].concat().into_iter().map(|(id, ..)| id);
    let listed: BTreeSet<_> = rows.chain(OTHERS.split_whitespace()).map(str::to_owned).collect();
    let served: BTreeSet<_> = operations().into_iter().map(|(id, ..)| id).collect();

    assert_eq!(listed.symmetric_difference(&served).collect::<Vec<_>>(), [""; 0]);
}

#[tokio::test]
async fn every_way_in_is_open_to_an_allowed_sender_and_only_counted_in_report_mode() {
    for (caller, mode, is_counted) in [("shop", "enforce", false), ("rogue", "report", true)] {
        let world = World::of(caller, mode).await;

        for (_, line, body) in WAYS_IN {
            let before = world.harness.denial_count().await;
            let response = world.harness.call_as(caller, world.call(line, body)).await;

            assert!(
                response.status.is_success() && !response.text().contains("HUB-"),
                "{line} {body}: {}",
                response.text()
            );
            assert_eq!(world.harness.denial_count().await > before, is_counted, "{line} {body}");
        }
    }
}

#[tokio::test]
async fn every_way_in_is_closed_to_a_forbidden_sender_and_stores_nothing() {
    let world = World::of("rogue", "enforce").await;
    let fakes = &world.harness.fakes;
    let stored = || (fakes.store.records.lock().len(), fakes.control.view().revision);
    let before = stored();

    for (_, line, body) in WAYS_IN {
        let response = world.harness.call_as("rogue", world.call(line, body)).await.json();
        let problem = response.pointer("/results/0").unwrap_or(&response);

        assert_eq!(
            (&problem["status"], &problem["code"]),
            (&json!(403), &json!("HUB-1107")),
            "{line} {body}: {response}"
        );
        assert!(problem.to_string().contains("rogue may not"), "{problem}");
    }
    assert_eq!(stored(), before);
}

#[tokio::test]
async fn nobody_sends_a_denied_copy_again_until_a_rule_allows_its_publisher() {
    for (line, body) in WAYS_FOR_A_DENIED_COPY {
        let world = World::with_denied_copy("rogue").await;
        let call = || world.call(line, body);
        world.harness.call_as("rogue", call()).await.rejected(code::ACCESS_DENIED);
        world.harness.call(call().admin()).await.rejected(code::ACCESS_DENIED);

        for path in ["services/stock", "topics/news"] {
            let world = World::with_denied_copy("rogue").await;
            let set = world.harness.set_rule(path, &json!({"senders": [{"service": "rogue"}]})).await;
            assert!(set.status.is_success(), "{}", set.text());

            let response = world.harness.call_as("rogue", world.call(line, body)).await;
            assert!(response.status.is_success(), "{path}: {line}: {}", response.text());
        }
    }
}

#[tokio::test]
async fn what_was_accepted_before_a_rule_goes_on() {
    let world = World::of("rogue", "enforce").await;

    for line in ["POST /dead-letters/DEAD/replay", "POST /messages/HELD/confirm", "POST /sagas/SAGA/abort"] {
        let response = world.harness.call_as("rogue", world.call(line, "")).await;
        assert!(response.status.is_success(), "{line}: {}", response.text());
    }
}

#[tokio::test]
async fn another_service_reads_nothing_and_moves_nothing_on() {
    let world = World::of("shop", "enforce").await;

    for (_, line, text) in READS {
        for (caller, is_shown) in [("rogue", false), ("shop", true)] {
            let response = world.harness.call_as(caller, world.call(line, "")).await.text();
            assert_eq!(response.contains(text), is_shown, "{caller}: {line}: {response}");
        }
    }
    for (_, line, body) in OWNERS_AND_OPERATORS {
        let response = world.harness.call_as("rogue", world.call(line, body)).await;
        assert!(matches!(response.status.as_u16(), 403 | 404), "{line}: {}", response.text());
    }
}

#[tokio::test]
async fn a_revoked_token_is_refused_by_every_operation_that_needs_one() {
    let harness = Harness::with_all_modes(|options| options.open_metrics = false).await;
    let leaked = token("leaked", &Scope::ALL);
    harness.revoke(&json!({"subject": "leaked"})).await.expect(201);

    let needs_no_token = |id: &str| ["health", "livez", "readyz", "signOut"].contains(&id);
    for (_, method, path) in operations().into_iter().filter(|(id, ..)| !needs_no_token(id)) {
        let call = Call::new(method.parse().unwrap(), &path.replace(['{', '}'], ""));
        harness.call(call.token(&leaked)).await.rejected(code::REVOKED_TOKEN);
    }
}

#[tokio::test]
async fn a_manager_repairs_its_own_services_and_another_team_cannot() {
    for (_, line, body) in MANAGED {
        let world = World::managed().await;

        let foreign = world.manage(OTHER_TEAM, line, body).await;
        assert!(matches!(foreign.status.as_u16(), 403 | 404), "{line}: {}", foreign.text());

        let own = world.manage(TEAM, line, body).await;
        assert!(own.status.is_success(), "{line}: {}", own.text());
    }
}

#[tokio::test]
async fn lists_show_a_manager_only_its_own() {
    let world = World::managed().await;

    for (_, line, text) in MANAGED_LISTS {
        for (team, is_shown) in [(TEAM, true), (OTHER_TEAM, false)] {
            let response = world.manage(team, line, "").await.expect(200).text();
            assert_eq!(response.contains(text), is_shown, "{team:?}: {line}: {response}");
        }
    }
}

#[tokio::test]
async fn the_manager_of_a_sender_sees_the_state_of_its_work_but_no_content_and_another_team_nothing() {
    let world = World::managed().await;

    for (_, line, text) in SENT {
        let own = world.manage(&["sh*"], line, "").await.expect(200).text();
        assert!(own.contains(&world.fill(text)) && !own.contains("secret"), "{line}: {own}");

        let foreign = world.manage(OTHER_TEAM, line, "").await;
        assert!(
            foreign.status == 404 || !foreign.text().contains(&world.fill(text)),
            "{line}: {}",
            foreign.text()
        );
    }
}

#[tokio::test]
async fn the_manager_of_a_sender_repairs_nothing_at_another_team() {
    let world = World::managed().await;

    for (line, body) in [
        ("POST /dead-letters/DEAD/replay", ""),
        ("DELETE /dead-letters/DEAD", ""),
        ("DELETE /messages/OPEN", ""),
        ("POST /dead-letters/jobs", r#"{"action": "replay", "filter": {"ids": ["DEAD"]}}"#),
        ("POST /dead-letters/jobs", r#"{"action": "replay", "dry_run": true, "filter": {"sender": "shop"}}"#),
        ("POST /schedules/NAME/run", ""),
    ] {
        assert_eq!(world.manage(&["shop"], line, body).await.status, 403, "{line} {body}");
    }
}

#[tokio::test]
async fn a_pattern_covers_a_sender_that_has_never_registered() {
    let world = World::managed().await;
    let message = json!({"sender_service": "web-eu", "target_service": "printer"});
    let id = world.harness.send("", message).await.expect(202).json()["id"].take();

    let listed = world.manage(&["web-*"], "GET /messages", "").await.expect(200).json();

    assert_eq!(listed["items"].as_array().unwrap().iter().map(|item| &item["id"]).collect::<Vec<_>>(), [&id]);
}

#[tokio::test]
async fn the_overview_of_a_senders_manager_names_the_service_that_holds_its_messages_up() {
    let world = World::managed().await;

    let overview = world.manage(&["shop"], "GET /overview", "").await.expect(200).json();

    let mut findings = overview["findings"].as_array().unwrap().iter();
    let finding =
        findings.find(|finding| finding["action"] == world.fill("message-hub messages get OPEN")).unwrap();
    let explanation = finding["explanation"].as_str().unwrap();
    assert!(
        explanation.starts_with("stock holds up messages from shop: ") && explanation.contains("paused"),
        "{finding}"
    );
}

#[tokio::test]
async fn a_schedule_that_a_rule_refuses_is_a_finding_for_the_manager_of_its_sender_only() {
    let world = World::of("rogue", "enforce").await;

    for (team, is_shown) in [(&["rogue"][..], true), (OTHER_TEAM, false)] {
        let overview = world.manage(team, "GET /overview", "").await.expect(200).text();
        assert_eq!(overview.contains("the schedule rogue does not fire"), is_shown, "{overview}");
    }
}

#[tokio::test]
async fn every_other_operation_refuses_even_a_manager_of_everything() {
    let world = World::managed().await;
    let rows = [MANAGED, MANAGED_LISTS, SENT].concat().into_iter().map(|(id, ..)| id);
    // Only the manager of a saga's sender aborts it, which `saga_signals` tests.
    let allowed: BTreeSet<_> =
        rows.chain(["getSession", "signIn", "signOut", "abortSaga", "abortSagaByKey"]).collect();

    for (id, method, path) in operations().into_iter().filter(|(id, ..)| !allowed.contains(id.as_str())) {
        let Some(path) = path.strip_prefix("/api/v1") else { continue };
        let response = world.manage(&["*"], &format!("{method} {}", path.replace(['{', '}'], "")), "").await;
        assert_eq!(response.status, 403, "{id}: {}", response.text());
    }
}

#[tokio::test]
async fn a_manager_neither_erases_nor_resends_nor_touches_held_messages_and_steps_of_sagas() {
    let world = World::managed().await;
    let step = json!({"saga": {"origin": {"id": world.fill("SAGA"), "step": "a", "phase": "action"}, "replies": "{}"}});
    let open = world.fill("OPEN").parse().unwrap();
    world.harness.fakes.store.records.lock().get_mut(&open).unwrap().message.extras =
        serde_json::from_value(step).unwrap();

    for (line, body) in [
        ("POST /messages/jobs", r#"{"action": "erase", "filter": {"service": "stock"}}"#),
        ("POST /messages/jobs", r#"{"action": "resend", "filter": {"ids": ["DEAD"]}}"#),
        ("POST /messages/jobs", r#"{"action": "cancel", "filter": {"service": "stock", "ids": ["OPEN"]}}"#),
        ("POST /dead-letters/jobs", r#"{"action": "replay", "dry_run": true, "filter": {}}"#),
        ("DELETE /messages/OPEN", ""),
        ("DELETE /messages/HELD", ""),
        ("GET /stats", ""),
    ] {
        assert_eq!(world.manage(TEAM, line, body).await.status, 403, "{line} {body}");
    }
    assert!(!world.manage(TEAM, "GET /messages/HELD", "").await.expect(200).text().contains("secret"));
}

#[tokio::test]
async fn a_manager_undoes_the_decision_of_a_teammate_but_not_that_of_an_operator() {
    let job = r#"{"action": "discard", "filter": {"service": "stock"}}"#;
    let configure = ("PUT /circuit-breakers/stock/config", BREAKER_CONFIG);

    for ((line, body), (undo, undo_body)) in [
        (("PUT /services/stock/pause", ""), ("PUT /services/stock/resume", "")),
        (("PUT /services/orders/pause", ""), ("PUT /services/orders/pause", "")),
        (("POST /circuit-breakers/stock/force-open", REASON), ("POST /circuit-breakers/stock/reset", "")),
        (configure, configure),
        (("POST /dead-letters/jobs", job), ("DELETE /dead-letters/jobs/3", "")),
    ] {
        let world = World::managed().await;
        assert!(world.manage(&["*"], line, body).await.status.is_success(), "{line}");
        world.manage(TEAM, undo, undo_body).await.expect(200);

        let world = World::managed().await;
        assert!(world.harness.call(world.call(line, body).admin()).await.status.is_success(), "{line}");
        world.manage(TEAM, undo, undo_body).await.rejected(code::SCOPE);
    }
}

#[tokio::test]
async fn a_target_replays_its_own_dead_letters_unless_its_token_only_reads() {
    let world = World::of("shop", "enforce").await;
    let job = r#"{"action": "replay", "filter": {"service": "stock"}}"#;

    for (line, body) in [("POST /dead-letters/DEAD/replay", ""), ("POST /dead-letters/jobs", job)] {
        let call = |scope| world.harness.call(world.call(line, body).token(&token("stock", &[scope])));
        call(Scope::MessagesRead).await.expect(403);
        assert!(call(Scope::MessagesReceive).await.status.is_success(), "{line}");
    }
}

#[tokio::test]
async fn the_scope_for_topics_creates_any_but_changes_only_those_that_the_token_manages() {
    let label = r#"{"label": "blog"}"#;

    for (line, body, foreign, own) in [
        ("PUT /topics/new", label, 201, 201),
        ("PUT /topics/orders", "", 200, 200),
        ("PUT /topics/orders", label, 403, 200),
        ("PUT /topics/later?force=true", "", 403, 201),
        ("DELETE /topics/orders", "", 403, 204),
        ("DELETE /topics/orders?force=true", "", 403, 204),
    ] {
        for (manages, status) in [("blog", foreign), ("*", own)] {
            let world = World::of("shop", "report").await;
            let token = signed(&json!({"sub": "shop", "scope": "topics:manage", "manages": [manages]}));

            let response = world.harness.call(world.call(line, body).token(&token)).await;

            assert_eq!(response.status.as_u16(), status, "{manages}: {line} {body}: {}", response.text());
        }
    }
}

#[tokio::test]
async fn a_service_repeats_the_creation_of_a_topic_with_its_label() {
    let world = World::of("shop", "enforce").await;

    for status in [201, 200] {
        world
            .harness
            .call_as("shop", world.call("PUT /topics/new", r#"{"label": "a"}"#))
            .await
            .expect(status);
    }
}

#[tokio::test]
async fn a_manager_stops_the_job_of_its_service_but_not_the_other_way_round() {
    let world = World::managed().await;
    let worker = token("stock", &[Scope::MessagesReceive]);
    let as_worker = |line, body| world.harness.call(world.call(line, body).token(&worker));
    as_worker("POST /dead-letters/jobs", r#"{"action": "replay", "filter": {"service": "stock"}}"#)
        .await
        .expect(202);

    as_worker("DELETE /dead-letters/jobs/1", "").await.rejected(code::SCOPE);
    world.manage(TEAM, "DELETE /dead-letters/jobs/3", "").await.expect(200);
}
