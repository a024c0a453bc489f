//! Exchanges messages between nodes when one finds its own copy damaged.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use hub_core::id::MessageId;
use hub_core::message::Record;
use hub_core::port::MessageReplicas;
use uuid::Uuid;

use super::transport::Transport;
use crate::proto as pb;

/// Time limit for one node's answer.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// Asks other nodes. Cheap to clone.
#[derive(Clone)]
pub struct RepairRpc(Transport);

impl RepairRpc {
    /// Creates a client that uses this transport.
    #[must_use]
    pub fn new(transport: &Transport) -> Self {
        Self(transport.clone())
    }
}

#[async_trait]
impl MessageReplicas for RepairRpc {
    async fn fetch(&self, id: MessageId) -> Option<Record> {
        for (node, _) in self.0.inner.addresses() {
            if node == self.0.node() {
                continue;
            }
            let client = self.0.inner.client(node);
            let request = pb::CopyRequest { message: Bytes::copy_from_slice(id.0.as_bytes()) };
            let Ok(Ok(reply)) = tokio::time::timeout(REQUEST_TIMEOUT, client.copy(request)).await else {
                continue;
            };
            let found = serde_json::from_slice::<Record>(&reply.record).ok();
            if let Some(record) = found.filter(|record| record.message.id == id) {
                return Some(record);
            }
        }
        None
    }
}

/// Answers another node's request.
pub(super) async fn handle_copy_request(
    replicas: &Arc<dyn MessageReplicas>,
    request: &pb::CopyRequest,
) -> pb::CopyReply {
    let record = match Uuid::from_slice(&request.message) {
        Ok(id) => replicas.fetch(MessageId(id)).await,
        Err(_) => None,
    };
    let record = record.and_then(|record| serde_json::to_vec(&record).ok());
    pb::CopyReply { record: record.unwrap_or_default().into() }
}
