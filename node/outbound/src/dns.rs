//! Looks up host names. Callers that need the same name share one look-up.

use std::collections::HashMap;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs as _};
use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use futures::FutureExt as _;
use futures::future::{BoxFuture, Shared};
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

use super::pool::now;

/// Why a name has no address.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ResolveError {
    /// The name server answered that there is none.
    #[error("host name does not resolve")]
    NotFound,
    /// The name server could not be asked.
    #[error("name server is not available")]
    Unavailable(#[source] Arc<io::Error>),
}

impl ResolveError {
    pub(super) fn timed_out() -> Self {
        Self::Unavailable(Arc::new(io::ErrorKind::TimedOut.into()))
    }
}

/// Looks up names.
#[async_trait]
pub trait Resolver: Send + Sync + 'static {
    /// All addresses of `host`, with `port`.
    async fn resolve(&self, host: &str, port: u16) -> Result<Vec<SocketAddr>, ResolveError>;
}

type LookupResult = Result<Vec<SocketAddr>, ResolveError>;

/// A host and its port.
type HostPort = (Box<str>, u16);

/// A look-up under way, or one whose result nobody has taken.
struct Lookup {
    started_at: Instant,
    result: Shared<BoxFuture<'static, LookupResult>>,
}

/// After this time, a look-up is no longer joined, because its result may be this old.
const MAX_SHARED_LOOKUP_AGE: Duration = Duration::from_secs(30);

/// Resolves names, and tells "no such name" (the target's fault) from "no answer" (ours).
///
/// A look-up goes on after its callers have given up, because the system's resolver cannot be stopped. While
/// a name server does not answer, the next callers therefore join that look-up instead of starting more and
/// more of them.
#[derive(Clone)]
pub(super) struct SharedResolver {
    resolver: Arc<dyn Resolver>,
    running: Arc<Mutex<HashMap<HostPort, Lookup>>>,
}

impl SharedResolver {
    pub(super) fn new(resolver: Arc<dyn Resolver>) -> Self {
        Self { resolver, running: Arc::default() }
    }

    pub(super) async fn resolve(&self, host: &str, port: u16) -> LookupResult {
        let name: HostPort = (host.into(), port);
        let result = self.join(&name);
        let found = result.clone().await;
        let mut running = self.running.lock();
        if running.get(&name).is_some_and(|lookup| lookup.result.ptr_eq(&result)) {
            running.remove(&name);
        }
        found
    }

    /// The result of the look-up under way, or of a new one.
    fn join(&self, name: &HostPort) -> Shared<BoxFuture<'static, LookupResult>> {
        let now = now();
        let mut running = self.running.lock();
        running.retain(|_, lookup| now.saturating_duration_since(lookup.started_at) < MAX_SHARED_LOOKUP_AGE);
        let lookup = running.entry(name.clone()).or_insert_with(|| {
            let resolver = Arc::clone(&self.resolver);
            let (host, port) = name.clone();
            let result = async move { resolver.resolve(&host, port).await }.boxed().shared();
            Lookup { started_at: now, result }
        });
        lookup.result.clone()
    }

    /// Whether a look-up of this name has been under way for at least `time`.
    pub(super) fn is_pending(&self, host: &str, time: Duration) -> bool {
        let now = now();
        let is_long = |started_at: Instant| now.saturating_duration_since(started_at) >= time;
        self.running.lock().iter().any(|((name, _), lookup)| **name == *host && is_long(lookup.started_at))
    }
}

/// How many look-ups the system may make at a time. Each blocks a thread until a name server has answered, or
/// for up to half a minute. Work on files needs the same threads, of which there are 512.
const MAX_CONCURRENT_LOOKUPS: u32 = 128;
static LOOKUPS: Semaphore = Semaphore::const_new(MAX_CONCURRENT_LOOKUPS as usize);

/// The operating system's resolver.
#[derive(Clone, Copy, Debug, Default)]
pub struct SystemResolver;

/// What C libraries report when the name server answered that there is no such name or no address for it. The
/// code itself (`EAI_NONAME`, `EAI_NODATA`) is not kept by the standard library.
const NOT_FOUND_MESSAGES: [&str; 5] = [
    "Name or service not known",
    "No address associated with",
    "Name does not resolve",
    "Name has no usable address",
    "nodename nor servname provided",
];

#[async_trait]
impl Resolver for SystemResolver {
    async fn resolve(&self, host: &str, port: u16) -> Result<Vec<SocketAddr>, ResolveError> {
        look_up(host.to_owned(), port).await.map_err(classify)
    }
}

async fn look_up(host: String, port: u16) -> io::Result<Vec<SocketAddr>> {
    // A task of its own: callers may give up while it waits for its turn. It must then still take the turn
    // and pass it on, or all look-ups behind it would wait as well.
    let mut task = JoinSet::new();
    task.spawn(async move {
        let permit = LOOKUPS.acquire().await.map_err(io::Error::other)?;
        let resolve = move || -> io::Result<Vec<SocketAddr>> {
            // The thread keeps it, even if nobody waits for the result any more.
            let _permit = permit;
            Ok((host.as_str(), port).to_socket_addrs()?.collect())
        };
        tokio::task::spawn_blocking(resolve).await?
    });
    let Some(found) = task.join_next().await else { return Err(io::ErrorKind::Interrupted.into()) };
    found?
}

fn classify(error: io::Error) -> ResolveError {
    let text = error.to_string();
    if NOT_FOUND_MESSAGES.iter().any(|phrase| text.contains(phrase)) {
        ResolveError::NotFound
    } else {
        ResolveError::Unavailable(Arc::new(error))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tells_no_such_name_from_no_name_server() {
        let unknown = io::Error::other("failed to lookup address information: Name or service not known");
        assert!(matches!(classify(unknown), ResolveError::NotFound));
        let down =
            io::Error::other("failed to lookup address information: Temporary failure in name resolution");
        assert!(matches!(classify(down), ResolveError::Unavailable(_)));
    }

    #[tokio::test]
    async fn a_look_up_whose_callers_gave_up_holds_up_no_other() {
        let names = SharedResolver::new(Arc::new(SystemResolver));
        let busy = LOOKUPS.acquire_many(MAX_CONCURRENT_LOOKUPS).await.unwrap();
        let given_up = futures::FutureExt::now_or_never(names.resolve("127.0.0.1", 80));
        assert!(given_up.is_none(), "it waits for its turn");
        tokio::task::yield_now().await;
        drop(busy);
        let all =
            tokio::time::timeout(Duration::from_secs(60), LOOKUPS.acquire_many(MAX_CONCURRENT_LOOKUPS)).await;
        assert!(all.is_ok(), "a turn was never passed on");
    }
}
