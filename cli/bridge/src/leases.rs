//! The calls with which a route receives the messages of a pull service, and ends their leases.

use std::num::NonZeroU32;
use std::time::Duration;

use hub_types::consumer::{
    AckBatchInput, AckBatchItem, AckBatchView, ExtendInput, NackInput, ReceiveInput, ReceivedBatch,
    ReceivedMessage, ReleaseInput,
};
use message_hub_client::batch::is_transient;
use message_hub_client::{Answer, Call, Error};
use serde::Serialize;
use serde_json::json;

use crate::supervisor::{RouteError, Supervisor};

const LEASE_SECONDS: u32 = 30;
pub(crate) const EXTEND_INTERVAL: Duration = Duration::from_secs(10);
/// A poll is never cut off, because its response may hold leases. So it must end within the time for a stop.
const WAIT_SECONDS: u32 = 3;
/// The longest reason that the hub takes with a nack.
const MAX_REASON_BYTES: usize = 1_024;

#[derive(Clone, Copy)]
pub(crate) struct Leases<'a>(pub(crate) &'a Supervisor<'a>);

impl Leases<'_> {
    pub(crate) async fn receive(
        self,
        service: &str,
        max: u32,
    ) -> Result<Vec<ReceivedMessage<'static>>, RouteError> {
        let input = ReceiveInput {
            max: Some(max),
            lease_seconds: Some(LEASE_SECONDS),
            wait_seconds: Some(WAIT_SECONDS),
            ..ReceiveInput::default()
        };
        let call = Call::post(format!("/api/v1/services/{service}/receive")).json(json!(input).to_string());

        let client = self.0.bridge.client.waiting(Duration::from_secs(WAIT_SECONDS.into()));
        Ok(client.send(call).await?.json::<ReceivedBatch<'static>>()?.messages)
    }

    /// A release uses no retry.
    pub(crate) async fn release(self, messages: &[ReceivedMessage<'_>]) -> Result<(), RouteError> {
        for message in messages {
            self.change(message, "release", &ReleaseInput { attempt: message.attempt }).await?;
        }
        Ok(())
    }

    pub(crate) async fn extend(self, message: &ReceivedMessage<'_>) -> Result<(), RouteError> {
        self.change(message, "extend", &ExtendInput { attempt: message.attempt, seconds: LEASE_SECONDS })
            .await
    }

    /// The hub retries the message.
    pub(crate) async fn nack(self, message: &ReceivedMessage<'_>, reason: &str) -> Result<(), RouteError> {
        self.change(message, "nack", &nack_input(message, reason)).await
    }

    /// The message becomes a dead letter.
    pub(crate) async fn reject(self, message: &ReceivedMessage<'_>, reason: &str) -> Result<(), RouteError> {
        self.change(message, "nack", &NackInput { reject: true, ..nack_input(message, reason) }).await
    }

    /// An ack counts even after its lease has expired, so it is repeated through any outage.
    pub(crate) async fn ack_all(self, messages: &[&ReceivedMessage<'_>]) -> Result<(), RouteError> {
        if messages.is_empty() {
            return Ok(());
        }
        let body = AckBatchInput {
            ids: messages.iter().map(|message| message.id).collect(),
            attempts: messages.iter().map(|message| NonZeroU32::new(message.attempt)).collect(),
        };

        loop {
            let results = self.post("/api/v1/messages/ack", &body).await?.json::<AckBatchView>()?.results;
            // Any other problem means that the message has ended in another way.
            let transient = results.into_iter().find_map(|result| match result {
                AckBatchItem::Refused(problem) if is_transient(&problem) => Some(*problem),
                _ => None,
            });
            match transient {
                Some(problem) => self.0.back_off(problem.into()).await?,
                None => return Ok(()),
            }
        }
    }

    pub(crate) async fn change(
        self,
        message: &ReceivedMessage<'_>,
        verb: &str,
        body: &impl Serialize,
    ) -> Result<(), RouteError> {
        match self.post(&format!("/api/v1/messages/{}/{verb}", message.id), body).await {
            // The lease is lost, so the hub has decided about the message itself.
            Err(RouteError::Hub(Error::Refused(problem))) if matches!(problem.status, 404 | 409) => Ok(()),
            result => result.map(drop),
        }
    }

    /// Repeats the request until the hub has decided about it.
    async fn post(self, path: &str, body: &impl Serialize) -> Result<Answer, RouteError> {
        let body = serde_json::to_string(body)?;
        loop {
            match self.0.bridge.client.send(Call::post(path).json(body.clone())).await {
                Ok(response) => return Ok(response),
                Err(Error::Refused(problem)) if !is_transient(&problem) && problem.status != 401 => {
                    return Err((*problem).into());
                }
                Err(error) => self.0.back_off(error.into()).await?,
            }
        }
    }
}

fn nack_input(message: &ReceivedMessage<'_>, reason: &str) -> NackInput {
    let (reason, _) = reason.split_at(reason.floor_char_boundary(MAX_REASON_BYTES));
    NackInput { attempt: message.attempt, reason: Some(reason.to_owned()), ..NackInput::default() }
}
