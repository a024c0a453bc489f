//! `sagas retry`: sends the messages of stuck sagas again.

use futures::future::join_all;
use hub_core::error::code;
use hub_core::id::{SagaId, ServiceName};
use hub_devtools::pluralize;
use hub_types::enums::SagaStuckReason;
use hub_types::saga::{SagaItem, SagaRetryInput};
use message_hub_client::{Call, Client, Error};
use serde_json::json;

use super::BASE;
use crate::pages::read_all;
use crate::{Exit, Failure, Output, output};

/// How many sagas are retried at a time. After a restore, they can be 100,000.
const RETRY_CONCURRENCY: usize = 32;

#[derive(Debug, clap::Args)]
pub(super) struct RetryOptions {
    /// Confirm that no participant has compensated a step. A saga needs this if a restore has stopped it
    /// before or at its pivot.
    #[arg(long, conflicts_with = "service")]
    nothing_undone: bool,
    /// Why, for the audit log.
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
}

impl RetryOptions {
    pub(super) fn call(&self, id: SagaId) -> Call {
        let call = Call::post(format!("{BASE}/{id}/retry")).reason(self.reason.clone());
        if self.nothing_undone {
            call.json(json!(SagaRetryInput { nothing_undone: true }).to_string())
        } else {
            call
        }
    }
}

pub(super) async fn retry_at_service(
    client: &Client,
    output: Output,
    service: &ServiceName,
    options: &RetryOptions,
) -> Result<(), Failure> {
    let stuck: Vec<SagaItem> = read_all(client, &format!("{BASE}?status=stuck&limit=1000")).await?;
    let (restored, wanted): (Vec<_>, Vec<_>) = stuck
        .into_iter()
        .filter(|saga| saga.target_service == service.as_str())
        .partition(|saga| saga.stuck_reason.as_deref() == Some(SagaStuckReason::Restored.into_str()));

    let result = retry_all(client, output, &wanted, options).await;
    if !restored.is_empty() {
        let count = pluralize(restored.len(), "saga");
        output::note(&format!(
            "left out {count} that a restore has stopped: check each, and retry it by its id"
        ));
    }
    result
}

pub(super) async fn retry_waiting(
    client: &Client,
    output: Output,
    options: &RetryOptions,
) -> Result<(), Failure> {
    let waiting = read_all(client, &format!("{BASE}?status=stuck&waiting=true&limit=1000")).await?;
    retry_all(client, output, &waiting, options).await
}

async fn retry_all(
    client: &Client,
    output: Output,
    sagas: &[SagaItem],
    options: &RetryOptions,
) -> Result<(), Failure> {
    let mut retried = Vec::new();
    for group in sagas.chunks(RETRY_CONCURRENCY) {
        let results = join_all(group.iter().map(|saga| client.send(options.call(saga.id)))).await;

        let mut failure = None;
        for (SagaItem { id, .. }, result) in group.iter().zip(results) {
            match result {
                Ok(_) => retried.push(*id),
                Err(Error::Refused(problem)) if problem.code == code::SAGA_CONFLICT.to_string() => {
                    output::note(&format!(
                        "left out {id}: it has gone on, or its message is being delivered"
                    ));
                }
                Err(error) => failure = Some(error),
            }
        }

        match failure {
            Some(error) if retried.is_empty() => return Err(error.into()),
            Some(error) => {
                output::print_failure(&error.into());
                break;
            }
            None => {}
        }
    }

    output.list(&retried, &[("RETRIED", SagaId::to_string)], &json!({ "retried": retried }))?;
    output::note(&format!("retried {} of {}", retried.len(), pluralize(sagas.len(), "stuck saga")));
    if retried.len() < sagas.len() { Err(Failure::Reported(Exit::Partial)) } else { Ok(()) }
}
