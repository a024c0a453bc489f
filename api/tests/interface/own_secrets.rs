//! Signing secrets that the caller chooses.

use hub_core::error::code;
use hub_core::time::Timestamp;
use serde_json::json;

use crate::fakes::NOW_MS;
use crate::harness::{Call, Harness};

const REGISTER: &str = "/api/v1/services/register";
const ROTATE: &str = "/api/v1/services/mail/secret/rotate";
const FIRST: &str = "whsec_MDEyMzQ1Njc4OTAxMjM0NTY3ODkwMTIzNA==";
const SECOND: &str = "whsec_YWJjZGVmZ2hpamtsbW5vcHFyc3R1dnd4";

fn register(secret: &str) -> Call {
    Call::post(REGISTER).admin().json(&json!({"name": "mail", "signing_secret": secret}))
}

fn rotate(secret: &str) -> Call {
    Call::post(ROTATE).admin().json(&json!({"signing_secret": secret}))
}

#[tokio::test]
async fn a_registration_neither_changes_a_secret_nor_undoes_a_rotation() {
    let harness = Harness::with_all_modes(|_| {}).await;
    assert_eq!(harness.call(register(FIRST)).await.expect(201).json().get("secret"), None);
    harness.call(register(SECOND)).await.rejected(code::SECRET_MISMATCH);
    harness.call(rotate(SECOND)).await.expect(200);
    harness.call(register(FIRST)).await.expect(200);

    harness.fakes.control.set_clock(Timestamp::from_millis(NOW_MS + 25 * 3_600_000));
    harness.call(register(FIRST)).await.rejected(code::SECRET_MISMATCH);
    harness.call(register(SECOND)).await.expect(200);
}

#[tokio::test]
async fn a_secret_is_the_same_without_prefix_and_padding_or_with_a_line_end() {
    let harness = Harness::with_all_modes(|_| {}).await;
    harness.call(register(FIRST)).await.expect(201);
    for form in [&FIRST[6..], FIRST.trim_end_matches('='), &format!("\"{FIRST}\"\r\n")] {
        harness.call(register(form)).await.expect(200);
    }
}

#[tokio::test]
async fn a_short_long_or_malformed_secret_is_refused_and_not_repeated() {
    let harness = Harness::with_all_modes(|_| {}).await;
    for secret in ["A".repeat(31), "A".repeat(87), "correct-horse-battery-staple-and-more".to_owned()] {
        for call in [register(&secret), rotate(&secret)] {
            let response = harness.call(call).await.expect(422);
            assert_eq!(response.pointers(), ["/signing_secret"]);
            assert!(!response.text().contains(&secret));
        }
    }
}

#[tokio::test]
async fn an_idempotency_key_does_not_stand_for_two_secrets() {
    let harness = Harness::with_all_modes(|_| {}).await;
    for (call, status) in [(register as fn(&str) -> Call, 201), (rotate, 200)] {
        harness.call(call(FIRST).header("idempotency-key", "k")).await.expect(status);
        harness.call(call(SECOND).header("idempotency-key", "k")).await.rejected(code::KEY_REUSED);
    }
}

#[tokio::test]
async fn a_rotation_takes_an_empty_object_without_a_content_type() {
    let harness = Harness::new();
    harness.register("mail").await;
    harness.call(Call::post(ROTATE).admin().body("{}")).await.expect(200);
}
