//! A service that accepts every delivery and records it in the ledger. As a transaction participant it does
//! no work, and answers at once.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hub_core::transaction::Call;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use message_hub_client::source;
use tokio::net::{TcpListener, TcpSocket};
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;
use url::Url;

use super::branches::BranchLedger;
use super::{Error, SharedLedger};

/// The header with the id of a call's transaction.
const TRANSACTION_HEADER: &str = "hub-tx-id";
/// Connections that may wait to be accepted. A slow handler gets thousands at once.
const LISTEN_BACKLOG: u32 = 4_096;

/// The work that a receiver does for each delivery. By default, none.
#[derive(Clone, Copy, Debug, Default)]
pub struct Handler {
    /// How long it takes.
    pub time: Duration,
    /// For how many deliveries at a time; the others wait. Any number if `None`.
    pub workers: Option<usize>,
}

impl Handler {
    /// The deliveries a second that it can take; `None` if there is no limit.
    #[must_use]
    pub fn capacity(self) -> Option<f64> {
        self.workers.filter(|_| !self.time.is_zero()).map(|workers| workers as f64 / self.time.as_secs_f64())
    }
}

/// A service that accepts every delivery; stops when dropped.
#[derive(Debug)]
pub struct Receiver {
    address: SocketAddr,
    state: Arc<ReceiverState>,
    _tasks: JoinSet<()>,
}

/// What the connections share.
#[derive(Debug)]
struct ReceiverState {
    ledger: Arc<SharedLedger>,
    held: watch::Receiver<bool>,
    handler_time: Duration,
    workers: Semaphore,
    attempts: AtomicU64,
    branches: Arc<BranchLedger>,
}

impl Receiver {
    /// Listens on a free port of `host`.
    ///
    /// # Errors
    /// When it cannot listen.
    pub fn start(host: IpAddr, ledger: Arc<SharedLedger>, handler: Handler) -> Result<Self, Error> {
        Self::listen(host, ledger, handler, watch::channel(false).1)
    }

    /// The same, but while `held` is true, deliveries get no answer and are not recorded.
    ///
    /// # Errors
    /// When it cannot listen.
    pub fn start_holding(
        host: IpAddr,
        ledger: Arc<SharedLedger>,
        held: watch::Receiver<bool>,
    ) -> Result<Self, Error> {
        Self::listen(host, ledger, Handler::default(), held)
    }

    fn listen(
        host: IpAddr,
        ledger: Arc<SharedLedger>,
        handler: Handler,
        held: watch::Receiver<bool>,
    ) -> Result<Self, Error> {
        let listener = bind(host).map_err(Error::Receiver)?;
        let address = listener.local_addr().map_err(Error::Receiver)?;
        let mut tasks = JoinSet::new();
        let state = ReceiverState {
            ledger,
            held,
            handler_time: handler.time,
            workers: Semaphore::new(handler.workers.unwrap_or(Semaphore::MAX_PERMITS)),
            attempts: AtomicU64::new(0),
            branches: Arc::default(),
        };
        let state = Arc::new(state);
        tasks.spawn(accept(listener, Arc::clone(&state)));
        Ok(Self { address, state, _tasks: tasks })
    }

    /// How many deliveries have started to arrive, answered or not.
    #[must_use]
    pub fn attempts(&self) -> u64 {
        self.state.attempts.load(Ordering::Relaxed)
    }

    /// The calls that it received as a transaction participant.
    pub(super) fn branches(&self) -> &Arc<BranchLedger> {
        &self.state.branches
    }

    /// Its base URL.
    ///
    /// # Errors
    /// Never with an address of this machine.
    pub fn url(&self) -> Result<Url, Error> {
        let text = format!("http://{}", self.address);
        Url::parse(&text).map_err(|error| Error::Usage(format!("{text}: {error}")))
    }
}

fn bind(host: IpAddr) -> std::io::Result<TcpListener> {
    let socket = if host.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    socket.bind(SocketAddr::new(host, 0))?;
    socket.listen(LISTEN_BACKLOG)
}

