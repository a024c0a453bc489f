//! Distributed transactions.

use std::sync::Arc;
use std::time::Duration;

use hub_core::access::Scope;
use hub_core::control::{Command, DriverStep, Reply, RestoreParams, TransactionCommand};
use hub_core::error::code;
use hub_core::id::RequestId;
use hub_core::port::{Clock, ProposeError, ReadError, StoreError, TransactionStore};
use hub_core::time::Timestamp;
use hub_core::transaction::{BranchEnd, Status, Transaction, TransactionId, Vote};
use serde_json::{Value, json};
use uuid::Uuid;

use crate::fakes::empty_machine;
use crate::harness::{Call, Harness, TestResponse, token};

pub const ALL: &str = "/api/v1/transactions";

pub fn at(id: &Value, rest: &str) -> String {
    format!("{ALL}/{}{rest}", id.as_str().unwrap())
}

/// Two services, and answers that do not wait long for participants that nobody calls here.
pub async fn harness() -> Harness {
    let harness = Harness::with(|options| {
        options.transaction_wait = Duration::from_millis(20);
        options.long_deadline = Duration::from_secs(20);
    });
    harness.register("stock").await;
    harness.register("payment").await;
    harness
}

/// Who begins transactions here.
pub fn shop() -> String {
    token("shop", &[Scope::Transactions, Scope::MessagesSend])
}

pub async fn post(harness: &Harness, path: &str, body: Value) -> TestResponse {
    harness.call(Call::post(path).token(&shop()).json(&body)).await
}

/// A transaction of both services.
pub async fn begin(harness: &Harness) -> Value {
    let body = json!({"participants": [{"service": "stock"}, {"service": "payment"}]});
    post(harness, ALL, body).await.expect(201).json()["id"].clone()
}

pub fn id_of(id: &Value) -> TransactionId {
    id.as_str().unwrap().parse().unwrap()
}

pub fn transaction(harness: &Harness, id: &Value) -> Arc<Transaction> {
    Arc::clone(harness.fakes.control.view().transactions.get(id_of(id)).unwrap())
}

/// What the leader's driver tells.
pub fn drive(harness: &Harness, step: DriverStep) {
    let command = Command::Transaction(TransactionCommand::Drive { term: 1, steps: vec![step] });
    let reply = harness.fakes.control.apply(RequestId(Uuid::nil()), command).reply;
    assert_eq!(reply, Reply::Changed(1));
}

pub fn votes(harness: &Harness, id: &Value, payment: Vote) {
    let votes = vec![("stock".parse().unwrap(), Vote::Prepared), ("payment".parse().unwrap(), payment)];
    drive(harness, DriverStep::Voted { id: id_of(id), votes });
}

pub fn ends(harness: &Harness, id: &Value, branch: &str, end: BranchEnd) {
    drive(harness, DriverStep::Acknowledged { id: id_of(id), ends: vec![(branch.parse().unwrap(), end)] });
}

/// Waits until some transaction is in this state.
async fn wait_for_status(harness: &Harness, status: Status) -> Value {
    let mut news = harness.fakes.control.subscribe();
    loop {
        let found =
            news.borrow_and_update().transactions.all().values().find(|one| one.status() == status).cloned();
        if let Some(transaction) = found {
            return json!(transaction.id);
        }
        news.changed().await.unwrap();
    }
}

/// The call, while all vote as soon as they are asked.
async fn with_yes_votes(harness: &Harness, call: Call) -> TestResponse {
    let vote = async {
        let id = wait_for_status(harness, Status::Preparing).await;
        votes(harness, &id, Vote::Prepared);
    };
    tokio::join!(harness.call(call), vote).0
}

