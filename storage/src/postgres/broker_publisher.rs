//! The store's interface to a broker, which publishes accepted messages.

use std::time::Duration;

use hub_core::id::{MessageId, ServiceName};
use hub_core::message::{DeadReason, Priority};

/// A message to publish.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outgoing {
    pub id: MessageId,
    /// The service whose queue receives it.
    pub target: ServiceName,
    /// Higher priorities go first.
    pub priority: Priority,
}

/// A message that became a dead letter while it waited.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeadLetterNotice {
    pub id: MessageId,
    /// The service that it was for.
    pub target: ServiceName,
    /// Why it became a dead letter.
    pub reason: DeadReason,
}

/// The publisher of this node. If there is one, messages are not claimed on insert: each goes through its
/// queue.
pub trait BrokerPublisher: Send + Sync + 'static {
    /// Asks whether this node can publish one more due message of `target`. If so, returns how long the
    /// sweeper leaves the message alone (`publish_after`). `None`: the broker has no room, and the message
    /// follows later.
    fn reserve(&self, target: &ServiceName) -> Option<Duration>;
    /// Reports that a message reserved with [`Self::reserve`] was not written, or already existed.
    fn cancel_reservation(&self, target: &ServiceName);
    /// Publishes messages that were reserved with [`Self::reserve`] and are now committed. Must not block.
    fn publish(&self, messages: Vec<Outgoing>);
    /// Adds committed dead letters to the dead-letter queues. Must not block.
    fn publish_dead_letters(&self, notices: Vec<DeadLetterNotice>);
}
