//! Calls between nodes for their traffic statistics.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use hub_core::id::NodeId;
use hub_core::port::{NodeStats, PeerQueryError};
use hub_core::stats::{NodeReport, Query};
use tonic::Status;

use super::transport::{Transport, TransportInner};
use crate::proto as pb;

/// Makes this node's report. It may block.
pub type StatsFn = Arc<dyn Fn(&Query) -> NodeReport + Send + Sync>;

/// Asks any node. Cheap to clone.
#[derive(Clone)]
pub struct StatsRpc(Transport);

impl StatsRpc {
    /// Creates a client that uses this transport.
    #[must_use]
    pub fn new(transport: &Transport) -> Self {
        Self(transport.clone())
    }

    async fn fetch(&self, node: NodeId, query: &Query) -> Result<NodeReport, Status> {
        if node == self.0.node() {
            return local_report(&self.0.inner, query.clone()).await;
        }
        let request = pb::StatsRequest { query: serde_json::to_vec(query).map_err(internal)?.into() };
        let reply = self.0.inner.client(node).stats(request).await?;
        serde_json::from_slice(&reply.report).map_err(internal)
    }
}

#[async_trait]
impl NodeStats for StatsRpc {
    async fn report(
        &self,
        node: NodeId,
        query: &Query,
        timeout: Duration,
    ) -> Result<NodeReport, PeerQueryError> {
        match tokio::time::timeout(timeout, self.fetch(node, query)).await {
            Ok(Ok(report)) => Ok(report),
            Ok(Err(_)) | Err(_) => Err(PeerQueryError::Unreachable),
        }
    }
}

/// Answers another node's request.
pub(super) async fn handle_stats_request(
    transport: &TransportInner,
    request: &pb::StatsRequest,
) -> Result<pb::StatsReply, Status> {
    let report = local_report(transport, serde_json::from_slice(&request.query).map_err(internal)?).await?;
    Ok(pb::StatsReply { report: serde_json::to_vec(&report).map_err(internal)?.into() })
}

async fn local_report(transport: &TransportInner, query: Query) -> Result<NodeReport, Status> {
    let source = transport.stats_source()?;
    tokio::task::spawn_blocking(move || source(&query)).await.map_err(internal)
}

fn internal(error: impl ToString) -> Status {
    Status::internal(error.to_string())
}
