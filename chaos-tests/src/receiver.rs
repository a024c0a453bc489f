//! A service that receives messages: it records every arrival, answers slowly, and can be made to fail.

use std::collections::HashMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::header::RETRY_AFTER;
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use parking_lot::Mutex;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::address;

/// The host of all receivers of a test; each has its own port.
const HOST: u8 = 9;

/// The type of the messages that a receiver answers with 500, whatever its behavior.
pub const POISON: &str = "chaos.poison";

/// How a receiver answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Behavior {
    /// With success.
    Healthy,
    /// With this status, and this `Retry-After`, in seconds.
    Rejects(u16, Option<u64>),
    /// With 503 for the first two of every three calls.
    Flaps,
    /// Never.
    Hangs,
    /// With success, but only after its behavior has changed.
    Holds,
}

/// A receiver; it stops when dropped.
#[derive(Debug)]
pub struct Receiver {
    address: SocketAddr,
    state: Arc<State>,
    tasks: JoinSet<()>,
}

#[derive(Debug)]
struct State {
    records: Mutex<Records>,
    /// How long each answer takes, in milliseconds.
    delay: AtomicU64,
    behavior: watch::Sender<Behavior>,
    /// Whether a connection serves many calls or only one.
    keep_alive: bool,
}

#[derive(Debug, Default)]
struct Records {
    /// Message id to the attempts that arrived, in order.
    arrivals: HashMap<String, Vec<u32>>,
    /// Message ids, and how often each was answered with success.
    accepted: HashMap<String, usize>,
    /// Message ids, and how often each was refused.
    rejected: HashMap<String, usize>,
    /// Message ids of deliveries that have arrived but are not answered yet.
    in_flight: Vec<String>,
    /// When the first unsuccessful call since the last change of behavior arrived.
    first_rejection: Option<Instant>,
    /// Calls since the last reset of the count.
    calls: CallStats,
    /// Calls that were not deliveries.
    checks: usize,
}

/// Calls within a period.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CallStats {
    /// All calls that arrived.
    pub total: usize,
    /// Those that were answered with success.
    pub accepted: usize,
    /// Maximum number at the same time.
    pub peak: usize,
}

/// An unanswered delivery, and how often its message had arrived when this was recorded.
#[derive(Clone, Debug)]
pub struct InFlightDelivery {
    id: String,
    arrived: usize,
}

impl Receiver {
    /// Starts receiving on a free loopback port; every answer takes `delay`.
    ///
    /// # Errors
    /// There is no free port.
    pub async fn start(delay: Duration) -> anyhow::Result<Self> {
        Self::start_at(address::loopback(HOST), delay).await
    }

    /// The same at another address of this machine.
    ///
    /// # Errors
    /// There is no free port.
    pub async fn start_at(host: Ipv4Addr, delay: Duration) -> anyhow::Result<Self> {
        Self::start_with(host, delay, true).await
    }

    /// Like [`Self::start`], but every call needs its own connection.
    ///
    /// # Errors
    /// There is no free port.
    pub async fn without_keep_alive(delay: Duration) -> anyhow::Result<Self> {
        Self::start_with(address::loopback(HOST), delay, false).await
    }

    async fn start_with(host: Ipv4Addr, delay: Duration, keep_alive: bool) -> anyhow::Result<Self> {
        let listener = TcpListener::bind((host, 0)).await?;
        let address = listener.local_addr()?;
        let delay = AtomicU64::new(delay.as_millis() as u64);
        let behavior = watch::Sender::new(Behavior::Healthy);
        let state = Arc::new(State { records: Mutex::default(), delay, behavior, keep_alive });
        let mut tasks = JoinSet::new();
        tasks.spawn(accept(listener, state.clone()));
        Ok(Self { address, state, tasks })
    }

    /// Refuses new connections to its port, and cuts existing ones.
    pub async fn close(&mut self) {
        self.tasks.shutdown().await;
    }

    /// Listens again at the same address.
    ///
    /// # Errors
    /// Another process has taken its port.
    pub async fn reopen(&mut self) -> anyhow::Result<()> {
        let listener = TcpListener::bind(self.address).await?;
        self.tasks.spawn(accept(listener, self.state.clone()));
        Ok(())
    }

    /// The address on which it listens.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Sets how it answers from now on.
    pub fn set_behavior(&self, behavior: Behavior) {
        self.state.records.lock().first_rejection = None;
        self.state.behavior.send_replace(behavior);
    }

    /// When the first unsuccessful call since the last change of behavior arrived.
    pub fn first_rejection(&self) -> Option<Instant> {
        self.state.records.lock().first_rejection
    }

    /// Resets the count of calls, unless one is in progress.
    pub fn reset_calls(&self) -> Option<()> {
        let mut records = self.state.records.lock();
        records.in_flight.is_empty().then(|| records.calls = CallStats::default())
    }

    /// Calls since the last reset.
    pub fn calls(&self) -> CallStats {
        self.state.records.lock().calls
    }

    /// Calls that were not deliveries: health checks.
    pub fn health_checks(&self) -> usize {
        self.state.records.lock().checks
    }

    /// How often this message was answered with success.
    pub fn accepted(&self, id: &str) -> usize {
        self.state.records.lock().accepted.get(id).copied().unwrap_or_default()
    }

    /// A copy of the successful deliveries: message id, and how often.
    pub fn all_accepted(&self) -> HashMap<String, usize> {
        self.state.records.lock().accepted.clone()
    }

    /// How often this message has arrived without being refused: it was accepted, or may have been.
    pub fn not_rejected(&self, id: &str) -> usize {
        let records = self.state.records.lock();
        let refused = records.rejected.get(id).copied().unwrap_or_default();
        records.arrivals.get(id).map_or(0, Vec::len).saturating_sub(refused)
    }

