//! Tokens and scopes.

use std::sync::atomic::Ordering;
use std::time::Duration;

use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{
    ECDSA_P256_SHA256_FIXED_SIGNING, ECDSA_P384_SHA384_FIXED_SIGNING, EcdsaKeyPair, Ed25519KeyPair, KeyPair,
};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use hub_api::auth::{Grant, KeyError, KeySet, Requirements, TokenError, Verifier, issue};
use hub_core::access::Scope;
use hub_core::error::code;
use hub_core::time::Timestamp;
use serde_json::{Value, json};

use crate::fakes::NOW_MS;
use crate::harness::{Call, Harness, SECRET, admin, token};

const MESSAGES: &str = "/api/v1/messages";
const NOW_S: i64 = NOW_MS / 1_000;

fn part(value: &Value) -> String {
    URL_SAFE_NO_PAD.encode(value.to_string())
}

fn unsigned(header: &Value, claims: &Value) -> String {
    format!("{}.{}", part(header), part(claims))
}

pub fn hs256(claims: &Value) -> String {
    let text = unsigned(&json!({"alg": "HS256", "typ": "JWT"}), claims);
    let key = aws_lc_rs::hmac::Key::new(aws_lc_rs::hmac::HMAC_SHA256, SECRET);
    let signature = aws_lc_rs::hmac::sign(&key, text.as_bytes());
    format!("{text}.{}", URL_SAFE_NO_PAD.encode(signature.as_ref()))
}

fn claims() -> Value {
    json!({"sub": "shop", "scope": "messages:read other:thing", "exp": NOW_S + 60})
}

fn claim(name: &str, value: Value) -> Value {
    let mut claims = claims();
    claims[name] = value;
    claims
}

#[tokio::test]
async fn tokens_that_are_good() {
    let harness = Harness::new();
    for claims in [
        claims(),
        claim("scope", json!(["messages:read"])),
        claim("nbf", json!(NOW_S + 4)),
        claim("exp", json!(NOW_S - 3)),
        claim("exp", json!(NOW_S as f64 + 0.5)),
    ] {
        harness.call(Call::get(MESSAGES).token(&hs256(&claims))).await.expect(200);
    }
    let lower = Call::get(MESSAGES).header("authorization", &format!("bearer {}", admin()));
    harness.call(lower).await.expect(200);
}

