//! Settings of the shared cache, and the ports it needs.

use std::sync::Arc;
use std::time::Duration;

use hub_core::port::{Clock, IdSource};

use super::client::CacheClient;
use super::endpoint::Endpoint;
use super::error::ClientError;
use super::service::{Handle, Service, build};
use crate::ServerUrl;
use crate::memory::LocalCache;

/// The address of the cache, and how long to wait for it.
#[derive(Clone, Debug)]
pub struct Options {
    pub endpoint: Endpoint,
    /// The URL of the endpoint, to read it again if the login is refused.
    pub url: Option<ServerUrl>,
    /// The prefix of all keys; each cluster has its own.
    pub namespace: String,
    /// Part of the keys of messages, so that messages cached before a recovery or a restore are not shown
    /// afterwards. The store may have lost them.
    pub generation: u64,
    /// Maximum time that a request waits for Redis; default 100 ms. After that, this node decides by itself
    /// for a while.
    pub timeout: Duration,
    /// The certificate authorities (PEM) trusted for its certificate, instead of the public ones.
    pub authorities: Option<Vec<u8>>,
}

/// The ports that the cache depends on.
pub struct Ports {
    pub clock: Arc<dyn Clock>,
    /// The source of randomness.
    pub ids: Arc<dyn IdSource>,
    /// Decides while Redis does not answer.
    pub local: LocalCache,
}

impl Options {
    /// The default settings.
    #[must_use]
    pub fn new(endpoint: Endpoint, namespace: String) -> Self {
        Self {
            endpoint,
            url: None,
            namespace,
            generation: 0,
            timeout: Duration::from_millis(100),
            authorities: None,
        }
    }

    /// Creates the service to run, and the handle for requests. Nothing is connected yet: this node decides
    /// by itself until Redis has answered the service. Must be called within a runtime.
    ///
    /// # Errors
    /// The authorities cannot be read.
    pub fn build(self, ports: Ports) -> Result<(Service, Handle), ClientError> {
        Ok(build(CacheClient::new(&self)?, self, ports))
    }
}
