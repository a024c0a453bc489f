//! Makes connections: resolves the name, checks every address, and connects to one that was checked. The name
//! is never resolved a second time, so it cannot point elsewhere between check and use. A proxy, too, gets
//! the checked address.

use std::future::Future;
use std::io::{self, IoSlice};
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU16, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use hyper::Uri;
use hyper_rustls::MaybeHttpsStream;
use hyper_util::client::legacy::connect::{Connected, Connection};
use hyper_util::client::proxy::matcher::Intercept;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::timeout;
use tower::Service;

use super::dns::{Resolver, SharedResolver};
use super::failure::ConnectFailure;
use super::sockets::{SocketGuard, SocketId, Sockets};
use super::{Dialer, Guard, Proxies, ResolveError, Socket, tunnel};

type Connecting<T> = Pin<Box<dyn Future<Output = Result<T, ConnectFailure>> + Send>>;

/// Plain TCP behind the guard.
#[derive(Clone)]
pub(super) struct GuardedConnector {
    dns: SharedResolver,
    guard: Arc<dyn Guard>,
    dialer: Arc<dyn Dialer>,
    proxies: Proxies,
    timeout: Duration,
}

impl std::fmt::Debug for GuardedConnector {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("GuardedConnector").field("timeout", &self.timeout).finish_non_exhaustive()
    }
}

impl GuardedConnector {
    /// `timeout` is shared by the permitted addresses of one name.
    pub(super) fn new(
        resolver: Arc<dyn Resolver>,
        guard: Arc<dyn Guard>,
        dialer: Arc<dyn Dialer>,
        proxies: Proxies,
        timeout: Duration,
    ) -> Self {
        Self { dns: SharedResolver::new(resolver), guard, dialer, proxies, timeout }
    }

    pub(super) async fn connect(self, target: Uri) -> Result<TokioIo<Box<dyn Socket>>, ConnectFailure> {
        // Where only a proxy leads out, this machine may be unable to resolve outside names.
        if self.guard.permits_all()
            && let Some(proxy) = self.proxies.for_url(&target)
        {
            let (host, port) = host_and_port(&target)?;
            return self.tunnel(&proxy, &format!("{host}:{port}"), self.timeout).await.map(TokioIo::new);
        }
        let (addresses, share) = self.permitted(self.addresses(&target).await?);
        let connecting = |address| self.connect_to(&target, address, share);
        first_connection(addresses, share, connecting).await.map(TokioIo::new)
    }

    async fn connect_to(
        &self,
        target: &Uri,
        address: SocketAddr,
        limit: Duration,
    ) -> Result<Box<dyn Socket>, ConnectFailure> {
        match self.proxies.for_address(target, address) {
            Some(proxy) => self.tunnel(&proxy, &address.to_string(), limit).await,
            None => self.dial(address).await,
        }
    }

    async fn dial(&self, address: SocketAddr) -> Result<Box<dyn Socket>, ConnectFailure> {
        self.dialer.dial(address).await.map_err(ConnectFailure::Connect)
    }

    /// The proxy comes from the settings, so the guard does not apply to its own address.
    async fn tunnel(
        &self,
        proxy: &Intercept,
        destination: &str,
        limit: Duration,
    ) -> Result<Box<dyn Socket>, ConnectFailure> {
        // This timeout comes before the caller's, which would blame the target.
        let limit = limit / 2;
        let connecting = async {
            let addresses = self.addresses(proxy.uri()).await?;
            let share = share_of(limit, &addresses);
            first_connection(addresses, share, |address| self.dial(address)).await
        };
        let stream = timeout(limit, connecting).await.unwrap_or(Err(ConnectFailure::Timeout));
        let stream = stream.map_err(|failure| ConnectFailure::Proxy(failure.into()))?;
        Box::pin(tunnel::open(stream, proxy.basic_auth(), destination)).await
    }

    /// The addresses that may be connected to, and the time that each of them has.
    pub(super) fn permitted(&self, mut addresses: Vec<SocketAddr>) -> (Vec<SocketAddr>, Duration) {
        addresses.retain(|address| self.guard.permits(*address));
        let share = share_of(self.timeout, &addresses);
        (addresses, share)
    }

