//! Live traffic: a service that receives messages, and a sender that uses each node in turn.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use hub_core::backoff::Backoff;
use hub_core::id::ServiceName;
use message_hub_client::{self as client, Call, Client, source};
use serde::Deserialize;
use serde_json::json;
use tokio::sync::Mutex;
use tokio::task::JoinSet;
use tokio::time::MissedTickBehavior;

use crate::bench::{Handler, Receiver, SharedLedger, Totals};
use crate::dev_cluster::{DevCluster, Error};
use crate::{demo_topic, note};

/// The service that receives the messages.
const SERVICE: &str = "demo";
/// Its only instance.
const INSTANCE: &str = "demo-1";
/// Why the service is paused while no demo runs. The next demo resumes it only if this is the reason.
const PARKED_REASON: &str = "dev runs without its demo";
/// The service that sends them.
pub(crate) const SENDER: &str = "demo-sender";
/// A message that no node accepts within this time has failed.
const SEND_TIMEOUT: Duration = Duration::from_secs(60);
/// How long to wait before sending a message again if the answer does not say. The wait doubles each time, up
/// to `MAX_BACKOFF`.
const INITIAL_BACKOFF: Duration = Duration::from_millis(100);
const MAX_BACKOFF: Duration = Duration::from_secs(5);
/// Maximum number of messages being sent at a time.
const MAX_IN_FLIGHT: usize = 500;
/// Maximum number of ids in the ledger, so that its memory stays bounded.
const MAX_LEDGER_IDS: usize = 100_000;

/// Totals of the traffic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Messages created.
    pub sent: u64,
    /// Messages that no node accepted in time.
    pub failed: u64,
    /// Repeated attempts, with the same key, after a node did not answer or refused temporarily.
    pub repeated: u64,
    /// Totals of the ledger.
    pub ledger: Totals,
}

#[derive(Debug, Default)]
struct Counters {
    sent: AtomicU64,
    failed: AtomicU64,
    repeated: AtomicU64,
}

/// What all messages share.
struct Traffic {
    ledger: Arc<SharedLedger>,
    counters: Arc<Counters>,
    /// Held by a message that is over a rate limit, until a node accepts it. Meanwhile, others that are over
    /// the limit wait, and no new ones are sent. Otherwise hundreds of messages would ask again as soon as
    /// the limit lets a single one through.
    throttle: Mutex<()>,
}

/// Live traffic; stops when dropped.
#[derive(Debug)]
pub struct Demo {
    ledger: Arc<SharedLedger>,
    counters: Arc<Counters>,
    _receiver: Receiver,
    _sender: JoinSet<()>,
}

impl Demo {
    /// Registers the service and starts to send `rate` messages a second.
    ///
    /// # Errors
    /// When the service cannot listen or be registered.
    pub async fn start(cluster: &DevCluster, rate: f64) -> Result<Self, Error> {
        let fail = |error: crate::bench::Error| Error::Demo(error.to_string());
        let ledger = Arc::new(SharedLedger::new().map_err(fail)?);
        let receiver =
            Receiver::start(IpAddr::V4(Ipv4Addr::LOCALHOST), Arc::clone(&ledger), Handler::default())
                .map_err(fail)?;
        let url = receiver.url().map_err(fail)?;
        let body = json!({
            "name": SERVICE,
            "instances": [{ "id": INSTANCE, "url": url.as_str().trim_end_matches('/') }],
            "health_check": { "kind": "http", "path": "/health" },
            "tags": [SERVICE],
        });
        let client = cluster.client()?;
        client.send(Call::post("/api/v1/services/register").json(body.to_string())).await?;
        if client.send(Call::get(service_path(""))).await?.json::<ServiceView>()?.is_parked() {
            client.send(Call::put(service_path("/resume"))).await?;
        }
        let counters = Arc::new(Counters::default());
        let mut sender = JoinSet::new();
        let traffic = Traffic {
            ledger: Arc::clone(&ledger),
            counters: Arc::clone(&counters),
            throttle: Mutex::default(),
        };
        let clients = clients(cluster)?;
        match demo_topic::create(&client).await {
            Ok(()) => drop(sender.spawn(demo_topic::run(clients.first().unwrap_or(&client).clone()))),
            Err(error @ client::Error::Refused(_)) => {
                note(&format!("warning: the demo runs without its topic: {error}"))
            }
            Err(error) => return Err(error.into()),
        }
        sender.spawn(send(clients, rate, Arc::new(traffic)));
        Ok(Self { ledger, counters, _receiver: receiver, _sender: sender })
    }

