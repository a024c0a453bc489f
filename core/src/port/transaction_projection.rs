//! The projection of transactions for readers outside the hub. Decisions never use it.

use std::sync::Arc;
use std::time::Instant;

use async_trait::async_trait;

use super::ProjectionError;
use crate::transaction::{Transaction, TransactionId};

/// Where the projection is kept. All entries of one call come from the state at one log index, `revision`,
/// and never replace entries from a later one.
#[async_trait]
pub trait TransactionProjection: Send + Sync + 'static {
    /// Writes these, at most 1,000.
    async fn write(
        &self,
        transactions: Vec<Arc<Transaction>>,
        revision: u64,
        deadline: Instant,
    ) -> Result<(), ProjectionError>;

    /// Records that all of this state was written. If `open` is given, removes the entries of all other
    /// transactions that have not ended: their outcome is no longer known. Entries of transactions that have
    /// ended stay for a week.
    async fn finish(
        &self,
        open: Option<Vec<TransactionId>>,
        revision: u64,
        deadline: Instant,
    ) -> Result<(), ProjectionError>;

    /// Whether the entries of `revision`, with `open` transactions that have not ended, still exist, as far
    /// as a cheap check can tell. If not, everything must be written again.
    async fn is_intact(&self, open: usize, revision: u64, deadline: Instant)
    -> Result<bool, ProjectionError>;
}
