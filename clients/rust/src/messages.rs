//! Typed calls for messages: sending, reading, deciding about held ones, and consuming.

use std::time::Duration;

use hub_types::consumer::{AttemptAck, NackBody};
use serde::{Deserialize, Serialize};

use super::{
    AcceptedView, AckInput, Call, Client, Error, ExtendInput, LeaseView, MessageId, MessageInput,
    MessageOutcomeView, MessageStatus, MessageView, NackInput, ReceiveInput, ReceivedBatch, ReceivedMessage,
    SnoozeInput, segment,
};

const MESSAGES: &str = "/api/v1/messages";

/// Why a typed call failed.
#[derive(Debug, thiserror::Error)]
pub enum MessageError {
    /// `content` or `metadata` is not JSON text. Nothing was sent.
    #[error("the content or the metadata is not JSON")]
    NotJson(#[from] serde_json::Error),
    /// The call failed.
    #[error(transparent)]
    Call(#[from] Error),
}

/// The calls for messages. Each fails over and repeats as [`Client::send`] does.
///
/// ```no_run
/// # async fn example(client: message_hub_client::Client) -> Result<(), message_hub_client::MessageError> {
/// let message = message_hub_client::MessageInput {
///     target_service: Some("inventory".into()),
///     message_type: Some("item.bought".into()),
///     content: Some(r#"{"item": "sword"}"#.into()),
///     ..Default::default()
/// };
/// let id = client.messages().send(&message).await?.id;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Copy, Debug)]
pub struct Messages<'a> {
    client: &'a Client,
}

impl Client {
    /// The calls for messages.
    #[must_use]
    pub const fn messages(&self) -> Messages<'_> {
        Messages { client: self }
    }
}

impl Messages<'_> {
    /// Sends a message to its target or its topic. With `check`, the hub holds it until
    /// [`confirm`](Self::confirm).
    ///
    /// The repeat of a message that has ended and is deleted has the status `Unknown("deleted")`.
    pub async fn send(self, message: &MessageInput) -> Result<AcceptedView, MessageError> {
        let query = if message.check.is_some() { "?hold=true" } else { "" };
        let response = self.client.send(post(format!("{MESSAGES}{query}"), message)?).await?;
        Ok(response.json::<SendResponse>()?.into())
    }

    /// Sends a message, and waits up to 60 seconds for its reply. If the time runs out, the result has no
    /// reply, and the hub keeps trying.
    pub async fn request(
        self,
        message: &MessageInput,
        wait_seconds: u32,
    ) -> Result<MessageOutcomeView, MessageError> {
        let call = post(format!("{MESSAGES}?wait={wait_seconds}"), message)?;
        Ok(self.waiting(wait_seconds).send(call).await?.json()?)
    }

    /// Reads a message with its attempts.
    pub async fn get(self, id: MessageId) -> Result<MessageView<'static>, MessageError> {
        Ok(self.client.send(Call::get(format!("{MESSAGES}/{id}"))).await?.json()?)
    }

    /// Releases a held message.
    pub async fn confirm(self, id: MessageId) -> Result<(), MessageError> {
        self.client.send(Call::post(format!("{MESSAGES}/{id}/confirm"))).await?;
        Ok(())
    }

    /// Drops a held message.
    pub async fn discard(self, id: MessageId) -> Result<(), MessageError> {
        self.client.send(Call::post(format!("{MESSAGES}/{id}/discard"))).await?;
        Ok(())
    }

    /// Leases messages of a pull service.
    pub async fn receive(
        self,
        service: &str,
        input: &ReceiveInput,
    ) -> Result<Vec<ReceivedMessage<'static>>, MessageError> {
        let call = post(format!("/api/v1/services/{}/receive", segment(service)), input)?;
        let response = self.waiting(input.wait_seconds.unwrap_or(0)).send(call).await?;
        Ok(response.json::<ReceivedBatch<'static>>()?.messages)
    }

    /// Reports that the work on a leased message is done.
    pub async fn ack(self, id: MessageId, input: &AckInput) -> Result<LeaseView, MessageError> {
        Ok(self.client.send(post(format!("{MESSAGES}/{id}/ack"), input)?).await?.json()?)
    }

    /// Like [`ack`](Self::ack), and names the attempt that did the work. If a later one holds the message,
    /// its ordering key waits for that.
    pub async fn ack_attempt(
        self,
        id: MessageId,
        attempt: u32,
        input: &AckInput,
    ) -> Result<LeaseView, MessageError> {
        let body = AttemptAck { attempt: Some(attempt), reply: input.reply.as_deref(), reply_dropped: false };
        Ok(self.client.send(post(format!("{MESSAGES}/{id}/ack"), &body)?).await?.json()?)
    }

    /// Reports that the work on a leased message has failed.
    pub async fn nack(self, id: MessageId, input: &NackInput) -> Result<LeaseView, MessageError> {
        Ok(self.client.send(post(format!("{MESSAGES}/{id}/nack"), input)?).await?.json()?)
    }

    /// Returns a leased message for later, without using a retry.
    pub async fn snooze(self, id: MessageId, input: &SnoozeInput) -> Result<LeaseView, MessageError> {
        let body = NackBody {
            attempt: input.attempt,
            delay_seconds: Some(input.delay_seconds),
            reject: false,
            snooze: true,
            reason: input.reason.clone(),
        };
        Ok(self.client.send(post(format!("{MESSAGES}/{id}/nack"), &body)?).await?.json()?)
    }

    /// Extends a lease.
    pub async fn extend(self, id: MessageId, input: &ExtendInput) -> Result<LeaseView, MessageError> {
        Ok(self.client.send(post(format!("{MESSAGES}/{id}/extend"), input)?).await?.json()?)
    }

    fn waiting(self, seconds: u32) -> Client {
        self.client.waiting(Duration::from_secs(seconds.into()))
    }
}

/// The response to a send. The released [`AcceptedView`] cannot get the field `deleted`.
#[derive(Deserialize)]
struct SendResponse {
    #[serde(flatten)]
    accepted: AcceptedView,
    #[serde(default)]
    deleted: bool,
}

impl From<SendResponse> for AcceptedView {
    fn from(SendResponse { accepted, deleted }: SendResponse) -> Self {
        if deleted {
            Self { status: MessageStatus::Unknown("deleted".to_owned()), ..accepted }
        } else {
            accepted
        }
    }
}

fn post(path: String, body: &impl Serialize) -> serde_json::Result<Call> {
    Ok(Call::post(path).json(serde_json::to_vec(body)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_repeat_of_a_deleted_message_is_not_reported_as_pending() {
        let first = r#""id":"019ab0c4-7d1e-7a3b-8f52-2b1f6f0c9f10","status":"pending","created_at":"2026-11-23T08:00:00Z""#;
        for (rest, status) in [("", "pending"), (r#","deleted":true"#, "deleted")] {
            let response: SendResponse = serde_json::from_str(&format!("{{{first}{rest}}}")).unwrap();
            assert_eq!(AcceptedView::from(response).status.as_str(), status);
        }
    }
}
