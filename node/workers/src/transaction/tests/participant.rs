//! A participant that behaves correctly unless it is set to fail.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode, Uri};
use hub_core::transaction::TransactionId;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::task::JoinSet;

use crate::testing::fake_network::Listener;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    /// Answers 409 to `prepare`.
    VotesNo,
    /// Answers 503 to everything.
    Fails,
    /// Votes yes, and then forgets the transaction.
    Forgets,
    /// Never answers `prepare`, as if it waited for a lock.
    Hangs,
}

#[derive(Clone, Debug)]
pub(super) struct ReceivedCall {
    pub(super) call: String,
    pub(super) headers: HeaderMap,
    pub(super) body: String,
}

#[derive(Default)]
struct Inner {
    /// The branch table: one row per transaction.
    rows: BTreeMap<String, &'static str>,
    got: Vec<ReceivedCall>,
    fault: Option<Fault>,
    /// Fixed answers to calls, with status 200.
    words: BTreeMap<String, String>,
}

#[derive(Clone, Default)]
struct Shared {
    inner: Arc<Mutex<Inner>>,
    called: Arc<Notify>,
}

pub(super) struct FakeParticipant {
    pub(super) url: String,
    shared: Shared,
    _server: JoinSet<()>,
}

impl FakeParticipant {
    pub(super) async fn start() -> Self {
        let listener = Listener::bind();
        let url = listener.url();
        let shared = Shared::default();
        let app = Router::new().fallback(respond).with_state(shared.clone());
        let mut server = JoinSet::new();
        server.spawn(async move { axum::serve(listener, app).await.unwrap() });
        Self { url, shared, _server: server }
    }

    pub(super) fn fault(&self, fault: Fault) {
        self.shared.inner.lock().fault = Some(fault);
    }

    /// Answers this call with 200 and this body, and does nothing else.
    pub(super) fn respond_with(&self, call: &str, body: String) {
        self.shared.inner.lock().words.insert(call.to_owned(), body);
    }

    /// Sets the state of its branch, as if it had been called before.
    pub(super) fn set_state(&self, id: TransactionId, state: &'static str) {
        self.shared.inner.lock().rows.insert(id.to_string(), state);
    }

    pub(super) fn clear_fault(&self) {
        let mut inner = self.shared.inner.lock();
        inner.fault = None;
        inner.words.clear();
    }

    pub(super) fn received(&self) -> Vec<ReceivedCall> {
        self.shared.inner.lock().got.clone()
    }

    pub(super) fn calls(&self) -> Vec<String> {
        self.received().into_iter().map(|got| got.call).collect()
    }

    pub(super) fn state(&self, id: TransactionId) -> Option<&'static str> {
        self.shared.inner.lock().rows.get(&id.to_string()).copied()
    }

    pub(super) async fn wait_for(&self, call: &str) {
        self.wait_for_many(call, 1).await;
    }

    /// Waits until it has got this call at least `count` times.
    pub(super) async fn wait_for_many(&self, call: &str, count: usize) {
        let called = async {
            loop {
                let next = self.shared.called.notified();
                if self.count(call) >= count {
                    return;
                }
                next.await;
            }
        };
        tokio::time::timeout(Duration::from_secs(60), called).await.expect("it is called");
    }

    /// How often it has got this call.
    pub(super) fn count(&self, call: &str) -> usize {
        self.calls().iter().filter(|got| *got == call).count()
    }
}

async fn respond(
    State(shared): State<Shared>,
    uri: Uri,
    headers: HeaderMap,
    body: String,
) -> (StatusCode, String) {
    let call = uri.path().strip_prefix("/transactions/").unwrap().to_owned();
    let id = headers.get("hub-tx-id").map(|id| id.to_str().unwrap().to_owned());
    let hangs = {
        let mut inner = shared.inner.lock();
        inner.got.push(ReceivedCall { call: call.clone(), headers, body });
        call == "prepare" && inner.fault == Some(Fault::Hangs)
    };
    shared.called.notify_waiters();
    if hangs {
        return std::future::pending().await;
    }
    let mut inner = shared.inner.lock();
    if let Some(words) = inner.words.get(&call) {
        return (StatusCode::OK, words.clone());
    }
    let id = id.expect("a call of a transaction");
    let row = inner.rows.get(&id).copied();
    let next = match (call.as_str(), row, inner.fault) {
        (_, _, Some(Fault::Fails)) => return (StatusCode::SERVICE_UNAVAILABLE, String::new()),
        ("prepare", _, Some(Fault::VotesNo)) | ("prepare", Some("aborted"), _) => {
            return (StatusCode::CONFLICT, r#"{"reason":"no money"}"#.to_owned());
        }
        ("commit" | "status", _, Some(Fault::Forgets)) | ("status" | "commit", None, _) => {
            return (StatusCode::NOT_FOUND, String::new());
        }
        ("abort", Some("committed"), _) => return (StatusCode::CONFLICT, String::new()),
        ("status", Some(state), _) | ("prepare", Some(state @ "committed"), _) => {
            return (StatusCode::OK, format!(r#"{{"state":"{state}"}}"#));
        }
        ("prepare", _, _) => row.unwrap_or("prepared"),
        ("commit", _, _) => "committed",
        _ => "aborted",
    };
    inner.rows.insert(id, next);
    (StatusCode::OK, format!(r#"{{"state":"{next}"}}"#))
}
