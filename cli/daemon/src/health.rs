//! Whether a relay, or one route of a bridge, works. Logs each change, and a lasting failure now and then.

use std::time::{Duration, Instant};

use hub_types::shell::one_line;
use message_hub_client::source;
use parking_lot::Mutex;
use prometheus::IntGauge;

use crate::Log;

const LOG_INTERVAL: Duration = Duration::from_secs(30);
/// How many different warnings are logged in that time.
const MAX_LOGGED: usize = 4;

pub struct Health {
    ready: IntGauge,
    failure: Mutex<Option<LastingFailure>>,
    log: Log,
}

/// Rounds that have failed in a row.
struct LastingFailure {
    since: Instant,
    next_log: Instant,
    /// The warnings of the current interval.
    logged: Vec<String>,
}

impl Health {
    pub const fn new(ready: IntGauge, log: Log) -> Self {
        Self { ready, failure: Mutex::new(None), log }
    }

    pub(crate) fn is_ready(&self) -> bool {
        self.ready.get() != 0
    }

    pub fn failing_seconds(&self) -> u32 {
        let seconds =
            self.failure.lock().as_ref().map_or(0, |failure| (source::instant() - failure.since).as_secs());
        u32::try_from(seconds).unwrap_or(u32::MAX)
    }

    pub fn record_success(&self, line: &str) {
        if !self.is_ready() {
            self.ready.set(1);
            *self.failure.lock() = None;
            (self.log)(line);
        }
    }

    pub fn record_failure(&self, warning: &str) {
        self.ready.set(0);

        let now = source::instant();
        let mut failure = self.failure.lock();
        let failure =
            failure.get_or_insert_with(|| LastingFailure { since: now, next_log: now, logged: Vec::new() });
        if now >= failure.next_log {
            failure.next_log = now + LOG_INTERVAL;
            failure.logged.clear();
        }
        if failure.logged.len() < MAX_LOGGED && !failure.logged.iter().any(|logged| logged == warning) {
            failure.logged.push(warning.to_owned());
            (self.log)(&format!("warning: {}", one_line(warning)));
        }
    }
}