#[tokio::test]
async fn from_its_beginning_to_its_end() {
    let rig = harness().await;
    let body =
        json!({"participants": [{"service": "stock"}], "timeout_seconds": 5, "metadata": {"order": 7}});
    let begun = post(&rig, ALL, body).await.expect(201);
    let id = begun.json()["id"].clone();
    assert_eq!(begun.header("location"), Some(at(&id, "").as_str()));
    assert_eq!((&begun.json()["status"], &begun.json()["epoch"]), (&json!("active"), &json!(1)));
    assert_eq!(begun.json()["expires_at"], "2026-11-23T08:55:05.123Z");
    let joining =
        json!({"participants": [{"id": "pay", "service": "payment", "path": "/tx", "timeout_ms": 500}]});
    for _ in 0..2 {
        let joined = post(&rig, &at(&id, "/participants"), joining.clone()).await.expect(200);
        assert_eq!(joined.header("etag"), Some("\"2\""), "a repeat changes nothing");
    }
    post(&rig, &at(&id, "/renew"), json!({"timeout_seconds": 90})).await.expect(200);
    rig.call(Call::post(&at(&id, "/renew")).token(&shop())).await.expect(200);
    assert_eq!(transaction(&rig, &id).timeout_s, 90);

    let prepare = || Call::post(&at(&id, "/prepare")).token(&shop());
    rig.call(prepare().header("if-match", "\"1\"")).await.expect(412).rejected(code::TRANSACTION_VERSION);
    let vote = async {
        wait_for_status(&rig, Status::Preparing).await;
        let votes =
            vec![("stock".parse().unwrap(), Vote::Prepared), ("pay".parse().unwrap(), Vote::ReadOnly)];
        drive(&rig, DriverStep::Voted { id: id_of(&id), votes });
    };
    let (prepared, ()) = tokio::join!(rig.call(prepare().header("if-match", "2")), vote);
    assert_eq!(prepared.expect(200).json()["prepared"], true);
    assert_eq!(rig.call(prepare()).await.expect(200).json()["status"], "prepared");
    post(&rig, &at(&id, "/renew"), json!({})).await.expect(409).rejected(code::TRANSACTION_NOT_ACTIVE);

    let commit = || Call::post(&at(&id, "/commit")).token(&shop());
    let pending = rig.call(commit()).await.expect(202).json();
    assert_eq!((&pending["outcome"], &pending["phase2"]), (&json!("committed"), &json!("pending")));
    ends(&rig, &id, "stock", BranchEnd::Done);
    for _ in 0..2 {
        let done = rig.call(commit()).await.expect(200).json();
        assert_eq!((&done["outcome"], &done["phase2"]), (&json!("committed"), &json!("done")));
    }
    rig.call(prepare()).await.expect(200);
    let refused =
        post(&rig, &at(&id, "/rollback"), json!({})).await.expect(409).rejected(code::COMMITTED).json();
    assert_eq!((&refused["outcome"], &refused["transaction_id"]), (&json!("committed"), &id));

    let shown = rig.call(Call::get(&at(&id, "")).token(&shop())).await.expect(200).json();
    assert_eq!((&shown["owner"], &shown["metadata"]), (&json!("shop"), &json!({"order": 7})));
    let steps: Vec<_> =
        shown["timeline"].as_array().unwrap().iter().map(|step| step["status"].clone()).collect();
    assert_eq!(steps, ["active", "preparing", "prepared", "committing", "committed"]);
    assert_eq!(shown["participants"][1]["vote"], "read_only");
    assert_eq!(
        (&shown["participants"][0]["state"], &shown["participants"][1]["path"]),
        (&json!("done"), &json!("/tx"))
    );
}

#[tokio::test]
async fn a_content_type_without_a_body_is_no_mistake() {
    let rig = harness().await;
    let call = |path: &str| rig.call(Call::post(path).token(&shop()).text(""));
    let id = call(ALL).await.expect(201).json()["id"].clone();
    for (path, status) in [("/renew", 200), ("/prepare", 200), ("/commit", 200), ("/rollback", 409)] {
        call(&at(&id, path)).await.expect(status);
    }
}

