//! The limits and timeouts of connections.

use std::sync::Arc;
use std::time::Duration;

use hub_core::reloadable::Reloadable;
use hub_tls::Tls;

/// How connections are treated.
#[derive(Clone, Debug)]
pub struct ServerOptions {
    /// Most connections at a time; others wait to be accepted. Default 10,000.
    pub max_connections: Reloadable<usize>,
    /// Time for a request's header to arrive; also for a new connection's first byte. Default 10 s.
    pub header_timeout: Reloadable<Duration>,
    /// How long a connection without requests is kept. Default 75 s.
    pub idle_timeout: Duration,
    /// How long a client that watches may take nothing of its response. Default 30 s.
    pub write_timeout: Duration,
    /// How long requests in progress may take to end once the server stops. Default 20 s.
    pub drain_limit: Reloadable<Duration>,
    /// Largest request header in bytes, at least 8 KiB; also the size of one read. Default 64 KiB.
    pub max_header_bytes: usize,
    /// Most requests at a time on one HTTP/2 connection. Default 256.
    pub max_streams: u32,
    /// Encrypts connections. Default: none.
    pub tls: Arc<Tls>,
}

impl Default for ServerOptions {
    fn default() -> Self {
        Self {
            max_connections: 10_000.into(),
            header_timeout: Duration::from_secs(10).into(),
            idle_timeout: Duration::from_secs(75),
            write_timeout: Duration::from_secs(30),
            drain_limit: Duration::from_secs(20).into(),
            max_header_bytes: 64 << 10,
            max_streams: 256,
            tls: Arc::default(),
        }
    }
}
