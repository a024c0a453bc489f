//! The accept loop: connection limits, deadlines on what arrives, and an orderly end.

mod acceptor;
mod activity;
mod body;
mod io;
mod options;

use std::future::Future;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::Poll;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::http::header::{CONNECTION, EXPECT};
use axum::http::{HeaderValue, Request, Response, Version};
use hub_core::port::Clock;
use hub_tls::Mode;
use hyper::body::Body as _;
use hyper::body::Incoming;
use hyper::rt::Executor;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::server::conn::auto::Builder;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tower::ServiceExt;

use crate::hub::{Hub, ShutdownNotice};
use crate::metrics::Metrics;
use crate::router::{router, with_pages};
use crate::trace::PeerAddr;
pub(crate) use acceptor::Acceptor;
use activity::{Activity, RequestGuard};
pub(crate) use body::drain;
use body::{IncomingBody, StreamingBody, UnreadBody};
use io::TrackedStream;
pub use options::ServerOptions;

/// How often to log refusals that were only counted.
const SUPPRESSED_LOG_INTERVAL: Duration = Duration::from_secs(5);

/// Serves a router on its listeners.
pub struct Server {
    router: Router,
    options: ServerOptions,
    clock: Arc<dyn Clock>,
    metrics: Arc<Metrics>,
    tasks: TaskTracker,
    shutdown: ShutdownNotice,
    hub: Arc<Hub>,
    /// The number of connections, with a notification when one ends.
    open_connections: AtomicUsize,
    connection_closed: Notify,
}

/// Counts an open connection, however it ends.
struct ConnectionGuard(Arc<Server>);

impl ConnectionGuard {
    fn new(server: &Arc<Server>) -> Self {
        server.open_connections.fetch_add(1, Ordering::Relaxed);
        server.metrics.connections.inc();
        Self(Arc::clone(server))
    }
}

impl Drop for ConnectionGuard {
    fn drop(&mut self) {
        self.0.open_connections.fetch_sub(1, Ordering::Relaxed);
        self.0.metrics.connections.dec();
        self.0.connection_closed.notify_one();
    }
}

/// Runs HTTP/2 streams on the tracker.
#[derive(Clone)]
struct TrackedExecutor(TaskTracker);

impl<F: Future<Output: Send> + Send + 'static> Executor<F> for TrackedExecutor {
    fn execute(&self, future: F) {
        self.0.spawn(future);
    }
}

impl Server {
    /// A server whose connections run on `tasks`, over the router of this hub.
    #[must_use]
    pub fn new(hub: Arc<Hub>, options: ServerOptions, clock: Arc<dyn Clock>, tasks: TaskTracker) -> Self {
        let metrics = hub.metrics();
        let shutdown = hub.shutdown();
        let open_connections = AtomicUsize::new(0);
        let connection_closed = Notify::new();
        Self {
            router: router(Arc::clone(&hub)),
            options,
            clock,
            metrics,
            tasks,
            shutdown,
            hub,
            open_connections,
            connection_closed,
        }
    }

    /// Also serves pages for people, which `pages` makes. They call the API that it gets.
    #[must_use]
    pub fn pages(self, pages: impl FnOnce(Router) -> Router) -> Self {
        let router = with_pages(&self.hub, self.router, pages);
        Self { router, ..self }
    }

    /// Accepts until `stop`, then lets requests end for [`ServerOptions::drain_limit`], or until `abort`.
    /// When it returns no connection is left.
    pub async fn run(self, listeners: Vec<TcpListener>, stop: CancellationToken, abort: CancellationToken) {
        let connections = TaskTracker::new();
        let force_close = abort.child_token();
        let server = Arc::new(self);
        let mut log_interval = tokio::time::interval(SUPPRESSED_LOG_INTERVAL);
        loop {
            let accepted = tokio::select! {
                biased;
                () = stop.cancelled() => break,
                _ = log_interval.tick() => {
                    server.hub.request_log.log_suppressed(server.clock.instant());
                    continue;
                }
                accepted = server.accept(&listeners) => accepted,
            };
            let Some(stream) = accepted else {
                server.metrics.rejected("accept");
                continue;
            };
            let stop = stop.clone();
            let force_close = force_close.clone();
            let guard = ConnectionGuard::new(&server);
            let handler = Arc::clone(&server);
            let connection = connections.track_future(async move {
                let _guard = guard;
                tokio::select! {
                    () = force_close.cancelled() => {}
                    () = handler.serve(stream, &stop) => {}
                }
            });
            server.tasks.spawn(connection);
        }
        drop(listeners);
        server.shutdown.announce();
        connections.close();
        tokio::select! {
            () = connections.wait() => return,
            () = abort.cancelled() => {}
            () = tokio::time::sleep(*server.options.drain_limit.get()) => {
                tracing::warn!(left = connections.len(), "closing connections whose requests took too long to end");
            }
        }
        force_close.cancel();
        connections.wait().await;
    }

