//! Many senders that never give up: each repeats its request, with the same key, at the next node until it is
//! answered.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use hyper::Method;
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::client::{ApiResponse, Client};
use crate::ledger::{Expectation, Ledger};
use crate::sizes;

/// After this time, a request is repeated at the next node, so that a frozen node does not hold up all
/// senders.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// One message in this many is scheduled and then cancelled.
const CANCEL_EVERY: usize = 10;

/// Running senders; dropping this stops them.
#[derive(Debug)]
pub struct Load {
    shared: Arc<Shared>,
    senders: JoinSet<()>,
}

#[derive(Debug)]
struct Shared {
    client: Client,
    urls: Vec<String>,
    targets: Vec<String>,
    ledger: Arc<Ledger>,
    /// The pause before each message.
    pace: watch::Sender<Duration>,
    stopping: AtomicBool,
    next: AtomicUsize,
}

impl Load {
    /// Starts this many senders; they use all nodes and all targets in turn.
    pub fn start(
        client: &Client,
        urls: Vec<String>,
        targets: &[&str],
        senders: usize,
        ledger: &Arc<Ledger>,
    ) -> Self {
        Self::paced(client, urls, targets, (senders, Duration::ZERO), ledger)
    }

    /// The same, but each sender pauses before each message, so that a long test does not end with a long
    /// queue.
    pub fn paced(
        client: &Client,
        urls: Vec<String>,
        targets: &[&str],
        (senders, pace): (usize, Duration),
        ledger: &Arc<Ledger>,
    ) -> Self {
        let shared = Arc::new(Shared {
            client: client.with_timeout(REQUEST_TIMEOUT),
            urls,
            targets: targets.iter().map(|target| (*target).to_owned()).collect(),
            ledger: ledger.clone(),
            pace: watch::Sender::new(pace),
            stopping: AtomicBool::new(false),
            next: AtomicUsize::new(0),
        });
        let mut tasks = JoinSet::new();
        for sender in 0..senders {
            let shared = shared.clone();
            tasks.spawn(async move { shared.run_sender(sender).await });
        }
        Self { shared, senders: tasks }
    }

    /// Changes how long each sender pauses before a message. This ends the current pauses.
    pub fn set_pace(&self, pace: Duration) {
        self.shared.pace.send_replace(pace);
    }

    /// Starts no further messages, and waits until each sender has the answer to its last one.
    pub async fn finish(mut self) {
        self.shared.stopping.store(true, Ordering::SeqCst);
        self.set_pace(Duration::ZERO);
        while self.senders.join_next().await.is_some() {}
    }

    /// Stops all senders at once: their current requests get no answer.
    pub async fn abort(mut self) {
        self.senders.shutdown().await;
    }
}

impl Shared {
    async fn run_sender(&self, sender: usize) {
        let mut pace = self.pace.subscribe();
        loop {
            let pause = *pace.borrow_and_update();
            if !pause.is_zero() {
                let _ = tokio::time::timeout(pause, pace.changed()).await;
            }
            if self.stopping.load(Ordering::SeqCst) {
                return;
            }
            let number = self.next.fetch_add(1, Ordering::Relaxed);
            let key = format!("load-{sender}-{number}");
            // Some are cancelled long before they are due, others at about that time.
            let delay = match number % (2 * CANCEL_EVERY) {
                0 => Some(3600),
                CANCEL_EVERY => Some(1),
                _ => None,
            };
            let target = self.targets.get(number % self.targets.len().max(1)).map_or("", String::as_str);
            // The built-in store compresses the long ones.
            let filler = "x".repeat(if number.is_multiple_of(3) { 600 } else { 100 });
            let mut body = json!({
                "target_service": target,
                "message_type": "chaos.load",
                "content": { "number": number, "filler": filler },
            });
            if let (Some(delay), Some(fields)) = (delay, body.as_object_mut()) {
                fields.insert("delay_seconds".to_owned(), delay.into());
            }
            let Some(id) = self.send(number, &key, &body).await else { continue };
            // A scheduled message is not due within the test. Until its cancellation is answered, either
            // outcome is correct.
            let expectation = if delay == Some(3600) { Expectation::Either } else { Expectation::Arrives };
            self.ledger.set_expectation(&id, expectation);
            if let Some(delay) = delay {
                if delay == 1 {
                    // This makes the cancellation race with the delivery.
                    tokio::time::sleep(Duration::from_millis(900 + (number as u64 % 200))).await;
                }
                // The load may be cut off before the answer. A message that is due within the test must end
                // all the same.
                if delay == 1 {
                    self.ledger.set_expectation(&id, Expectation::ArrivesOrCancelled);
                }
                if let Some(expectation) = self.cancel(number, &id).await {
                    self.ledger.set_expectation(&id, expectation);
                }
            }
        }
    }

    /// Sends a message until it is accepted.
    async fn send(&self, number: usize, key: &str, body: &Value) -> Option<String> {
        let (response, _) =
            self.call_with_retry(number, Method::POST, "/api/v1/messages", Some(key), Some(body)).await;
        match response.text("id") {
            Ok(id) if response.is_success() => Some(id.to_owned()),
            _ => {
                self.ledger.unexpected(format!("POST: {response:?}"));
                tokio::time::sleep(sizes::current().retry_backoff).await;
                None
            }
        }
    }

    /// Cancels a message; `None` if the answer is not one that the hub may give.
    async fn cancel(&self, number: usize, id: &str) -> Option<Expectation> {
        let (response, repeated) =
            self.call_with_retry(number, Method::DELETE, &format!("/api/v1/messages/{id}"), None, None).await;
        let state = response.body.get("message_status").and_then(Value::as_str).unwrap_or_default();
        match response.status {
            200 => match response.body.get("may_have_arrived").and_then(Value::as_bool) {
                Some(false) => Some(Expectation::Never),
                Some(true) => Some(Expectation::Cancelled),
                None => {
                    self.ledger.unexpected(format!("DELETE: {response:?}"));
                    None
                }
            },
            // An earlier request, whose answer was lost, has cancelled it.
            409 if state == "cancelled" => Some(Expectation::Cancelled),
            // An earlier one may still be running, and cancel it if the claim is released unused.
            409 if state == "delivering" && repeated => Some(Expectation::ArrivesOrCancelled),
            409 => Some(Expectation::Arrives),
            _ => {
                self.ledger.unexpected(format!("DELETE: {response:?}"));
                None
            }
        }
    }

    /// Repeats the request, at one node after another, until there is an answer other than "try again". Also
    /// returns whether it was repeated.
    async fn call_with_retry(
        &self,
        number: usize,
        method: Method,
        path: &str,
        key: Option<&str>,
        body: Option<&Value>,
    ) -> (ApiResponse, bool) {
        let mut node = number;
        loop {
            let url = self.urls.get(node % self.urls.len().max(1)).map_or("", String::as_str);
            let response = {
                let _unanswered = self.ledger.begin_request();
                self.client.call(method.clone(), &format!("{url}{path}"), key, body).await
            };
            match response {
                Ok(response) if !is_retryable(&response) => return (response, node != number),
                _ => {
                    self.ledger.count_retry();
                    node += 1;
                    tokio::time::sleep(sizes::current().retry_backoff).await;
                }
            }
        }
    }
}

/// Whether the node is busy, has no leader or is draining, the outcome is unknown, or an earlier request with
/// the same key is still running.
fn is_retryable(response: &ApiResponse) -> bool {
    matches!(response.status, 429 | 503 | 504) || response.code() == "HUB-1205"
}
