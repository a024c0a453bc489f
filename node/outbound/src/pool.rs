//! The connection pool: replaces connections when they get old, and remembers which targets need HTTP/1.1.

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::{Duration, Instant};

use hyper::http::uri::Authority;
use hyper::rt::Timer;
use hyper::{Request, Uri};
use hyper_util::client::legacy::{Builder, Client, ResponseFuture};
use hyper_util::rt::TokioTimer;
use parking_lot::Mutex;

use super::body::RequestBody;
use super::connector::TimeoutConnector;

/// Targets are renewed in this many shards, one after the other, so that not all connections are remade at
/// once.
const SHARDS: u32 = 16;

type HttpClient = Client<TimeoutConnector, RequestBody>;

/// Connections that are kept for later requests, but not forever, so that traffic follows a target whose name
/// moves. Cheap to clone; clones share them.
#[derive(Clone, Debug)]
pub(super) struct Pool(Arc<Shared>);

struct Shared {
    builder: Builder,
    connectors: [TimeoutConnector; 2],
    max_age: Duration,
    /// These keep no connection.
    unpooled: Clients,
    shards: Vec<Mutex<Shard>>,
    hasher: RandomState,
}

impl std::fmt::Debug for Shared {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Pool").field("shards", &self.shards.len()).finish_non_exhaustive()
    }
}

/// Two clients with the same settings, the second of which never uses HTTP/2.
struct Clients([HttpClient; 2]);

impl Clients {
    fn new(builder: &Builder, connectors: &[TimeoutConnector; 2]) -> Self {
        Self(connectors.each_ref().map(|connector| builder.build(connector.clone())))
    }

    fn send(&self, request: Request<RequestBody>, over_http1: bool) -> ResponseFuture {
        let Self([negotiated, http1]) = self;
        if over_http1 { http1.request(request) } else { negotiated.request(request) }
    }
}

struct Shard {
    clients: Clients,
    /// Those of its targets that get requests only over HTTP/1.1.
    http1_only: Vec<Http1Fallback>,
    /// After this time, its connections get no more requests.
    expires_at: Instant,
}

/// A target that gave a response in HTTP/2 which cannot be read.
struct Http1Fallback {
    target: Authority,
    /// Whether it has answered over HTTP/1.1. If not, it may know only HTTP/2, which the next connections
    /// then use again.
    confirmed: bool,
}

pub(super) fn now() -> Instant {
    TokioTimer::new().now()
}

impl Pool {
    /// The second of the `connectors` never uses HTTP/2. `max_age` is the longest time for which a connection
    /// gets requests.
    pub(super) fn new(builder: Builder, connectors: [TimeoutConnector; 2], max_age: Duration) -> Self {
        let mut unpooled_builder = builder.clone();
        unpooled_builder.pool_max_idle_per_host(0);
        let unpooled = Clients::new(&unpooled_builder, &connectors);
        let now = now();
        let shard = |number| {
            let expires_at = now + max_age * number / SHARDS;
            Mutex::new(Shard {
                clients: Clients::new(&builder, &connectors),
                http1_only: Vec::new(),
                expires_at,
            })
        };
        let shards = (1..=SHARDS).map(shard).collect();
        Self(Arc::new(Shared { builder, connectors, max_age, unpooled, shards, hasher: RandomState::new() }))
    }

    /// Sends a request on an existing connection, or on a new one, and tells whether it can use only
    /// HTTP/1.1.
    pub(super) fn send(&self, request: Request<RequestBody>) -> (ResponseFuture, bool) {
        let Some(shard) = self.0.shard(request.uri()) else {
            return (self.send_unpooled(request, false), false);
        };
        let mut shard = shard.lock();
        let now = now();
        if shard.expires_at <= now {
            // Requests under way keep their connections; those that are idle close.
            shard.clients = Clients::new(&self.0.builder, &self.0.connectors);
            shard.http1_only.retain(|fallback| fallback.confirmed);
            shard.expires_at = now + self.0.max_age;
        }
        let over_http1 =
            shard.http1_only.iter().any(|fallback| request.uri().authority() == Some(&fallback.target));
        (shard.clients.send(request, over_http1), over_http1)
    }

    /// Sends a request on a new connection of its own.
    pub(super) fn send_unpooled(&self, request: Request<RequestBody>, over_http1: bool) -> ResponseFuture {
        self.0.unpooled.send(request, over_http1)
    }

    /// Uses only HTTP/1.1 for this target from now on. If it has not answered over that yet, HTTP/2 is tried
    /// again once its connections are renewed.
    pub(super) fn prefer_http1(&self, target: &Uri, confirmed: bool) {
        let Some((shard, target)) = self.0.shard(target).zip(target.authority()) else { return };
        let mut shard = shard.lock();
        let existing = shard.http1_only.iter_mut().find(|fallback| fallback.target == *target);
        match existing {
            Some(fallback) => fallback.confirmed |= confirmed,
            None => shard.http1_only.push(Http1Fallback { target: target.clone(), confirmed }),
        }
    }
}

impl Shared {
    fn shard(&self, target: &Uri) -> Option<&Mutex<Shard>> {
        let shards = u64::try_from(self.shards.len()).ok()?;
        let number = self.hasher.hash_one(target.authority()).checked_rem(shards)?;
        self.shards.get(usize::try_from(number).ok()?)
    }
}
