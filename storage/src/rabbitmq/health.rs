//! Problems with the broker, as shown to operators: why there is no connection, and which queues cannot be
//! used.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::error::{Error, chain};

/// A connection that fails soon after it was made is not healthy, so the cause of the last failure is
/// reported for this long.
const FAILURE_REPORT_WINDOW: Duration = Duration::from_secs(10);
/// Maximum number of queues named at once.
const MAX_REPORTED_QUEUES: usize = 3;

/// The known problems.
#[derive(Default)]
pub(super) struct Health(Mutex<State>);

#[derive(Default)]
struct State {
    last_disconnect: Option<(Instant, String)>,
    /// Why each of these queues cannot be used.
    unusable: BTreeMap<String, String>,
}

impl Health {
    /// Records that the connection ended, or could not be made.
    pub(super) fn record_disconnect(&self, error: &Error, now: Instant) {
        self.0.lock().last_disconnect = Some((now, chain(error)));
    }

    /// Records whether a queue can be used. Returns whether that has changed.
    pub(super) fn record_declaration(&self, queue: String, error: Option<&Error>) -> bool {
        let mut state = self.0.lock();
        match error {
            Some(error) => {
                let reason = chain(error);
                state.unusable.insert(queue, reason.clone()) != Some(reason)
            }
            None => state.unusable.remove(&queue).is_some(),
        }
    }

    /// Why there is no connection, or no lasting one.
    pub(super) fn connection_problem(&self, is_connected: bool, now: Instant) -> Option<String> {
        let state = self.0.lock();
        let (at, reason) = state.last_disconnect.as_ref()?;
        let tells = !is_connected || now.saturating_duration_since(*at) < FAILURE_REPORT_WINDOW;
        tells.then(|| reason.clone())
    }

    pub(super) fn is_unusable(&self, queue: &str) -> bool {
        self.0.lock().unusable.contains_key(queue)
    }

    /// Which queues cannot be used, and why.
    pub(super) fn queue_problems(&self) -> Option<String> {
        let state = self.0.lock();
        let named: Vec<&str> =
            state.unusable.values().take(MAX_REPORTED_QUEUES).map(String::as_str).collect();
        let more = state.unusable.len().saturating_sub(MAX_REPORTED_QUEUES);
        match (named.is_empty(), more) {
            (true, _) => None,
            (false, 0) => Some(named.join("; ")),
            (false, more) => Some(format!("{}; and {more} more queues", named.join("; "))),
        }
    }
}
