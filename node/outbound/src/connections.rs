//! How connections are made, and how long they are used.

use std::sync::Arc;
use std::time::Duration;

use hyper_rustls::HttpsConnectorBuilder;
use hyper_util::client::legacy::Client;
use hyper_util::rt::{TokioExecutor, TokioTimer};

use super::connector::{GuardedConnector, TimeoutConnector};
use super::pool::Pool;
use super::sockets::Sockets;
use super::{Guard, Options, Resolver};

/// How long connections are used.
#[derive(Clone, Copy, Debug)]
pub(super) struct Lifetimes {
    /// A connection gets requests for at most this long. After that, the target's name is looked up again.
    pub(super) max_age: Duration,
    /// An HTTP/2 connection on which nothing arrives for this long is pinged, and has the same time to
    /// answer.
    pub(super) keep_alive: Duration,
}

/// The usual values.
pub(super) const DEFAULT_LIFETIMES: Lifetimes =
    Lifetimes { max_age: Duration::from_secs(60), keep_alive: Duration::from_secs(5) };
/// The longest head of a response, and the most header lines in it: as much as other clients accept.
const MAX_HEAD_BYTES: u32 = 300 * 1024;
const MAX_HEADERS: usize = 1_000;
/// Everything needed to make connections.
pub(super) struct ConnectionFactory {
    pub(super) options: Options,
    pub(super) tls: rustls::ClientConfig,
    pub(super) lifetimes: Lifetimes,
    pub(super) guard: Arc<dyn Guard>,
    pub(super) resolver: Arc<dyn Resolver>,
    pub(super) sockets: Arc<Sockets>,
}

/// The connections, and the connector for plain TCP.
pub(super) struct Connections {
    pub(super) pool: Pool,
    pub(super) guarded: GuardedConnector,
}

impl ConnectionFactory {
    /// No connection is made yet.
    pub(super) fn connections(&self, connect_timeout_ms: u32) -> Connections {
        let timeout = Duration::from_millis(u64::from(connect_timeout_ms));
        let guarded = GuardedConnector::new(
            Arc::clone(&self.resolver),
            Arc::clone(&self.guard),
            Arc::clone(&self.options.dialer),
            self.options.proxies.clone(),
            timeout,
        );
        let https =
            || HttpsConnectorBuilder::new().with_tls_config(self.tls.clone()).https_or_http().enable_http1();
        let negotiated = https().enable_http2().wrap_connector(guarded.clone());
        // It offers no protocol in the handshake, so servers expect HTTP/1.1.
        let http1 = https().wrap_connector(guarded.clone());
        let mut builder = Client::builder(TokioExecutor::new());
        builder
            .pool_idle_timeout(Duration::from_millis(u64::from(self.options.idle_timeout_ms)))
            .pool_timer(TokioTimer::new())
            .timer(TokioTimer::new())
            .http2_keep_alive_interval(self.lifetimes.keep_alive)
            .http2_keep_alive_timeout(self.lifetimes.keep_alive)
            .http1_max_buf_size(MAX_HEAD_BYTES as usize)
            .http2_max_header_list_size(MAX_HEAD_BYTES)
            .http1_max_headers(MAX_HEADERS)
            // One odd header line must not hide the response.
            .http1_allow_spaces_after_header_name_in_responses(true)
            .http1_allow_obsolete_multiline_headers_in_responses(true)
            .http1_ignore_invalid_headers_in_responses(true);
        let connectors = [negotiated, http1]
            .map(|https| TimeoutConnector::new(https, guarded.clone(), Arc::clone(&self.sockets), timeout));
        let pool = Pool::new(builder, connectors, self.lifetimes.max_age);
        Connections { pool, guarded }
    }
}
