//! The client: pooled connections, one request, one response read within limits, or a class of failure.

use std::hash::{BuildHasher, RandomState};
use std::path::PathBuf;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use futures::future::BoxFuture;
use hub_core::current::Current;
use hub_core::delivery::TransportError;
use hyper::body::Incoming;
use hyper::header::{CONTENT_TYPE, HeaderMap, HeaderValue, RETRY_AFTER};
use hyper::http::uri::Authority;
use hyper::rt::Timer;
use hyper::{Method, Request, Response, StatusCode, Uri};
use hyper_util::client::legacy::connect::capture_connection;
use hyper_util::client::legacy::{Builder, Client, ResponseFuture};
use hyper_util::rt::TokioTimer;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::{Sleep, sleep, timeout};

use super::body::{self, Ending, Outgoing};
use super::connections::{Connections, Plan, TRUST, Trust};
use super::connector::Bounded;
use super::connector::Record;
use super::failure::{BuildError, Verdict, judge};
use super::{Departure, Guard, Resolver};

/// The header of a 202 whose target wants to confirm the request later.
const HUB_DEFER: &str = "hub-defer";
/// How long a body may take if the status alone decides.
const DETAILS: Duration = Duration::from_secs(1);
/// The pause before each repeat of a request that the target has not processed, in milliseconds. A target that refuses all of
/// them counts as unreachable.
const UNPROCESSED_BACKOFF_MS: [u64; 4] = [0, 10, 50, 250];

/// Settings of outgoing HTTP.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Options {
    /// Time limit for name resolution, TCP and TLS together, in milliseconds; default 5,000.
    pub connect_timeout_ms: u32,
    /// How long an unused connection is kept, in milliseconds; default 60,000.
    pub idle_timeout_ms: u32,
    /// Unused connections kept for one target address; default 256.
    pub max_idle_per_target: usize,
    /// PEM file of certificate authorities that are trusted in addition to the public ones.
    pub ca_file: Option<PathBuf>,
}

impl Default for Options {
    fn default() -> Self {
        Self { connect_timeout_ms: 5_000, idle_timeout_ms: 60_000, max_idle_per_target: 256, ca_file: None }
    }
}

impl Options {
    /// Builds the client. It needs no task of its own; it must be used inside a tokio runtime.
    ///
    /// # Errors
    /// If TLS cannot be set up or `ca_file` is not readable.
    pub fn build(self, guard: Arc<dyn Guard>, resolver: Arc<dyn Resolver>) -> Result<Outbound, BuildError> {
        self.trusting(TRUST, guard, resolver)
    }

    /// A client that trusts its connections for as long as `trust` says.
    pub(super) fn trusting(
        self,
        trust: Trust,
        guard: Arc<dyn Guard>,
        resolver: Arc<dyn Resolver>,
    ) -> Result<Outbound, BuildError> {
        let limit = self.connect_timeout_ms;
        let plan = Plan { tls: self.tls()?, options: self, trust, guard, resolver };
        Ok(Outbound { connections: plan.connections(limit).into(), plan: Arc::new(plan) })
    }

    fn tls(&self) -> Result<rustls::ClientConfig, BuildError> {
        let authorities = self.ca_file.as_ref().map(std::fs::read).transpose().map_err(BuildError::File)?;
        Ok(hub_tls::trust(authorities.as_deref())?)
    }
}

/// One request.
#[derive(Debug)]
pub struct Call {
    /// Its method.
    pub method: Method,
    /// Absolute, `http` or `https`.
    pub uri: Uri,
    /// Its headers; `host` and `content-length` are added.
    pub headers: HeaderMap,
    /// Its body; none if empty.
    pub body: Bytes,
    /// Time limit for the head of the response, and for its body where that counts.
    pub timeout: Duration,
    /// How many bytes of the response body are kept; at most [`DRAINED`](super::DRAINED) are ever read.
    pub keep: usize,
    /// Tells whether the request may have left. Keep a clone to check after the call was dropped.
    pub departure: Departure,
}

/// The target's response. Redirects are not followed, but returned like any other response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    /// HTTP status.
    pub status: u16,
    /// `Retry-After`, as received.
    pub retry_after: Option<String>,
    /// Whether it is a 202 with `Hub-Defer`: the target has not finished its work.
    pub deferred: bool,
    /// The first bytes of the body, as many as the call keeps.
    pub body: Bytes,
}

/// An answer that counts only if its body can be understood.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Heard {
    /// The target's response.
    pub answer: Answer,
    /// `Content-Type`, as received.
    pub content_type: Option<HeaderValue>,
    /// Whether the body is complete.
    pub ending: Ending,
}

