//! Tokens of an identity provider: RS256 keys known by their JWKS.

use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::rsa::KeySize;
use aws_lc_rs::signature::{
    KeyPair, RSA_PKCS1_SHA256, RSA_PKCS1_SHA512, RSA_PSS_SHA256, RsaEncoding, RsaKeyPair,
};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use hub_api::auth::{KeyRefresher, KeySet};
use hub_core::error::code;
use serde_json::{Value, json};

use crate::fakes::NOW_MS;
use crate::harness::{Call, Harness};

const MESSAGES: &str = "/api/v1/messages";
const NOW_S: i64 = NOW_MS / 1_000;

/// A key of the provider.
pub struct Key {
    kid: &'static str,
    pair: RsaKeyPair,
}

impl Key {
    pub fn new(kid: &'static str) -> Self {
        Self { kid, pair: RsaKeyPair::generate(KeySize::Rsa2048).unwrap() }
    }

    /// The public half (RFC 7518). The DER of a 2048 bit key with the usual exponent always has the same
    /// layout.
    fn jwk(&self) -> Value {
        let der = self.pair.public_key().as_ref();
        assert_eq!((der.len(), &der[der.len() - 5..]), (270, [2, 3, 1, 0, 1].as_slice()));
        let n = URL_SAFE_NO_PAD.encode(&der[9..265]);
        let e = URL_SAFE_NO_PAD.encode([1, 0, 1]);
        json!({"kty": "RSA", "use": "sig", "alg": "RS256", "kid": self.kid, "n": n, "e": e})
    }

    fn signed(&self, header: &Value, claims: &Value, padding: &'static dyn RsaEncoding) -> String {
        let part = |value: &Value| URL_SAFE_NO_PAD.encode(value.to_string());
        let text = format!("{}.{}", part(header), part(claims));
        let mut signature = vec![0; self.pair.public_modulus_len()];
        self.pair.sign(padding, &SystemRandom::new(), text.as_bytes(), &mut signature).unwrap();
        format!("{text}.{}", URL_SAFE_NO_PAD.encode(signature))
    }

    pub fn key_set(&self) -> KeySet {
        KeySet::default().with_jwks(&self.jwk().to_string()).unwrap()
    }

    pub fn token(&self, claims: &Value) -> String {
        self.signed(&json!({"alg": "RS256", "typ": "JWT", "kid": self.kid}), claims, &RSA_PKCS1_SHA256)
    }
}

fn claims() -> Value {
    json!({"sub": "shop", "scope": "messages:read messages:send", "exp": NOW_S + 60, "aud": "hub", "iss": "idp"})
}

fn claim(name: &str, value: Value) -> Value {
    let mut claims = claims();
    claims[name] = value;
    claims
}

fn set(keys: &[&Key]) -> Value {
    json!({"keys": keys.iter().map(|key| key.jwk()).collect::<Vec<_>>()})
}

#[tokio::test]
async fn each_kind_of_bad_token_has_its_code() {
    let key = Key::new("one");
    let stranger = Key::new("one");
    let harness = Harness::with_provider(&set(&[&key]), "hub");
    harness.call(Call::get(MESSAGES).token(&key.token(&claims()))).await.expect(200);
    harness.call(Call::get(MESSAGES).token(&key.token(&claim("aud", json!(["x", "hub"]))))).await.expect(200);

    let header = |alg: &str| json!({"alg": alg, "kid": "one"});
    let none = {
        let part = |value: &Value| URL_SAFE_NO_PAD.encode(value.to_string());
        format!("{}.{}.", part(&header("none")), part(&claims()))
    };
    // A well-known attack: the public key, used as an HMAC secret.
    let confused = {
        let part = |value: &Value| URL_SAFE_NO_PAD.encode(value.to_string());
        let text = format!("{}.{}", part(&header("HS256")), part(&claims()));
        let public = key.pair.public_key().as_ref();
        let hmac = aws_lc_rs::hmac::Key::new(aws_lc_rs::hmac::HMAC_SHA256, public);
        format!("{text}.{}", URL_SAFE_NO_PAD.encode(aws_lc_rs::hmac::sign(&hmac, text.as_bytes()).as_ref()))
    };
    for (what, bad) in [
        ("unsigned", none),
        ("signed with the public key", confused),
        ("a stranger's signature", stranger.token(&claims())),
        ("another algorithm of the same key", key.signed(&header("PS256"), &claims(), &RSA_PSS_SHA256)),
        ("padding that the header denies", key.signed(&header("RS256"), &claims(), &RSA_PSS_SHA256)),
        ("an unknown kid", key.signed(&json!({"alg": "RS256", "kid": "two"}), &claims(), &RSA_PKCS1_SHA256)),
        ("for another audience", key.token(&claim("aud", json!("elsewhere")))),
        ("for no audience", key.token(&claim("aud", Value::Null))),
    ] {
        let response = harness.call(Call::get(MESSAGES).token(&bad)).await;
        assert_eq!((response.status.as_u16(), response.code()), (401, code::BAD_TOKEN.to_string()), "{what}");
    }
    let late = key.token(&claim("exp", json!(NOW_S - 60)));
    harness.call(Call::get(MESSAGES).token(&late)).await.expect(401).rejected(code::EXPIRED_TOKEN);
    let early = key.token(&claim("nbf", json!(NOW_S + 60)));
    harness.call(Call::get(MESSAGES).token(&early)).await.expect(401).rejected(code::EXPIRED_TOKEN);

    let foreign = json!({"sender_service": "bank", "target_service": "x", "message_type": "t", "content": 1});
    let call = Call::post(MESSAGES).token(&key.token(&claims())).json(&foreign);
    harness.call(call).await.expect(403).rejected(code::FOREIGN_SERVICE);
    let call = Call::post("/api/v1/cluster/drain").token(&key.token(&claims()));
    harness.call(call).await.expect(403).rejected(code::SCOPE);
}

