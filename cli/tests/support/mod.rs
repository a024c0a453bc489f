//! Real nodes in this process, on free loopback ports, a receiver for their deliveries, and calls over HTTP.

pub(crate) mod backup;
pub(crate) mod bench;
pub(crate) mod clock;
pub(crate) mod jwks;
pub(crate) mod replicated_store;
pub(crate) mod tls;
pub(crate) mod user;

use std::future::Future;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use axum::Router;
use axum::extract::State;
use axum::routing::{get, post};
use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hub_node::config::{self, Config, Inputs, Raw, Setting as _};
use hub_node::error::CodedError;
use hub_node::settings::Settings;
use hub_node::wiring::Node;
use hub_node_workers::clock::{HubClock, SystemTimeSource, TimeSource};
use hyper::{Method, Request, StatusCode};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::task::JoinSet;

/// Generous: the machine may be busy with other tests.
pub(crate) const DEADLINE: Duration = Duration::from_secs(60);

/// Waits until `probe` gives a value; its last refusal is the error.
pub(crate) async fn until<T, F: Future<Output = anyhow::Result<T>>>(
    what: &str,
    mut probe: impl FnMut() -> F,
) -> anyhow::Result<T> {
    let mut last = anyhow::anyhow!("never tried");
    let waited = tokio::time::timeout(DEADLINE, async {
        loop {
            match probe().await {
                Ok(value) => return value,
                Err(error) => last = error,
            }
            // The nodes share the processors with whoever asks them.
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    });
    match waited.await {
        Ok(value) => Ok(value),
        Err(_) => Err(last.context(format!("{what}: not within {DEADLINE:?}"))),
    }
}

/// A node and how to start it again.
pub(crate) struct TestNode {
    pub(crate) node: Option<Node>,
    pub(crate) folder: PathBuf,
    pub(crate) url: String,
    pub(crate) raft: String,
    settings: Vec<(String, String)>,
}

/// The configuration from `settings` as flags, without this machine's environment.
pub(crate) fn configuration(folder: &Path, settings: &[(String, String)]) -> anyhow::Result<Config> {
    let empty = folder.with_extension("toml");
    std::fs::write(&empty, "")?;
    let base = [
        ("node.data", folder.to_string_lossy().into_owned()),
        ("node.drain_delay", "0s".to_owned()),
        ("rest.listen", "127.0.0.1:0".to_owned()),
        ("raft.listen", "127.0.0.1:0".to_owned()),
        ("raft.cluster_key", "a cluster key that is long enough for a test".to_owned()),
        // Rare heartbeats leave the processors to other tests. See also `DEFAULT_RAFT_PROFILE`.
        ("raft.profile", "wan".to_owned()),
        ("auth.enabled", "false".to_owned()),
        // The machine's disk may be rather full.
        ("messages.min_free_percent", "0".to_owned()),
        ("targets.allowed", "127.0.0.0/8".to_owned()),
    ];
    let base = base.into_iter().map(|(path, value)| (path.to_owned(), value));
    let flags = base.chain(settings.iter().cloned());
    let flags = flags.map(|(path, value)| (path, Raw::Text(value), "test".to_owned())).collect();
    Ok(config::load(&Inputs { file: Some(empty), flags, ..Inputs::default() })?.config)
}

/// The setting for a test that depends on how soon nodes miss each other.
pub(crate) const DEFAULT_RAFT_PROFILE: (&str, &str) = ("raft.profile", "default");

/// `("raft.join", "…")` and so on.
pub(crate) fn settings(pairs: &[(&str, &str)]) -> Vec<(String, String)> {
    pairs.iter().map(|(path, value)| ((*path).to_owned(), (*value).to_owned())).collect()
}

/// Starts a node that is expected to be refused.
pub(crate) async fn start_expecting_error(
    folder: &Path,
    pairs: &[(&str, &str)],
) -> anyhow::Result<CodedError> {
    match Node::start(Settings::new(configuration(folder, &settings(pairs))?)?).await {
        Ok(node) => {
            node.stop(false).await;
            bail!("the node started")
        }
        Err(error) => Ok(error),
    }
}

impl TestNode {
    pub(crate) async fn start(folder: &Path, pairs: &[(&str, &str)]) -> anyhow::Result<Self> {
        Self::start_on(SystemTimeSource, folder, pairs).await
    }

    pub(crate) async fn start_on(
        machine: impl TimeSource,
        folder: &Path,
        pairs: &[(&str, &str)],
    ) -> anyhow::Result<Self> {
        let settings = settings(pairs);
        let config = configuration(folder, &settings)?;
        if std::env::var_os("LOG_LEVEL").is_some() {
            let log = config::Log {
                level: config::LogLevel::parse(&Raw::Text(std::env::var("LOG_LEVEL")?))
                    .map_err(anyhow::Error::msg)?,
                format: config::LogFormat::Text,
                requests: false,
            };
            let _only_the_first = hub_node::telemetry::init(&log);
        }
        let node = Node::start_with(HubClock::new(machine), Settings::new(config)?).await?;
        let endpoints = node.endpoints().clone();
        Ok(Self {
            node: Some(node),
            folder: folder.to_owned(),
            url: endpoints.rest_url,
            raft: endpoints.raft_addr,
            settings,
        })
    }

    /// Its id.
    pub(crate) fn id(&self) -> u64 {
        self.node.as_ref().map_or(0, |node| node.endpoints().node_id.0)
    }

    pub(crate) async fn stop(&mut self) {
        if let Some(node) = self.node.take() {
            node.stop(true).await;
        }
    }

    /// Ends it without a drain, as a failure would.
    pub(crate) async fn fail(&mut self) {
        if let Some(node) = self.node.take() {
            node.stop(false).await;
        }
    }

    /// Has these settings from its next start on.
    pub(crate) fn set(&mut self, settings: &[(String, String)]) {
        self.settings.extend_from_slice(settings);
    }

    /// Starts it again, at the addresses it had.
    pub(crate) async fn restart(&mut self) -> anyhow::Result<()> {
        self.stop().await;
        let address = |url: &str| url.trim_start_matches("http://").to_owned();
        let mut settings = self.settings.clone();
        settings.push(("rest.listen".to_owned(), address(&self.url)));
        settings.push(("raft.listen".to_owned(), self.raft.clone()));
        let config = configuration(&self.folder, &settings)?;
        self.node = Some(Node::start(Settings::new(config)?).await?);
        Ok(())
    }

    /// Waits until `/readyz` says 200.
    pub(crate) async fn ready(&self, http: &Http) -> anyhow::Result<()> {
        until("ready", || async {
            let (status, body) = http.get(&format!("{}/readyz?verbose", self.url)).await?;
            ensure!(status == StatusCode::OK, "{status}: {body}");
            Ok(())
        })
        .await
    }
}

/// A node that is alone and ready, and knows the service `target` at the receiver.
pub(crate) async fn single_node(
    machine: impl TimeSource,
    base: &Path,
    http: &Http,
    receiver: &Receiver,
) -> anyhow::Result<TestNode> {
    let node = TestNode::start_on(machine, &base.join("1"), &[]).await?;
    node.ready(http).await?;
    http.register(&node.url, "target", receiver).await?;
    Ok(node)
}

/// A lone node and two that joined it, all of them voters.
pub(crate) async fn three_nodes(base: &Path, http: &Http) -> anyhow::Result<Vec<TestNode>> {
    three_nodes_with(base, http, &[]).await
}

/// The same, each with these settings.
pub(crate) async fn three_nodes_with(
    base: &Path,
    http: &Http,
    settings: &[(&str, &str)],
) -> anyhow::Result<Vec<TestNode>> {
    let first = TestNode::start(&base.join("1"), settings).await?;
    let join = first.raft.clone();
    let joining = [settings, &[("raft.join", &join)]].concat();
    let mut nodes = vec![first];
    for name in ["2", "3"] {
        nodes.push(TestNode::start(&base.join(name), &joining).await?);
    }
    for node in &nodes {
        node.ready(http).await?;
        wait_for_voters(http, &node.url, 3).await?;
    }
    Ok(nodes)
}

/// Stops them one after another.
pub(crate) async fn stop_all(nodes: &mut [TestNode]) {
    for node in nodes {
        node.stop().await;
    }
}

/// Waits until the node sees this many voters in every group.
pub(crate) async fn wait_for_voters(http: &Http, url: &str, count: usize) -> anyhow::Result<()> {
    until("voters", || async {
        let (status, cluster) = http.get(&format!("{url}/api/v1/cluster")).await?;
        ensure!(status == StatusCode::OK, "{status}: {cluster}");
        let groups = cluster["groups"].as_object().context("no groups")?;
        for (group, view) in groups {
            let found = view["voters"].as_array().map_or(0, Vec::len);
            ensure!(found == count, "{group} has {found} voters: {cluster}");
        }
        Ok(())
    })
    .await
}

/// Who leads a group, as the node at `url` knows.
pub(crate) async fn leader(http: &Http, url: &str, group: &str) -> anyhow::Result<u64> {
    until("leader", || async {
        let (_, cluster) = http.get(&format!("{url}/api/v1/cluster")).await?;
        cluster["groups"][group]["leader"].as_u64().with_context(|| format!("no leader: {cluster}"))
    })
    .await
}

/// Calls over HTTP.
#[derive(Clone)]
pub(crate) struct Http(Client<HttpConnector, Full<Bytes>>);

impl Http {
    pub(crate) fn new() -> Self {
        // A node closes a connection that has brought no request for ten seconds, and a pool may hold spare
        // ones.
        Self(Client::builder(TokioExecutor::new()).pool_idle_timeout(Duration::from_secs(5)).build_http())
    }

    /// One request: status, content type and body of its answer.
    pub(crate) async fn exchange(
        &self,
        method: Method,
        url: &str,
        body: Option<Value>,
    ) -> anyhow::Result<(StatusCode, String, Bytes)> {
        let mut request = Request::builder().method(method).uri(url);
        if body.is_some() {
            request = request.header("content-type", "application/json");
        }
        let bytes = body.map(|body| body.to_string()).unwrap_or_default();
        self.send_request(request.body(Full::from(bytes))?).await
    }

    /// One request as it is: status, content type and body of its answer.
    pub(crate) async fn send_request(
        &self,
        request: Request<Full<Bytes>>,
    ) -> anyhow::Result<(StatusCode, String, Bytes)> {
        let answer = tokio::time::timeout(Duration::from_secs(70), async {
            let response = self.0.request(request).await?;
            let status = response.status();
            let kind =
                response.headers().get("content-type").map(|kind| kind.to_str().map(ToOwned::to_owned));
            let bytes = response.into_body().collect().await?.to_bytes();
            anyhow::Ok((status, kind.transpose()?.unwrap_or_default(), bytes))
        });
        answer.await.context("no answer")?
    }

    /// With a token, where calls need one.
    pub(crate) async fn get_as(&self, url: &str, token: &str) -> anyhow::Result<(StatusCode, Value)> {
        let request = Request::get(url).header("authorization", format!("Bearer {token}"));
        let (status, _, bytes) = self.send_request(request.body(Full::default())?).await?;
        Ok((status, serde_json::from_slice(&bytes)?))
    }

    pub(crate) async fn call(
        &self,
        method: Method,
        url: &str,
        body: Option<Value>,
    ) -> anyhow::Result<(StatusCode, Value)> {
        let (status, _, bytes) = self.exchange(method, url, body).await?;
        let value = serde_json::from_slice(&bytes)
            .unwrap_or_else(|_| Value::String(String::from_utf8_lossy(&bytes).into_owned()));
        Ok((status, value))
    }

    pub(crate) async fn get(&self, url: &str) -> anyhow::Result<(StatusCode, Value)> {
        self.call(Method::GET, url, None).await
    }

    pub(crate) async fn post(&self, url: &str, body: Value) -> anyhow::Result<(StatusCode, Value)> {
        self.call(Method::POST, url, Some(body)).await
    }

    /// Registers `name` at the receiver.
    pub(crate) async fn register(&self, url: &str, name: &str, receiver: &Receiver) -> anyhow::Result<()> {
        let body = json!({"name": name, "url": receiver.url});
        until("registered", || async {
            let (status, answer) =
                self.post(&format!("{url}/api/v1/services/register"), body.clone()).await?;
            ensure!(status.is_success(), "{status}: {answer}");
            Ok(())
        })
        .await
    }

    /// Sends one message, asking again while nothing leads; its id.
    pub(crate) async fn send(&self, url: &str, target: &str, number: usize) -> anyhow::Result<String> {
        let body = json!({
            "sender_service": "tester", "target_service": target, "message_type": "test.made",
            "content": {"number": number},
        });
        until("sent", || async {
            let (status, answer) = self.post(&format!("{url}/api/v1/messages"), body.clone()).await?;
            ensure!(status == StatusCode::ACCEPTED, "{status}: {answer}");
            Ok(answer["id"].as_str().context("no id")?.to_owned())
        })
        .await
    }

    /// Sends one message and waits until it is delivered; its id.
    pub(crate) async fn send_and_await_delivery(
        &self,
        url: &str,
        target: &str,
        number: usize,
    ) -> anyhow::Result<String> {
        let id = self.send(url, target, number).await?;
        self.wait_delivered(url, &id).await?;
        Ok(id)
    }

    /// Waits until the message is delivered, as the node at `url` says.
    pub(crate) async fn wait_delivered(&self, url: &str, id: &str) -> anyhow::Result<Value> {
        until("delivered", || async {
            let (status, message) = self.get(&format!("{url}/api/v1/messages/{id}")).await?;
            ensure!(status == StatusCode::OK && message["status"] == "delivered", "{status}: {message}");
            Ok(message)
        })
        .await
    }
}

/// Serves the routes on a free port until the task is dropped. Returns its URL.
pub(crate) async fn serve_router(router: Router) -> anyhow::Result<(String, JoinSet<()>)> {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
    let url = format!("http://{}", listener.local_addr()?);
    let mut task = JoinSet::new();
    task.spawn(async move {
        let _ended = axum::serve(listener, router).await;
    });
    Ok((url, task))
}

/// Takes deliveries and remembers them.
pub(crate) struct Receiver {
    pub(crate) url: String,
    received: Arc<Mutex<Vec<Value>>>,
    /// Ends with the receiver.
    _task: JoinSet<()>,
}

impl Receiver {
    pub(crate) async fn start() -> anyhow::Result<Self> {
        let received: Arc<Mutex<Vec<Value>>> = Arc::default();
        let take = |State(received): State<Arc<Mutex<Vec<Value>>>>, body: Bytes| async move {
            let Ok(message) = serde_json::from_slice(&body) else { return StatusCode::BAD_REQUEST };
            received.lock().push(message);
            StatusCode::OK
        };
        let router = Router::new()
            .route("/messages", post(take))
            .route("/transactions/prepare", post(|| async { r#"{"state":"prepared"}"# }))
            .route("/transactions/{call}", post(|| async { StatusCode::OK }))
            .route("/refuse", post(|| async { StatusCode::UNPROCESSABLE_ENTITY }))
            .route("/health", get(|| async { StatusCode::OK }))
            .with_state(Arc::clone(&received));
        let (url, task) = serve_router(router).await?;
        Ok(Self { url, received, _task: task })
    }

    /// What came so far.
    pub(crate) fn received(&self) -> Vec<Value> {
        self.received.lock().clone()
    }
}

/// Runs a command line as an operator would paste it into a shell. Returns its output.
pub(crate) async fn shell(line: &str, url: &str) -> anyhow::Result<String> {
    let arguments = line.strip_prefix("message-hub ").with_context(|| format!("not our command: {line}"))?;
    let output = tokio::process::Command::new("sh")
        .args(["-c", &format!("exec \"$0\" {arguments}"), env!("CARGO_BIN_EXE_message-hub")])
        .env("MESSAGE_HUB_URL", url)
        .env_remove("MESSAGE_HUB_TOKEN")
        .output()
        .await?;
    anyhow::ensure!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
}

/// The body of a small message.
pub(crate) fn message_to(target: &str) -> Value {
    json!({"sender_service": "tester", "target_service": target, "message_type": "test.made", "content": 1})
}