#[tokio::test]
async fn one_no_rolls_it_back_for_good() {
    let rig = harness().await;
    let id = begin(&rig).await;
    let vote = async {
        wait_for_status(&rig, Status::Preparing).await;
        votes(&rig, &id, Vote::No { reason: "no funds".into() });
    };
    let commit = at(&id, "/commit");
    let (response, ()) = tokio::join!(post(&rig, &commit, json!({})), vote);
    for response in [
        response,
        post(&rig, &at(&id, "/commit"), json!({})).await,
        post(&rig, &at(&id, "/prepare"), json!({})).await,
    ] {
        let told = response.expect(409).rejected(code::ROLLED_BACK).json();
        assert_eq!((&told["prepared"], &told["outcome"]), (&json!(false), &json!("aborted")));
        assert_eq!(told["votes"][0]["vote"], "prepared");
        assert_eq!(
            told["votes"][1],
            json!({"branch": "payment", "service": "payment", "vote": "no", "reason": "no funds"})
        );
    }
    assert_eq!(post(&rig, &at(&id, "/rollback"), json!({})).await.expect(202).json()["outcome"], "aborted");
    ends(&rig, &id, "stock", BranchEnd::Done);
    ends(&rig, &id, "payment", BranchEnd::Done);
    assert_eq!(post(&rig, &at(&id, "/rollback"), json!({})).await.expect(200).json()["phase2"], "done");
}

#[tokio::test]
async fn an_open_branch_says_what_it_waits_for() {
    let rig = harness().await;
    let id = begin(&rig).await;
    let waits = async |service: usize| {
        let shown = rig.call(Call::get(&at(&id, "")).token(&shop())).await.expect(200).json();
        shown["participants"][service]["waiting_for"].clone()
    };
    assert_eq!(waits(1).await, Value::Null, "there is no decision to follow");
    post(&rig, &at(&id, "/rollback"), json!({})).await.expect(202);
    ends(&rig, &id, "stock", BranchEnd::Done);
    assert_eq!((waits(0).await, &waits(1).await["reason"]), (Value::Null, &json!("answer")));
    let retry_at = Timestamp::from_millis(crate::fakes::NOW_MS + 60_000);
    *rig.fakes.breakers.1.lock() = Some(retry_at);
    let expected = json!({
        "reason": "circuit_breaker",
        "until": retry_at,
        "explanation": "the circuit breaker of payment is open: its last calls failed",
        "action": "message-hub breakers show payment",
    });
    assert_eq!(waits(1).await, expected);
}

#[tokio::test]
async fn all_in_one_call() {
    let rig = harness().await;
    let call = |key: &str| {
        let body = json!({"participants": [{"service": "stock"}, {"service": "payment"}]});
        Call::post(&format!("{ALL}?mode=one_shot")).token(&shop()).header("idempotency-key", key).json(&body)
    };
    let response = with_yes_votes(&rig, call("a")).await.expect(202);
    let id = response.json()["id"].clone();
    assert_eq!(response.header("location"), Some(at(&id, "").as_str()));
    assert_eq!(rig.call(call("a")).await.expect(202).json()["id"], id, "a repeat is the same one");
    // Without participants there is nobody to wait for.
    let empty = Call::post(&format!("{ALL}?mode=one_shot")).token(&shop()).json(&json!({}));
    assert_eq!(rig.call(empty).await.expect(200).json()["outcome"], "committed");
    rig.call(Call::post(&format!("{ALL}?mode=fast")).token(&shop()).json(&json!({}))).await.expect(400);
}

#[tokio::test]
async fn a_key_stands_for_one_transaction() {
    let rig = harness().await;
    let call = |body: Value| Call::post(ALL).token(&shop()).header("idempotency-key", "k").json(&body);
    let first = rig.call(call(json!({}))).await.expect(201).json()["id"].clone();
    assert_eq!(rig.call(call(json!({}))).await.expect(201).json()["id"], first);
    rig.call(call(json!({"timeout_seconds": 1}))).await.expect(422).rejected(code::KEY_REUSED);
    let other = Call::post(ALL).admin().header("idempotency-key", "k").json(&json!({}));
    assert_ne!(rig.call(other).await.expect(201).json()["id"], first, "each caller has its own keys");
}

