//! A service with a fixed number of workers. Calls that find none free wait in the order of their arrival.

use std::collections::HashMap;
use std::time::Duration;

use hub_core::delivery::{TargetResponse, TransportError};
use hub_core::time::Timestamp;
use rand::RngExt;
use rand::rngs::SmallRng;

pub(super) const WORKERS: usize = 32;
pub(super) const TIMEOUT: Duration = Duration::from_secs(10);
/// Errors return much sooner than successes.
const ERROR_TIME: Duration = Duration::from_millis(10);

/// What the service does with a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Handler {
    /// Succeeds after about this many milliseconds.
    Works(u64),
    Answers(u16),
    /// Occupies a worker for the whole timeout.
    Hangs,
    RefusesConnection,
}

pub(super) struct Service {
    /// For the tenants that have no handler of their own.
    pub(super) handler: Handler,
    pub(super) handlers: HashMap<&'static str, Handler>,
    /// When each worker is free again.
    workers: [Timestamp; WORKERS],
}

impl Service {
    pub(super) fn new(handler: Handler) -> Self {
        Self { handler, handlers: HashMap::new(), workers: [Timestamp::EPOCH; WORKERS] }
    }

    /// Returns when the call ends for the caller, and how.
    pub(super) fn call(
        &mut self,
        tenant: &str,
        now: Timestamp,
        random: &mut SmallRng,
    ) -> (Timestamp, TargetResponse) {
        let (work, status) = match *self.handlers.get(tenant).unwrap_or(&self.handler) {
            Handler::Works(millis) => {
                (Duration::from_millis(millis * random.random_range(90..=110) / 100), 200)
            }
            Handler::Answers(status) => (ERROR_TIME, status),
            Handler::Hangs => (TIMEOUT, 200),
            Handler::RefusesConnection => {
                return (now.plus(ERROR_TIME), TargetResponse::Failed(TransportError::Connect));
            }
        };

        let free_at = self.workers.iter_mut().min().unwrap();
        *free_at = now.max(*free_at).plus(work);

        if free_at.since(now) < TIMEOUT {
            (*free_at, TargetResponse::Http { status, retry_after: None })
        } else {
            (now.plus(TIMEOUT), TargetResponse::Failed(TransportError::Timeout))
        }
    }
}
