//! For tests: a network in memory, between the real HTTP client and a test's servers.
//!
//! Paused time advances whenever all tasks wait. With real sockets, it would do so while a response is still
//! in the kernel, and calls would time out at random.

use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};

use async_trait::async_trait;
use futures::{StreamExt, stream};
use hub_core::registry::AddressPolicy;
use hub_outbound::{Dialer, Options, Outbound, Socket, SystemResolver};
use parking_lot::Mutex;
use tokio::io::DuplexStream;
use tokio::sync::mpsc;
use tokio_util::io::{ReaderStream, StreamReader};

/// What one side can write before the other has to read.
const BUFFER_BYTES: usize = 256 * 1024;

/// The listeners of all tests in this process. No address is used twice.
static ROUTES: Mutex<BTreeMap<SocketAddr, Route>> = Mutex::new(BTreeMap::new());

#[derive(Clone)]
struct Route {
    backlog: mpsc::UnboundedSender<DuplexStream>,
    resets: bool,
}

fn unused_address() -> SocketAddr {
    static NEXT_PORT: AtomicU16 = AtomicU16::new(10_000);
    (Ipv4Addr::LOCALHOST, NEXT_PORT.fetch_add(1, Ordering::Relaxed)).into()
}

/// A client that reaches only [`Listener`]s.
pub(crate) fn client() -> Outbound {
    let policy = AddressPolicy { allowed: vec!["127.0.0.0/8".parse().unwrap()], ..AddressPolicy::default() };
    let options = Options { dialer: Arc::new(FakeDialer), ..Options::default() };
    options.build(Arc::new(policy), Arc::new(SystemResolver)).unwrap()
}

/// A URL at which connections are refused.
pub(crate) fn refusing_url() -> String {
    format!("http://{}", unused_address())
}

/// Like a TCP listener: connections succeed before they are accepted, and are refused once it is dropped.
pub(crate) struct Listener {
    address: SocketAddr,
    backlog: mpsc::UnboundedReceiver<DuplexStream>,
}

impl Listener {
    pub(crate) fn bind() -> Self {
        let address = unused_address();
        let (sender, backlog) = mpsc::unbounded_channel();
        ROUTES.lock().insert(address, Route { backlog: sender, resets: false });
        Self { address, backlog }
    }

    /// When the server closes a connection, its client gets a reset instead of the end of the stream.
    pub(crate) fn reset_on_close(&self) {
        ROUTES.lock().get_mut(&self.address).unwrap().resets = true;
    }

    pub(crate) fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    pub(crate) async fn accept(&mut self) -> DuplexStream {
        self.backlog.recv().await.unwrap()
    }
}

impl axum::serve::Listener for Listener {
    type Io = DuplexStream;
    type Addr = ();

    async fn accept(&mut self) -> (DuplexStream, ()) {
        (Self::accept(self).await, ())
    }

    fn local_addr(&self) -> io::Result<()> {
        Ok(())
    }
}

#[derive(Debug)]
struct FakeDialer;

#[async_trait]
impl Dialer for FakeDialer {
    async fn dial(&self, address: SocketAddr) -> io::Result<Box<dyn Socket>> {
        let route = ROUTES.lock().get(&address).cloned().ok_or(io::ErrorKind::ConnectionRefused)?;
        let (client, server) = tokio::io::duplex(BUFFER_BYTES);
        route.backlog.send(server).map_err(|_| io::ErrorKind::ConnectionRefused)?;
        Ok(if route.resets { Box::new(ending_with_reset(client)) } else { Box::new(client) })
    }
}

fn ending_with_reset(socket: DuplexStream) -> impl Socket {
    let (reader, writer) = tokio::io::split(socket);
    let reset = stream::iter([Err(io::ErrorKind::ConnectionReset.into())]);
    tokio::io::join(StreamReader::new(ReaderStream::new(reader).chain(reset)), writer)
}