#[tokio::test]
async fn messages_that_had_all_joined_before_are_marked_as_a_repeat() {
    let rig = harness().await;
    let id = begin(&rig).await;
    let message = |key: &str| json!({"target_service": "stock", "message_type": "t", "content": 1, "idempotency_key": key});
    let one = vec![message("a")];
    let two = vec![message("a"), message("b")];
    for (messages, replayed) in [(&one, None), (&one, Some("true")), (&two, None), (&two, Some("true"))] {
        let body = json!({"messages": messages});
        let response = post(&rig, &at(&id, "/messages"), body).await.expect(202);
        assert_eq!(response.header("idempotent-replayed"), replayed, "{messages:?}");
    }
}

/// Only the archive has them from now on, and no service is registered any more.
async fn archive(harness: &Harness, ids: &[&Value]) {
    let ended = ids.iter().map(|id| transaction(harness, id)).collect();
    harness.fakes.store.archive(ended, harness.fakes.clock.instant()).await.unwrap();
    harness.fakes.control.restore(|_| empty_machine());
}

#[tokio::test]
async fn a_key_stands_for_its_transaction_as_long_as_the_archive_has_it() {
    let rig = harness().await;
    let call = |key: &str, body: &Value| {
        rig.call(Call::post(ALL).token(&shop()).header("idempotency-key", key).json(body))
    };
    let empty = json!({});
    let joined = json!({"participants": [{"service": "stock"}]});
    let one = call("one", &empty).await.expect(201).json()["id"].clone();
    let two = call("two", &joined).await.expect(201).json()["id"].clone();
    post(&rig, &at(&one, "/rollback"), json!({})).await.expect(200);
    post(&rig, &at(&two, "/rollback"), json!({})).await.expect(202);
    ends(&rig, &two, "stock", BranchEnd::Done);
    archive(&rig, &[&one, &two]).await;
    for (key, body, id) in [("one", &empty, &one), ("two", &joined, &two)] {
        let again = call(key, body).await.expect(201);
        assert_eq!(again.header("idempotent-replayed"), Some("true"));
        assert_eq!((&again.json()["id"], &again.json()["status"]), (id, &json!("aborted")));
    }
    call("one", &json!({"timeout_seconds": 1})).await.expect(422).rejected(code::KEY_REUSED);
    // Without the archive, it is unknown whether this is a repeat.
    *rig.fakes.store.fault.lock() = Some(|| StoreError::Unknown("late".into()));
    call("one", &empty).await.expect(503).rejected(code::STORE_UNAVAILABLE);
    assert!(rig.fakes.control.view().transactions.all().is_empty(), "nothing began a second time");
    let other = Call::post(ALL).admin().header("idempotency-key", "one").json(&empty);
    assert_ne!(rig.call(other).await.expect(201).json()["id"], one, "each caller has its own keys");
}

#[tokio::test]
async fn a_late_repeat_of_a_whole_transaction_gets_its_outcome() {
    let rig = harness().await;
    let call = || {
        let call = Call::post(&format!("{ALL}?mode=one_shot")).token(&shop());
        rig.call(call.header("idempotency-key", "k").json(&json!({})))
    };
    let first = call().await.expect(200).json();
    assert_eq!(first["outcome"], "committed");
    archive(&rig, &[&first["id"]]).await;
    let again = call().await.expect(200);
    assert_eq!((again.header("idempotent-replayed"), again.json()), (Some("true"), first));
    assert!(rig.fakes.control.view().transactions.all().is_empty(), "nothing began a second time");
}

#[tokio::test]
async fn a_transaction_that_the_first_version_archived_is_not_found_by_its_key() {
    let rig = harness().await;
    let call = || rig.call(Call::post(ALL).token(&shop()).header("idempotency-key", "k").json(&json!({})));
    let id = call().await.expect(201).json()["id"].clone();
    post(&rig, &at(&id, "/rollback"), json!({})).await.expect(200);
    let ended = transaction(&rig, &id);
    rig.fakes.store.archive.lock().insert(ended.id.0, hub_core::control::transaction_to_bytes(&ended));
    rig.fakes.control.restore(|_| empty_machine());
    let again = call().await.expect(201);
    assert_eq!(again.header("idempotent-replayed"), None);
    assert_ne!(again.json()["id"], id);
}

