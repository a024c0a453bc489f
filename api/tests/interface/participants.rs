//! What callers learn about a transaction's participants: which did not follow the decision, what each was
//! told, and how much of that others may see.

use hub_core::access::Scope;
use hub_core::control::RestoreParams;
use hub_core::time::Timestamp;
use hub_core::transaction::{BranchEnd, Vote};
use serde_json::{Value, json};

use crate::harness::{Call, Harness, token};
use crate::transactions::{ALL, at, begin, ends, harness, post, shop, transaction, votes};

/// A committed transaction, in which `payment` had rolled back by itself.
async fn split(harness: &Harness) -> Value {
    let id = begin(harness).await;
    let prepare = at(&id, "/prepare");
    let vote = async {
        while transaction(harness, &id).frozen_at.is_none() {
            tokio::task::yield_now().await;
        }
        votes(harness, &id, Vote::Prepared);
    };
    let (prepared, ()) = tokio::join!(post(harness, &prepare, json!({})), vote);
    prepared.expect(200);
    post(harness, &at(&id, "/commit"), json!({})).await.expect(202);
    ends(harness, &id, "stock", BranchEnd::Done);
    ends(harness, &id, "payment", BranchEnd::Heuristic { note: "it had rolled back".into() });
    id
}

#[tokio::test]
async fn a_split_is_told_and_listed_until_it_is_settled() {
    let rig = harness().await;
    let id = split(&rig).await;
    let told = post(&rig, &at(&id, "/commit"), json!({})).await.expect(200).json();
    assert_eq!((&told["outcome"], &told["phase2"]), (&json!("committed"), &json!("split")));
    let expected = json!([{
        "branch": "payment", "service": "payment", "state": "heuristic", "note": "it had rolled back",
    }]);
    assert_eq!(told["not_followed"], expected);
    let stuck = || rig.call(Call::get(&format!("{ALL}?stuck=true")).admin());
    let listed = stuck().await.expect(200).json();
    assert_eq!((&listed["items"][0]["id"], &listed["items"][0]["stuck"]), (&id, &json!(["payment"])));
    let settle = Call::post(&at(&id, "/participants/payment/resolve")).admin();
    let settled = rig.call(settle.json(&json!({"note": "booked by hand"}))).await.expect(200).json();
    assert_eq!(settled["state"], "resolved");
    assert_eq!(stuck().await.expect(200).json()["items"], json!([]));
    let told = post(&rig, &at(&id, "/commit"), json!({})).await.expect(200).json();
    assert_eq!((&told["phase2"], told.get("not_followed")), (&json!("done"), None));
}

#[tokio::test]
async fn a_branch_that_does_not_follow_names_the_command_that_helps() {
    let rig = harness().await;
    let id = begin(&rig).await;
    post(&rig, &at(&id, "/rollback"), json!({})).await.expect(202);
    ends(&rig, &id, "payment", BranchEnd::Stuck { reason: "answered 400".into() });
    let helps = async || {
        let shown = rig.call(Call::get(&at(&id, "")).token(&shop())).await.expect(200).json();
        shown["participants"][1]["waiting_for"]["action"].as_str().unwrap().to_owned()
    };
    let settle = format!("message-hub transactions resolve {} payment --note TEXT", id.as_str().unwrap());
    assert_eq!(helps().await, settle);
    let open = Call::post("/api/v1/circuit-breakers/payment/force-open").admin();
    rig.call(open.json(&json!({"reason": "repairs"}))).await.expect(200);
    assert_eq!(helps().await, "message-hub breakers auto payment");
    rig.call(Call::post("/api/v1/transactions/pause").admin()).await.expect(200);
    assert_eq!(helps().await, "message-hub transactions resume");
    let restore = RestoreParams { cluster: 9, incarnation: 9, backup_at: Timestamp::EPOCH };
    rig.fakes.control.restore(|machine| machine.restored(&restore).0);
    assert_eq!(helps().await, "message-hub cluster resume");
}

