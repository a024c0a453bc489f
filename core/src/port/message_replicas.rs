//! Intact messages from other nodes, for a node that finds its own copy damaged.

use async_trait::async_trait;

use crate::id::MessageId;
use crate::message::Record;

/// Gets messages from other nodes, or from this one for others.
#[async_trait]
pub trait MessageReplicas: Send + Sync + 'static {
    /// The message with its history so far, if there is an intact copy.
    async fn fetch(&self, id: MessageId) -> Option<Record>;
}

/// For a node without others.
#[derive(Clone, Copy, Debug, Default)]
pub struct NoReplicas;

#[async_trait]
impl MessageReplicas for NoReplicas {
    async fn fetch(&self, _: MessageId) -> Option<Record> {
        None
    }
}