#[tokio::test]
async fn all_bad_fields_are_named() {
    let rig = harness().await;
    let body = json!({
        "participants": [
            {"service": "Stock"},
            {"service": "stock", "id": "a b", "path": "tx", "timeout_ms": 1, "read_only": 1, "colour": "red"},
            {"service": "nobody"},
            7,
        ],
        "messages": [{"target_service": "stock", "content": 1}, {"target_service": "nobody", "message_type": "t", "content": 1}],
        "timeout_seconds": 0, "metadata": [], "extra": 1,
    });
    let response = post(&rig, ALL, body).await.expect(422).rejected(code::INVALID_FIELDS);
    let mut pointers = response.pointers();
    pointers.sort();
    let expected = [
        "/extra",
        "/messages/0/message_type",
        "/messages/1/target_service",
        "/metadata",
        "/participants/0/service",
        "/participants/1/colour",
        "/participants/1/id",
        "/participants/1/path",
        "/participants/1/read_only",
        "/participants/1/timeout_ms",
        "/participants/2/service",
        "/participants/3",
        "/timeout_seconds",
    ];
    assert_eq!(pointers, expected);
    assert!(
        rig.fakes.control.view().transactions.all().is_empty() && rig.fakes.store.taken.lock().is_empty()
    );
    let unknown = json!({"participants": [{"service": "nobody"}]});
    post(&rig, ALL, unknown.clone()).await.expect(422).rejected(code::UNKNOWN_PARTICIPANT);
    let twice = json!({"participants": [{"service": "stock"}, {"service": "stock"}]});
    post(&rig, ALL, twice).await.expect(409).rejected(code::BRANCH_TAKEN);
    let id = begin(&rig).await;
    post(&rig, &at(&id, "/participants"), unknown).await.expect(422).rejected(code::UNKNOWN_PARTICIPANT);
    post(&rig, &at(&id, "/participants"), json!({})).await.expect(422);
    let other = json!({"participants": [{"service": "stock", "read_only": true}]});
    post(&rig, &at(&id, "/participants"), other).await.expect(409).rejected(code::BRANCH_TAKEN);
    post(&rig, &at(&id, "/renew"), json!({"timeout_seconds": 86_401})).await.expect(422);
    rig.call(Call::get(&format!("{ALL}/x")).admin()).await.expect(400).rejected(code::BAD_REQUEST);
}

#[tokio::test]
async fn who_may() {
    let rig = harness().await;
    let id = begin(&rig).await;
    let stranger = token("mail", &[Scope::Transactions]);
    let stock = token("stock", &[Scope::Transactions]);
    for (path, body) in [
        ("/participants", json!({"participants": [{"service": "payment"}]})),
        ("/messages", json!({"messages": [{"target_service": "stock", "message_type": "t", "content": 1}]})),
        ("/renew", json!({})),
        ("/prepare", json!({})),
        ("/commit", json!({})),
        ("/rollback", json!({})),
    ] {
        for who in [&stranger, &stock] {
            let call = Call::post(&at(&id, path)).token(who).json(&body);
            rig.call(call).await.expect(403).rejected(code::FOREIGN_TRANSACTION);
        }
        let call = Call::post(&at(&id, path)).token(&token("shop", &[Scope::MessagesSend])).json(&body);
        rig.call(call).await.expect(403).rejected(code::SCOPE);
    }
    for path in ["", "/outcome"] {
        rig.call(Call::get(&at(&id, path)).token(&stock)).await.expect(200);
        let call = Call::get(&at(&id, path)).token(&stranger);
        rig.call(call).await.expect(403).rejected(code::FOREIGN_TRANSACTION);
    }
    assert_eq!(transaction(&rig, &id).status(), Status::Active);
    // A service takes part by its own word.
    rig.register("mail").await;
    let join = Call::post(&at(&id, "/participants")).token(&stranger);
    rig.call(join.json(&json!({"participants": [{"service": "mail"}]}))).await.expect(200);
    rig.call(Call::get(&at(&id, "")).token(&stranger)).await.expect(200);
    // An operator may everything, and it is written down.
    let ops = token("ops", &[Scope::ClusterAdmin]);
    rig.call(Call::post(&at(&id, "/rollback")).token(&ops)).await.expect(202);
    let audits = rig.fakes.store.audits.lock();
    let told: Vec<_> = audits.values().map(|record| (&*record.actor, &*record.action)).collect();
    assert_eq!(told.last(), Some(&("ops", "transaction.rollback")));
}