    /// Removes the service that an earlier demo registered: nothing listens at its address any more. If
    /// messages wait for it, or it cannot be removed, it is paused until the next demo.
    ///
    /// # Errors
    /// When the cluster does not answer, or refuses the pause.
    pub async fn park(cluster: &DevCluster) -> Result<(), Error> {
        let client = cluster.client()?;
        let found = match client.send(Call::get(service_path(""))).await {
            Err(error) if error.problem().is_some_and(|problem| problem.status == 404) => return Ok(()),
            found => found?.json::<ServiceView>()?,
        };
        if !found.belongs_to_demo() {
            return Ok(());
        }
        let backlog: Backlog = client.send(Call::get(service_path("/backlog"))).await?.json()?;
        let is_removed = backlog.depth == 0 && client.send(Call::delete(service_path(""))).await.is_ok();
        if !is_removed && !found.paused {
            client.send(Call::put(service_path("/pause")).reason(Some(PARKED_REASON.to_owned()))).await?;
        }
        Ok(())
    }

    /// The totals so far.
    #[must_use]
    pub fn counts(&self) -> Counts {
        let mut ledger = self.ledger.lock();
        ledger.prune(MAX_LEDGER_IDS);
        Counts {
            sent: self.counters.sent.load(Ordering::Relaxed),
            failed: self.counters.failed.load(Ordering::Relaxed),
            repeated: self.counters.repeated.load(Ordering::Relaxed),
            ledger: ledger.totals(),
        }
    }
}

/// The path of a call about the demo's service.
fn service_path(call: &str) -> String {
    format!("/api/v1/services/{SERVICE}{call}")
}

/// The service as the hub knows it.
#[derive(Deserialize)]
struct ServiceView {
    instances: Vec<Instance>,
    tags: Vec<String>,
    paused: bool,
    pause: Option<Pause>,
}

#[derive(Deserialize)]
struct Instance {
    id: String,
}

#[derive(Deserialize)]
struct Pause {
    comment: Option<String>,
}

#[derive(Deserialize)]
struct Backlog {
    depth: u64,
}

impl ServiceView {
    /// Whether a demo registered it, and not a user who chose the same name.
    fn belongs_to_demo(&self) -> bool {
        self.tags == [SERVICE] && self.instances.iter().all(|instance| instance.id == INSTANCE)
    }

    /// Whether it is paused because no demo ran. The formats of 0.1 did not store the reason.
    fn is_parked(&self) -> bool {
        let is_ours = |pause: &Pause| pause.comment.as_deref() == Some(PARKED_REASON);
        self.paused && self.pause.as_ref().is_none_or(is_ours)
    }
}

/// One client for each node. It tries that node first, then the others.
fn clients(cluster: &DevCluster) -> Result<Vec<Client>, Error> {
    let name: ServiceName = SENDER.parse().map_err(|error| Error::Key(format!("{error}")))?;
    let token = cluster.token(&name)?;
    let urls = cluster.urls();
    (0..urls.len())
        .map(|first| {
            let mut urls = urls.clone();
            urls.rotate_left(first);
            let options = client::Options {
                urls,
                token: token.clone(),
                timeout: Duration::from_secs(6),
                authorities: cluster.authorities(),
            };
            Ok(options.build()?)
        })
        .collect()
}

async fn send(clients: Vec<Client>, rate: f64, traffic: Arc<Traffic>) {
    let mut tick = tokio::time::interval(Duration::from_secs_f64(1.0 / rate));
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut under_way = JoinSet::new();
    let mut clients = clients.iter().cycle();
    loop {
        tokio::select! {
            _ = tick.tick(), if under_way.len() < MAX_IN_FLIGHT => {
                let Some(client) = clients.next() else { return };
                drop(traffic.throttle.lock().await);
                let number = traffic.counters.sent.fetch_add(1, Ordering::Relaxed) + 1;
                // `one` repeats the call itself, and counts that.
                under_way.spawn(send_one(client.one_round(), number, Arc::clone(&traffic)));
            }
            Some(_) = under_way.join_next() => {}
        }
    }
}

