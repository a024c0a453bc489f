//! Keeps the open connections of a client within a limit, by closing the one that has been idle longest.
//!
//! The pool of the HTTP library can limit only the idle connections to each address. A limit that suits one
//! service with thousands of calls would let a few services use up the open files.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::task::{Context, Waker};
use std::time::Duration;

use hub_core::reloadable::Reloadable;
use parking_lot::Mutex;
use tokio::sync::oneshot;

/// How long a new connection waits for an evicted one to close.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(100);
/// While more than this many connections are busy and as many are idle, a new one closes an idle one even
/// below the limit. When the pool renews its connections, it keeps the old ones until their last call has
/// ended, which would double their memory.
const MANY: usize = 1_024;

/// The open connections of one client.
#[derive(Debug)]
pub(super) struct Sockets {
    limit: Reloadable<usize>,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// Numbers both the connections and the times at which they become idle.
    sequence: u64,
    open: HashMap<SocketId, Entry>,
    /// The longest idle first.
    idle: BTreeMap<u64, SocketId>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct SocketId(u64);

#[derive(Debug, Default)]
struct Entry {
    /// Requests whose responses have not been read. The pool may start the next before the last one is
    /// reported.
    requests: u64,
    /// Its key in `idle`.
    idle_since: Option<u64>,
    /// Set once it is evicted. Dropping it lets the new connection proceed.
    eviction: Option<oneshot::Sender<()>>,
    reader: Option<Waker>,
}

impl Sockets {
    pub(super) fn new(limit: Reloadable<usize>) -> Arc<Self> {
        Arc::new(Self { limit, state: Mutex::default() })
    }

    /// Makes room for a new connection. If none is idle, it exceeds the limit: the callers bound their own
    /// calls.
    pub(super) async fn open(self: Arc<Self>) -> SocketGuard {
        let (id, closed) = {
            let mut state = self.state.lock();
            state.sequence += 1;
            let id = SocketId(state.sequence);
            state.open.insert(id, Entry::default());

            let (open, idle) = (state.open.len(), state.idle.len());
            let is_crowded = open > *self.limit.get() || (idle > MANY && open - idle > MANY);
            (id, if is_crowded { state.evict() } else { None })
        };

        let guard = SocketGuard { sockets: self, id };
        if let Some(closed) = closed {
            let _proceeds_either_way = tokio::time::timeout(CLOSE_TIMEOUT, closed).await;
        }
        guard
    }

    /// Notes that an HTTP/1 response has been read. HTTP/2 needs only one connection for each address, which
    /// is never evicted.
    pub(super) fn end_request(&self, id: SocketId) {
        let State { sequence, open, idle } = &mut *self.state.lock();
        let Some(entry) = open.get_mut(&id).filter(|entry| entry.requests > 0) else { return };

        entry.requests -= 1;
        if entry.requests == 0 {
            *sequence += 1;
            entry.idle_since = Some(*sequence);
            idle.insert(*sequence, id);
        }
    }
}

impl State {
    fn evict(&mut self) -> Option<oneshot::Receiver<()>> {
        let (_, id) = self.idle.pop_first()?;
        let entry = self.open.get_mut(&id)?;

        let (eviction, closed) = oneshot::channel();
        entry.eviction = Some(eviction);
        if let Some(reader) = entry.reader.take() {
            reader.wake();
        }
        Some(closed)
    }
}

/// One open connection, until this is dropped.
#[derive(Debug)]
pub(super) struct SocketGuard {
    sockets: Arc<Sockets>,
    pub(super) id: SocketId,
}

impl SocketGuard {
    /// Notes that a request is being written. This cancels an eviction that the connection has not seen yet.
    pub(super) fn begin_request(&self) {
        let State { open, idle, .. } = &mut *self.sockets.state.lock();
        let Some(entry) = open.get_mut(&self.id) else { return };

        entry.requests += 1;
        entry.eviction = None;
        if let Some(since) = entry.idle_since.take() {
            idle.remove(&since);
        }
    }

    /// Whether the connection has to close. If not, its task is woken when that changes.
    pub(super) fn is_evicted(&self, cx: &Context<'_>) -> bool {
        let mut state = self.sockets.state.lock();
        let Some(entry) = state.open.get_mut(&self.id) else { return false };

        entry.reader = Some(cx.waker().clone());
        entry.eviction.is_some()
    }
}

impl Drop for SocketGuard {
    fn drop(&mut self) {
        let mut state = self.sockets.state.lock();
        if let Some(since) = state.open.remove(&self.id).and_then(|entry| entry.idle_since) {
            state.idle.remove(&since);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_connection_that_was_reused_before_its_last_response_was_reported_is_not_evicted() {
        let sockets = Sockets::new(1.into());
        let busy = Arc::clone(&sockets).open().await;
        busy.begin_request();
        busy.begin_request();
        sockets.end_request(busy.id);

        let _over_the_limit = sockets.open().await;

        assert!(!busy.is_evicted(&Context::from_waker(Waker::noop())));
    }
}