#[tokio::test]
async fn tokens_that_are_not() {
    let harness = Harness::new();
    let none = json!({"alg": "none"});
    let good = hs256(&claims());
    let tampered = format!("{}x", &good[..good.len() - 1]);
    let foreign = {
        let text = unsigned(&json!({"alg": "HS256"}), &claims());
        let key =
            aws_lc_rs::hmac::Key::new(aws_lc_rs::hmac::HMAC_SHA256, b"another key of thirty-two bytes or so");
        format!("{text}.{}", URL_SAFE_NO_PAD.encode(aws_lc_rs::hmac::sign(&key, text.as_bytes()).as_ref()))
    };
    for bad in [
        format!("{}.", unsigned(&none, &claims())),
        format!("{}.{}", unsigned(&json!({"alg": "None"}), &claims()), "AA"),
        format!("{}.{}", unsigned(&json!({"alg": "HS512"}), &claims()), "AA"),
        format!("{}.{}", unsigned(&json!({"alg": "RS256"}), &claims()), "AA"),
        tampered,
        foreign,
        "x".to_owned(),
        "a.b.c".to_owned(),
        "x".repeat(10_000),
        hs256(&json!({"scope": "messages:read", "exp": NOW_S + 60})),
        hs256(&claim("sub", json!(""))),
        hs256(&json!({"sub": "shop", "scope": "messages:read"})),
        hs256(&claim("exp", json!("soon"))),
    ] {
        let response =
            harness.call(Call::get(MESSAGES).token(&bad)).await.expect(401).rejected(code::BAD_TOKEN);
        let challenge = response.header("www-authenticate").unwrap();
        assert!(
            challenge.starts_with(r#"Bearer realm="message-hub", error="invalid_token", error_description="#)
        );
    }
    for late in [claim("exp", json!(NOW_S - 6)), claim("nbf", json!(NOW_S + 6))] {
        harness
            .call(Call::get(MESSAGES).token(&hs256(&late)))
            .await
            .expect(401)
            .rejected(code::EXPIRED_TOKEN);
    }
    let bare = harness.call(Call::get(MESSAGES)).await.expect(401).rejected(code::NO_TOKEN);
    assert_eq!(bare.header("www-authenticate"), Some(r#"Bearer realm="message-hub""#));
    let basic = Call::get(MESSAGES).header("authorization", "Basic dTpw");
    harness.call(basic).await.expect(401).rejected(code::NO_TOKEN);
}

#[tokio::test]
async fn a_cached_token_still_expires() {
    let harness = Harness::new();
    let token = hs256(&claims());
    harness.call(Call::get(MESSAGES).token(&token)).await.expect(200);
    harness.fakes.clock.0.store(NOW_MS + 120_000, Ordering::SeqCst);
    harness.call(Call::get(MESSAGES).token(&token)).await.expect(401).rejected(code::EXPIRED_TOKEN);
}

#[tokio::test]
async fn new_keys_end_old_tokens() {
    let harness = Harness::new();
    let token = hs256(&claims());
    harness.call(Call::get(MESSAGES).token(&token)).await.expect(200);
    harness
        .verifier
        .set_keys(KeySet::default().with_secret(b"a new key of thirty-two bytes or more").unwrap());
    harness.call(Call::get(MESSAGES).token(&token)).await.expect(401).rejected(code::BAD_TOKEN);
}

#[tokio::test]
async fn while_a_key_is_changed_both_are_good() {
    let harness = Harness::new();
    let token = hs256(&claims());
    let new = b"a new key of thirty-two bytes or more";
    for keys in [[SECRET, new.as_slice()], [new.as_slice(), SECRET]] {
        let both = keys.into_iter().try_fold(KeySet::default(), KeySet::with_secret).unwrap();
        harness.verifier.set_keys(both);
        harness.call(Call::get(MESSAGES).token(&token)).await.expect(200);
    }
}

#[tokio::test]
async fn scopes() {
    let harness = Harness::new();
    let name = "/api/v1/services/shop";
    let calls: [(Call, &[Scope]); 25] = [
        (Call::post(MESSAGES).text("{}"), &[Scope::MessagesSend, Scope::MessagesAdmin]),
        (Call::post("/api/v1/messages/batch").text("{}"), &[Scope::MessagesSend, Scope::MessagesAdmin]),
        (Call::get(MESSAGES), &[Scope::MessagesRead, Scope::MessagesTrack, Scope::MessagesAdmin]),
        (
            Call::get("/api/v1/dead-letters"),
            &[Scope::MessagesRead, Scope::MessagesTrack, Scope::MessagesAdmin],
        ),
        (
            Call::get("/api/v1/dead-letters/groups"),
            &[Scope::MessagesRead, Scope::MessagesTrack, Scope::MessagesAdmin],
        ),
        (
            Call::post("/api/v1/dead-letters/jobs").text("{}"),
            &[Scope::MessagesAdmin, Scope::MessagesReceive, Scope::ServicesRegister],
        ),
        (
            Call::get("/api/v1/dead-letters/jobs"),
            &[Scope::MessagesAdmin, Scope::MessagesReceive, Scope::ServicesRegister],
        ),
        (Call::post("/api/v1/messages/jobs").text("{}"), &[Scope::MessagesAdmin]),
        (Call::get("/api/v1/messages/jobs"), &[Scope::MessagesAdmin]),
        (Call::post("/api/v1/services/register").text("{}"), &[Scope::ServicesRegister, Scope::ClusterAdmin]),
        (Call::delete(name), &[Scope::ServicesRegister, Scope::ClusterAdmin]),
        (Call::put("/api/v1/services/shop/pause"), &[Scope::ServicesRegister, Scope::ClusterAdmin]),
        (Call::get(name), &[Scope::ServicesRead, Scope::ServicesRegister, Scope::ClusterAdmin]),
        (Call::get("/api/v1/services"), &[Scope::ServicesRead, Scope::ClusterAdmin]),
        (
            Call::get("/api/v1/circuit-breakers"),
            &[Scope::ServicesRead, Scope::BreakersAdmin, Scope::ClusterAdmin],
        ),
        (Call::post("/api/v1/circuit-breakers/shop/reset"), &[Scope::BreakersAdmin]),
        (Call::get("/api/v1/cluster"), &[Scope::ServicesRead, Scope::ClusterAdmin]),
        (Call::get("/api/v1/stats"), &[Scope::ServicesRead, Scope::MessagesAdmin, Scope::ClusterAdmin]),
        (Call::get("/api/v1/stats/services"), &[Scope::ServicesRead, Scope::ClusterAdmin]),
        (Call::get("/api/v1/overview"), &[Scope::ServicesRead, Scope::MessagesAdmin, Scope::ClusterAdmin]),
        (Call::post("/api/v1/cluster/drain"), &[Scope::ClusterAdmin]),
        (Call::get("/api/v1/cluster/backup"), &[Scope::ClusterAdmin]),
        (Call::post("/api/v1/cluster/resume"), &[Scope::ClusterAdmin]),
        (Call::post("/api/v1/cluster/upgrade/finish"), &[Scope::ClusterAdmin]),
        (Call::post("/api/v1/cluster/transfer-leader").text("{}"), &[Scope::ClusterAdmin]),
    ];
    for (call, allowed) in calls {
        let (method, path, kind) = call.parts();
        for scope in Scope::ALL {
            let mut call = Call::new(method.clone(), &path).token(&token("shop", &[scope]));
            if kind {
                call = call.text("{}");
            }
            let response = harness.call(call).await;
            let refused = response.status == 403;
            assert_eq!(refused, !allowed.contains(&scope), "{method} {path} {scope:?}: {}", response.status);
            if refused {
                let response = response.rejected(code::SCOPE);
                let wanted = format!(
                    r#"Bearer realm="message-hub", error="insufficient_scope", scope="{}""#,
                    allowed[0].into_str()
                );
                assert_eq!(response.header("www-authenticate"), Some(wanted.as_str()));
            }
        }
    }
}

#[tokio::test]
async fn a_caller_sees_its_own_rights() {
    let harness = Harness::new();
    let call = Call::get("/api/v1/session").token(&token("shop", &[Scope::MessagesRead]));
    let expected =
        json!({"subject": "shop", "service": "shop", "scopes": ["messages:read"], "needs_token": true});
    assert_eq!(harness.call(call).await.expect(200).json(), expected);
    harness.call(Call::get("/api/v1/session")).await.expect(401).rejected(code::NO_TOKEN);
    let open = Harness::open().call(Call::get("/api/v1/session")).await.expect(200).json();
    assert_eq!(open["needs_token"], false);
}

#[tokio::test]
async fn only_as_oneself() {
    let harness = Harness::new();
    harness.register("stock").await;
    let clerk = token("clerk", &[Scope::MessagesSend, Scope::ServicesRegister]);
    let body =
        json!({"sender_service": "shop", "target_service": "stock", "message_type": "t", "content": 1});
    let response = harness.call(Call::post(MESSAGES).token(&clerk).json(&body)).await;
    response.expect(403).rejected(code::FOREIGN_SERVICE);
    let body = json!({"name": "shop", "url": "http://shop.test"});
    let call = Call::post("/api/v1/services/register").token(&clerk).json(&body);
    harness.call(call).await.expect(403).rejected(code::FOREIGN_SERVICE);
    let call = Call::delete("/api/v1/services/stock").token(&clerk);
    harness.call(call).await.expect(403).rejected(code::FOREIGN_SERVICE);
    let body = json!({"name": "clerk", "url": "http://clerk.test"});
    harness.call(Call::post("/api/v1/services/register").token(&clerk).json(&body)).await.expect(201);
}

#[tokio::test]
async fn without_tokens_everyone_may_do_everything() {
    let harness = Harness::open();
    let body = json!({"name": "stock", "url": "http://stock.test"});
    harness.call(Call::post("/api/v1/services/register").json(&body)).await.expect(201);
    let body =
        json!({"sender_service": "shop", "target_service": "stock", "message_type": "t", "content": 1});
    harness.call(Call::post(MESSAGES).json(&body)).await.expect(202);
    assert_eq!(harness.fakes.store.taken.lock()[0].sender.as_str(), "shop");
    let body = json!({"target_service": "stock", "message_type": "t", "content": 1});
    let response = harness.call(Call::post(MESSAGES).json(&body)).await.expect(422);
    assert_eq!(response.pointers(), ["/sender_service"]);
}

/// A token that an identity provider signs with `sign`.
fn signed(alg: &str, kid: &str, sign: impl FnOnce(&[u8]) -> Vec<u8>) -> String {
    let text = unsigned(&json!({"alg": alg, "kid": kid}), &claims());
    let signature = sign(text.as_bytes());
    format!("{text}.{}", URL_SAFE_NO_PAD.encode(signature))
}

#[test]
fn keys_of_an_identity_provider() {
    let ed = Ed25519KeyPair::generate().unwrap();
    let ec = EcdsaKeyPair::generate(&ECDSA_P256_SHA256_FIXED_SIGNING).unwrap();
    let point = ec.public_key().as_ref();
    let jwks = json!({"keys": [
        {"kty": "OKP", "crv": "Ed25519", "kid": "ed", "x": URL_SAFE_NO_PAD.encode(ed.public_key().as_ref())},
        {"kty": "EC", "crv": "P-256", "kid": "ec", "alg": "ES256", "use": "sig",
         "x": URL_SAFE_NO_PAD.encode(&point[1..33]), "y": URL_SAFE_NO_PAD.encode(&point[33..])},
    ]});
    let keys = KeySet::default().with_secret(SECRET).unwrap().with_jwks(&jwks.to_string()).unwrap();
    let verifier = Verifier::new(keys, Requirements::default());
    let now = Timestamp::from_millis(NOW_MS);
    let by_ed = |text: &[u8]| ed.sign(text).as_ref().to_vec();
    let by_ec = |text: &[u8]| ec.sign(&SystemRandom::new(), text).unwrap().as_ref().to_vec();
    assert!(verifier.verify(&signed("EdDSA", "ed", by_ed), now).unwrap().has_scope(Scope::MessagesRead));
    assert!(verifier.verify(&signed("ES256", "ec", by_ec), now).is_ok());
    assert_eq!(verifier.verify(&signed("EdDSA", "other", by_ed), now), Err(TokenError::NoKey));
    assert_eq!(verifier.verify(&signed("ES256", "ed", by_ec), now), Err(TokenError::NoKey));
    assert_eq!(verifier.verify(&signed("EdDSA", "ed", by_ec), now), Err(TokenError::Signature));
    // A public key must never serve as the secret of HS256.
    let public = ed.public_key().as_ref().to_vec();
    let confused = signed("HS256", "ed", |text| {
        let key = aws_lc_rs::hmac::Key::new(aws_lc_rs::hmac::HMAC_SHA256, &public);
        aws_lc_rs::hmac::sign(&key, text).as_ref().to_vec()
    });
    assert_eq!(verifier.verify(&confused, now), Err(TokenError::Signature));
}

#[test]
fn a_key_on_the_curve_p384_verifies_es384() {
    let pair = EcdsaKeyPair::generate(&ECDSA_P384_SHA384_FIXED_SIGNING).unwrap();
    let (x, y) = pair.public_key().as_ref()[1..].split_at(48);
    let jwk =
        json!({"kty": "EC", "crv": "P-384", "x": URL_SAFE_NO_PAD.encode(x), "y": URL_SAFE_NO_PAD.encode(y)});
    let verifier =
        Verifier::new(KeySet::default().with_jwks(&jwk.to_string()).unwrap(), Requirements::default());

    let token =
        signed("ES384", "ec", |text| pair.sign(&SystemRandom::new(), text).unwrap().as_ref().to_vec());

    assert_eq!(verifier.verify(&token, Timestamp::from_millis(NOW_MS)).unwrap().subject, claims()["sub"]);
}

#[test]
fn keys_that_are_refused() {
    assert!(matches!(KeySet::default().with_secret(&[0; 31]), Err(KeyError::ShortSecret(31))));
    for (jwks, expected) in [
        ("nonsense", "key set cannot be read"),
        (r#"{"keys":[]}"#, "key set holds no key that can be used"),
        (r#"{"keys":[{"kty":"oct","kid":"s","k":"AAAA"}]}"#, "key s is symmetric: use SECRET_KEY"),
        (
            r#"{"kty":"EC","crv":"P-521","kid":"e","x":"AA","y":"AA"}"#,
            "key e is none of RSA, P-256, P-384 and Ed25519",
        ),
        (
            r#"{"keys":[{"kty":"RSA","alg":"ES256","n":"AQAB","e":"AQAB"},{"kty":"RSA","use":"enc","n":"AQAB","e":"AQAB"}]}"#,
            "key number 1 is for ES256, which the hub does not verify with such a key; key number 2 is for encryption",
        ),
    ] {
        let error = KeySet::default().with_jwks(jwks).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn a_token_of_the_clusters_key_needs_the_issuer_and_no_audience_but_may_not_name_another() {
    let keys = || KeySet::default().with_secret(SECRET).unwrap();
    let demands =
        Requirements { audience: Some("hub".into()), issuer: Some("idp".into()), ..Requirements::default() };
    let verifier = Verifier::new(keys(), demands);
    let now = Timestamp::from_millis(NOW_MS);
    let make = |audience, issuer| {
        let lifetime = Duration::from_secs(60);
        let scopes = &[Scope::MessagesRead];
        issue(SECRET, &Grant { subject: "shop", scopes, issued_at: now, lifetime, audience, issuer }).unwrap()
    };
    assert!(verifier.verify(&make(Some("hub"), Some("idp")), now).is_ok());
    assert!(verifier.verify(&make(None, Some("idp")), now).is_ok());
    let refusal = |audience, issuer| verifier.verify(&make(audience, issuer), now).unwrap_err().to_string();
    assert_eq!(
        refusal(Some("chat"), Some("idp")),
        r#"token is for another audience: its aud is "chat", but the hub expects "hub""#
    );
    assert_eq!(
        refusal(Some("hub"), Some("idp/")),
        r#"token is from another issuer: its iss is "idp/", but the hub expects "idp""#
    );
    let several = hs256(&json!({"sub": "a", "exp": NOW_S + 60, "aud": ["x", "hub"], "iss": "idp"}));
    assert!(verifier.verify(&several, now).is_ok());
}
