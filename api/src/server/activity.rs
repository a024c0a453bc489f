//! The time limits of a connection.
//!
//! hyper has only `header_read_timeout`, which does not serve. It also runs between requests, so one value
//! would have to be both the short limit for a header and the long one that load balancers rely on for idle
//! connections. It ends no idle HTTP/2 connection, and none whose client has stopped reading.

use std::sync::Arc;
use std::time::Instant;

use hub_core::port::Clock;
use hyper::Version;
use parking_lot::Mutex;

use super::options::ServerOptions;
use crate::extract::HalfClose;

/// What a connection is doing. Its requests and its stream share this.
pub(super) struct Activity {
    clock: Arc<dyn Clock>,
    state: Mutex<State>,
    /// Set when the input of an HTTP/1 connection has ended.
    pub(super) half_close: HalfClose,
}

struct State {
    in_flight: usize,
    /// Known from the first request on. The frames of HTTP/2 also arrive between requests.
    is_http2: bool,
    idle_since: Instant,
    /// When the next header began to arrive. The first one counts from the start of the connection.
    header_since: Option<Instant>,
    write_blocked_since: Option<Instant>,
}

/// A request in progress.
pub(super) struct RequestGuard(Arc<Activity>);

impl Drop for RequestGuard {
    fn drop(&mut self) {
        let mut state = self.0.state.lock();
        state.in_flight -= 1;
        state.idle_since = self.0.clock.instant();
    }
}

impl Activity {
    pub(super) fn new(clock: Arc<dyn Clock>) -> Self {
        let now = clock.instant();
        let state = State {
            in_flight: 0,
            is_http2: false,
            idle_since: now,
            header_since: Some(now),
            write_blocked_since: None,
        };
        Self { clock, state: Mutex::new(state), half_close: HalfClose::default() }
    }

    pub(super) fn begin(self: &Arc<Self>, version: Version) -> RequestGuard {
        self.half_close.begin_request();
        let mut state = self.state.lock();
        state.in_flight += 1;
        state.is_http2 = version == Version::HTTP_2;
        state.header_since = None;
        RequestGuard(Arc::clone(self))
    }

    pub(super) fn record_read(&self) {
        let mut state = self.state.lock();
        if !state.is_http2 && state.in_flight == 0 {
            state.header_since.get_or_insert_with(|| self.clock.instant());
        }
    }

    /// Records whether a write had to wait. A connection is not idle while a slow client takes its response.
    pub(super) fn record_write(&self, is_blocked: bool) {
        let mut state = self.state.lock();
        if is_blocked {
            state.write_blocked_since.get_or_insert_with(|| self.clock.instant());
        } else if state.write_blocked_since.take().is_some() {
            state.idle_since = self.clock.instant();
        }
    }

    /// Whether an HTTP/1 request is in progress, or its response is not written completely.
    pub(super) fn owes_http1_response(&self) -> bool {
        let state = self.state.lock();
        !state.is_http2 && (state.in_flight > 0 || state.write_blocked_since.is_some())
    }

    /// Completes when the connection has taken too long, with the reason as a label for metrics.
    pub(super) async fn timed_out(&self, options: &ServerOptions) -> &'static str {
        loop {
            // No limit that begins during this time can end within it, so requests need not reset a timer.
            let mut wait = options.idle_timeout.min(options.write_timeout).min(*options.header_timeout.get());
            if let Some((deadline, reason)) = self.deadline(options) {
                let left = deadline.saturating_duration_since(self.clock.instant());
                if left.is_zero() {
                    return reason;
                }
                wait = wait.min(left);
            }
            tokio::time::sleep(wait).await;
        }
    }

    fn deadline(&self, options: &ServerOptions) -> Option<(Instant, &'static str)> {
        let state = self.state.lock();
        // The response to a client that watches would stay in memory. It can come back and resume.
        if let Some(since) = state.write_blocked_since
            && self.half_close.has_waiter()
        {
            return Some((since + options.write_timeout, "write_timeout"));
        }
        // A request has its own deadline.
        if state.in_flight > 0 {
            return None;
        }
        Some(match state.header_since {
            Some(since) => (since + *options.header_timeout.get(), "header_timeout"),
            None => (state.idle_since + options.idle_timeout, "idle_timeout"),
        })
    }
}