#[tokio::test]
async fn an_rsa_key_verifies_the_algorithm_that_it_names_or_else_each_one_for_rsa() {
    let key = Key::new("one");
    let tokens = [("PS256", &RSA_PSS_SHA256), ("RS512", &RSA_PKCS1_SHA512)]
        .map(|(alg, padding)| key.signed(&json!({"alg": alg, "kid": "one"}), &claims(), padding));

    for (alg, statuses) in
        [(json!("PS256"), [200, 401]), (json!("RS512"), [401, 200]), (Value::Null, [200, 200])]
    {
        let mut jwk = key.jwk();
        jwk["alg"] = alg;
        let harness = Harness::with_provider(&jwk, "hub");

        for (token, status) in tokens.iter().zip(statuses) {
            harness.call(Call::get(MESSAGES).token(token)).await.expect(status);
        }
    }
}

#[tokio::test]
async fn a_signed_token_for_another_purpose_or_with_an_unknown_header_is_refused_with_its_cause() {
    let key = Key::new("one");
    let harness = Harness::with_provider(&set(&[&key]), "hub");
    let with_header = |name: &str, value: Value| {
        let mut header = json!({"alg": "RS256", "kid": "one"});
        header[name] = value;
        key.signed(&header, &claims(), &RSA_PKCS1_SHA256)
    };
    let logout_event = json!({"http://schemas.openid.net/event/backchannel-logout": {}});

    for (token, cause) in [
        (with_header("typ", json!("logout+jwt")), "type logout+jwt"),
        (with_header("typ", json!("application/Logout+JWT")), "type logout+jwt"),
        (key.token(&claim("events", logout_event)), "type logout+jwt"),
        (with_header("crit", json!(["exp"])), "(crit)"),
        (with_header("alg", json!("ES512")), "signed with \"ES512\", but the hub verifies only RS256"),
    ] {
        let problem = harness.call(Call::get(MESSAGES).token(&token)).await.rejected(code::BAD_TOKEN).json();
        assert!(problem["detail"].as_str().unwrap().contains(cause), "{problem}");
    }
    harness.call(Call::get(MESSAGES).token(&with_header("typ", json!("at+jwt")))).await.expect(200);
}

#[tokio::test]
async fn keys_rotate_by_their_kid() {
    let old = Key::new("old");
    let new = Key::new("new");
    let harness = Harness::with_provider(&set(&[&old]), "hub");
    let by_old = old.token(&claims());
    let by_new = new.token(&claims());
    let ask = async |token: &str| harness.call(Call::get(MESSAGES).token(token)).await.status.as_u16();
    assert_eq!((ask(&by_old).await, ask(&by_new).await), (200, 401));
    let change = |keys: &[&Key]| {
        harness.verifier.set_keys(KeySet::default().with_jwks(&set(keys).to_string()).unwrap());
    };
    change(&[&old, &new]);
    assert_eq!((ask(&by_old).await, ask(&by_new).await), (200, 200));
    change(&[&new]);
    assert_eq!((ask(&by_old).await, ask(&by_new).await), (401, 200));
}

