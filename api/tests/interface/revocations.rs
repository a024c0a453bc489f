//! Revoking tokens.

use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::FutureExt as _;
use hub_api::auth::KeySet;
use hub_core::error::code;
use serde_json::{Value, json};

use crate::access::hs256;
use crate::fakes::NOW_MS;
use crate::harness::{Call, Harness, SECRET, TestResponse, admin};

const REVOCATIONS: &str = "/api/v1/revocations";
const NOW_S: i64 = NOW_MS / 1_000;

impl Harness {
    pub async fn revoke(&self, body: &Value) -> TestResponse {
        self.call(Call::post(REVOCATIONS).admin().json(body)).await
    }
}

async fn status(harness: &Harness, id: &str, issued_at: Option<i64>) -> u16 {
    let token = hs256(&json!({"sub": "shop", "jti": id, "iat": issued_at, "exp": NOW_S + 60}));
    harness.call(Call::get("/api/v1/session").token(&token)).await.status.as_u16()
}

#[tokio::test]
async fn a_cached_token_is_refused_from_its_revocation_until_that_is_lifted() {
    let harness = Harness::with_all_modes(|_| {}).await;
    let lift = || Call::delete(&format!("{REVOCATIONS}?token_id=a"));
    assert_eq!(status(&harness, "a", None).await, 200);

    harness.revoke(&json!({"token_id": " a\n"})).await.expect(201);
    assert_eq!([status(&harness, "a", None).await, status(&harness, "b", None).await], [401, 200]);
    assert_eq!(harness.call(Call::get(REVOCATIONS).admin()).await.json()["items"][0]["token_id"], "a");

    harness.call_as("shop", lift()).await.rejected(code::SCOPE);
    harness.call(lift().admin()).await.expect(204);
    harness.call(lift().admin()).await.rejected(code::NO_REVOCATION);
    assert_eq!(status(&harness, "a", None).await, 200);
    assert_eq!(["token.revoke", "token.lift"].map(|action| harness.audit_targets(action)), [["token:a"]; 2]);
}

#[tokio::test]
async fn a_revoked_subject_can_get_a_new_token() {
    let harness = Harness::with_all_modes(|_| {}).await;

    harness.revoke(&json!({"subject": "shop"})).await.expect(201);

    for (issued_at, expected) in [(None, 401), (Some(NOW_S), 401), (Some(NOW_S + 1), 200)] {
        assert_eq!(status(&harness, "a", issued_at).await, expected, "{issued_at:?}");
    }
}

#[tokio::test]
async fn a_revocation_that_would_match_nothing_is_refused() {
    let harness = Harness::with_all_modes(|_| {}).await;

    for body in [
        json!({}),
        json!({"token_id": admin()}),
        json!({"subject": "ops-*"}),
        json!({"subject": " "}),
        json!({"subject": "a", "token_id": "b"}),
    ] {
        harness.revoke(&body).await.rejected(code::INVALID_FIELDS);
    }
}

async fn waiting_calls_and_streams_end_after(invalidate: impl AsyncFnOnce(&Harness)) {
    let harness = Harness::with_all_modes(|_| {}).await;
    let transaction =
        harness.call_as("printer", Call::post("/api/v1/transactions")).await.json()["id"].take();
    let calls = [
        Call::post("/api/v1/services/printer/receive").json(&json!({"wait_seconds": 60})),
        Call::get("/api/v1/services/watch").header("accept", "text/event-stream"),
        Call::get(&format!("/api/v1/transactions/{}/outcome?wait=30", transaction.as_str().unwrap())),
    ];
    let mut waiting = calls.map(|call| Box::pin(harness.call_as("printer", call)));
    assert!(waiting.iter_mut().all(|call| call.now_or_never().is_none()));

    invalidate(&harness).await;

    for call in waiting {
        tokio::time::timeout(Duration::from_secs(20), call).await.unwrap().expect(200);
    }
}

#[tokio::test]
async fn a_revocation_ends_waiting_calls_and_streams() {
    waiting_calls_and_streams_end_after(async |harness| {
        harness.revoke(&json!({"subject": "printer"})).await.expect(201);
    })
    .await;
}

#[tokio::test]
async fn the_expiry_of_a_token_ends_waiting_calls_and_streams() {
    waiting_calls_and_streams_end_after(async |harness| {
        harness.fakes.clock.0.fetch_add(86_400_000, Ordering::SeqCst);
    })
    .await;
}

#[tokio::test]
async fn a_metric_counts_the_requests_that_still_use_the_previous_key() {
    let harness = Harness::new();
    assert_eq!(status(&harness, "a", None).await, 200);
    let keys = KeySet::default().with_secret(b"a new key of thirty-two bytes or more").unwrap();
    harness.verifier.set_keys(keys.with_other_secret(SECRET).unwrap());

    assert_eq!([status(&harness, "a", None).await, status(&harness, "a", None).await], [200; 2]);

    assert!(harness.raw(Call::get("/metrics")).await.text().contains("hub_auth_other_key_requests_total 2"));
}