    /// Why no connection was made within `limit`. Another attempt may have just begun to look up the same
    /// name, so a look-up is to blame only if it took at least half of the time.
    pub(super) fn timeout_failure(&self, target: &Uri, limit: Duration) -> ConnectFailure {
        let awaits_name = target.host().is_some_and(|host| self.dns.is_pending(host, limit / 2));
        if awaits_name { ResolveError::timed_out().into() } else { ConnectFailure::Timeout }
    }

    async fn addresses(&self, target: &Uri) -> Result<Vec<SocketAddr>, ConnectFailure> {
        let (host, port) = host_and_port(target)?;
        let literal = host.trim_start_matches('[').trim_end_matches(']');
        if let Ok(ip) = literal.parse::<IpAddr>() {
            return Ok(vec![SocketAddr::new(ip, port)]);
        }
        let found = self.dns.resolve(host, port).await?;
        if found.is_empty() { Err(ResolveError::NotFound.into()) } else { Ok(found) }
    }
}

fn host_and_port(target: &Uri) -> Result<(&str, u16), ConnectFailure> {
    let default_port = if target.scheme_str() == Some("https") { 443 } else { 80 };
    Ok((target.host().ok_or(ConnectFailure::NoHost)?, target.port_u16().unwrap_or(default_port)))
}

fn share_of(limit: Duration, addresses: &[SocketAddr]) -> Duration {
    limit / u32::try_from(addresses.len()).unwrap_or(u32::MAX).max(1)
}

/// Tries the addresses in turn, each for at most `limit`.
async fn first_connection<F: Future<Output = Result<Box<dyn Socket>, ConnectFailure>>>(
    addresses: Vec<SocketAddr>,
    limit: Duration,
    connect: impl Fn(SocketAddr) -> F,
) -> Result<Box<dyn Socket>, ConnectFailure> {
    let mut failure = ConnectFailure::Forbidden;
    for address in addresses {
        match timeout(limit, connect(address)).await.unwrap_or(Err(ConnectFailure::Timeout)) {
            Ok(stream) => return Ok(stream),
            Err(next) => failure = failure.combine(next),
        }
    }
    Err(failure)
}

impl Service<Uri> for GuardedConnector {
    type Response = TokioIo<Box<dyn Socket>>;
    type Error = ConnectFailure;
    type Future = Connecting<Self::Response>;

    fn poll_ready(&mut self, _cx: &mut Context<'_>) -> Poll<Result<(), ConnectFailure>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, target: Uri) -> Self::Future {
        Box::pin(self.clone().connect(target))
    }
}

/// Limits the total time of name resolution, TCP and TLS, and keeps TLS errors apart from the rest.
#[derive(Clone)]
pub(super) struct TimeoutConnector {
    inner: hyper_rustls::HttpsConnector<GuardedConnector>,
    guarded: GuardedConnector,
    sockets: Arc<Sockets>,
    timeout: Duration,
}

impl TimeoutConnector {
    pub(super) const fn new(
        inner: hyper_rustls::HttpsConnector<GuardedConnector>,
        guarded: GuardedConnector,
        sockets: Arc<Sockets>,
        timeout: Duration,
    ) -> Self {
        Self { inner, guarded, sockets, timeout }
    }
}

impl Service<Uri> for TimeoutConnector {
    type Response = TokioIo<TrackedStream<TokioIo<MaybeHttpsStream<TokioIo<Box<dyn Socket>>>>>>;
    type Error = ConnectFailure;
    type Future = Connecting<Self::Response>;

    fn poll_ready(&mut self, _cx: &mut Context<'_>) -> Poll<Result<(), ConnectFailure>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, target: Uri) -> Self::Future {
        let mut connecting = self.inner.call(target.clone());
        let guarded = self.guarded.clone();
        let limit = self.timeout;
        let sockets = Arc::clone(&self.sockets);
        Box::pin(async move {
            let socket = sockets.open().await;
            match timeout(limit, &mut connecting).await {
                Ok(Ok(stream)) => Ok(TokioIo::new(TrackedStream::new(TokioIo::new(stream), socket))),
                Ok(Err(error)) => Err(match error.downcast::<ConnectFailure>() {
                    Ok(failure) => *failure,
                    Err(error) => ConnectFailure::Tls(error),
                }),
                Err(_) => Err(guarded.timeout_failure(&target, limit)),
            }
        })
    }
}