#[tokio::test]
async fn never_issued_forgotten_and_archived() {
    let rig = harness().await;
    let cluster = 42;
    rig.fakes.control.apply(RequestId(Uuid::nil()), Command::InitCluster { cluster });
    let paths =
        [("GET", ""), ("GET", "/outcome"), ("POST", "/commit"), ("POST", "/rollback"), ("POST", "/renew")];
    let call = |method: &str, id: &Value, path: &str| {
        let call = if method == "GET" { Call::get(&at(id, path)) } else { Call::post(&at(id, path)) };
        rig.call(call.token(&shop()))
    };
    let foreign = TransactionId::issue(cluster + 1, 3, 4);
    let gone = TransactionId::issue(cluster, 3, 4);
    for (method, path) in paths {
        for id in [json!(foreign), json!(Uuid::from_u128(7))] {
            call(method, &id, path).await.expect(404).rejected(code::NO_TRANSACTION);
        }
        call(method, &json!(gone), path).await.expect(410).rejected(code::TRANSACTION_GONE);
    }
    // One that ended, was archived, and is forgotten here.
    let id = begin(&rig).await;
    post(&rig, &at(&id, "/rollback"), json!({})).await.expect(202);
    ends(&rig, &id, "stock", BranchEnd::Done);
    ends(&rig, &id, "payment", BranchEnd::Done);
    let ended = (*transaction(&rig, &id)).clone();
    let mut other = ended.clone();
    other.id = gone;
    rig.fakes.store.archive.lock().insert(gone.0, hub_core::control::transaction_to_bytes(&other));
    let gone = json!(gone);
    assert_eq!(call("GET", &gone, "").await.expect(200).json()["status"], "aborted");
    assert_eq!(call("GET", &gone, "/outcome").await.expect(200).json()["outcome"], "aborted");
    call("POST", &gone, "/rollback").await.expect(200);
    call("POST", &gone, "/commit").await.expect(409).rejected(code::ROLLED_BACK);
    call("POST", &gone, "/renew").await.expect(409).rejected(code::TRANSACTION_NOT_ACTIVE);
    // An archive that is away is no reason to say that it is gone.
    *rig.fakes.store.fault.lock() =
        Some(|| StoreError::Unavailable { reason: "away".into(), retryable: true });
    call("GET", &gone, "/outcome").await.expect(503).rejected(code::STORE_UNAVAILABLE);
}

#[tokio::test]
async fn without_a_quorum_nothing_is_guessed() {
    let rig = harness().await;
    let open = begin(&rig).await;
    let over = begin(&rig).await;
    post(&rig, &at(&over, "/rollback"), json!({})).await.expect(202);
    *rig.fakes.control.read_fault.lock() = Some(ReadError::NoLeader);
    *rig.fakes.control.fault.lock() = Some(ProposeError::NoLeader);
    let get = |path: String| rig.call(Call::get(&path).token(&shop()));
    get(at(&open, "")).await.expect(503).rejected(code::NO_LEADER);
    get(at(&open, "/outcome")).await.expect(503).rejected(code::NO_LEADER);
    get(at(&json!(Uuid::from_u128(7)), "/outcome")).await.expect(503).rejected(code::NO_LEADER);
    // A decision that this node has applied is one.
    assert_eq!(get(at(&over, "/outcome")).await.expect(200).json()["outcome"], "aborted");
    assert_eq!(
        get(at(&open, "?consistency=stale")).await.expect(200).header("hub-consistency"),
        Some("stale")
    );
    post(&rig, ALL, json!({})).await.expect(503).rejected(code::NO_LEADER);
    post(&rig, &at(&open, "/commit"), json!({})).await.expect(503).rejected(code::NO_LEADER);
    *rig.fakes.control.fault.lock() = Some(ProposeError::Unknown("lost".into()));
    post(&rig, &at(&open, "/commit"), json!({})).await.expect(504).rejected(code::UNKNOWN_OUTCOME);
}

