//! The messages that a route has published as requests. Each keeps its lease until its reply arrives, and is
//! acked with that reply. Without one, the hub retries it under the same id.

use std::cell::RefCell;
use std::collections::HashMap;
use std::future::pending;

use futures::channel::oneshot;
use futures::{Stream, StreamExt as _};
use hub_core::message::MAX_REPLY_BYTES;
use hub_storage::rabbitmq::bridge::Delivery;
use hub_types::consumer::AckInput;
use message_hub_client::ReceivedMessage;
use serde_json::value::{RawValue, to_raw_value};
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use crate::convert::{ContentType, ConvertError, Reply, ReplyMapping};
use crate::leases::{EXTEND_INTERVAL, Leases};
use crate::supervisor::{RouteError, Supervisor};

/// The timeout of a request also runs in the queue, so more would only time out behind a slow consumer.
const MAX_OPEN: usize = 100;

pub(crate) type ReplyReceiver = oneshot::Receiver<Result<Reply, ConvertError>>;

/// Why a request has no reply for the hub.
enum NoReply {
    /// None has arrived, so the service may not have done its work.
    Missing(String),
    /// One has arrived, but the hub cannot keep it.
    Unusable(String),
}

pub(crate) struct OutboundRequests<'a> {
    supervisor: &'a Supervisor<'a>,
    mapping: &'a ReplyMapping,
    content_type: &'a ContentType,
    /// By correlation id.
    open: RefCell<HashMap<String, oneshot::Sender<Result<Reply, ConvertError>>>>,
    ended: Notify,
}

impl<'a> OutboundRequests<'a> {
    pub(crate) fn new(
        supervisor: &'a Supervisor<'a>,
        mapping: &'a ReplyMapping,
        content_type: &'a ContentType,
    ) -> Self {
        Self { supervisor, mapping, content_type, open: RefCell::default(), ended: Notify::new() }
    }

    /// Waits until further requests may be opened, and returns how many.
    pub(crate) async fn free_slots(&self) -> u32 {
        loop {
            self.open.borrow_mut().retain(|_, sender| !sender.is_canceled());
            let free = MAX_OPEN.saturating_sub(self.open.borrow().len());
            if free > 0 {
                return u32::try_from(free).unwrap_or(u32::MAX);
            }
            self.ended.notified().await;
        }
    }

    /// Call this before the message is published, because its reply can overtake the broker's confirm.
    pub(crate) fn open(&self, message: &ReceivedMessage<'_>) -> ReplyReceiver {
        let (sender, receiver) = oneshot::channel();
        self.open.borrow_mut().insert(message.id.to_string(), sender);
        receiver
    }

    /// Passes each reply to its request. When the channel closes, no open request can get its reply.
    pub(crate) async fn dispatch(&self, mut replies: impl Stream<Item = Delivery> + Unpin) -> ! {
        while let Some(delivery) = replies.next().await {
            let message = delivery.message();
            let Some(id) = message.correlation_id else {
                self.supervisor.monitor.record_refusal(
                    "a reply has no correlation_id: the service must repeat that of the request",
                );
                continue;
            };
            let Some(reply) = self.mapping.read(&message, self.content_type).transpose() else { continue };

            // A late reply finds no request.
            if let Some(sender) = self.open.borrow_mut().remove(id) {
                drop(sender.send(reply));
            }
        }

        self.open.borrow_mut().clear();
        pending().await
    }

    /// Waits for the reply to a confirmed request, and ends its lease.
    pub(crate) async fn complete(&self, message: ReceivedMessage<'_>, receiver: ReplyReceiver) {
        let leases = Leases(self.supervisor);
        let keep_lease = async {
            loop {
                sleep(EXTEND_INTERVAL).await;
                if let Err(error) = leases.extend(&message).await {
                    self.supervisor.record_failure(&error);
                }
            }
        };
        let reply = tokio::select! {
            reply = self.wait(receiver) => reply,
            never = keep_lease => never,
        };
        self.ended.notify_one();

        let result = match reply {
            Ok(Reply::Result(reply)) => self.ack(&message, &reply, false).await,
            Ok(Reply::Error(reason)) => leases.reject(&message, &reason).await,
            Err(NoReply::Unusable(reason)) => self.ack_without_reply(&message, &reason).await,
            Err(NoReply::Missing(reason)) => self.retry(&message, &reason).await,
        };
        if let Err(error) = result {
            self.supervisor.record_failure(&error);
        }
    }

    async fn wait(&self, receiver: ReplyReceiver) -> Result<Reply, NoReply> {
        let limit = self.mapping.timeout();
        let Ok(received) = timeout(limit, receiver).await else {
            return Err(NoReply::Missing(format!("no reply within the route's {} seconds", limit.as_secs())));
        };
        let Ok(read) = received else {
            return Err(NoReply::Missing(
                "the connection to the broker was lost before the reply".to_owned(),
            ));
        };

        match read {
            Ok(Reply::Result(reply)) if reply.get().len() > MAX_REPLY_BYTES => {
                Err(NoReply::Unusable("the reply has more than 64 KiB".to_owned()))
            }
            Ok(reply) => Ok(reply),
            Err(error) => Err(NoReply::Unusable(format!("the reply cannot be read: {error}"))),
        }
    }

    /// The service has done its work, so a retry would double it.
    async fn ack_without_reply(&self, message: &ReceivedMessage<'_>, reason: &str) -> Result<(), RouteError> {
        self.supervisor.monitor.record_refusal(&format!("message {}: {reason}", message.id));
        self.ack(message, &to_raw_value(reason)?, true).await
    }

    async fn ack(
        &self,
        message: &ReceivedMessage<'_>,
        reply: &RawValue,
        reply_dropped: bool,
    ) -> Result<(), RouteError> {
        let ack = AckInput { attempt: Some(message.attempt), reply: Some(reply), reply_dropped };
        Leases(self.supervisor).change(message, "ack", &ack).await
    }

    async fn retry(&self, message: &ReceivedMessage<'_>, reason: &str) -> Result<(), RouteError> {
        self.supervisor.monitor.record_refusal(&format!("message {}: {reason}", message.id));
        Leases(self.supervisor).nack(message, reason).await
    }
}