/// Makes guarded HTTP calls. Cheap to clone; clones share their connections.
#[derive(Clone)]
pub struct Outbound {
    connections: Current<Connections>,
    plan: Arc<Plan>,
}

impl std::fmt::Debug for Outbound {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Outbound").field("options", &self.plan.options).finish_non_exhaustive()
    }
}

/// What came back: a response, or only its status if the rest of the head is malformed.
enum Reply {
    Response(Response<Incoming>),
    Status(u16),
}

impl Outbound {
    /// From now on, uses only new connections, each made within `connect_timeout_ms` and approved by the guard. Old
    /// connections end with their calls. Call this when the guard permits less than before.
    pub fn renew(&self, connect_timeout_ms: u32) {
        self.connections.set(self.plan.connections(connect_timeout_ms));
    }

    /// Makes one call. The status decides as soon as the head of the response has arrived. The body is only a detail: what
    /// arrives of it within a second.
    ///
    /// A target may close a reused connection just as the request leaves. The request is then sent once more, on a new
    /// connection: every call of the hub can be repeated, because of its method or its `Idempotency-Key`. A request that an
    /// HTTP/2 target has certainly not processed (`GOAWAY`, `REFUSED_STREAM`) is repeated several times, and counts as not sent.
    ///
    /// An answer that breaks a rule of HTTP/2 cannot be read, but shows that the request arrived. If the method only reads, the
    /// request is repeated over HTTP/1.1. Otherwise the call fails, like any other whose answer was lost. The target's next
    /// requests use only HTTP/1.1.
    ///
    /// # Errors
    /// The class of the failure.
    pub fn call(&self, call: Call) -> BoxFuture<'_, Result<Answer, TransportError>> {
        Box::pin(async move { Ok(self.exchange(call, DETAILS).await?.answer) })
    }

    /// Makes one call like [`Self::call`], for a response whose body counts: the body may use the whole time limit, and the
    /// result says whether it is complete.
    ///
    /// # Errors
    /// The class of a failure before there was a status.
    pub fn hear(&self, call: Call) -> BoxFuture<'_, Result<Heard, TransportError>> {
        Box::pin(self.exchange(call, Duration::MAX))
    }

    /// Connects to the host of `uri`, and closes the connection.
    ///
    /// # Errors
    /// The class of the failure.
    pub fn reach(&self, uri: Uri, limit: Duration) -> BoxFuture<'_, Result<(), TransportError>> {
        Box::pin(async move {
            let guarded = self.connections.get().guarded.clone();
            let mut connecting = pin!(guarded.clone().connect(uri.clone()));
            match timeout(limit, &mut connecting).await {
                Ok(Ok(_stream)) => Ok(()),
                Ok(Err(failure)) => Err(failure.class()),
                Err(_) => Err(guarded.late(&uri, limit).class()),
            }
        })
    }

    async fn exchange(&self, call: Call, details: Duration) -> Result<Heard, TransportError> {
        let keep = call.keep;
        let mut over = pin!(sleep(call.timeout));
        let response = match self.send(call, over.as_mut()).await? {
            Reply::Response(response) => response,
            Reply::Status(status) => {
                let answer = Answer { status, retry_after: None, deferred: false, body: Bytes::new() };
                let ending = Ending::Failed(TransportError::Broken);
                return Ok(Heard { answer, content_type: None, ending });
            }
        };
        let (mut head, incoming) = response.into_parts();
        let retry_after =
            head.headers.get(RETRY_AFTER).and_then(|value| value.to_str().ok()).map(str::to_owned);
        let mut body = BytesMut::new();
        let ending = tokio::select! {
            biased;
            ending = body::read(incoming, keep, &mut body) => ending,
            () = sleep(details) => Ending::Failed(TransportError::Timeout),
            () = over => Ending::Failed(TransportError::Timeout),
        };
        let deferred = head.status == StatusCode::ACCEPTED && head.headers.contains_key(HUB_DEFER);
        let answer = Answer { status: head.status.as_u16(), retry_after, deferred, body: body.freeze() };
        Ok(Heard { answer, content_type: head.headers.remove(CONTENT_TYPE), ending })
    }

    /// Sends the request, and again if only the connection was at fault.
    async fn send(&self, call: Call, mut over: Pin<&mut Sleep>) -> Result<Reply, TransportError> {
        let connections = self.connections.get();
        let departure = call.departure.clone();
        let (mut sending, mut over_http1) = connections.pool.send(request(&call));
        let mut backoff = UNPROCESSED_BACKOFF_MS.into_iter().map(Duration::from_millis);
        // Whether an earlier request may have arrived, whatever happens to the later ones.
        let mut may_have_arrived = false;
        loop {
            let result = tokio::select! {
                biased;
                result = &mut sending => result,
                () = &mut over => return Err(if departure.has_left() {
                    TransportError::Timeout
                } else {
                    connections.guarded.late(&call.uri, call.timeout).class()
                }),
            };
            let error = match result {
                Ok(response) => {
                    if let Some(record) = response.extensions().get::<Arc<Record>>() {
                        record.answered();
                    }
                    if over_http1 {
                        connections.pool.prefer_http1(&call.uri, true);
                    }
                    return Ok(Reply::Response(response));
                }
                Err(error) => error,
            };
            let verdict = judge(&error, &departure, may_be_http2(&call.uri) && !over_http1);
            match verdict {
                Verdict::Status(status) => return Ok(Reply::Status(status)),
                Verdict::Unprocessed if may_have_arrived => {
                    back_off(backoff.next(), over.as_mut(), TransportError::Broken).await?;
                }
                Verdict::Unprocessed => {
                    departure.reset();
                    back_off(backoff.next(), over.as_mut(), TransportError::Connect).await?;
                }
                Verdict::Again if !may_have_arrived => may_have_arrived = true,
                Verdict::Unreadable if !may_have_arrived && call.method.is_safe() => {
                    may_have_arrived = true;
                    over_http1 = true;
                }
                Verdict::Unreadable => {
                    connections.pool.prefer_http1(&call.uri, false);
                    return Err(TransportError::Broken);
                }
                Verdict::Failed(error) if !may_have_arrived => return Err(error),
                Verdict::Failed(_) | Verdict::Again => return Err(TransportError::Broken),
            }
            if may_have_arrived {
                // The departure watches only the newest request, so it has to remember this one.
                departure.start();
            }
            tracing::debug!(target = ?call.uri.authority(), ?verdict, "a request is repeated on a new connection");
            sending = connections.pool.send_alone(request(&call), over_http1);
        }
    }
}

