//! The traffic statistics of the nodes.

use std::time::Duration;

use async_trait::async_trait;

use super::PeerQueryError;
use crate::id::NodeId;
use crate::stats::{NodeReport, Query};

/// Asks nodes for their statistics.
#[async_trait]
pub trait NodeStats: Send + Sync + 'static {
    /// The report of this node or of another one.
    async fn report(
        &self,
        node: NodeId,
        query: &Query,
        timeout: Duration,
    ) -> Result<NodeReport, PeerQueryError>;
}
