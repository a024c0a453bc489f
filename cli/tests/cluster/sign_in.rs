//! The settings that `docs/reference/sign-in.md` shows for each identity provider, and tokens as these
//! providers issue them.

use std::time::Duration;

use anyhow::Context;
use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::rsa::KeySize;
use aws_lc_rs::signature::{KeyPair, RSA_PKCS1_SHA256, RsaKeyPair};
use axum::Json;
use axum::routing::get;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use http_body_util::Full;
use hub_node::config::{self, Inputs};
use hub_node_workers::clock::{SystemTimeSource, TimeSource};
use hyper::{Request, StatusCode};
use serde_json::{Value, json};
use tokio::task::JoinSet;

use crate::support::{Http, TestNode};

const PAGE: &str = include_str!("../../../docs/reference/sign-in.md");

/// A provider's heading in the page, and what its tokens say besides `iss`, `aud` and times, for the client
/// with this id.
type Tokens = (&'static str, fn(&str) -> Value);

const PROVIDERS: [Tokens; 5] = [
    (
        "Okta",
        |id| json!({"ver": 1, "jti": "AT.x", "cid": id, "sub": id, "scp": ["services:register", "messages:send"]}),
    ),
    ("Microsoft Entra ID", |id| {
        json!({
            "aio": "x", "azp": id, "azpacr": "1", "oid": "1b2c", "rh": "x", "sub": "1b2c", "tid": "x", "uti": "x",
            "ver": "2.0", "roles": ["services:register", "messages:send"],
        })
    }),
    ("Auth0", |id| {
        json!({
            "sub": format!("{id}@clients"), "azp": id, "gty": "client-credentials",
            "scope": "services:register messages:send",
        })
    }),
    ("Keycloak", |id| {
        json!({
            "jti": "x", "sub": "5a3c0e53-0b7b-4f2e-9a55-1f2b3c4d5e6f", "typ": "Bearer", "azp": id, "acr": "1",
            "scope": "profile email", "realm_access": {"roles": ["offline_access"]},
            "resource_access": {
                "message-hub": {"roles": ["services:register", "messages:send"]},
                "account": {"roles": ["view-profile"]},
            },
            "preferred_username": "service-account-orders", "client_id": id,
        })
    }),
    ("Another provider", |id| json!({"sub": id, "scope": "services:register messages:send"})),
];

/// The settings under a heading of the page, by path, as a node reads them.
fn settings(heading: &str, folder: &std::path::Path) -> anyhow::Result<Vec<(String, String)>> {
    let section = PAGE.split(&format!("\n### {heading}\n")).nth(1).context("no such heading")?;
    let text = section.split("```toml\n").nth(1).and_then(|rest| rest.split("```").next());
    let file = folder.join("page.toml");
    let text = text.context("no settings")?.replace("/etc/message-hub/", &format!("{}/", folder.display()));
    std::fs::write(&file, text)?;
    let loaded = config::load(&Inputs { file: Some(file), ..Inputs::default() })?;
    Ok(loaded.origins.into_iter().map(|(path, found)| (path, found.raw.text())).collect())
}

/// The key set of a provider: its key among others, as the public half is written (RFC 7518).
fn key_set(key: &RsaKeyPair) -> Value {
    // The DER of a key of 2048 bits with the usual exponent always has the same layout.
    let der = key.public_key().as_ref();
    let n = URL_SAFE_NO_PAD.encode(&der[9..265]);
    let e = URL_SAFE_NO_PAD.encode([1, 0, 1]);
    json!({"keys": [
        {"kty": "RSA", "use": "enc", "alg": "RSA-OAEP", "kid": "other", "n": n, "e": e},
        {"kty": "EC", "crv": "P-521", "use": "sig", "alg": "ES512", "kid": "new", "x": "AA", "y": "AA"},
        {"kty": "RSA", "use": "sig", "kid": "key", "n": n, "e": e, "x5t": "x", "x5c": ["x"]},
    ]})
}

/// Starts a provider that describes itself and serves `keys`. Returns its issuer, which is `path` below its
/// own address.
async fn serve(path: String, keys: Value) -> anyhow::Result<(String, JoinSet<()>)> {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
    let origin = format!("http://{}", listener.local_addr()?);
    let issuer = format!("{origin}{path}");
    let described =
        json!({"issuer": issuer, "jwks_uri": format!("{origin}/keys"), "scopes_supported": ["openid"]});
    let description = format!("{}/.well-known/openid-configuration", path.trim_end_matches('/'));
    let router = axum::Router::new()
        .route(&description, get(async move || Json(described.clone())))
        .route("/keys", get(async move || Json(keys.clone())));
    let mut task = JoinSet::new();
    task.spawn(async move {
        let _ended = axum::serve(listener, router).await;
    });
    Ok((issuer, task))
}

fn token(key: &RsaKeyPair, claims: &Value) -> anyhow::Result<String> {
    let part = |value: &Value| URL_SAFE_NO_PAD.encode(value.to_string());
    let text = format!("{}.{}", part(&json!({"alg": "RS256", "typ": "JWT", "kid": "key"})), part(claims));
    let mut signature = vec![0; key.public_modulus_len()];
    key.sign(&RSA_PKCS1_SHA256, &SystemRandom::new(), text.as_bytes(), &mut signature)?;
    Ok(format!("{text}.{}", URL_SAFE_NO_PAD.encode(signature)))
}

async fn check((heading, tokens): Tokens, key: &RsaKeyPair) -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let http = Http::new();
    // One of the sections has the keys in a file.
    std::fs::write(folder.path().join("keys.json"), key_set(key).to_string())?;
    let mut settings = settings(heading, folder.path())?;
    let of = |name: &str| {
        let found = settings.iter().find(|(path, _)| path == name);
        found.map(|(_, value)| value.clone())
    };
    let issuer = of("auth.issuer").context("issuer")?;
    let audience = of("auth.audience").context("audience")?;
    let client = of("auth.services").and_then(|pair| Some(pair.split_once('=')?.0.to_owned()));
    // The provider runs here; all else is as the page says.
    let path = issuer.splitn(4, '/').nth(3).map(|path| format!("/{path}")).context("no path")?;
    let (issuer, _running) = serve(path, key_set(key)).await?;
    settings.push(("auth.issuer".to_owned(), issuer.clone()));
    settings.push(("auth.enabled".to_owned(), "true".to_owned()));
    let pairs: Vec<_> = settings.iter().map(|(path, value)| (path.as_str(), value.as_str())).collect();
    let mut node = TestNode::start(&folder.path().join("1"), &pairs).await?;
    node.ready(&http).await?;

    let now = SystemTimeSource.wall();
    let signed = |audience: Value| {
        let mut claims = tokens(client.as_deref().unwrap_or("orders"));
        claims["iss"] = json!(issuer);
        claims["aud"] = audience;
        claims["iat"] = json!(now.as_millis() / 1_000);
        claims["exp"] = json!(now.plus(Duration::from_secs(600)).as_millis() / 1_000);
        token(key, &claims)
    };
    let register = async |service: &str, token: String| {
        let body = json!({"name": service, "url": issuer, "health_check": {"kind": "none"}});
        let request = Request::post(format!("{}/api/v1/services/register", node.url))
            .header("content-type", "application/json")
            .header("authorization", format!("Bearer {token}"))
            .body(Full::from(Bytes::from(body.to_string())))?;
        let (status, _, answer) = http.send_request(request).await?;
        anyhow::Ok((status, String::from_utf8_lossy(&answer).into_owned()))
    };
    let (status, answer) = register("orders", signed(json!(audience))?).await?;
    assert_eq!(status, StatusCode::CREATED, "{heading}: {answer}");
    let (status, answer) = register("orders", signed(json!(["account", audience]))?).await?;
    assert_eq!(status, StatusCode::OK, "{heading}: {answer}");
    let (status, answer) = register("stock", signed(json!(audience))?).await?;
    assert_eq!(status, StatusCode::FORBIDDEN, "{heading}: {answer}");
    let (status, answer) = register("orders", signed(json!("another application"))?).await?;
    assert_eq!(status, StatusCode::UNAUTHORIZED, "{heading}: {answer}");
    node.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn each_provider_works_with_the_settings_of_its_section() -> anyhow::Result<()> {
    let key = RsaKeyPair::generate(KeySize::Rsa2048)?;
    let [okta, entra, auth0, keycloak, other] = PROVIDERS.map(|provider| check(provider, &key));
    tokio::try_join!(okta, entra, auth0, keycloak, other)?;
    Ok(())
}