/// `HTTP/1.1 200`: the part of a response that gives the status.
const STATUS_LINE_LEN: usize = 12;
/// Something arrived that is not a status line yet.
const NO_STATUS: u16 = 1;

/// The facts about a connection that the HTTP library drops with it: whether it has answered before, and how
/// the current response begins.
#[derive(Debug, Default)]
pub(super) struct ConnectionInfo {
    pub(super) socket: SocketId,
    /// Whether a request was answered on it.
    responded: AtomicBool,
    /// The status at the start of the newest HTTP/1 response; 0 while nothing has arrived since the request.
    last_status: AtomicU16,
}

impl ConnectionInfo {
    /// Notes that a response arrived: from now on the connection is a reused one.
    pub(super) fn responded(&self) {
        self.responded.store(true, Ordering::Release);
    }

    /// Whether it has answered before.
    pub(super) fn is_reused(&self) -> bool {
        self.responded.load(Ordering::Acquire)
    }

    /// Whether nothing has arrived since the request.
    pub(super) fn is_silent(&self) -> bool {
        self.last_status.load(Ordering::Acquire) == 0
    }

    /// The final status of an HTTP/1 response whose other lines may be malformed.
    pub(super) fn status(&self) -> Option<u16> {
        Some(self.last_status.load(Ordering::Acquire)).filter(|status| (200..=999).contains(status))
    }
}

/// A stream that keeps a [`ConnectionInfo`] of itself.
#[derive(Debug)]
pub(super) struct TrackedStream<S> {
    stream: S,
    info: Arc<ConnectionInfo>,
    /// The first bytes since the last write.
    start: Vec<u8>,
    /// Whether it has written since it last read, so that the next write belongs to the same request.
    is_writing: bool,
    socket: SocketGuard,
}

impl<S> TrackedStream<S> {
    pub(super) fn new(stream: S, socket: SocketGuard) -> Self {
        let info = Arc::new(ConnectionInfo { socket: socket.id, ..ConnectionInfo::default() });
        Self { stream, info, start: Vec::with_capacity(STATUS_LINE_LEN), is_writing: false, socket }
    }

    fn record_read(&mut self, read: &[u8]) {
        self.is_writing = false;
        if read.is_empty() || self.start.len() == STATUS_LINE_LEN {
            return;
        }
        self.start.extend(read.iter().take(STATUS_LINE_LEN - self.start.len()));
        self.info.last_status.store(status(&self.start).unwrap_or(NO_STATUS), Ordering::Release);
    }

    /// Ignores a failed write, because a target may answer and hang up before it has read everything. Reading
    /// then shows the answer, or at least the end of the stream.
    fn written(&mut self, result: io::Result<usize>, whole: usize) -> usize {
        if !std::mem::replace(&mut self.is_writing, true) {
            self.socket.begin_request();
        }
        self.start.clear();
        self.info.last_status.store(0, Ordering::Release);
        result.unwrap_or(whole)
    }
}

fn status(line: &[u8]) -> Option<u16> {
    let code = line.strip_prefix(b"HTTP/1.")?.get(2..)?;
    std::str::from_utf8(code).ok().filter(|code| code.len() == 3)?.parse().ok()
}

impl<S: Connection> Connection for TrackedStream<S> {
    fn connected(&self) -> Connected {
        self.stream.connected().extra(Arc::clone(&self.info))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for TrackedStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        if Pin::new(&mut self.stream).poll_read(cx, buffer)?.is_pending() {
            // To the pool, an eviction looks like a target that closes an idle connection.
            let is_evicted = !self.is_writing && self.socket.is_evicted(cx);
            return if is_evicted { Poll::Ready(Ok(())) } else { Poll::Pending };
        }

        self.record_read(buffer.filled().get(before..).unwrap_or_default());
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for TrackedStream<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let result = ready!(Pin::new(&mut self.stream).poll_write(cx, bytes));
        Poll::Ready(Ok(self.written(result, bytes.len())))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let result = ready!(Pin::new(&mut self.stream).poll_write_vectored(cx, parts));
        let whole = parts.iter().map(|part| part.len()).sum();
        Poll::Ready(Ok(self.written(result, whole)))
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        // The same as for writes.
        Pin::new(&mut self.stream).poll_flush(cx).map(|_| Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
