//! Consumers that pull the messages of the targets, record them in the ledger, and acknowledge them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hyper::{Method, Uri};
use message_hub_client::{AckBatchInput, Call, ReceivedBatch, source};
use parking_lot::Mutex;
use serde_json::json;
use tokio::task::JoinSet;

use super::steady::{REQUEST_TIMEOUT, failure_reason};
use super::{Connection, Error, Harness, SharedLedger};

const CONSUMERS_PER_TARGET: usize = 2;
/// The most messages that one `receive` returns.
const MAX_RECEIVED: u64 = 100;
const RETRY_BACKOFF: Duration = Duration::from_millis(50);

/// Running consumers; they stop when this is dropped.
pub(super) struct Consumers {
    failures: Arc<Mutex<BTreeMap<String, u64>>>,
    _tasks: JoinSet<()>,
}

impl Consumers {
    /// Starts the consumers of the targets.
    pub(super) fn start(harness: &Harness) -> Result<Self, Error> {
        let failures: Arc<Mutex<BTreeMap<String, u64>>> = Arc::default();
        let mut tasks = JoinSet::new();
        let connections = harness.connections(harness.targets.len() * CONSUMERS_PER_TARGET)?;
        for (mut connection, target) in connections.into_iter().zip(harness.targets.iter().cycle()) {
            let target = target.clone();
            let ledger = Arc::clone(&harness.ledger);
            let failures = Arc::clone(&failures);
            tasks.spawn(async move {
                loop {
                    if let Err(reason) = consume(&mut connection, &target, MAX_RECEIVED, &ledger).await {
                        *failures.lock().entry(format!("consumer: {reason}")).or_default() += 1;
                        tokio::time::sleep(RETRY_BACKOFF).await;
                    }
                }
            });
        }
        Ok(Self { failures, _tasks: tasks })
    }

    /// Stops them. Returns their failed calls, by reason.
    pub(super) fn stop(self) -> BTreeMap<String, u64> {
        self.failures.lock().clone()
    }
}

/// Changes the targets to the mode `pull`.
pub(super) async fn register_for_pull(harness: &Harness) -> Result<(), Error> {
    for target in &harness.targets {
        let body = json!({ "name": target, "delivery": { "mode": "pull" } });
        harness.client.send(Call::post("/api/v1/services/register").json(body.to_string())).await?;
    }
    Ok(())
}

/// Receives one batch of up to `max` messages, and returns their number. They count as delivered once the ack
/// is answered.
pub(super) async fn consume(
    connection: &mut Connection,
    target: &str,
    max: u64,
    ledger: &SharedLedger,
) -> Result<u64, String> {
    let path = format!("/api/v1/services/{target}/receive");
    let path: Uri = path.parse().map_err(|error| format!("{path}: {error}"))?;
    let request = json!({ "max": max.min(MAX_RECEIVED), "wait_seconds": 5 });
    let body = post(connection, &path, request.to_string().into()).await?;
    let batch: ReceivedBatch<'_> = serde_json::from_slice(&body).map_err(|error| error.to_string())?;
    if batch.messages.is_empty() {
        return Ok(0);
    }
    let acks =
        AckBatchInput { ids: batch.messages.iter().map(|message| message.id).collect(), attempts: None };
    let acked =
        post(connection, &Uri::from_static("/api/v1/messages/ack"), json!(acks).to_string().into()).await;
    // An ack whose response is lost may have ended them, too.
    let now = source::instant();
    acks.ids.iter().for_each(|id| ledger.arrive(id.0.as_u128(), now));
    acked.map(|_| acks.ids.len() as u64)
}

async fn post(connection: &mut Connection, path: &Uri, body: Bytes) -> Result<Bytes, String> {
    let response = connection.request(Method::POST, path, None, body, REQUEST_TIMEOUT).await?;
    if response.status.is_success() { Ok(response.body) } else { Err(failure_reason(&response)) }
}
