//! The shared cache: the counters that all nodes take permits from, and finished messages. Everything in it
//! is also stored elsewhere, or not worth keeping, so losing it changes no outcome.

use std::time::Duration;

use async_trait::async_trait;

use crate::id::MessageId;
use crate::limit::{LimitDecision, LimitRequest};
use crate::message::{Record, Status};

/// The cache is not available now. Nothing waits for it: decisions are made without it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("shared cache is not available: {0}")]
pub struct CacheError(pub String);

/// Whether a message in this state may be served from the cache: its state can no longer change. (A dead
/// letter can be replayed, and discarded messages are rarely read.)
#[must_use]
pub const fn is_cacheable(status: Status) -> bool {
    matches!(status, Status::Delivered | Status::Cancelled | Status::Expired)
}

/// What the nodes of a cluster share besides the stores.
#[async_trait]
pub trait SharedCache: Send + Sync + 'static {
    /// Takes permits, all demands in one step.
    async fn take_permits(&self, request: &LimitRequest) -> Result<LimitDecision, CacheError>;

    /// A finished message, exactly as stored; `None` if the cache does not have it, which says nothing about
    /// the message.
    async fn get_finished(&self, id: MessageId) -> Result<Option<Record>, CacheError>;

    /// Keeps a finished message for at most `ttl`. Does nothing unless [`is_cacheable`] holds for its state.
    async fn put_finished(&self, record: &Record, ttl: Duration) -> Result<(), CacheError>;

    /// Removes these messages. If the cache cannot be reached, they stay until their `ttl` is over.
    async fn forget_finished(&self, ids: &[MessageId]);
}
