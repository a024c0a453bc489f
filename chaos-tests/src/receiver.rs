//! A service that receives messages: it records every arrival, answers slowly, and can be made to fail.

use std::collections::HashMap;
use std::convert::Infallible;
use std::net::SocketAddr;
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
use parking_lot::{Mutex, MutexGuard};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::address;

/// The host of all receivers of a test; each has its own port.
const HOST: u8 = 9;

/// The type of the messages that a receiver answers with 500, whatever its mood.
pub const POISON: &str = "chaos.poison";

/// How a receiver answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mood {
    /// With success.
    Well,
    /// With this status, and this `Retry-After`, in seconds.
    Refuses(u16, Option<u64>),
    /// With 503 for the first two of every three calls.
    Flaps,
    /// Never.
    Hangs,
    /// With success, but only after its mood has changed.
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
    book: Mutex<Book>,
    /// How long each answer takes, in milliseconds.
    delay: AtomicU64,
    mood: watch::Sender<Mood>,
    /// Whether a connection serves many calls or only one.
    keeps: bool,
}

#[derive(Debug, Default)]
struct Book {
    /// Message id to the attempts that arrived, in order.
    arrivals: HashMap<String, Vec<u32>>,
    /// Message ids, and how often each was answered with success.
    taken: HashMap<String, usize>,
    /// Message ids, and how often each was refused.
    refused: HashMap<String, usize>,
    /// Message ids of deliveries that have arrived but are not answered yet.
    under_way: Vec<String>,
    /// When the first unsuccessful call since the last change of mood arrived.
    turned_away: Option<Instant>,
    /// Calls since the last reset of the count.
    calls: Calls,
    /// Calls that were not deliveries.
    checks: usize,
}

/// Calls within a period.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Calls {
    /// All calls that arrived.
    pub all: usize,
    /// Those that were answered with success.
    pub taken: usize,
    /// Maximum number at the same time.
    pub peak: usize,
}

impl State {
    fn book(&self) -> MutexGuard<'_, Book> {
        self.book.lock()
    }
}

/// An unanswered delivery, and how often its message had arrived when this was recorded.
#[derive(Clone, Debug)]
pub struct UnderWay {
    id: String,
    arrived: usize,
}

impl Receiver {
    /// Starts receiving on a free loopback port; every answer takes `delay`.
    ///
    /// # Errors
    /// There is no free port.
    pub async fn start(delay: Duration) -> anyhow::Result<Self> {
        Self::with(delay, true).await
    }

    /// The same, but every call needs its own connection.
    ///
    /// # Errors
    /// There is no free port.
    pub async fn that_hangs_up(delay: Duration) -> anyhow::Result<Self> {
        Self::with(delay, false).await
    }

    async fn with(delay: Duration, keeps: bool) -> anyhow::Result<Self> {
        let listener = TcpListener::bind((address::own(HOST), 0)).await?;
        let address = listener.local_addr()?;
        let delay = AtomicU64::new(delay.as_millis() as u64);
        let mood = watch::Sender::new(Mood::Well);
        let state = Arc::new(State { book: Mutex::default(), delay, mood, keeps });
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
    pub fn set_mood(&self, mood: Mood) {
        self.state.book().turned_away = None;
        self.state.mood.send_replace(mood);
    }

    /// When the first unsuccessful call since the last change of mood arrived.
    pub fn turned_away(&self) -> Option<Instant> {
        self.state.book().turned_away
    }

    /// Resets the count of calls, unless one is in progress.
    pub fn count_anew(&self) -> Option<()> {
        let mut book = self.state.book();
        book.under_way.is_empty().then(|| book.calls = Calls::default())
    }

    /// Calls since the last reset.
    pub fn calls(&self) -> Calls {
        self.state.book().calls
    }

    /// Calls that were not deliveries: health checks.
    pub fn checks(&self) -> usize {
        self.state.book().checks
    }

    /// How often this message was answered with success.
    pub fn taken(&self, id: &str) -> usize {
        self.state.book().taken.get(id).copied().unwrap_or_default()
    }

    /// A copy of the successful deliveries: message id, and how often.
    pub fn all_taken(&self) -> HashMap<String, usize> {
        self.state.book().taken.clone()
    }

    /// How often this message has arrived without being refused: it was accepted, or may have been.
    pub fn kept(&self, id: &str) -> usize {
        let book = self.state.book();
        let refused = book.refused.get(id).copied().unwrap_or_default();
        book.arrivals.get(id).map_or(0, Vec::len).saturating_sub(refused)
    }

    /// The URL of an instance at this receiver.
    pub fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    /// How many deliveries have arrived but are not answered yet.
    pub fn in_flight(&self) -> usize {
        self.state.book().under_way.len()
    }

    /// Deliveries that have arrived but are not answered yet.
    pub fn under_way(&self) -> Vec<UnderWay> {
        let book = self.state.book();
        let arrived = |id: &String| book.arrivals.get(id).map_or(0, Vec::len);
        book.under_way.iter().map(|id| UnderWay { id: id.clone(), arrived: arrived(id) }).collect()
    }

    /// How many of these messages have arrived again since then.
    pub fn repeated(&self, noted: &[UnderWay]) -> usize {
        let book = self.state.book();
        let again = |one: &&UnderWay| book.arrivals.get(&one.id).is_some_and(|all| all.len() > one.arrived);
        noted.iter().filter(again).count()
    }

    /// How many different messages have arrived.
    pub fn distinct(&self) -> usize {
        self.state.book().arrivals.len()
    }

    /// How often this message has arrived.
    pub fn arrived(&self, id: &str) -> usize {
        self.state.book().arrivals.get(id).map_or(0, Vec::len)
    }

    /// A copy of all arrivals: message id to the attempts, in order.
    pub fn arrivals(&self) -> HashMap<String, Vec<u32>> {
        self.state.book().arrivals.clone()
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
            builder.http1().keep_alive(state.keeps);
            let service = service_fn(move |request| answer(request, state.clone()));
            // A hub that dies cuts its connections, which these tests provoke.
            let _ = builder.serve_connection(TokioIo::new(stream), service).await;
        });
        while connections.try_join_next().is_some() {}
    }
}

