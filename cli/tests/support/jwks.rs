//! An identity provider: its key set and its tokens.

use std::sync::Arc;
use std::time::Duration;

use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use hub_node_workers::clock::{SystemTimeSource, TimeSource};
use parking_lot::Mutex;
use serde_json::{Value, json};

use super::serve_router;

/// The setting with which a node accepts these tokens.
pub(crate) const AUDIENCE: (&str, &str) = ("auth.audience", "hub");

pub(crate) fn token(key: &Ed25519KeyPair, kid: &str) -> String {
    let part = |value: Value| URL_SAFE_NO_PAD.encode(value.to_string());
    let expiry = SystemTimeSource.wall().plus(Duration::from_secs(600)).as_millis() / 1_000;
    let claims = json!({"sub": "shop", "scope": "messages:read", "exp": expiry, "aud": AUDIENCE.1});
    let text = format!("{}.{}", part(json!({"alg": "EdDSA", "kid": kid})), part(claims));
    let signature = URL_SAFE_NO_PAD.encode(key.sign(text.as_bytes()).as_ref());
    format!("{text}.{signature}")
}

pub(crate) fn key_set(key: &Ed25519KeyPair, kid: &str) -> String {
    let public = URL_SAFE_NO_PAD.encode(key.public_key().as_ref());
    json!({"keys": [{"kty": "OKP", "crv": "Ed25519", "kid": kid, "x": public}]}).to_string()
}

/// Starts an identity provider that serves the key set in `shown`.
pub(crate) async fn provider(
    shown: &Arc<Mutex<String>>,
) -> anyhow::Result<(String, tokio::task::JoinSet<()>)> {
    let shown = Arc::clone(shown);
    let router = axum::Router::new().route("/keys", axum::routing::get(async move || shown.lock().clone()));
    let (url, task) = serve_router(router).await?;
    Ok((format!("{url}/keys"), task))
}