/// Sends one message until a node accepts it, always with the same key, so that it is accepted only once.
async fn send_one(client: Client, number: u64, traffic: Arc<Traffic>) {
    #[derive(Deserialize)]
    struct Accepted {
        id: uuid::Uuid,
    }
    let body = json!({
        "sender_service": SENDER,
        "target_service": SERVICE,
        "message_type": "demo.tick",
        "content": { "number": number },
    })
    .to_string();
    let Ok(key) = source::request_key() else { return };
    let began = source::instant();
    let mut throttle_guard = None;
    let mut backoff = Backoff::new(INITIAL_BACKOFF, MAX_BACKOFF);
    loop {
        let call = Call::post("/api/v1/messages").json(body.clone()).key(Some(key.clone()));
        let error = match client.send(call).await.and_then(|response| response.json::<Accepted>()) {
            Ok(accepted) => return traffic.ledger.lock().accept(accepted.id.as_u128(), source::instant()),
            Err(error) => error,
        };
        if began.elapsed() >= SEND_TIMEOUT || !is_retryable(&error) {
            traffic.counters.failed.fetch_add(1, Ordering::Relaxed);
            return;
        }
        let problem = error.problem();
        if throttle_guard.is_none() && problem.is_some_and(|problem| problem.status == 429) {
            throttle_guard = Some(traffic.throttle.lock().await);
        }
        let retry_after = problem.and_then(|problem| problem.retry_after_ms).map(Duration::from_millis);
        tokio::time::sleep(retry_after.map_or_else(|| backoff.current(), |wait| wait.max(INITIAL_BACKOFF)))
            .await;
        backoff.advance();
        traffic.counters.repeated.fetch_add(1, Ordering::Relaxed);
    }
}

/// Whether a retry may help.
fn is_retryable(error: &client::Error) -> bool {
    match error {
        client::Error::Refused(problem) => problem.is_passing() || problem.status == 429,
        client::Error::Unknown { .. } | client::Error::Unreachable { .. } => true,
        _ => false,
    }
}

#[cfg(test)]
mod tests {

    use bytes::Bytes;
    use http_body_util::{BodyExt as _, Full};
    use hyper::body::Incoming;
    use hyper::server::conn::http1;
    use hyper::service::service_fn;
    use hyper::{Request, Response};
    use hyper_util::rt::TokioIo;
    use tokio::net::TcpListener;

    use super::*;

    /// Refuses a message, and asks for this much patience.
    async fn refuse(request: Request<Incoming>, wait_ms: u64) -> Result<Response<Full<Bytes>>, !> {
        drop(request.into_body().collect().await);
        let body = format!(r#"{{"title":"Too many messages","code":"HUB-1210","retry_after_ms":{wait_ms}}}"#);
        let mut response = Response::new(Full::new(Bytes::from(body)));
        *response.status_mut() = hyper::StatusCode::TOO_MANY_REQUESTS;
        Ok(response)
    }

    /// Sends messages for two seconds to a hub that refuses them all. Returns how many requests it got, how
    /// many messages were sent, and how many repeats were counted.
    async fn limited(wait_ms: u64) -> (u64, u64, u64) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap()).parse().unwrap();
        let asked = Arc::new(AtomicU64::new(0));
        let count = Arc::clone(&asked);
        let mut hub = JoinSet::new();
        hub.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((stream, _)) = listener.accept().await {
                let count = Arc::clone(&count);
                let response = service_fn(move |request| {
                    count.fetch_add(1, Ordering::Relaxed);
                    refuse(request, wait_ms)
                });
                connections.spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), response));
            }
        });
        let options = client::Options {
            urls: vec![url],
            token: None,
            timeout: Duration::from_secs(60),
            authorities: None,
        };
        let counters = Arc::new(Counters::default());
        let ledger = Arc::new(SharedLedger::new().unwrap());
        let traffic = Traffic { ledger, counters: Arc::clone(&counters), throttle: Mutex::default() };
        let sending = send(vec![options.build().unwrap()], 50.0, Arc::new(traffic));
        assert!(tokio::time::timeout(Duration::from_secs(2), sending).await.is_err(), "it goes on");
        let read = |count: &AtomicU64| count.load(Ordering::Relaxed);
        (read(&asked), read(&counters.sent), read(&counters.repeated))
    }

    #[tokio::test]
    async fn a_message_over_the_limit_waits_as_long_as_the_hub_asks() {
        let (asked, sent, _) = limited(3_600_000).await;
        assert!(asked > 0 && asked <= sent, "{sent} messages were sent {asked} times");
    }

    #[tokio::test]
    async fn each_repeat_is_counted() {
        let (asked, sent, repeated) = limited(200).await;
        assert!(repeated > 0 && asked <= sent + repeated, "{asked} requests, {repeated} repeats of {sent}");
    }
}
