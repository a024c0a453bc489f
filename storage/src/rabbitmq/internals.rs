//! What `tests/servers` needs of this module's private parts.

use std::sync::Arc;

use hub_core::id::ServiceName;
use lapin::Connection;

use super::broker::Shared;
use super::{BrokerStatus, Error, Options, Queue, connection};

/// A connection for changing queues without the hub's knowledge.
pub async fn connect(options: &Options) -> Result<Connection, Error> {
    connection::open(options, "test".to_owned()).await
}

/// The state of a queue's connection, flow control and prefetch buffers.
#[derive(Clone)]
pub struct QueueState(Arc<Shared>);

impl QueueState {
    /// Follows the state of `queue`.
    #[must_use]
    pub fn of(queue: &Queue) -> Self {
        Self(queue.shared())
    }

    /// What readiness reports.
    #[must_use]
    pub fn status(&self) -> BrokerStatus {
        self.0.status()
    }

    /// Whether flow control lets the node publish.
    #[must_use]
    pub fn is_open(&self) -> bool {
        self.0.flow_control.is_open()
    }

    /// How many more messages the node may publish for `target`.
    #[must_use]
    pub fn capacity(&self, target: &ServiceName) -> u32 {
        self.0.flow_control.capacity(target)
    }

    /// Whether the node knows of parked messages for `target`.
    #[must_use]
    pub fn has_parked(&self, target: &ServiceName) -> bool {
        self.0.flow_control.has_parked(target)
    }

    /// How many messages for `target` wait in the prefetch buffer.
    #[must_use]
    pub fn prefetched(&self, target: &ServiceName) -> u32 {
        self.0.buffers.waiting(target)
    }

    /// Overrides the depth that the broker has reported for the queue of `target`.
    pub fn set_depth(&self, target: &ServiceName, depth: u32) {
        self.0.flow_control.set_depth(target, depth);
    }
}