/// Removes a delivery from the list, however it ends.
struct InFlight(Arc<State>, String);

impl InFlight {
    fn new(state: &Arc<State>, id: String, attempt: u32) -> Self {
        let mut book = state.book();
        book.arrivals.entry(id.clone()).or_default().push(attempt);
        book.under_way.push(id.clone());
        book.calls.all += 1;
        book.calls.peak = book.calls.peak.max(book.under_way.len());
        Self(Arc::clone(state), id)
    }

    /// How to answer this call.
    fn mood(&self, is_poison: bool) -> Mood {
        let mut book = self.0.book();
        let mood = match *self.0.mood.borrow() {
            _ if is_poison => Mood::Refuses(500, None),
            Mood::Flaps if !book.calls.all.is_multiple_of(3) => Mood::Refuses(503, None),
            Mood::Flaps => Mood::Well,
            mood => mood,
        };
        if mood != Mood::Well && book.turned_away.is_none() {
            #[expect(clippy::disallowed_methods, reason = "for a measurement")]
            let now = Instant::now();
            book.turned_away = Some(now);
        }
        mood
    }

    fn take(&self) {
        let mut book = self.0.book();
        *book.taken.entry(self.1.clone()).or_default() += 1;
        book.calls.taken += 1;
    }

    fn refuse(&self) {
        *self.0.book().refused.entry(self.1.clone()).or_default() += 1;
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        let mut book = self.0.book();
        if let Some(at) = book.under_way.iter().position(|id| *id == self.1) {
            book.under_way.swap_remove(at);
        }
    }
}

async fn answer(request: Request<Incoming>, state: Arc<State>) -> Result<Response<Full<Bytes>>, Infallible> {
    let header =
        |name: &str| request.headers().get(name).and_then(|value| value.to_str().ok()).map(str::to_owned);
    let attempt = header("hub-attempt").and_then(|number| number.parse().ok()).unwrap_or_default();
    let in_flight = header("idempotency-key").map(|id| InFlight::new(&state, id, attempt));
    if in_flight.is_none() {
        state.book().checks += 1;
    }
    let is_poison = header("ce-type").is_some_and(|kind| kind == POISON);
    let mood = in_flight.as_ref().map_or(Mood::Well, |call| call.mood(is_poison));
    let mut changes = state.mood.subscribe();
    let _ = request.into_body().collect().await;
    tokio::time::sleep(Duration::from_millis(state.delay.load(Ordering::Relaxed))).await;
    match mood {
        Mood::Well | Mood::Flaps => {}
        Mood::Refuses(status, retry_after) => {
            in_flight.as_ref().into_iter().for_each(InFlight::refuse);
            return Ok(refusal(status, retry_after));
        }
        Mood::Hangs => std::future::pending().await,
        Mood::Holds => drop(changes.wait_for(|mood| *mood != Mood::Holds).await),
    }
    in_flight.as_ref().into_iter().for_each(InFlight::take);
    drop(in_flight);
    Ok(Response::new(Full::default()))
}

fn refusal(status: u16, retry_after: Option<u64>) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::default());
    *response.status_mut() = StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    if let Some(seconds) = retry_after {
        response.headers_mut().insert(RETRY_AFTER, seconds.into());
    }
    response
}
