//! Requests that wait for a message: a consumer's for the next one, and a caller's for the end of its own.
//!
//! While they wait, they cost the node nothing but memory. So they have a limit of their own, and count
//! neither towards its load nor towards the time of its responses.

use std::time::{Duration, Instant};

use axum::response::Response;
use hub_core::error::code;

use crate::extract::{Caller, HalfClose};
use crate::hub::Hub;
use crate::load::IdleRequest;
use crate::problem::Problem;
use crate::wait_slots::WaitSlot;

/// The longest wait, in seconds.
pub(crate) const MAX_WAIT_SECONDS: u32 = 60;

/// How long a request has waited on purpose. An extension of its response.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WaitTime(pub(crate) Duration);

/// The right of a request to wait.
pub(crate) struct LongPoll<'a> {
    hub: &'a Hub,
    caller: &'a Caller,
    half_close: HalfClose,
    started: Instant,
    wait: Duration,
    _slot: Option<(WaitSlot, IdleRequest)>,
}

impl<'a> LongPoll<'a> {
    /// Begins a wait of at most `seconds`; refused if too many requests wait already.
    pub(crate) fn begin(
        hub: &'a Hub,
        caller: &'a Caller,
        half_close: HalfClose,
        seconds: u32,
    ) -> Result<Self, Problem> {
        let refuse = || {
            hub.metrics.rejected("waiters");
            let detail = "too many requests are waiting for messages on this node";
            Problem::new(code::OVERLOADED, detail).retry_after(Duration::from_secs(1))
        };
        let acquire =
            || hub.long_polls.acquire(&caller.0, hub.options.get().max_in_flight).ok_or_else(refuse);
        let slot = (seconds > 0).then(acquire).transpose()?;

        Ok(Self {
            hub,
            caller,
            half_close,
            started: hub.clock.instant(),
            wait: Duration::from_secs(seconds.into()),
            _slot: slot.map(|slot| (slot, hub.load.begin_wait())),
        })
    }

    /// Completes when the time is over, the node stops, the token is no longer valid, or the client has
    /// stopped sending.
    pub(crate) async fn over(&self) {
        if self.wait.is_zero() {
            return;
        }
        let shutdown = self.hub.shutdown().announced();
        tokio::select! {
            () = tokio::time::sleep_until((self.started + self.wait).into()) => {}
            () = shutdown.cancelled() => {}
            () = self.caller.invalidated(self.hub) => {}
            () = self.half_close.wait() => {}
        }
    }

    /// Ends the wait, and notes its length in the response.
    pub(crate) fn finish(self, mut response: Response) -> Response {
        let waited = self.hub.clock.instant().saturating_duration_since(self.started);
        response.extensions_mut().insert(WaitTime(waited.min(self.wait)));
        response
    }
}
