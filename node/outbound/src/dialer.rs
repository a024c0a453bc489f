//! Opens a byte stream to one address. Nodes use TCP; tests with paused time use streams in memory.

use std::fmt::Debug;
use std::io;
use std::net::SocketAddr;

use async_trait::async_trait;
use hyper_util::client::legacy::connect::{Connected, Connection};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

/// An open connection.
pub trait Socket: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Socket for T {}

impl Connection for Box<dyn Socket> {
    fn connected(&self) -> Connected {
        Connected::new()
    }
}

/// Opens connections. The caller has already asked the guard, and sets the timeout.
#[async_trait]
pub trait Dialer: Debug + Send + Sync + 'static {
    /// Connects to `address`.
    async fn dial(&self, address: SocketAddr) -> io::Result<Box<dyn Socket>>;
}

#[derive(Debug)]
pub(super) struct TcpDialer;

#[async_trait]
impl Dialer for TcpDialer {
    async fn dial(&self, address: SocketAddr) -> io::Result<Box<dyn Socket>> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        Ok(Box::new(stream))
    }
}
