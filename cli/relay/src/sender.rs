//! The requests that take the rows of a round to the hub, and the probes that find a node which responds.

use std::time::{Duration, Instant};

use futures::future::join_all;
use futures::stream::{FuturesUnordered, StreamExt as _};
use hub_types::message::{BatchInput, BatchView};
use message_hub_client::batch::{BATCH_PATH, atomic_results, into_outcomes, may_accept_smaller};
use message_hub_client::{Call, Client, Error, Problem, source};
use serde_json::json;
use tokio::time::sleep;
use url::Url;

use crate::batch::Batch;
use crate::error::RoundError;

/// A batch that has made progress ends after this time, so that its results are written before the lock
/// expires.
const BATCH_TIMEOUT: Duration = Duration::from_secs(10);
/// How many rows about sagas are sent at a time.
const SAGA_CONCURRENCY: usize = 32;

/// How often a node is probed while a round waits for it.
const PROBE_INTERVAL: Duration = Duration::from_secs(2);
/// A probe stores nothing, so it gets only this part of `--timeout`.
const PROBE_TIMEOUT_DIVISOR: u32 = 6;

/// A client whose first node has responded.
pub(crate) struct Sender {
    client: Client,
    node: Url,
}

impl Sender {
    /// Probes all nodes, and prefers the first that responds.
    pub(crate) async fn connect(client: &Client) -> Result<Self, RoundError> {
        let probe = |node: &Url| {
            let sender = Self { client: client.preferring(node), node: node.clone() };
            async move { sender.probe().await.map(|()| sender) }
        };
        let mut probes: FuturesUnordered<_> = client.urls().iter().map(probe).collect();

        let mut failure = Error::Unreachable { last: "no address given".to_owned(), tried: 0 };
        while let Some(result) = probes.next().await {
            match result {
                Ok(sender) => return Ok(sender),
                // One node's refusal says more than another's silence.
                Err(_) if failure.problem().is_some() => {}
                Err(error) => failure = error,
            }
        }
        Err(failure.into())
    }

    /// Gives up if the node stops responding, so that another relay or another node gets the rows.
    pub(crate) async fn send_all(&self, batches: &mut [Batch]) -> Result<(), RoundError> {
        tokio::select! {
            result = self.send_batches(batches) => result,
            error = self.unresponsive() => Err(error.into()),
        }
    }

    async fn unresponsive(&self) -> Error {
        loop {
            sleep(PROBE_INTERVAL).await;
            if let Err(error @ (Error::Unknown { .. } | Error::Unreachable { .. })) = self.probe().await {
                return error;
            }
        }
    }

    async fn probe(&self) -> Result<(), Error> {
        let client =
            self.client.only(self.node.clone()).within(self.client.timeout() / PROBE_TIMEOUT_DIVISOR);
        let empty = BatchInput { messages: Vec::new(), contexts: Some(Vec::new()) };
        client.send(Call::post(BATCH_PATH).json(json!(empty).to_string())).await.map(drop)
    }

    async fn send_batches(&self, batches: &mut [Batch]) -> Result<(), RoundError> {
        for batch in &mut *batches {
            self.send(batch).await?;
        }

        // Sagas come last: they need the control group, and messages may pass without it.
        let deadline = source::instant() + BATCH_TIMEOUT;
        for batch in batches {
            self.send_saga_rows(batch, deadline).await?;
        }
        Ok(())
    }

    async fn send_saga_rows(&self, batch: &mut Batch, deadline: Instant) -> Result<(), RoundError> {
        loop {
            let rows = batch.next_saga_group(SAGA_CONCURRENCY);
            let results = join_all(rows.iter().map(|(_, request)| request.send(&self.client))).await;

            let mut failure = None;
            for ((index, _), result) in rows.iter().zip(results) {
                match result {
                    Ok(outcome) => batch.record_saga(*index, outcome),
                    Err(error) => failure = Some(error),
                }
            }

            if let Some(error) = failure {
                return Err(error.into());
            }
            if rows.is_empty() || source::instant() > deadline {
                return Ok(());
            }
        }
    }

    async fn send(&self, batch: &mut Batch) -> Result<(), RoundError> {
        let deadline = source::instant() + BATCH_TIMEOUT;

        while let Some(part) = batch.next_part() {
            match self.client.send(Call::post(BATCH_PATH).json(batch.body(&part))).await {
                Ok(response) => batch.record(
                    &part,
                    into_outcomes(response.json::<BatchView>()?.results, part.len())
                        .ok_or(RoundError::Mismatch)?,
                ),
                Err(Error::Refused(problem)) if let Some(results) = atomic_results(&problem, part.len()) => {
                    batch.record(&part, into_outcomes(results, part.len()).ok_or(RoundError::Mismatch)?);
                }
                Err(Error::Refused(problem)) if part.len() > 1 && may_accept_smaller(&problem) => {
                    batch.split(part)
                }
                Err(Error::Refused(problem)) if concerns_row(&problem) => {
                    batch.record(&part, vec![Err(problem)])
                }
                Err(error) => return Err(error.into()),
            }

            if source::instant() > deadline && batch.has_accepted() {
                break;
            }
        }
        Ok(())
    }
}

/// Whether a request with one row was refused for that row or its target, so that other rows may pass.
fn concerns_row(problem: &Problem) -> bool {
    let is_invalid = matches!(problem.status, 400 | 422) && !problem.code.is_empty();

    is_invalid || problem.status == 413 || problem.violated_policies == ["target"]
}
