//! A service cannot undo an operator's decision, and the audit log shows what it tried.

use hub_core::access::Scope;
use hub_core::error::code;
use serde_json::json;

use crate::harness::{Call, Harness, TestResponse, token};

const STOCK: &str = "/api/v1/services/stock";
const PAUSE: &str = "/api/v1/services/stock/pause";
const RESUME: &str = "/api/v1/services/stock/resume";
const INSTANCE: &str = "/api/v1/services/stock/instances/a";
const BREAKER: &str = "/api/v1/circuit-breakers/stock";

async fn harness() -> Harness {
    let harness = Harness::new();
    register(&harness).await.expect(201);
    harness
}

/// Calls as the service itself.
async fn call_as_service(harness: &Harness, call: Call) -> TestResponse {
    harness.call(call.token(&token("stock", &[Scope::ServicesRegister]))).await
}

async fn register(harness: &Harness) -> TestResponse {
    let body = json!({"name": "stock", "instances": [{"id": "a", "url": "http://a.test"}]});
    call_as_service(harness, Call::post("/api/v1/services/register").json(&body)).await
}

fn maintenance(maintenance: bool) -> Call {
    Call::put(&format!("{INSTANCE}/maintenance")).json(&json!({"maintenance": maintenance}))
}

async fn force_open(harness: &Harness) {
    let call = Call::post(&format!("{BREAKER}/force-open")).admin().json(&json!({"reason": "incident"}));
    harness.call(call).await.expect(200);
}

/// The service's recorded actions, oldest first, without the records of the requests.
fn audited(harness: &Harness) -> Vec<String> {
    let audits = harness.fakes.store.audits.lock();
    let own =
        audits.values().filter(|record| &*record.actor == "stock" && !record.action.ends_with(".asked"));
    own.map(|record| format!("{} {}", record.action, record.target)).collect()
}

#[tokio::test]
async fn a_service_cannot_end_an_operators_pause() {
    let rig = harness().await;
    rig.call(Call::put(PAUSE).admin()).await.expect(200);
    let refused = call_as_service(&rig, Call::put(RESUME)).await.expect(403).rejected(code::SCOPE);
    assert!(refused.header("www-authenticate").unwrap().contains("cluster:admin"));
    let paused = call_as_service(&rig, Call::put(PAUSE)).await.expect(200).json();
    assert_eq!(paused["pause"]["by"], "admin");
    call_as_service(&rig, Call::put(RESUME)).await.expect(403);
    assert_eq!(rig.read(STOCK).await["paused"], true);
    let expected = ["service.resume.refused stock", "service.pause stock", "service.resume.refused stock"];
    assert_eq!(audited(&rig), expected);
    assert_eq!(rig.call(Call::put(RESUME).admin()).await.expect(200).json()["paused"], false);
}

#[tokio::test]
async fn a_service_undoes_its_own_changes_without_a_record() {
    let rig = harness().await;
    assert_eq!(call_as_service(&rig, Call::put(PAUSE)).await.expect(200).json()["paused"], true);
    assert_eq!(call_as_service(&rig, Call::put(RESUME)).await.expect(200).json()["paused"], false);
    call_as_service(&rig, maintenance(true)).await.expect(200);
    call_as_service(&rig, maintenance(false)).await.expect(200);
    for call in [Call::put(PAUSE), Call::delete(STOCK)] {
        call_as_service(&rig, call.header("if-match", "\"77\"")).await.expect(412);
    }
    let rotate = || Call::post(&format!("{STOCK}/secret/rotate")).header("idempotency-key", "k");
    let secret = call_as_service(&rig, rotate()).await.expect(200).json()["secret"].clone();
    assert_eq!(call_as_service(&rig, rotate()).await.expect(200).json()["secret"], secret);
    call_as_service(&rig, Call::delete(INSTANCE)).await.expect(204);
    call_as_service(&rig, Call::delete(STOCK)).await.expect(204);
    register(&rig).await.expect(201);
    assert_eq!(audited(&rig), [""; 0]);
}

#[tokio::test]
async fn registering_anew_clears_neither_a_forced_breaker_nor_a_pause() {
    let rig = harness().await;
    force_open(&rig).await;
    rig.call(Call::put(PAUSE).admin()).await.expect(200);
    call_as_service(&rig, Call::delete(STOCK)).await.expect(204);
    assert_eq!(register(&rig).await.expect(201).json()["service"]["paused"], true);
    assert_eq!(rig.read(BREAKER).await["mode"], "forced_open");
    assert_eq!(audited(&rig), ["service.remove stock", "service.register stock"]);

    rig.call(Call::delete(STOCK).admin()).await.expect(204);
    assert_eq!(register(&rig).await.expect(201).json()["service"]["paused"], false);
    assert_eq!(rig.read(BREAKER).await["mode"], "auto");
}

#[tokio::test]
async fn an_instance_cannot_leave_an_operators_maintenance() {
    let rig = harness().await;
    rig.call(maintenance(true).admin()).await.expect(200);
    call_as_service(&rig, maintenance(false)).await.expect(403).rejected(code::SCOPE);
    call_as_service(&rig, Call::delete(INSTANCE)).await.expect(204);
    assert_eq!(register(&rig).await.expect(200).json()["service"]["instances"][0]["maintenance"], true);
    assert_eq!(audited(&rig), ["service.maintenance_end.refused stock/a", "service.remove_instance stock/a"]);
}

#[tokio::test]
async fn a_service_with_an_operators_scope_ends_a_pause_on_the_record() {
    let rig = harness().await;
    rig.call(Call::put(PAUSE).admin()).await.expect(200);
    rig.call(Call::put(RESUME).token(&token("stock", &[Scope::ClusterAdmin]))).await.expect(200);
    assert_eq!(audited(&rig), ["service.resume stock"]);
}
