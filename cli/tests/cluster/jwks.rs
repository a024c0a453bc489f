//! Tokens of an identity provider at a real node: its key set in a file or fetched, and the rotation of its
//! keys.

use std::sync::Arc;

use anyhow::ensure;
use aws_lc_rs::signature::Ed25519KeyPair;
use hub_core::error::code;
use hyper::StatusCode;
use parking_lot::Mutex;

use crate::support::jwks::{AUDIENCE, key_set, provider, token};
use crate::support::{Http, TestNode, start_expecting_error, until};

/// Waits until the token is accepted.
async fn wait_until_accepted(http: &Http, url: &str, token: &str) -> anyhow::Result<()> {
    until("the key", || async {
        let (status, answer) = http.get_as(url, token).await?;
        ensure!(status == StatusCode::OK, "{status}: {answer}");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_set_in_a_file_is_read_again_when_it_changes() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let http = Http::new();
    let old = Ed25519KeyPair::generate()?;
    let new = Ed25519KeyPair::generate()?;
    let file = folder.path().join("jwks.json");
    std::fs::write(&file, key_set(&old, "old"))?;
    let path = file.to_string_lossy().into_owned();
    let settings = [("auth.enabled", "true"), AUDIENCE, ("auth.jwks_file", path.as_str())];
    let mut node = TestNode::start(&folder.path().join("1"), &settings).await?;
    node.ready(&http).await?;
    let url = format!("{}/api/v1/messages", node.url);
    let by_old = token(&old, "old");
    let by_new = token(&new, "new");
    let status = http.get(&url).await?.0;
    assert_eq!(status, StatusCode::UNAUTHORIZED, "no token");
    assert_eq!(http.get_as(&url, &by_old).await?.0, StatusCode::OK);
    assert_eq!(http.get_as(&url, &by_new).await?.0, StatusCode::UNAUTHORIZED);

    std::fs::write(file.with_extension("next"), key_set(&new, "new"))?;
    std::fs::rename(file.with_extension("next"), &file)?;
    wait_until_accepted(&http, &url, &by_new).await?;
    let (status, answer) = http.get_as(&url, &by_old).await?;
    assert_eq!(status, StatusCode::UNAUTHORIZED, "{answer}");
    assert_eq!(answer["code"], code::BAD_TOKEN.to_string(), "{answer}");
    node.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_set_is_fetched_again_when_a_token_names_a_new_key() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let http = Http::new();
    let old = Ed25519KeyPair::generate()?;
    let new = Ed25519KeyPair::generate()?;
    let shown = Arc::new(Mutex::new(key_set(&old, "old")));
    let (jwks, _running) = provider(&shown).await?;
    let settings = [("auth.enabled", "true"), AUDIENCE, ("auth.jwks_url", jwks.as_str())];
    let mut node = TestNode::start(&folder.path().join("1"), &settings).await?;
    node.ready(&http).await?;
    let url = format!("{}/api/v1/messages", node.url);
    let by_old = token(&old, "old");
    let by_new = token(&new, "new");
    assert_eq!(http.get_as(&url, &by_old).await?.0, StatusCode::OK);
    assert_eq!(http.get_as(&url, &by_new).await?.0, StatusCode::UNAUTHORIZED);
    *shown.lock() = key_set(&new, "new");
    wait_until_accepted(&http, &url, &by_new).await?;
    assert_eq!(http.get_as(&url, &by_old).await?.0, StatusCode::UNAUTHORIZED);
    node.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_provider_that_is_down_is_refused_or_waited_for() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let http = Http::new();
    let key = Ed25519KeyPair::generate()?;
    let shown = Arc::new(Mutex::new("not yet".to_owned()));
    let (jwks, _running) = provider(&shown).await?;
    let settings = [("auth.enabled", "true"), AUDIENCE, ("auth.jwks_url", jwks.as_str())];
    assert_eq!(start_expecting_error(&folder.path().join("1"), &settings).await?.code, code::NO_KEY);
    // With a key of its own, the cluster starts, and uses the provider's keys as soon as it can fetch them.
    let secret = ("auth.secret_key", "a secret key that is long enough for a test");
    let settings = [settings[0], settings[1], settings[2], secret];
    let mut node = TestNode::start(&folder.path().join("2"), &settings).await?;
    node.ready(&http).await?;
    let (_, checks) = http.get(&format!("{}/readyz?verbose", node.url)).await?;
    assert!(checks.to_string().contains("token_keys"), "{checks}");
    *shown.lock() = key_set(&key, "one");
    wait_until_accepted(&http, &format!("{}/api/v1/messages", node.url), &token(&key, "one")).await?;
    node.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_taken_out_of_the_file_is_void_although_the_provider_is_down() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let http = Http::new();
    let old = Ed25519KeyPair::generate()?;
    let new = Ed25519KeyPair::generate()?;
    let theirs = Ed25519KeyPair::generate()?;
    let file = folder.path().join("jwks.json");
    std::fs::write(&file, key_set(&old, "old"))?;
    let path = file.to_string_lossy().into_owned();
    let shown = Arc::new(Mutex::new(key_set(&theirs, "theirs")));
    let (jwks, _running) = provider(&shown).await?;
    let settings = [
        ("auth.enabled", "true"),
        AUDIENCE,
        ("auth.jwks_file", path.as_str()),
        ("auth.jwks_url", jwks.as_str()),
    ];
    let mut node = TestNode::start(&folder.path().join("1"), &settings).await?;
    node.ready(&http).await?;
    let url = format!("{}/api/v1/messages", node.url);
    let by_old = token(&old, "old");
    let by_provider = token(&theirs, "theirs");
    assert_eq!(http.get_as(&url, &by_old).await?.0, StatusCode::OK);
    assert_eq!(http.get_as(&url, &by_provider).await?.0, StatusCode::OK);

    "down".clone_into(&mut shown.lock());
    std::fs::write(file.with_extension("next"), key_set(&new, "new"))?;
    std::fs::rename(file.with_extension("next"), &file)?;
    wait_until_accepted(&http, &url, &token(&new, "new")).await?;
    assert_eq!(http.get_as(&url, &by_old).await?.0, StatusCode::UNAUTHORIZED);
    assert_eq!(http.get_as(&url, &by_provider).await?.0, StatusCode::OK, "the provider's keys stay");
    node.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_last_key_of_a_file_or_a_provider_can_be_withdrawn() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let http = Http::new();
    let ours = Ed25519KeyPair::generate()?;
    let theirs = Ed25519KeyPair::generate()?;
    let file = folder.path().join("jwks.json");
    std::fs::write(&file, key_set(&ours, "ours"))?;
    let shown = Arc::new(Mutex::new(key_set(&theirs, "theirs")));
    let (jwks, _running) = provider(&shown).await?;

    let settings = [
        ("auth.enabled", "true"),
        AUDIENCE,
        ("auth.jwks_file", &file.to_string_lossy()),
        ("auth.jwks_url", &jwks),
    ];
    let mut node = TestNode::start(&folder.path().join("1"), &settings).await?;
    node.ready(&http).await?;
    let url = format!("{}/api/v1/messages", node.url);
    let status = async |key, kid| http.get_as(&url, &token(key, kid)).await.unwrap().0;
    assert_eq!([status(&ours, "ours").await, status(&theirs, "theirs").await], [StatusCode::OK; 2]);

    // An unknown key makes the node read both sets again.
    std::fs::write(&file, r#"{"keys":[]}"#)?;
    assert_eq!(status(&ours, "unknown").await, StatusCode::UNAUTHORIZED);
    assert_eq!(status(&ours, "ours").await, StatusCode::UNAUTHORIZED);

    r#"{"keys":[]}"#.clone_into(&mut shown.lock());
    assert_eq!(status(&theirs, "unknown").await, StatusCode::SERVICE_UNAVAILABLE);
    assert_eq!(status(&theirs, "theirs").await, StatusCode::SERVICE_UNAVAILABLE);
    node.stop().await;
    Ok(())
}
