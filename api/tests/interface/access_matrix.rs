//! Every way to put a message before a service, or to read one, against an allowed, a forbidden and a revoked caller.

use std::collections::BTreeSet;

use hub_core::access::Scope;
use hub_core::error::code;
use hub_core::message::Status;
use serde_json::{Value, json};

use crate::harness::{Call, Harness, token};

/// Each makes a new message or subscription. Words in capitals stand for the caller's own; see [`World::call`].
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
    ("runSchedule", "POST /schedules/NAME/run", ""),
    ("subscribe", "PUT /topics/orders/subscriptions/NAME", ""),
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

/// No rule applies to these: they go on with what was accepted, or are for the target itself, or for operators.
const OWNERS_AND_OPERATORS: &[(&str, &str, &str)] = &[
    ("replayDeadLetter", "POST /dead-letters/DEAD/replay", ""),
    ("confirmMessage", "POST /messages/HELD/confirm", ""),
    ("enableSchedule", "POST /schedules/NAME/enable", ""),
    ("prepareTransaction", "POST /transactions/TRANSACTION/prepare", ""),
    ("commitTransaction", "POST /transactions/TRANSACTION/commit", ""),
    ("abortSaga", "POST /sagas/SAGA/abort", ""),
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
    listAccessRules listAudit listBlockedKeys listBreakerEvents listBreakers listDeadLetterJobs listMessageJobs
    listRevocations listSagas listServiceHealth listServiceStats listServices listTopics listTransactions livez metrics
    nackMessage observeBreaker pauseService pauseTransactions putServiceAccess putTopicAccess readyz registerService
    releaseLease removeNode renewTransaction reportRelay resetBreaker resolveBranch resumeCluster resumeService resumeTransactions
    retryService revokeTokens rollBackTransaction rotateServiceSecret setBreakerAuto setInstanceMaintenance signIn signOut
    stopDeadLetterJob stopMessageJob transferLeader undrainNode unsubscribe watchBreakers watchServices";

const SAGA: &str =
    r#"{"steps": [{"name": "a", "target_service": "stock", "action": {BODY}, "compensation": {BODY}}]}"#;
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
            (Some("HELD"), "POST /messages?hold=true", r#"{MESSAGE, "check": {"path": "/check"}}"#),
            (Some("TRANSACTION"), "POST /transactions", r#"{"metadata": {"note": "secret"}}"#),
            (Some("SAGA"), "POST /sagas", SAGA),
        ] {
            let response = world.harness.call_as(owner, world.call(line, body)).await;
            assert!(response.status.is_success(), "{line}: {}", response.text());
            world.words.extend(word.map(|word| (word, response.json()["id"].as_str().unwrap().to_owned())));
        }
        let dead = world.fill("DEAD").parse().unwrap();
        world.harness.fakes.store.records.lock().get_mut(&dead).unwrap().status = Status::DeadLetter;

        let mut rule = json!({"senders": [{"service": "shop"}], "mode": mode});
        world.harness.set_rule("services/stock", &rule).await.expect(201);
        world.harness.set_rule("services/later", &rule).await.expect(201);
        rule["subscribers"] = json!(["shop"]);
        world.harness.set_rule("topics/orders", &rule).await.expect(201);
        world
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
