//! A real node behind a real forward proxy.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, ensure};
use aws_lc_rs::signature::Ed25519KeyPair;
use hyper::StatusCode;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::net::{TcpListener, TcpStream};
use tokio::process::{Child, Command};

use crate::support::jwks::{AUDIENCE, key_set, provider, token};
use crate::support::tls::{AUTHORITY, https_proxy};
use crate::support::{Http, Receiver, TestNode, serve_router, settings, until};

/// Tinyproxy, which asks for a password.
struct Proxy {
    url: String,
    log: PathBuf,
    process: Child,
}

impl Proxy {
    async fn start(folder: &Path) -> anyhow::Result<Self> {
        // No other test takes a port on this address meanwhile.
        let [_, a, b, c] = std::process::id().to_be_bytes();
        let address = TcpListener::bind(format!("127.{}.{b}.{c}:0", a + 128)).await?.local_addr()?;
        let (config, log) = (folder.join("proxy.conf"), folder.join("proxy.log"));
        let (ip, port) = (address.ip(), address.port());
        std::fs::write(
            &config,
            format!("Listen {ip}\nPort {port}\nBasicAuth hub word\nLogLevel Connect\nLogFile {log:?}\n"),
        )?;
        let process = Command::new("tinyproxy").arg("-dc").arg(config).kill_on_drop(true).spawn();
        let process = process.context("tinyproxy is missing: `.ci/test` installs it")?;
        until("the proxy listens", || async { Ok(TcpStream::connect(address).await?) }).await?;
        Ok(Self { url: format!("http://hub:word@{address}"), log, process })
    }

    /// How many tunnels to the host and port of `url` it was asked for.
    fn tunnels_to(&self, url: &str) -> anyhow::Result<usize> {
        let destination = url.split('/').nth(2).context("no host")?;
        Ok(std::fs::read_to_string(&self.log)?.matches(&format!("CONNECT {destination} ")).count())
    }
}

/// Sends a message, and returns it once its first attempt has failed with `class`.
async fn send_and_fail(http: &Http, node: &TestNode, class: &str) -> anyhow::Result<Value> {
    let id = http.send(&node.url, "target", 0).await?;
    until(class, || async {
        let (_, message) = http.get(&format!("{}/api/v1/messages/{id}", node.url)).await?;
        ensure!(message["attempts"][0]["error_class"] == class, "{message}");
        Ok(message)
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_set_is_fetched_over_tls_through_a_tunnel_to_its_name() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let proxy = Proxy::start(folder.path()).await?;
    let key = Ed25519KeyPair::generate()?;
    let (plain, _running) = provider(&Arc::new(Mutex::new(key_set(&key, "one")))).await?;
    let (origin, _tls) = https_proxy(&plain, "http/1.1").await?;
    let jwks = format!("{origin}/keys");
    let settings = [
        ("auth.enabled", "true"),
        AUDIENCE,
        ("auth.jwks_url", &jwks),
        ("delivery.ca_file", AUTHORITY),
        ("proxy.enabled", "true"),
        ("proxy.https", &proxy.url),
    ];
    let http = Http::new();
    let mut node = TestNode::start(&folder.path().join("1"), &settings).await?;
    node.ready(&http).await?;
    let (status, response) =
        http.get_as(&format!("{}/api/v1/messages", node.url), &token(&key, "one")).await?;
    assert_eq!(status, StatusCode::OK, "{response}");
    assert!(jwks.contains("localhost") && proxy.tunnels_to(&jwks)? > 0);
    node.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn deliveries_use_an_enabled_proxy_only_for_addresses_that_the_guard_permits() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let mut proxy = Proxy::start(folder.path()).await?;
    let http = Http::new();
    let receiver = Receiver::start().await?;
    let by_name = receiver.url.replace("127.0.0.1", "localhost");
    let mut node = TestNode::start(&folder.path().join("1"), &[("proxy.http", &proxy.url)]).await?;
    node.ready(&http).await?;
    let registration = json!({"name": "target", "url": by_name});
    let (status, response) =
        http.post(&format!("{}/api/v1/services/register", node.url), registration).await?;
    ensure!(status.is_success(), "{response}");
    http.send_and_await_delivery(&node.url, "target", 1).await?;
    assert_eq!(proxy.tunnels_to(&receiver.url)?, 0, "it is not enabled");

    node.set(&settings(&[("proxy.enabled", "true"), ("targets.allowed", "127.0.0.2/32")]));
    node.restart().await?;
    send_and_fail(&http, &node, "guarded").await?;
    assert_eq!(proxy.tunnels_to(&receiver.url)?, 0, "the guard refuses the address");

    node.set(&settings(&[("targets.allowed", "127.0.0.1/32")]));
    node.restart().await?;
    http.send_and_await_delivery(&node.url, "target", 2).await?;
    assert!(proxy.tunnels_to(&receiver.url)? > 0);
    assert_eq!(proxy.tunnels_to(&by_name)?, 0, "the proxy must not resolve the name again");

    proxy.process.kill().await?;
    node.restart().await?;
    assert_eq!(send_and_fail(&http, &node, "proxy").await?["retry_count"], 0, "the target is not at fault");
    node.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn spans_go_through_the_proxy_while_no_proxy_exempts_a_service() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let proxy = Proxy::start(folder.path()).await?;
    let exports = Arc::new(Mutex::new(0));
    let counter = Arc::clone(&exports);
    let count = axum::routing::post(async move || *counter.lock() += 1);
    let (collector, _running) = serve_router(axum::Router::new().route("/otlp/v1/traces", count)).await?;
    let collector = collector.replace("127.0.0.1", "localhost") + "/otlp";
    let settings = [
        ("tracing.endpoint", &*collector),
        ("proxy.enabled", "true"),
        ("proxy.http", &proxy.url),
        ("proxy.no_proxy", "127.0.0.0/8"),
    ];
    let http = Http::new();
    let receiver = Receiver::start().await?;
    let mut node = TestNode::start(&folder.path().join("1"), &settings).await?;
    http.register(&node.url, "target", &receiver).await?;
    http.send_and_await_delivery(&node.url, "target", 1).await?;
    until("spans", || async { (*exports.lock() > 0).then_some(()).context("none") }).await?;
    assert!(proxy.tunnels_to(&collector)? > 0);
    assert_eq!(proxy.tunnels_to(&receiver.url)?, 0);
    node.stop().await;
    Ok(())
}
