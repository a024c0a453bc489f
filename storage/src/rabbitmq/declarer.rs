//! Declares the queues with their arguments.

use std::sync::Arc;

use hub_core::id::ServiceName;
use lapin::options::QueueDeclareOptions;
use lapin::types::{AMQPValue, FieldTable};
use lapin::{Channel, Connection};

use super::connection::{CALL_TIMEOUT, channel};
use super::error::Error;
use super::options::Options;
use super::queue_name::QueueKind;

/// The depth of a queue when it was declared.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QueueDepth {
    /// Messages ready to be consumed.
    pub messages: u32,
    pub consumers: u32,
}

/// The arguments of a queue. Both kinds are replicated and bounded. A full work queue refuses messages, so
/// that the store keeps the excess. A full dead-letter queue drops the oldest, which the store still has.
fn arguments(options: &Options, kind: QueueKind) -> FieldTable {
    let (length, overflow) = match kind {
        QueueKind::Work => (options.window, "reject-publish"),
        QueueKind::DeadLetter => (options.max_dead_letters, "drop-head"),
    };
    let text = |value: &str| AMQPValue::LongString(value.into());
    let mut arguments = FieldTable::default();
    arguments.insert("x-queue-type".into(), text("quorum"));
    arguments.insert("x-max-length".into(), AMQPValue::LongLongInt(i64::from(length)));
    arguments.insert("x-overflow".into(), text(overflow));
    arguments
}

/// Declares queues over one connection. Declaring an existing queue returns its depth.
pub(super) struct Declarer {
    connection: Arc<Connection>,
    channel: Option<Channel>,
}

impl Declarer {
    pub(super) const fn new(connection: Arc<Connection>) -> Self {
        Self { connection, channel: None }
    }

    /// Creates the queue if it does not exist; returns its depth.
    ///
    /// # Errors
    /// [`Error::Arguments`] if it exists with different arguments.
    pub(super) async fn declare(
        &mut self,
        options: &Options,
        kind: QueueKind,
        service: &ServiceName,
    ) -> Result<QueueDepth, Error> {
        let declare = QueueDeclareOptions { durable: true, ..QueueDeclareOptions::default() };
        self.queue_declare(options, kind, service, "declare", declare).await
    }

    /// The depth of the queue; `None` if it does not exist.
    pub(super) async fn declare_passive(
        &mut self,
        options: &Options,
        kind: QueueKind,
        service: &ServiceName,
    ) -> Result<Option<QueueDepth>, Error> {
        let passive = QueueDeclareOptions { passive: true, durable: true, ..QueueDeclareOptions::default() };
        match self.queue_declare(options, kind, service, "look at", passive).await {
            Ok(depth) => Ok(Some(depth)),
            Err(error) if error.is_missing_queue() => Ok(None),
            Err(error) => Err(error),
        }
    }

    async fn queue_declare(
        &mut self,
        options: &Options,
        kind: QueueKind,
        service: &ServiceName,
        operation: &'static str,
        declare_options: QueueDeclareOptions,
    ) -> Result<QueueDepth, Error> {
        let channel = match self.channel.take() {
            Some(channel) => channel,
            None => channel(&self.connection).await?,
        };
        let queue = options.prefix.queue_name(kind, service);
        let call = channel.queue_declare(queue.as_str().into(), declare_options, arguments(options, kind));
        match tokio::time::timeout(CALL_TIMEOUT, call).await {
            Ok(Ok(declared)) => {
                // Keep the channel only now, because an error would have closed it.
                self.channel = Some(channel);
                Ok(QueueDepth { messages: declared.message_count(), consumers: declared.consumer_count() })
            }
            Ok(Err(source)) => Err(Error::with_queue(operation, &queue, source)),
            Err(_) => Err(Error::Timeout(operation)),
        }
    }
}