#[tokio::test]
async fn participants_that_do_not_vote_in_time_leave_it_unknown() {
    let harness = Harness::with(|options| options.long_deadline = Duration::from_millis(50));
    harness.register("stock").await;
    harness.register("payment").await;
    let id = begin(&harness).await;
    for call in ["/prepare", "/commit"] {
        let response = post(&harness, &at(&id, call), json!({}))
            .await
            .expect(504)
            .rejected(code::UNKNOWN_OUTCOME)
            .json();
        assert_eq!((&response["outcome"], &response["transaction_id"]), (&json!("unknown"), &id));
    }
    votes(&harness, &id, Vote::Prepared);
    assert_eq!(transaction(&harness, &id).status(), Status::Committing, "it was asked to commit at last");
}

#[tokio::test]
async fn an_outcome_is_waited_for() {
    let rig = harness().await;
    let id = begin(&rig).await;
    let ask = |query: &str| rig.call(Call::get(&at(&id, &format!("/outcome{query}"))).token(&shop()));
    let none = ask("").await.expect(200).json();
    assert_eq!((&none["outcome"], &none["status"]), (&Value::Null, &json!("active")));
    let waiting = ask("?wait=60");
    tokio::pin!(waiting);
    assert!(tokio::time::timeout(Duration::from_millis(100), &mut waiting).await.is_err(), "did not wait");
    post(&rig, &at(&id, "/rollback"), json!({})).await.expect(202);
    let told = waiting.await.expect(200).json();
    assert_eq!(told["outcome"], "aborted");
    assert!(told["decision_index"].is_u64() && told["decided_at"].is_string());
    ask("?wait=61").await.expect(400);
}

#[tokio::test]
async fn only_so_many_are_open() {
    let harness = Harness::with(|options| options.max_transactions = 1);
    let id = post(&harness, ALL, json!({})).await.expect(201).json()["id"].clone();
    let refused = post(&harness, ALL, json!({})).await.expect(429).rejected(code::TOO_MANY_TRANSACTIONS);
    assert_eq!(refused.header("retry-after"), Some("1"));
    post(&harness, &at(&id, "/rollback"), json!({})).await.expect(200);
    post(&harness, ALL, json!({})).await.expect(201);
}

#[tokio::test]
async fn lists() {
    let rig = harness().await;
    let first = begin(&rig).await;
    let second = begin(&rig).await;
    let own = Call::post(ALL).token(&token("stock", &[Scope::Transactions]));
    let third = rig.call(own.json(&json!({}))).await.expect(201).json()["id"].clone();
    post(&rig, &at(&first, "/rollback"), json!({})).await.expect(202);
    ends(&rig, &first, "stock", BranchEnd::Stuck { reason: "answered 400".into() });
    let list = async |query: &str, who: &str| {
        let page = rig.call(Call::get(&format!("{ALL}{query}")).token(who)).await.expect(200).json();
        page["items"].as_array().unwrap().iter().map(|item| item["id"].clone()).collect::<Vec<_>>()
    };
    let admin = crate::harness::admin();
    assert_eq!(list("", &admin).await, [first.clone(), second.clone(), third.clone()]);
    assert_eq!(list("", &shop()).await, [first.clone(), second.clone()]);
    assert_eq!(list("", &token("payment", &[Scope::Transactions])).await, [first.clone(), second.clone()]);
    assert_eq!(list("?stuck=true", &admin).await, std::slice::from_ref(&first));
    assert_eq!(list("?status=active&participant=stock", &admin).await, std::slice::from_ref(&second));
    assert_eq!(list("?older_than=1", &admin).await, Vec::<Value>::new());
    let page = rig.call(Call::get(&format!("{ALL}?limit=2")).admin()).await.expect(200).json();
    assert_eq!((&page["next_cursor"], &page["items"][0]["stuck"]), (&second, &json!(["stock"])));
    assert_eq!(list(&format!("?limit=2&cursor={}", second.as_str().unwrap()), &admin).await, [third]);
    for query in ["?status=open", "?stuck=maybe", "?cursor=x", "?limit=0", "?colour=red"] {
        rig.call(Call::get(&format!("{ALL}{query}")).admin()).await.expect(400).rejected(code::BAD_REQUEST);
    }
}