    /// The URL of an instance at this receiver.
    pub fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    /// How many deliveries have arrived but are not answered yet.
    pub fn in_flight(&self) -> usize {
        self.state.records.lock().in_flight.len()
    }

    /// Deliveries that have arrived but are not answered yet.
    pub fn in_flight_deliveries(&self) -> Vec<InFlightDelivery> {
        let records = self.state.records.lock();
        let arrived = |id: &String| records.arrivals.get(id).map_or(0, Vec::len);
        records.in_flight.iter().map(|id| InFlightDelivery { id: id.clone(), arrived: arrived(id) }).collect()
    }

    /// How many of these messages have arrived again since then.
    pub fn redelivered(&self, noted: &[InFlightDelivery]) -> usize {
        let records = self.state.records.lock();
        let again = |one: &&InFlightDelivery| {
            records.arrivals.get(&one.id).is_some_and(|all| all.len() > one.arrived)
        };
        noted.iter().filter(again).count()
    }

    /// How many different messages have arrived.
    pub fn distinct(&self) -> usize {
        self.state.records.lock().arrivals.len()
    }

    /// How often this message has arrived.
    pub fn arrived(&self, id: &str) -> usize {
        self.state.records.lock().arrivals.get(id).map_or(0, Vec::len)
    }

    /// A copy of all arrivals: message id to the attempts, in order.
    pub fn arrivals(&self) -> HashMap<String, Vec<u32>> {
        self.state.records.lock().arrivals.clone()
    }

    /// Changes how long an answer takes.
    pub fn set_delay(&self, delay: Duration) {
        self.state.delay.store(delay.as_millis() as u64, Ordering::Relaxed);
    }
}

async fn accept(listener: TcpListener, state: Arc<State>) {
    let mut connections = JoinSet::new();
    while let Ok((stream, _)) = listener.accept().await {
        let state = state.clone();
        connections.spawn(async move {
            let mut builder = auto::Builder::new(TokioExecutor::new());
            builder.http1().keep_alive(state.keep_alive);
            let service = service_fn(move |request| handle(request, state.clone()));
            // A hub that dies cuts its connections, which these tests provoke.
            let _ = builder.serve_connection(TokioIo::new(stream), service).await;
        });
        while connections.try_join_next().is_some() {}
    }
}

/// Removes a delivery from the list, however it ends.
struct InFlightGuard(Arc<State>, String);

impl InFlightGuard {
    fn new(state: &Arc<State>, id: String, attempt: u32) -> Self {
        let mut records = state.records.lock();
        records.arrivals.entry(id.clone()).or_default().push(attempt);
        records.in_flight.push(id.clone());
        records.calls.total += 1;
        records.calls.peak = records.calls.peak.max(records.in_flight.len());
        Self(Arc::clone(state), id)
    }

    /// How to answer this call.
    fn behavior(&self, is_poison: bool) -> Behavior {
        let mut records = self.0.records.lock();
        let behavior = match *self.0.behavior.borrow() {
            _ if is_poison => Behavior::Rejects(500, None),
            Behavior::Flaps if !records.calls.total.is_multiple_of(3) => Behavior::Rejects(503, None),
            Behavior::Flaps => Behavior::Healthy,
            behavior => behavior,
        };
        if behavior != Behavior::Healthy && records.first_rejection.is_none() {
            #[expect(clippy::disallowed_methods, reason = "for a measurement")]
            let now = Instant::now();
            records.first_rejection = Some(now);
        }
        behavior
    }

    fn accept(&self) {
        let mut records = self.0.records.lock();
        *records.accepted.entry(self.1.clone()).or_default() += 1;
        records.calls.accepted += 1;
    }

    fn reject(&self) {
        *self.0.records.lock().rejected.entry(self.1.clone()).or_default() += 1;
    }
}

impl Drop for InFlightGuard {
    fn drop(&mut self) {
        let mut records = self.0.records.lock();
        if let Some(at) = records.in_flight.iter().position(|id| *id == self.1) {
            records.in_flight.swap_remove(at);
        }
    }
}

async fn handle(request: Request<Incoming>, state: Arc<State>) -> Result<Response<Full<Bytes>>, !> {
    let header =
        |name: &str| request.headers().get(name).and_then(|value| value.to_str().ok()).map(str::to_owned);
    let attempt = header("hub-attempt").and_then(|number| number.parse().ok()).unwrap_or_default();
    let in_flight = header("idempotency-key").map(|id| InFlightGuard::new(&state, id, attempt));
    if in_flight.is_none() {
        state.records.lock().checks += 1;
    }
    let is_poison = header("ce-type").is_some_and(|kind| kind == POISON);
    let behavior = in_flight.as_ref().map_or(Behavior::Healthy, |call| call.behavior(is_poison));
    let mut changes = state.behavior.subscribe();
    let _ = request.into_body().collect().await;
    tokio::time::sleep(Duration::from_millis(state.delay.load(Ordering::Relaxed))).await;
    match behavior {
        Behavior::Healthy | Behavior::Flaps => {}
        Behavior::Rejects(status, retry_after) => {
            in_flight.as_ref().into_iter().for_each(InFlightGuard::reject);
            return Ok(rejection(status, retry_after));
        }
        Behavior::Hangs => std::future::pending().await,
        Behavior::Holds => drop(changes.wait_for(|behavior| *behavior != Behavior::Holds).await),
    }
    in_flight.as_ref().into_iter().for_each(InFlightGuard::accept);
    drop(in_flight);
    Ok(Response::new(Full::default()))
}

fn rejection(status: u16, retry_after: Option<u64>) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::default());
    *response.status_mut() = StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    if let Some(seconds) = retry_after {
        response.headers_mut().insert(RETRY_AFTER, seconds.into());
    }
    response
}
