//! A target that answers by script, and remembers what it received.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use axum::Router;
use axum::body::Bytes;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use axum::serve::ListenerExt;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio_util::task::TaskTracker;

use crate::testing::fake_network::Listener;

/// One request as it arrived.
#[derive(Clone, Debug)]
pub(super) struct ReceivedRequest {
    pub(super) path: String,
    pub(super) headers: HeaderMap,
    pub(super) body: String,
}

/// What to do with the nth request (from 0).
#[derive(Clone, Debug)]
pub(super) enum Action {
    Status(u16),
    With(u16, &'static str, String),
    /// 200 once the target is opened.
    WhenOpened,
    /// 200 after one of these workers has spent this time on it, which it does even if the caller has given
    /// up.
    Work(Arc<Semaphore>, Duration),
    /// The same, but 503 if no worker is free.
    WorkOrReject(Arc<Semaphore>, Duration),
}

type Script = Arc<dyn Fn(usize, &str) -> Action + Send + Sync>;

#[derive(Clone)]
struct Shared {
    script: Script,
    got: Arc<Mutex<Vec<ReceivedRequest>>>,
    gate: Arc<Semaphore>,
}

pub(super) struct Target {
    pub(super) url: String,
    shared: Shared,
    connections: Arc<AtomicUsize>,
    _server: JoinSet<()>,
}

impl Target {
    pub(super) async fn start(script: impl Fn(usize) -> Action + Send + Sync + 'static) -> Self {
        Self::by_request(move |number, _| script(number)).await
    }

    /// A target whose script also sees the body of the request.
    pub(super) async fn by_request(script: impl Fn(usize, &str) -> Action + Send + Sync + 'static) -> Self {
        let listener = Listener::bind();
        let url = listener.url();
        let shared =
            Shared { script: Arc::new(script), got: Arc::default(), gate: Arc::new(Semaphore::new(0)) };
        let app = Router::new().fallback(respond).with_state(shared.clone());

        let connections = Arc::<AtomicUsize>::default();
        let accepted = Arc::clone(&connections);
        let listener = listener.tap_io(move |_| {
            accepted.fetch_add(1, Ordering::SeqCst);
        });

        let mut server = JoinSet::new();
        server.spawn(async move { axum::serve(listener, app).await.unwrap() });
        Self { url, shared, connections, _server: server }
    }

    pub(super) fn requests(&self) -> Vec<ReceivedRequest> {
        self.shared.got.lock().clone()
    }

    /// Answers all requests, waiting and future ones.
    pub(super) fn open(&self) {
        self.shared.gate.close();
    }

    /// Waits until this many requests have arrived.
    pub(super) async fn wait_for(&self, count: usize) {
        let arrived = async {
            while self.requests().len() < count {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(60), arrived).await.expect("requests arrive");
    }

    pub(super) fn connections(&self) -> usize {
        self.connections.load(Ordering::SeqCst)
    }
}

async fn respond(State(shared): State<Shared>, uri: Uri, headers: HeaderMap, body: Bytes) -> Response {
    let body = String::from_utf8(body.to_vec()).unwrap();
    let number = {
        let mut got = shared.got.lock();
        got.push(ReceivedRequest { path: uri.path().to_owned(), headers, body: body.clone() });
        got.len() - 1
    };
    let status = |code| StatusCode::from_u16(code).unwrap();
    match (shared.script)(number, &body) {
        Action::Status(code) => status(code).into_response(),
        Action::With(code, name, value) => (status(code), [(name, value)], "why").into_response(),
        Action::Work(workers, time) => {
            let work = async move {
                let _worker = workers.acquire().await;
                tokio::time::sleep(time).await;
            };
            TaskTracker::new().spawn(work).await.unwrap();
            StatusCode::OK.into_response()
        }
        Action::WorkOrReject(workers, time) => {
            let Ok(_worker) = workers.try_acquire() else { return status(503).into_response() };
            tokio::time::sleep(time).await;
            StatusCode::OK.into_response()
        }
        Action::WhenOpened => {
            // Closing the gate ends the wait.
            let _ = shared.gate.acquire().await;
            StatusCode::OK.into_response()
        }
    }
}