    /// The next connection, once a slot is free. `None` when accepting failed. Then it pauses first, since
    /// the cause (too few file descriptors) does not disappear at once.
    async fn accept(&self, listeners: &[TcpListener]) -> Option<TcpStream> {
        while self.open_connections.load(Ordering::Relaxed) >= *self.options.max_connections.get() {
            self.connection_closed.notified().await;
        }
        let accepted = poll_fn(|cx| {
            listeners
                .iter()
                .map(|listener| listener.poll_accept(cx))
                .find(Poll::is_ready)
                .unwrap_or(Poll::Pending)
        });
        match accepted.await {
            Ok((stream, _peer)) => Some(stream),
            Err(error) => {
                if is_server_error(&error) {
                    tracing::warn!(%error, "a connection could not be accepted");
                    tokio::time::sleep(Duration::from_millis(100)).await;
                }
                None
            }
        }
    }

    async fn serve(self: Arc<Self>, stream: TcpStream, stop: &CancellationToken) {
        // Otherwise, small answers would wait for the peer's delayed acknowledgement. If this fails, they are
        // merely slower.
        let _only_slower = stream.set_nodelay(true);
        let origin = stream.peer_addr().ok().map(|address| PeerAddr(address.ip()));
        let header_timeout = *self.options.header_timeout.get();
        let handshake = tokio::select! {
            handshake = acceptor::handshake(stream, &self.options.tls, header_timeout) => handshake,
            () = stop.cancelled(), if self.options.tls.mode() != Mode::Off => return,
        };
        let stream = match handshake {
            Ok(stream) => stream,
            Err(handshake_error) => return self.metrics.rejected(handshake_error.reason()),
        };
        let activity = Arc::new(Activity::new(Arc::clone(&self.clock)));
        let io = TrackedStream::new(stream, Arc::clone(&activity));
        let server = Arc::clone(&self);
        let request_activity = Arc::clone(&activity);
        let service = service_fn(move |mut request: Request<Incoming>| {
            origin.map(|origin| request.extensions_mut().insert(origin));
            request.extensions_mut().insert(request_activity.half_close.clone());
            // Not within the future: the library may read the end of the input before it first polls that.
            let guard = request_activity.begin(request.version());
            Arc::clone(&server).handle(request, Arc::clone(&request_activity), guard)
        });
        let builder = self.builder();
        let mut connection = pin!(builder.serve_connection(TokioIo::new(io), service));
        let served = async {
            tokio::select! {
                result = connection.as_mut() => result,
                () = stop.cancelled() => {
                    connection.as_mut().graceful_shutdown();
                    connection.await
                }
            }
        };
        tokio::select! {
            // A request that has arrived is read first, however late this task runs.
            biased;
            result = served => {
                if let Err(error) = result {
                    tracing::debug!(error = &*error, "a connection ended");
                }
            }
            reason = activity.timed_out(&self.options) => self.metrics.rejected(reason),
        }
    }

    async fn handle(
        self: Arc<Self>,
        request: Request<Incoming>,
        activity: Arc<Activity>,
        guard: RequestGuard,
    ) -> Result<Response<Body>, !> {
        let unread = UnreadBody::default();
        let expects_continue = request.headers().contains_key(EXPECT);
        let request = request
            .map(|body| IncomingBody::new(body, Arc::clone(&activity), expects_continue, unread.clone()));
        let is_http1 = request.version() <= Version::HTTP_11;
        let mut response = self.router.clone().oneshot(request).await?;
        unread.discard(activity).await;
        if is_http1 && self.shutdown.is_announced() {
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        if response.body().size_hint().exact().is_some() {
            return Ok(response);
        }
        // A streamed answer keeps the connection busy until its end.
        Ok(response.map(|body| Body::new(StreamingBody { body, _busy: guard })))
    }

    fn builder(&self) -> Builder<TrackedExecutor> {
        let mut builder = Builder::new(TrackedExecutor(self.tasks.clone()));
        builder
            .http1()
            .timer(TokioTimer::new())
            // `Activity` has separate limits for a header and for an idle connection.
            .header_read_timeout(None)
            .max_buf_size(self.options.max_header_bytes.max(8_192));
        builder
            .http2()
            .timer(TokioTimer::new())
            .max_concurrent_streams(self.options.max_streams)
            .max_header_list_size(u32::try_from(self.options.max_header_bytes).unwrap_or(u32::MAX))
            .keep_alive_interval(Duration::from_secs(20))
            .keep_alive_timeout(Duration::from_secs(20));
        builder
    }
}

fn is_server_error(error: &std::io::Error) -> bool {
    use std::io::ErrorKind as Kind;
    !matches!(error.kind(), Kind::ConnectionAborted | Kind::ConnectionReset | Kind::ConnectionRefused)
}