async fn accept(listener: TcpListener, state: Arc<ReceiverState>) {
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            accepted = listener.accept() => {
                let Ok((stream, _)) = accepted else {
                    // Out of file descriptors: wait until other connections close.
                    tokio::time::sleep(Duration::from_millis(10)).await;
                    continue;
                };
                // Without this option, answers may be delayed. If it cannot be set, they are only later.
                drop(stream.set_nodelay(true));
                let state = Arc::clone(&state);
                connections.spawn(async move {
                    let service = service_fn(move |request| handle_request(request, Arc::clone(&state)));
                    let served = http1::Builder::new().serve_connection(TokioIo::new(stream), service);
                    // A broken connection means that a node has ended.
                    drop(served.await);
                });
            }
            Some(_) = connections.join_next() => {}
        }
    }
}

/// Handles a request. A delivery counts when its handler has ended.
async fn handle_request(
    request: Request<Incoming>,
    state: Arc<ReceiverState>,
) -> Result<Response<Full<Bytes>>, !> {
    if request.headers().contains_key(TRANSACTION_HEADER) {
        return Ok(handle_transaction_call(request, &state.branches).await);
    }
    let delivery = request.method() == Method::POST;
    let id = request.headers().get("webhook-id").and_then(|value| value.to_str().ok());
    let id = id.and_then(|id| uuid::Uuid::parse_str(id).ok());
    if delivery {
        state.attempts.fetch_add(1, Ordering::Relaxed);
    }
    let mut body = request.into_body();
    while let Some(frame) = body.frame().await {
        if frame.is_err() {
            return Ok(empty_response(StatusCode::BAD_REQUEST));
        }
    }
    if delivery {
        let mut held = state.held.clone();
        // Without a sender, the delivery is not held. If the caller gives up meanwhile, this future is
        // dropped here.
        drop(held.wait_for(|held| !held).await);
    }
    if delivery && !state.handler_time.is_zero() {
        let _worker = state.workers.acquire().await;
        tokio::time::sleep(state.handler_time).await;
    }
    match (delivery, id) {
        (true, Some(id)) => {
            state.ledger.arrive(id.as_u128(), source::instant());
            Ok(empty_response(StatusCode::OK))
        }
        (true, None) => Ok(empty_response(StatusCode::BAD_REQUEST)),
        (false, _) => Ok(empty_response(StatusCode::OK)),
    }
}

/// Answers yes to every call in a transaction.
async fn handle_transaction_call(
    request: Request<Incoming>,
    branches: &BranchLedger,
) -> Response<Full<Bytes>> {
    let began = source::instant();
    let header = |name: &str| request.headers().get(name)?.to_str().ok();
    let call = match header("hub-tx-phase") {
        Some("prepare") => Call::Prepare,
        Some("commit") => Call::Commit,
        Some("abort") => Call::Abort,
        // A participant that answers at once is not asked for its status.
        _ => return empty_response(StatusCode::NOT_FOUND),
    };
    let id = header(TRANSACTION_HEADER).and_then(|id| uuid::Uuid::parse_str(id).ok());
    // The benchmark numbers its branches.
    let number = |branch: &str| branch.rsplit('-').next().and_then(|number| number.parse().ok()).unwrap_or(0);
    let branch = header("hub-tx-branch").map(number);
    let (Some(id), Some(branch)) = (id, branch) else { return empty_response(StatusCode::BAD_REQUEST) };
    if request.into_body().collect().await.is_err() {
        return empty_response(StatusCode::BAD_REQUEST);
    }
    branches.record_call(id.as_u128(), branch, call, began.elapsed());
    let body = if call == Call::Prepare { r#"{"state":"prepared"}"# } else { "" };
    Response::new(Full::from(body))
}

fn empty_response(status: StatusCode) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(Bytes::new()));
    *response.status_mut() = status;
    response
}
