//! Named issuers, their grants, and the sessions of their callers.

use std::sync::Arc;
use std::time::Duration;

use hub_api::auth::{LoginCodeError, LoginRequest, NamedIssuer};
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
        self.grant_by_claim("groups", false, grants);
    }

    fn grant_by_claim(&self, groups_claim: &str, trust_email: bool, grants: Value) {
        let issuers = [("cluster", &self.cluster), ("company", &self.company)].map(|(name, key)| {
            let issuer = NamedIssuer {
                issuer: format!("https://{name}"),
                audience: "hub".to_owned(),
                groups_claim: groups_claim.to_owned(),
                trust_email,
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

    /// The token of a member of the team.
    fn ada(&self) -> String {
        self.company.token(&claims("company", "00u1", &json!({"groups": "team", "email": "Ada@example.com"})))
    }

    /// Why a token of the company with these claims may do nothing.
    async fn refusal(&self, more: Value) -> String {
        let token = self.company.token(&claims("company", "00u2", &more));
        let response = self.harness.call(Call::get("/api/v1/services").token(&token)).await;
        response.rejected(code::SCOPE).json()["detail"].as_str().unwrap().to_owned()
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
        (
            world.cluster.token(&claims("cluster", "pod", &json!({"aud": "vault"}))),
            r#"is "vault", but the hub expects "hub""#,
        ),
        (world.cluster.token(&claims("cluster", "pod", &json!({"aud": null}))), "another audience"),
        (
            world.cluster.token(&claims("elsewhere", "pod", &json!({}))),
            r#"is "https://elsewhere", but the hub expects "https://cluster" or "https://company""#,
        ),
        (token("cluster#pod", &Scope::ALL), "reserved"),
    ] {
        let problem = world.whoami(&token).await.rejected(code::BAD_TOKEN).json();
        assert!(problem["detail"].as_str().unwrap().contains(cause), "{problem}");
    }
}

#[tokio::test]
async fn neither_its_own_claims_nor_the_grants_of_another_issuer_give_a_token_anything() {
    let world = World::new().await;
    let token =
        world.company.token(&claims("company", "pod", &json!({"scope": "cluster:admin", "manages": ["*"]})));

    let expected =
        json!({"subject": "company#pod", "identity": "company#pod", "scopes": [], "needs_token": true});
    let mut session = world.whoami(&token).await.json();
    session
        .as_object_mut()
        .unwrap()
        .retain(|name, _| !["claims", "no_grant_reason"].contains(&name.as_str()));
    assert_eq!(session, expected);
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
async fn the_audit_log_has_the_id_and_the_name_of_a_person_and_finds_either() {
    let world = World::new().await;

    world.harness.call(Call::put("/api/v1/services/stock/pause").token(&world.ada())).await.expect(200);

    for actor in ["company%2300u1", "ada@example.com"] {
        let audit = world.harness.read(&format!("/api/v1/audit?action=service.pause&actor={actor}")).await;
        let found = ["actor", "actor_id", "actor_name"].map(|field| audit["items"][0][field].clone());
        assert_eq!(found, ["company#00u1 (Ada@example.com)", "company#00u1", "Ada@example.com"]);
    }
}

#[tokio::test]
async fn what_a_person_changes_as_a_service_is_audited_and_what_a_workload_changes_is_not() {
    for (more, is_audited) in [
        (json!({"email": "ada@example.com"}), true),
        (json!({}), false),
        (json!({"email": "worker@project.example.com", "azp": "caller"}), false),
        (json!({"preferred_username": "service-account-printer"}), false),
    ] {
        let world = World::new().await;
        let scopes = ["services:register", "messages:send", "messages:receive"];
        world.grant(
            json!([{"issuer": "company", "subject": "caller", "service": "printer", "scopes": scopes}]),
        );
        let token = world.company.token(&claims("company", "caller", &more));
        let call = async |call: Call| world.harness.call(call.token(&token)).await;
        let message = json!({"target_service": "printer", "message_type": "t", "content": 1});
        let registration = json!({"name": "printer", "delivery": {"mode": "pull"}});

        let sent = call(Call::post("/api/v1/messages").json(&message)).await.expect(202).json();
        call(Call::delete(&format!("/api/v1/messages/{}", sent["id"].as_str().unwrap()))).await.expect(200);
        call(Call::post("/api/v1/messages").json(&message)).await.expect(202);
        call(Call::post("/api/v1/services/printer/receive")).await.expect(200);
        call(Call::post("/api/v1/services/register").json(&registration)).await.expect(200);
        call(Call::put("/api/v1/services/printer/pause")).await.expect(200);

        for action in ["message.cancel", "message.receive", "service.register", "service.pause"] {
            assert_eq!(
                world.harness.audit_targets(action).len(),
                usize::from(is_audited),
                "{action}: {more}"
            );
        }
    }
}

#[tokio::test]
async fn a_person_is_revoked_by_address_by_id_or_by_the_text_of_the_audit_log() {
    for subject in ["Ada@example.com", "ada@example.com", "company#00u1", "company#00u1 (Ada@example.com)"] {
        let world = World::new().await;
        let session = world.sign_in(&world.ada()).await;
        let colleague = world.company.token(&claims("company", "00u2", &json!({"email": "bob@example.com"})));

        let revocation = world.harness.revoke(&json!({"subject": subject})).await.expect(201).json();

        assert_eq!(revocation["warnings"], Value::Null, "{subject}");
        world.whoami(&session).await.rejected(code::REVOKED_TOKEN);
        world.whoami(&colleague).await.expect(200);

        let query = subject.replace('#', "%23").replace(' ', "+");
        world
            .harness
            .call(Call::delete(&format!("/api/v1/revocations?subject={query}")).admin())
            .await
            .expect(204);
        world.whoami(&session).await.expect(200);
    }
}

#[tokio::test]
async fn a_revocation_of_a_name_that_the_hub_has_never_seen_is_stored_with_a_warning() {
    let world = World::new().await;
    world.sign_in(&world.ada()).await;
    world.harness.send("", json!({"sender_service": "web", "target_service": "stock"})).await.expect(202);

    for (subject, warning) in [
        ("adda@example.com", Some("this may revoke nothing")),
        ("00u1", Some("this may revoke nothing")),
        ("ADA@example.com", Some("\"Ada@example.com\", with other capitals")),
        ("web", None),
        ("printer", None),
        ("cluster#pod", None),
    ] {
        let revocation = world.harness.revoke(&json!({"subject": subject})).await.expect(201).json();

        let found = revocation["warnings"][0].as_str();
        assert_eq!(found.is_some(), warning.is_some(), "{revocation}");
        assert!(found.unwrap_or_default().contains(warning.unwrap_or_default()), "{revocation}");
    }
}

#[tokio::test]
async fn a_caller_without_a_grant_is_told_which_groups_came_or_why_none_did() {
    let world = World::new().await;

    for (more, cause) in [
        (json!({"groups": ["/team", "all"]}), r#"has "/team", "all". There is a grant for "team""#),
        (json!({"groups": many_groups()}), "and 180 more"),
        (json!({"_claim_names": {"groups": "src1"}}), "because there are too many"),
        (json!({"groups": []}), "its claim groups has no group"),
        (json!({"roles": ["team"]}), "it has no claim groups, only \"aud\""),
    ] {
        let refusal = world.refusal(more).await;
        assert!(refusal.contains(cause), "{refusal}");
    }
    assert!(!world.refusal(json!({"groups": ["all"]})).await.contains("team"), "other grants stay unknown");
}

#[tokio::test]
async fn a_caller_sees_the_claims_of_its_own_token() {
    let world = World::new().await;
    let claims = claims("company", "00u2", &json!({"roles": ["team"]}));

    assert_eq!(world.whoami(&world.company.token(&claims)).await.json()["claims"], claims);
}

#[tokio::test]
async fn an_address_matches_a_grant_only_once_it_is_known_to_be_verified() {
    let world = World::new().await;
    let grant = json!({"issuer": "company", "group": "ada@example.com", "scopes": ["services:read"]});

    for (flag, trust_email, refusal) in [
        (json!(true), false, None),
        (json!("true"), false, None),
        (Value::Null, true, None),
        (Value::Null, false, Some("set auth.issuers.company.trust_email")),
        (json!(false), false, Some("email_verified is false")),
        (json!("false"), true, Some("email_verified is false")),
    ] {
        world.grant_by_claim("email", trust_email, json!([grant]));
        let address = json!({"email": "ada@example.com", "email_verified": flag});

        if let Some(cause) = refusal {
            assert!(world.refusal(address).await.contains(cause), "{flag}");
        } else {
            let token = world.company.token(&claims("company", "00u1", &address));
            world.harness.call(Call::get("/api/v1/services").token(&token)).await.expect(200);
        }
    }
}

#[tokio::test]
async fn a_login_code_gives_a_session_only_with_its_secret_and_only_for_five_minutes() {
    // The example of RFC 7636, appendix B.
    let secret = "dBjftJeZ4CVP-mB92K27uhbUJU1p1r_wW1gFWFOEjXk";
    let login =
        LoginRequest { origin: "https://hub", challenge: "E9Melhoa2OwvFrEMTJguCHaoeK1t8URWbuGJSstw-cM" };
    let world = World::new().await;
    let (verifier, now) = (&world.harness.verifier, Timestamp::from_millis(NOW_MS));
    let caller = verifier.verify(&world.ada(), now).unwrap();
    let code = verifier.issue_login_code(&caller, login, now, now.plus(Duration::from_secs(3600))).unwrap();

    let session = verifier.redeem_login_code(&code, secret, now).unwrap();

    assert_eq!(world.whoami(&session).await.json()["manages"], json!(["stock"]));
    world.whoami(&code).await.rejected(code::BAD_TOKEN);
    let late = now.plus(Duration::from_secs(300));
    assert_eq!(verifier.redeem_login_code(&code, secret, late), Err(LoginCodeError::Expired));
    assert_eq!(verifier.redeem_login_code(&code, "guess", now), Err(LoginCodeError::OtherLogin));
    assert_eq!(verifier.redeem_login_code(&session, secret, now), Err(LoginCodeError::Invalid));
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