/// Waits before a repeat. Returns `failure` if no pause is left, or if the call's time is `over` first.
async fn back_off(
    pause: Option<Duration>,
    over: Pin<&mut Sleep>,
    failure: TransportError,
) -> Result<(), TransportError> {
    tokio::select! {
        biased;
        () = over => Err(failure),
        () = sleep(pause.ok_or(failure)?) => Ok(()),
    }
}

fn may_be_http2(uri: &Uri) -> bool {
    uri.scheme_str() == Some("https")
}

fn request(call: &Call) -> Request<Outgoing> {
    let mut request = Request::new(Outgoing::new(call.body.clone(), call.departure.clone()));
    *request.method_mut() = call.method.clone();
    *request.uri_mut() = call.uri.clone();
    request.headers_mut().clone_from(&call.headers);
    if may_be_http2(&call.uri) || call.body.is_empty() {
        call.departure.capture(capture_connection(&mut request));
    }
    request
}

/// Targets are renewed in this many groups, one after the other, so that not all connections are remade at once.
const GROUPS: u32 = 16;

type Http = Client<Bounded, Outgoing>;

/// Connections that are kept for later requests, but not forever, so that traffic follows a target whose name moves. Cheap to
/// clone; clones share them.
#[derive(Clone, Debug)]
pub(super) struct Pool(Arc<Shared>);

struct Shared {
    builder: Builder,
    connectors: [Bounded; 2],
    age: Duration,
    /// These keep no connection.
    single: Clients,
    groups: Vec<Mutex<Group>>,
    hasher: RandomState,
}

impl std::fmt::Debug for Shared {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Pool").field("groups", &self.groups.len()).finish_non_exhaustive()
    }
}

/// Two clients with the same settings, the second of which never uses HTTP/2.
struct Clients([Http; 2]);

impl Clients {
    fn new(builder: &Builder, connectors: &[Bounded; 2]) -> Self {
        Self(connectors.each_ref().map(|connector| builder.build(connector.clone())))
    }

    fn send(&self, request: Request<Outgoing>, over_http1: bool) -> ResponseFuture {
        let Self([usual, http1]) = self;
        if over_http1 { http1.request(request) } else { usual.request(request) }
    }
}

struct Group {
    clients: Clients,
    /// Those of its targets that get requests only over HTTP/1.1.
    odd: Vec<Odd>,
    /// After this time, its connections get no more requests.
    ends: Instant,
}

/// A target that gave an answer in HTTP/2 which cannot be read.
struct Odd {
    target: Authority,
    /// Whether it has answered over HTTP/1.1. If not, it may know only HTTP/2, which the next connections then use again.
    answers: bool,
}

pub(super) fn now() -> Instant {
    TokioTimer::new().now()
}

