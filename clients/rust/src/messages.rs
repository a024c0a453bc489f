//! Typed calls for messages: sending, reading, deciding about held ones, and consuming.

use std::time::Duration;

use serde::Serialize;

use super::{
    AcceptedView, AckInput, Call, Client, Error, ExtendInput, LeaseView, MessageId, MessageInput,
    MessageOutcomeView, MessageView, NackInput, ReceiveInput, ReceivedBatch, ReceivedMessage, segment,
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
    /// Sends that overlap share requests, also those of the client's clones. Each keeps its own key, timeout
    /// and result.
    ///
    /// The repeat of a message that has ended and is deleted has `deleted`, and the status of the first
    /// response.
    pub async fn send(self, message: &MessageInput) -> Result<AcceptedView, MessageError> {
        let call = match message.check {
            Some(_) => post(format!("{MESSAGES}?hold=true"), message)?,
            None => Call { is_mergeable: true, ..post(MESSAGES.to_owned(), message)? },
        };
        Ok(self.client.send(call).await?.json()?)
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

    /// Leases messages of a pull service. To report `results` with it, use [`Self::report_and_receive`].
    pub async fn receive(
        self,
        service: &str,
        input: &ReceiveInput,
    ) -> Result<Vec<ReceivedMessage<'static>>, MessageError> {
        Ok(self.report_and_receive(service, input).await?.messages)
    }

    /// Like [`Self::receive`], but also returns what became of each of the input's `results`.
    pub async fn report_and_receive(
        self,
        service: &str,
        input: &ReceiveInput,
    ) -> Result<ReceivedBatch<'static>, MessageError> {
        let call = post(format!("/api/v1/services/{}/receive", segment(service)), input)?;
        Ok(self.waiting(input.wait_seconds.unwrap_or(0)).send(call).await?.json()?)
    }

    /// Reports that the work on a leased message is done.
    pub async fn ack(self, id: MessageId, input: &AckInput<'_>) -> Result<LeaseView, MessageError> {
        Ok(self.client.send(post(format!("{MESSAGES}/{id}/ack"), input)?).await?.json()?)
    }

    /// Reports that the work on a leased message has failed. With `snooze`, that uses no retry.
    pub async fn nack(self, id: MessageId, input: &NackInput) -> Result<LeaseView, MessageError> {
        Ok(self.client.send(post(format!("{MESSAGES}/{id}/nack"), input)?).await?.json()?)
    }

    /// Extends a lease.
    pub async fn extend(self, id: MessageId, input: &ExtendInput) -> Result<LeaseView, MessageError> {
        Ok(self.client.send(post(format!("{MESSAGES}/{id}/extend"), input)?).await?.json()?)
    }

    fn waiting(self, seconds: u32) -> Client {
        self.client.waiting(Duration::from_secs(seconds.into()))
    }
}

fn post(path: String, body: &impl Serialize) -> serde_json::Result<Call> {
    Ok(Call::post(path).json(serde_json::to_vec(body)?))
}