#[tokio::test]
async fn what_operators_do() {
    let rig = harness().await;
    let id = begin(&rig).await;
    let resolve = |branch: &str, note: &str| {
        let path = at(&id, &format!("/participants/{branch}/resolve"));
        rig.call(Call::post(&path).admin().json(&json!({"note": note})))
    };
    resolve("stock", "by hand").await.expect(409).rejected(code::BRANCH_NOT_OPEN);
    post(&rig, &at(&id, "/rollback"), json!({})).await.expect(202);
    for _ in 0..2 {
        let shown = resolve("stock", "by hand").await.expect(200).json();
        assert_eq!((&shown["state"], &shown["note"]), (&json!("resolved"), &json!("by hand")));
        assert_eq!(shown["resolved_by"], "admin");
    }
    resolve("stock", "otherwise").await.expect(409).rejected(code::BRANCH_NOT_OPEN);
    resolve("nobody", "x").await.expect(404).rejected(code::NO_BRANCH);
    assert_eq!(resolve("payment", " ").await.expect(422).pointers(), ["/note"]);
    let path = at(&id, "/participants/payment/resolve");
    rig.call(Call::post(&path).token(&shop()).json(&json!({"note": "x"})))
        .await
        .expect(403)
        .rejected(code::SCOPE);
    {
        let audits = rig.fakes.store.audits.lock();
        let done = audits.values().find(|record| &*record.action == "transaction.resolve").unwrap();
        let target = format!("{}/stock", id.as_str().unwrap());
        assert_eq!((&*done.target, done.reason.as_deref()), (target.as_str(), Some("by hand")));
    }

    let order = |what: &str, who: &str| rig.call(Call::post(&format!("{ALL}/{what}")).token(who));
    order("pause", &shop()).await.expect(403).rejected(code::SCOPE);
    let admin = crate::harness::admin();
    assert_eq!(order("pause", &admin).await.expect(200).json(), json!({"paused": true}));
    let page = rig.call(Call::get(ALL).admin()).await.expect(200).json();
    assert_eq!(page["pause"]["by"], "admin");
    assert_eq!(order("resume", &admin).await.expect(200).json(), json!({"paused": false}));
    assert_eq!(rig.call(Call::get(ALL).admin()).await.expect(200).json().get("pause"), None);
}

#[tokio::test]
async fn a_restored_cluster_keeps_transactions_paused_until_it_is_resumed_itself() {
    let rig = harness().await;
    begin(&rig).await;
    let restore = RestoreParams { cluster: 9, incarnation: 9, backup_at: Timestamp::EPOCH };
    rig.fakes.control.restore(|machine| machine.restored(&restore).0);
    let order = |path: &str| rig.call(Call::post(&format!("/api/v1/{path}/resume")).admin());
    let is_paused = || rig.fakes.control.view().transactions.pause.is_some();
    let refused = order("transactions").await.expect(409).rejected(code::UNSAFE);
    assert!(refused.text().contains("message-hub cluster resume"), "{}", refused.text());
    assert!(is_paused(), "the refused call ended the pause");
    assert_eq!(order("cluster").await.expect(200).json()["transactions_paused"], true);
    order("transactions").await.expect(200);
    assert!(!is_paused());
}

#[tokio::test]
async fn a_service_that_takes_part_stays_unless_it_is_forced_out() {
    let rig = harness().await;
    begin(&rig).await;
    let remove = |query: &str| rig.call(Call::delete(&format!("/api/v1/services/stock{query}")).admin());
    remove("").await.expect(409).rejected(code::BRANCHES_OPEN);
    remove("?force=true").await.expect(204);
    remove("?force=true").await.expect(404).rejected(code::NO_SERVICE);
}
