//! Deliveries to `https` targets whose certificates come from a private authority, over HTTP/1.1 and HTTP/2.

use std::path::Path;
use std::sync::Arc;

use anyhow::ensure;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode, Version};
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use parking_lot::Mutex;
use serde_json::json;
use tokio::net::TcpListener;
use tokio::task::JoinSet;

use crate::support::tls::{AUTHORITY, acceptor};
use crate::support::{Http, TestNode, until};

/// Takes deliveries over TLS, and remembers the version of HTTP of each.
struct Receiver {
    url: String,
    seen: Arc<Mutex<Vec<Version>>>,
    _task: JoinSet<()>,
}

impl Receiver {
    async fn start(protocols: &[&str]) -> anyhow::Result<Self> {
        let acceptor = acceptor(protocols)?;
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let url = format!("https://localhost:{}", listener.local_addr()?.port());
        let seen: Arc<Mutex<Vec<Version>>> = Arc::default();
        let told = Arc::clone(&seen);
        let mut task = JoinSet::new();
        task.spawn(async move {
            let mut open = JoinSet::new();
            while let Ok((stream, _)) = listener.accept().await {
                let acceptor = acceptor.clone();
                let told = Arc::clone(&told);
                open.spawn(async move {
                    let Ok(stream) = acceptor.accept(stream).await else { return };
                    let answer = service_fn(move |request: Request<Incoming>| {
                        told.lock().push(request.version());
                        async { anyhow::Ok(Response::new(String::new())) }
                    });
                    let server = auto::Builder::new(TokioExecutor::new());
                    let _ended = server.serve_connection(TokioIo::new(stream), answer).await;
                });
            }
        });
        Ok(Self { url, seen, _task: task })
    }
}

/// A target that answers 200 to everything over TLS: its URL, and what keeps it alive.
pub(crate) async fn tls_target() -> anyhow::Result<(String, JoinSet<()>)> {
    let Receiver { url, _task: task, .. } = Receiver::start(&["http/1.1"]).await?;
    Ok((url, task))
}

async fn node(folder: &Path, http: &Http, settings: &[(&str, &str)]) -> anyhow::Result<TestNode> {
    let node = TestNode::start(folder, settings).await?;
    node.ready(http).await?;
    Ok(node)
}

async fn register(http: &Http, node: &TestNode, name: &str, receiver: &Receiver) -> anyhow::Result<()> {
    let body = json!({"name": name, "url": receiver.url, "retry": {"base_ms": 50, "cap_ms": 100}});
    let (status, answer) = http.post(&format!("{}/api/v1/services/register", node.url), body).await?;
    ensure!(status == StatusCode::CREATED, "{status}: {answer}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_private_authority_is_trusted_when_it_is_named() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let http = Http::new();
    let mut node = node(&folder.path().join("1"), &http, &[("delivery.ca_file", AUTHORITY)]).await?;
    let all: [(&str, &[&str], Version); 3] = [
        ("newer", &["h2", "http/1.1"], Version::HTTP_2),
        ("older", &["http/1.1"], Version::HTTP_11),
        ("silent", &[], Version::HTTP_11),
    ];
    for (name, protocols, version) in all {
        let receiver = Receiver::start(protocols).await?;
        register(&http, &node, name, &receiver).await?;
        for number in 0..3 {
            let id = http.send(&node.url, name, number).await?;
            let message = http.wait_delivered(&node.url, &id).await?;
            assert_eq!(message["attempts"].as_array().map(Vec::len), Some(1), "{message}");
        }
        assert_eq!(*receiver.seen.lock(), [version; 3], "{name}");
    }
    node.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_certificate_of_an_unknown_authority_gets_nothing() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let http = Http::new();
    let mut node = node(&folder.path().join("1"), &http, &[]).await?;
    let receiver = Receiver::start(&["h2", "http/1.1"]).await?;
    register(&http, &node, "target", &receiver).await?;
    let id = http.send(&node.url, "target", 1).await?;
    until("an attempt that failed", || async {
        let (_, message) = http.get(&format!("{}/api/v1/messages/{id}", node.url)).await?;
        let first = &message["attempts"][0];
        ensure!(first["outcome"] == "not_sent" && first["error_class"] == "tls", "{message}");
        Ok(())
    })
    .await?;
    assert!(receiver.seen.lock().is_empty());
    node.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_command_line_says_how_to_trust_a_private_authority() -> anyhow::Result<()> {
    let receiver = Receiver::start(&["http/1.1"]).await?;
    let mut command = tokio::process::Command::new(env!("CARGO_BIN_EXE_message-hub"));
    let output = command.env_clear().args(["cluster", "status", "--url", &receiver.url]).output().await?;
    let told = String::from_utf8(output.stderr)?;
    ensure!(output.status.code() == Some(5) && told.contains("--ca-file"), "{}: {told}", output.status);
    Ok(())
}