impl Pool {
    /// The second of the `connectors` never uses HTTP/2. `age` is the longest time for which a connection gets requests.
    pub(super) fn new(builder: Builder, connectors: [Bounded; 2], age: Duration) -> Self {
        let mut alone = builder.clone();
        alone.pool_max_idle_per_host(0);
        let single = Clients::new(&alone, &connectors);
        let now = now();
        let group = |number| {
            let ends = now + age * number / GROUPS;
            Mutex::new(Group { clients: Clients::new(&builder, &connectors), odd: Vec::new(), ends })
        };
        let groups = (1..=GROUPS).map(group).collect();
        Self(Arc::new(Shared { builder, connectors, age, single, groups, hasher: RandomState::new() }))
    }

    /// Sends a request on an existing connection, or on a new one, and tells whether it can use only HTTP/1.1.
    fn send(&self, request: Request<Outgoing>) -> (ResponseFuture, bool) {
        let Some(group) = self.0.group(request.uri()) else {
            return (self.send_alone(request, false), false);
        };
        let mut group = group.lock();
        let now = now();
        if group.ends <= now {
            // Requests under way keep their connections; those that are idle close.
            group.clients = Clients::new(&self.0.builder, &self.0.connectors);
            group.odd.retain(|odd| odd.answers);
            group.ends = now + self.0.age;
        }
        let over_http1 = group.odd.iter().any(|odd| request.uri().authority() == Some(&odd.target));
        (group.clients.send(request, over_http1), over_http1)
    }

    /// Sends a request on a new connection of its own.
    fn send_alone(&self, request: Request<Outgoing>, over_http1: bool) -> ResponseFuture {
        self.0.single.send(request, over_http1)
    }

    /// Uses only HTTP/1.1 for this target from now on. If it has not answered over that yet, HTTP/2 is tried again once its
    /// connections are renewed.
    fn prefer_http1(&self, target: &Uri, answers: bool) {
        let Some((group, target)) = self.0.group(target).zip(target.authority()) else { return };
        let mut group = group.lock();
        let known = group.odd.iter_mut().find(|odd| odd.target == *target);
        match known {
            Some(odd) => odd.answers |= answers,
            None => group.odd.push(Odd { target: target.clone(), answers }),
        }
    }
}

impl Shared {
    fn group(&self, target: &Uri) -> Option<&Mutex<Group>> {
        let groups = u64::try_from(self.groups.len()).ok()?;
        let number = self.hasher.hash_one(target.authority()).checked_rem(groups)?;
        self.groups.get(usize::try_from(number).ok()?)
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use tokio::io::AsyncReadExt;
    use tokio::net::TcpListener;

    use super::*;
    use crate::{Anywhere, SystemResolver};

    fn call(uri: Uri) -> Call {
        Call {
            method: Method::GET,
            uri,
            headers: HeaderMap::new(),
            body: Bytes::new(),
            timeout: DETAILS,
            keep: 0,
            departure: Departure::default(),
        }
    }

    /// New connections, each of which gets requests for at most `age`.
    fn connections(age: Duration) -> Arc<Connections> {
        let trust = Trust { age, ..TRUST };
        let client = Options::default().trusting(trust, Arc::new(Anywhere), Arc::new(SystemResolver));
        client.unwrap().connections.get()
    }

    const HOUR: Duration = Duration::from_secs(3_600);

    #[tokio::test]
    async fn a_target_whose_http2_answers_cannot_be_read_is_no_longer_offered_http2() {
        const OFFER: &[u8] = b"\x02h2\x08http/1.1";
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let call = call(format!("https://{}/", listener.local_addr().unwrap()).parse().unwrap());
        let connections = connections(HOUR);
        for is_offered in [true, false] {
            let handshake = async {
                let (mut stream, _) = listener.accept().await.unwrap();
                let mut hello = [0; 4096];
                let length = stream.read(&mut hello).await.unwrap();
                hello[..length].windows(OFFER.len()).any(|part| part == OFFER)
            };
            tokio::select! {
                answer = connections.pool.send(request(&call)).0 => panic!("{answer:?}"),
                offered = handshake => assert_eq!(offered, is_offered),
            }
            connections.pool.prefer_http1(&call.uri, true);
        }
    }

    #[tokio::test]
    async fn new_connections_try_http2_again_only_where_http1_has_not_worked() {
        let call = call("https://127.0.0.1/".parse().unwrap());
        for (age, answers, expected) in [
            (HOUR, false, true),
            (HOUR, true, true),
            (Duration::ZERO, false, false),
            (Duration::ZERO, true, true),
        ] {
            let connections = connections(age);
            connections.pool.prefer_http1(&call.uri, answers);
            // Nothing is sent, because nobody awaits the answer.
            let (_answer, over_http1) = connections.pool.send(request(&call));
            assert_eq!(over_http1, expected, "{age:?} {answers}");
        }
    }
}
