//! What `tests/servers` needs of this module's private parts.

use hub_core::id::MessageId;
use hub_core::limit::{LimitDecision, LimitRequest};
use hub_core::message::Record;

use super::client::CacheClient;
use super::{ClientError, Options};

/// The client without the local fallback, which would hide its errors.
pub struct TestClient(CacheClient);

impl TestClient {
    /// A client of the server that `options` names.
    pub fn new(options: &Options) -> Result<Self, ClientError> {
        CacheClient::new(options).map(Self)
    }

    /// Takes permits of rate limits.
    pub async fn take(&self, request: &LimitRequest) -> Result<LimitDecision, ClientError> {
        self.0.take(request).await
    }

    /// Reads a cached message.
    pub async fn get_record(&self, id: MessageId) -> Result<Option<Record>, ClientError> {
        self.0.get_record(id).await
    }
}
