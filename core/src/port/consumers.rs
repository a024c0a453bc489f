//! What a node does for consumers and for callers that wait, above the
//! [`ConsumerQueue`](super::ConsumerQueue).

use std::pin::Pin;
use std::time::{Duration, Instant};

use async_trait::async_trait;

use super::{AckOutcome, Claimed, StoreError};
use crate::delivery::{Ack, ConsumerLease, Nack, SettleOutcome};
use crate::id::{MessageId, ServiceName};
use crate::message::Summary;

/// A consumer's request for messages.
pub struct Receive<'a> {
    /// Its service.
    pub target: ServiceName,
    /// Most messages that it starts at once.
    pub count: u32,
    /// Most further messages, which wait in the consumer.
    pub ahead: u32,
    /// How long the leases last.
    pub lease: Duration,
    /// Time limit for each call to the store.
    pub timeout: Duration,
    /// Whether the consumer waits for messages, and does not only ask for those that are due now.
    pub is_long_poll: bool,
    /// Completes when the consumer stops waiting. A call to the store that has begun is finished first.
    pub wait: Pin<Box<dyn Future<Output = ()> + Send + 'a>>,
}

/// A lease that a consumer ends without an ack.
#[derive(Clone, Debug)]
pub struct ReturnedLease {
    pub lease: ConsumerLease,
    /// The state of the message before.
    pub summary: Summary,
    /// `None` if the consumer has not begun the work.
    pub nack: Option<Nack>,
}

/// Hands messages to consumers, and settles them by the rules of their service.
#[async_trait]
pub trait Consumers: Send + Sync + 'static {
    /// Leases messages as soon as there are any. Gives none while the service is paused, not in the mode
    /// `pull`, or under a restore hold. A message without retries left becomes a dead letter instead.
    /// All after the first `count` may wait in the consumer.
    async fn receive(&self, receive: Receive<'_>) -> Result<Vec<Claimed>, StoreError>;

    /// Acknowledges messages, each with its state before.
    async fn ack(&self, acks: Vec<(Ack, Summary)>, deadline: Instant) -> Result<Vec<AckOutcome>, StoreError>;

    /// Ends leases in one write, each with a retry, a dead letter or a release, and says which; `None` if the
    /// lease was lost meanwhile.
    async fn return_leases(
        &self,
        leases: Vec<ReturnedLease>,
        deadline: Instant,
    ) -> Result<Vec<Option<SettleOutcome>>, StoreError>;
}

/// Tells callers when a message has ended.
#[async_trait]
pub trait MessageWatcher: Send + Sync + 'static {
    /// Waits until this node knows that the message has ended or is a dead letter. The caller limits the
    /// time.
    async fn ended(&self, id: MessageId);
}
