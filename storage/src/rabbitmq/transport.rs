//! Sockets to the broker, plain or with TLS. The client library's own TLS support would add forty crates, as
//! it also reads PKCS#12 files.

use std::io::{self, Read, Write};
use std::net::SocketAddr;
use std::os::fd::{AsFd, AsRawFd};
use std::sync::Arc;
use std::time::{Duration, Instant};

use async_rs::traits::{Executor, Reactor, RuntimeKit};
use async_rs::util::Task;
use async_rs::{Runtime, Tokio};
use futures::{FutureExt, Stream};
use lapin::AsyncTcpStream;
use lapin::uri::{AMQPScheme, AMQPUri};
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_util::compat::{Compat, TokioAsyncReadCompatExt};

/// A connection, with or without TLS.
pub(super) trait Duplex: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Duplex for S {}

/// Wraps a connection, after TLS.
pub(super) type Layer = fn(Box<dyn Duplex>) -> Box<dyn Duplex>;

type Socket = Compat<Box<dyn Duplex>>;

fn socket(stream: impl Duplex + 'static) -> Socket {
    let stream: Box<dyn Duplex> = Box::new(stream);
    stream.compat()
}

/// The tokio runtime with these sockets.
#[derive(Clone, Debug)]
pub(super) struct Transport(Tokio);

impl Transport {
    /// Uses the runtime of the caller.
    pub(super) fn runtime() -> Runtime<Self> {
        Runtime::new(Self(Tokio::current()))
    }
}

impl RuntimeKit for Transport {}

impl Executor for Transport {
    type Task<T: Send + 'static> = <Tokio as Executor>::Task<T>;

    fn block_on<T, F: Future<Output = T>>(&self, work: F) -> T {
        self.0.block_on(work)
    }

    fn spawn<T: Send + 'static, F: Future<Output = T> + Send + 'static>(
        &self,
        work: F,
    ) -> Task<Self::Task<T>> {
        // Boxed, because what runs a task is large, and would be compiled again for each of them.
        self.0.spawn(work.boxed())
    }

    fn spawn_blocking<T: Send + 'static, F: FnOnce() -> T + Send + 'static>(
        &self,
        work: F,
    ) -> Task<Self::Task<T>> {
        self.0.spawn_blocking(work)
    }
}

impl Reactor for Transport {
    type TcpStream = Socket;
    type Sleep = <Tokio as Reactor>::Sleep;

    fn register<H: Read + Write + AsFd + AsRawFd + Send + 'static>(
        &self,
        handle: H,
    ) -> io::Result<impl futures::io::AsyncRead + futures::io::AsyncWrite + Send + Unpin + 'static> {
        self.0.register(handle)
    }

    fn sleep(&self, time: Duration) -> Self::Sleep {
        self.0.sleep(time)
    }

    fn interval(&self, time: Duration) -> impl Stream<Item = Instant> + Send + 'static {
        self.0.interval(time)
    }

    #[expect(clippy::manual_async_fn, reason = "the future must not borrow from the runtime")]
    fn tcp_connect_addr(
        &self,
        address: SocketAddr,
    ) -> impl Future<Output = io::Result<Socket>> + Send + 'static {
        async move { Ok(socket(connect(address).await?)) }
    }
}

async fn connect(to: impl tokio::net::ToSocketAddrs) -> io::Result<TcpStream> {
    let stream = TcpStream::connect(to).await?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// Connects to the URL. With `authorities` (PEM), certificates signed by one of them are also accepted.
pub(super) async fn open_stream(
    uri: &AMQPUri,
    authorities: Option<&str>,
    layer: Layer,
) -> io::Result<AsyncTcpStream<Socket>> {
    let host = uri.authority.host.as_str();
    let stream = connect((host, uri.authority.port)).await?;
    let stream: Box<dyn Duplex> = match uri.scheme {
        AMQPScheme::AMQP => Box::new(stream),
        AMQPScheme::AMQPS => {
            let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
            let tls = hub_tls::trust(authorities.map(str::as_bytes)).map_err(io::Error::other)?;
            Box::new(TlsConnector::from(Arc::new(tls)).connect(name, stream).await?)
        }
    };
    Ok(AsyncTcpStream::Plain(layer(stream).compat()))
}