#[tokio::test]
async fn a_token_is_not_refused_because_the_hub_lacks_the_keys() {
    let key = Key::new("one");
    let stranger = Key::new("two");
    let harness = Harness::new();
    let own = KeySet::default().with_secret(crate::harness::SECRET).unwrap();
    harness.verifier.set_keys(own.without_provider());
    harness.call(Call::get(MESSAGES).admin()).await.expect(200);
    let response = harness.call(Call::get(MESSAGES).token(&key.token(&claims()))).await.expect(503);
    assert_eq!(
        (response.code(), response.header("retry-after")),
        (code::NO_PROVIDER_KEYS.to_string(), Some("5"))
    );
    harness.call(Call::post("/api/v1/session").token(&key.token(&claims()))).await.expect(503);
    harness.verifier.set_keys(KeySet::default().with_jwks(&set(&[&key]).to_string()).unwrap());
    harness.call(Call::get(MESSAGES).token(&key.token(&claims()))).await.expect(200);
    harness.call(Call::get(MESSAGES).token(&stranger.token(&claims()))).await.expect(401);
}

#[tokio::test]
async fn the_first_token_with_a_new_key_waits_for_it_even_under_an_old_name() {
    let old = Key::new("one");
    let harness = Harness::new();
    let (refresher, mut requests) = KeyRefresher::channel();
    let ask = async |token: &str| harness.call(Call::get(MESSAGES).token(token)).await.status.as_u16();

    for new in [Key::new("one"), Key::new("two")] {
        harness.verifier.set_keys(old.key_set().refreshed_by(refresher.clone()));
        // No new key could make a token valid that has expired, or one that the cluster has signed itself.
        assert_eq!(ask(&old.token(&claim("exp", json!(NOW_S - 60)))).await, 401);
        assert_eq!(ask(&crate::harness::admin()).await, 401);
        assert!(requests.is_empty());

        let provider = async {
            let request = requests.recv().await.unwrap();
            harness.verifier.set_keys(new.key_set());
            request.send(()).unwrap();
        };
        let token = new.token(&claims());
        assert_eq!(tokio::join!(ask(&token), provider).0, 200);
    }
}

#[tokio::test]
async fn a_token_with_an_unknown_key_may_be_repeated_while_the_provider_is_down() {
    let harness = Harness::new();
    let (refresher, _) = KeyRefresher::channel();
    harness.verifier.set_keys(Key::new("one").key_set().refreshed_by(refresher));

    harness.call(Call::get(MESSAGES).token(&Key::new("two").token(&claims()))).await.expect(503);
}

#[tokio::test]
async fn a_token_without_a_kid_is_tried_with_each_key() {
    let one = Key::new("one");
    let two = Key::new("two");
    let stranger = Key::new("three");
    let harness = Harness::with_provider(&set(&[&one, &two]), "hub");
    let header = json!({"alg": "RS256"});
    for (key, status) in [(&one, 200), (&two, 200), (&stranger, 401)] {
        let token = key.signed(&header, &claims(), &RSA_PKCS1_SHA256);
        harness.call(Call::get(MESSAGES).token(&token)).await.expect(status);
    }
}

#[tokio::test]
async fn keys_of_no_use_here_do_not_spoil_the_others() {
    let key = Key::new("one");
    let of = |changes: Value| {
        let mut jwk = key.jwk();
        jwk.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
        jwk
    };
    let set = json!({"issuer": "idp", "keys": [
        of(json!({"alg": "PS256"})),
        of(json!({"alg": "RSA-OAEP", "use": "enc"})),
        of(json!({"alg": "XY999", "kid": "new"})),
        {"kty": "OKP", "crv": "Ed448", "kid": "ed", "x": "AA"},
        {"kty": "EC", "crv": "P-384", "alg": "ES384", "kid": "ec", "x": "AA", "y": "AA"},
        {"kty": "AKP", "alg": "ML-DSA-44", "kid": "pq", "pub": "AA"},
        {"kty": "oct", "kid": "secret", "k": "AA"},
        7,
        key.jwk(),
    ]});
    let harness = Harness::with_provider(&set, "hub");
    harness.call(Call::get(MESSAGES).token(&key.token(&claims()))).await.expect(200);
}
