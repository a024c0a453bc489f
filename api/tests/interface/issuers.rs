//! Named issuers, their grants, and the sessions of their callers.

use std::sync::Arc;

use hub_api::auth::NamedIssuer;
use hub_core::access::{Grant, Scope};
use hub_core::error::code;
use hub_core::time::Timestamp;
use serde_json::{Value, json};

use crate::fakes::NOW_MS;
use crate::harness::{Call, Harness, SECRET, TestResponse, token};
use crate::provider::Key;

/// A hub that trusts two issuers, whose keys have the same `kid`.
struct World {
    harness: Harness,
    cluster: Key,
    company: Key,
}

impl World {
    async fn new() -> Self {
        let harness = Harness::with_all_modes(|options| options.open_metrics = false).await;
        harness.verifier.set_session_secrets(&[SECRET]);

        let world = Self { harness, cluster: Key::new("one"), company: Key::new("one") };
        world.grant(json!([
            {"issuer": "cluster", "subject": "pod", "service": "shop", "scopes": ["messages:send"]},
            {"issuer": "company", "group": "team", "manages": ["stock"], "scopes": ["services:read"]},
        ]));
        world
    }

    fn grant(&self, grants: Value) {
        let issuers = [("cluster", &self.cluster), ("company", &self.company)].map(|(name, key)| {
            let issuer = NamedIssuer {
                issuer: format!("https://{name}"),
                audience: "hub".to_owned(),
                groups_claim: "groups".to_owned(),
                keys: Arc::new(key.key_set()),
            };
            (name.to_owned(), issuer)
        });
        self.harness
            .verifier
            .set_issuers(issuers.into(), &serde_json::from_value::<Vec<Grant>>(grants).unwrap());
    }

    async fn whoami(&self, token: &str) -> TestResponse {
        self.harness.call(Call::get("/api/v1/session").token(token)).await
    }

    /// The token in the cookie.
    async fn sign_in(&self, token: &str) -> String {
        let response = self.harness.call(Call::post("/api/v1/session").token(token)).await.expect(204);
        response.header("set-cookie").unwrap().split(['=', ';']).nth(1).unwrap().to_owned()
    }
}

fn claims(issuer: &str, subject: &str, more: &Value) -> Value {
    let now = NOW_MS / 1_000;
    let mut claims = json!({"iss": format!("https://{issuer}"), "aud": ["hub"], "sub": subject, "iat": now, "exp": now + 60});
    claims.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    claims
}

fn many_groups() -> Vec<String> {
    (0..200).map(|number| format!("{number:036}")).collect()
}

#[tokio::test]
async fn a_grant_with_a_service_shares_its_idempotency_keys_with_the_hubs_own_token() {
    let world = World::new().await;
    let body = json!({"target_service": "stock", "message_type": "t", "content": 1, "idempotency_key": "7"});

    let mut ids = Vec::new();
    for token in
        [token("shop", &[Scope::MessagesSend]), world.cluster.token(&claims("cluster", "pod", &json!({})))]
    {
        let response = world.harness.call(Call::post("/api/v1/messages").token(&token).json(&body)).await;
        ids.push(response.expect(202).json()["id"].clone());
    }

    assert_eq!(ids[0], ids[1]);
}

#[tokio::test]
async fn a_token_passes_neither_for_another_issuer_nor_for_another_audience() {
    let world = World::new().await;

    for (token, cause) in [
        (world.company.token(&claims("cluster", "pod", &json!({}))), "signature"),
        (world.cluster.token(&claims("cluster", "pod", &json!({"aud": "vault"}))), "another audience"),
        (world.cluster.token(&claims("cluster", "pod", &json!({"aud": null}))), "another audience"),
        (world.cluster.token(&claims("elsewhere", "pod", &json!({}))), "another issuer"),
        (token("cluster#pod", &Scope::ALL), "reserved"),
    ] {
        let response = world.whoami(&token).await.rejected(code::BAD_TOKEN).text();
        assert!(response.contains(cause), "{response}");
    }
}

#[tokio::test]
async fn neither_its_own_claims_nor_the_grants_of_another_issuer_give_a_token_anything() {
    let world = World::new().await;
    let token =
        world.company.token(&claims("company", "pod", &json!({"scope": "cluster:admin", "manages": ["*"]})));

    let expected =
        json!({"subject": "company#pod", "identity": "company#pod", "scopes": [], "needs_token": true});
    assert_eq!(world.whoami(&token).await.json(), expected);
    for path in ["/api/v1/services", "/metrics"] {
        world.harness.call(Call::get(path).token(&token)).await.rejected(code::SCOPE);
    }
}

#[tokio::test]
async fn a_provider_whose_tokens_carry_scopes_cannot_confer_manages_and_its_long_tokens_get_a_session() {
    let world = World::new().await;
    world.harness.verifier.set_keys(world.company.key_set());
    let more = json!({"scope": "services:read", "manages": ["*"], "groups": many_groups()});

    let session = world.sign_in(&world.company.token(&claims("elsewhere", "ada", &more))).await;

    let expected =
        json!({"subject": "ada", "service": "ada", "scopes": ["services:read"], "needs_token": true});
    assert_eq!(world.whoami(&session).await.json(), expected);
}

#[tokio::test]
async fn a_session_holds_200_granted_groups_and_follows_grants_and_revocations() {
    let world = World::new().await;
    let grants: Vec<_> = many_groups()
        .iter()
        .map(|group| json!({"issuer": "company", "group": group, "manages": [group]}))
        .collect();
    world.grant(json!(grants));

    let session = world
        .sign_in(&world.company.token(&claims("company", "ada", &json!({"groups": many_groups()}))))
        .await;
    assert_eq!(world.whoami(&session).await.json()["manages"], json!(many_groups()));

    world.grant(json!(grants[..1]));
    assert_eq!(world.whoami(&session).await.json()["manages"], json!(many_groups()[..1]));

    world.harness.revoke(&json!({"subject": "company#ada"})).await.expect(201);
    world.whoami(&session).await.rejected(code::REVOKED_TOKEN);
}

#[tokio::test]
async fn the_audit_log_names_the_person() {
    let world = World::new().await;
    let token = world.company.token(&claims(
        "company",
        "00u1",
        &json!({"groups": "team", "email": "ada@example.com"}),
    ));

    world.harness.call(Call::put("/api/v1/services/stock/pause").token(&token)).await.expect(200);

    let audit = world.harness.call(Call::get("/api/v1/audit?action=service.pause").admin()).await.json();
    assert_eq!(audit["items"][0]["actor"], "company#00u1 (ada@example.com)");
}

#[tokio::test]
async fn a_revocation_that_is_repeated_with_its_time_spares_the_replacement() {
    let world = World::new().await;
    let revoke = async |seconds_ago: i64| {
        let path = format!(
            "/api/v1/revocations?issued_until={}",
            Timestamp::from_millis(NOW_MS - seconds_ago * 1_000)
        );
        world.harness.call(Call::post(&path).admin().json(&json!({"subject": "shop"}))).await
    };
    revoke(60).await.expect(201);
    revoke(600).await.expect(200);

    for (seconds_ago, status) in [(60, 401), (59, 200)] {
        let token =
            world.cluster.token(&claims("cluster", "pod", &json!({"iat": NOW_MS / 1_000 - seconds_ago})));
        world.whoami(&token).await.expect(status);
    }
}