#[tokio::test]
async fn a_participant_sees_its_own_part_only() {
    let rig = harness().await;
    let own = |of: &str| json!({"for": of});
    let body = json!({
        "participants": [
            {"service": "stock", "metadata": own("stock")},
            {"service": "payment", "metadata": own("payment")},
        ],
        "metadata": {"order": 7},
    });
    let id = post(&rig, ALL, body).await.expect(201).json()["id"].clone();
    let whole = rig.call(Call::get(&at(&id, "")).token(&shop())).await.expect(200).json();
    assert_eq!(whole["participants"][1]["metadata"], own("payment"));
    // A service that knows the id can join, but does not learn anything about the others.
    rig.register("mail").await;
    let mail = token("mail", &[Scope::Transactions]);
    let join = Call::post(&at(&id, "/participants")).token(&mail);
    rig.call(join.json(&json!({"participants": [{"service": "mail"}]}))).await.expect(200);
    for (who, metadata) in [("mail", None), ("stock", Some(own("stock")))] {
        let who_asks = token(who, &[Scope::Transactions]);
        let seen = rig.call(Call::get(&at(&id, "")).token(&who_asks)).await.expect(200).json();
        let participants = seen["participants"].as_array().unwrap();
        assert_eq!((participants.len(), &participants[0]["service"]), (1, &json!(who)));
        assert_eq!((participants[0].get("metadata"), seen.get("metadata")), (metadata.as_ref(), None));
        let list = |query: &str| rig.call(Call::get(&format!("{ALL}{query}")).token(&who_asks));
        assert_eq!(list("").await.expect(200).json()["items"][0]["participants"], json!([who]));
        assert_eq!(list("?participant=payment").await.expect(200).json()["items"], json!([]));
    }
}

#[tokio::test]
async fn one_begins_without_a_body_and_a_repeat_says_so() {
    let rig = harness().await;
    let call = || Call::post(ALL).token(&shop()).header("idempotency-key", "k");
    let first = rig.call(call()).await.expect(201);
    assert_eq!(first.header("idempotent-replayed"), None);
    let again = rig.call(call()).await.expect(201);
    assert_eq!(again.header("idempotent-replayed"), Some("true"));
    assert_eq!(again.json()["id"], first.json()["id"]);
    rig.call(Call::post(ALL).token(&shop()).body("{}")).await.expect(415);
}

#[tokio::test]
async fn a_participant_joins_by_its_name() {
    let rig = harness().await;
    let id = post(&rig, ALL, json!({"participants": ["stock"]})).await.expect(201).json()["id"].clone();
    let both = json!({"participants": [{"service": "stock"}, "payment"]});
    post(&rig, &at(&id, "/participants"), both).await.expect(200);
    let shown = rig.call(Call::get(&at(&id, "")).admin()).await.expect(200).json();
    let services: Vec<_> =
        shown["participants"].as_array().unwrap().iter().map(|one| &one["service"]).collect();
    assert_eq!(services, ["stock", "payment"]);
    let refused = post(&rig, ALL, json!({"participants": ["stock", "No Name"]})).await.expect(422).json();
    assert_eq!(refused["errors"][0]["pointer"], "/participants/1");
}

#[tokio::test]
async fn the_status_pending_lists_a_transaction_until_it_has_ended() {
    let rig = harness().await;
    let pending = async || {
        rig.call(Call::get(&format!("{ALL}?status=pending")).admin()).await.expect(200).json()["items"]
            .clone()
    };
    let id = begin(&rig).await;
    assert_eq!(pending().await[0]["status"], "active");
    post(&rig, &at(&id, "/rollback"), json!({})).await.expect(202);
    assert_eq!(pending().await[0]["status"], "aborting");
    ends(&rig, &id, "stock", BranchEnd::Done);
    ends(&rig, &id, "payment", BranchEnd::Done);
    assert_eq!(pending().await, json!([]));
}
