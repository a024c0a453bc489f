//! The projection of breakers for readers outside the hub. Decisions never use it.

use std::sync::Arc;
use std::time::Instant;

use async_trait::async_trait;

use crate::breaker::{Config, Record};
use crate::id::ServiceName;

/// Why the projection could not be written or checked, as readable text. The only remedy is to try again
/// later.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProjectionError {
    /// The store of the projection is unavailable and was not even asked. This has already been reported.
    #[error("{0}")]
    Unavailable(String),
    /// The store was asked, and failed.
    #[error("{0}")]
    Failed(String),
}

/// A breaker as it is projected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BreakerSnapshot {
    pub service: ServiceName,
    pub record: Arc<Record>,
    /// Its settings: its own, or the cluster's defaults.
    pub config: Config,
}

/// Where the projection is kept. All entries of one call come from the state at one log index, `revision`,
/// and never replace entries from a later one. Epochs rise with the log index, so no newer epoch is ever
/// replaced.
#[async_trait]
pub trait BreakerProjection: Send + Sync + 'static {
    /// Writes these, at most 1,000.
    async fn write(
        &self,
        snapshots: Vec<BreakerSnapshot>,
        revision: u64,
        deadline: Instant,
    ) -> Result<(), ProjectionError>;

    /// Records that all of this state was written. If `kept` is given, removes all entries except those of
    /// these services.
    async fn finish(
        &self,
        kept: Option<Vec<ServiceName>>,
        revision: u64,
        deadline: Instant,
    ) -> Result<(), ProjectionError>;

    /// Whether the `count` entries that were finished at `revision` are still there, as far as a cheap check
    /// can tell. If not, all of them have to be written again.
    async fn is_intact(
        &self,
        count: usize,
        revision: u64,
        deadline: Instant,
    ) -> Result<bool, ProjectionError>;
}
