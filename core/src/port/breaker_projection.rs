//! Copies of breakers for readers outside the hub. Decisions never use them.

use std::sync::Arc;
use std::time::Instant;

use async_trait::async_trait;

use crate::breaker::{Config, Record};
use crate::id::ServiceName;

/// Why copies could not be written or checked, as readable text. The only remedy is to try again later.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProjectionError {
    /// The store of the copies is unavailable and was not even asked. This has already been reported.
    #[error("{0}")]
    Unavailable(String),
    /// The store was asked, and failed.
    #[error("{0}")]
    Failed(String),
}

/// A breaker as it is copied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BreakerSnapshot {
    /// The service.
    pub service: ServiceName,
    /// The breaker.
    pub record: Arc<Record>,
    /// Its settings: its own, or the cluster's defaults.
    pub config: Config,
}

/// Where copies are kept. All copies of one call come from the state at one log index, `revision`, and never replace copies
/// from a later one. Epochs rise with the log index, so no newer epoch is ever replaced.
#[async_trait]
pub trait BreakerProjection: Send + Sync + 'static {
    /// Writes these, at most 1,000.
    async fn write(
        &self,
        copies: Vec<BreakerSnapshot>,
        revision: u64,
        deadline: Instant,
    ) -> Result<(), ProjectionError>;

    /// Records that all of this state was written. If `kept` is given, removes all copies except those of these
    /// services.
    async fn finish(
        &self,
        kept: Option<Vec<ServiceName>>,
        revision: u64,
        deadline: Instant,
    ) -> Result<(), ProjectionError>;

    /// Whether the `count` copies that were finished at `revision` are still there, as far as a cheap check can tell. If not,
    /// all of them have to be written again.
    async fn is_intact(
        &self,
        count: usize,
        revision: u64,
        deadline: Instant,
    ) -> Result<bool, ProjectionError>;
}
