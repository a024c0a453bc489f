//! Adaptive concurrency: how many calls at a time a node makes to a service. Pure: the caller passes the
//! time.
//!
//! The algorithm follows the model of BBR congestion control, with calls for packets, and without pacing. A
//! service is fully used when the calls in flight are its throughput times its *baseline*, the latency
//! without a queue. More calls only wait.
//!
//! - **Slow start** (BBR's Startup) doubles the limit in each round, for as long as the throughput follows.
//!   Long, uneven calls raise it with each completion that overtakes earlier calls.
//! - A **drain** (Drain and ProbeRTT) lowers the limit until the latency stops falling, and so measures the
//!   baseline. It ends slow start, follows a sharp rise in latency, and recurs while calls queue.
//! - In between (ProbeBW), the limit grows in increasing steps until the queue has its allowed length.
//! - Rejections, timeouts and errors are what loss is to BBR: they lower the limit only if they are more than
//!   stray ones.
//! - After an idle time or a freeze, slow start begins closer to the last limit the longer the calls take.
//!
//! Unlike packets, calls differ in their own duration. So the baseline is a mean and not a minimum, and each
//! comparison allows for the error of its sample. The simulation in `tests/program/concurrency` shows the
//! effect of a change to any constant.

mod baseline;
mod calls;
mod handler_time;
mod limiter;
mod phase;
mod rise;
mod round;
mod shares;
mod throttles;

use std::time::Duration;

pub use handler_time::HandlerTime;
pub use limiter::{Limiter, Ticket};
use serde::{Deserialize, Serialize};
pub use shares::Shares;
use strum::IntoStaticStr;

use crate::delivery::{Evidence, TargetResponse, TransportError};

/// Calls may wait at the service for this part of the baseline, divided among the nodes.
const QUEUE_RATIO: f64 = 0.3;
/// A smaller part for each node would be lost in the noise.
const MIN_QUEUE_RATIO: f64 = 0.1;

/// What a limiter must know besides its own calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bounds {
    /// The lowest limit.
    pub floor: u16,
    /// The highest limit. It goes before the floor.
    pub ceiling: u16,
    /// The timeout of a call.
    pub timeout: Duration,
    /// How many nodes deliver.
    pub nodes: u16,
    /// How many instances of the service may get calls.
    pub instances: u16,
}

impl Bounds {
    fn lowest(self) -> f64 {
        self.floor.min(self.ceiling).max(1).into()
    }

    /// For which part of the baseline calls may wait. A node's baseline can include the queue of the others,
    /// so the more nodes there are, the less each may add.
    fn queue_ratio(self) -> f64 {
        (QUEUE_RATIO / f64::from(self.nodes.max(1))).max(MIN_QUEUE_RATIO)
    }
}

/// What the end of a call says about the load of its service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LoadSignal {
    /// The service handled it in this time.
    Completed(Duration),
    /// It failed with an error, which load may or may not have caused.
    Failed,
    /// No response came in time.
    TimedOut,
    /// The service had no room for it: 429 or 503, without `Retry-After`.
    Rejected,
    /// The service had no room for it, and has asked for a pause with `Retry-After`.
    Throttled,
    /// Nothing.
    Unknown,
}

impl LoadSignal {
    /// Interprets a response. `evidence` is what it says about the service's health.
    #[must_use]
    pub const fn new(response: &TargetResponse, evidence: Evidence, took: Duration) -> Self {
        match (evidence, response) {
            (Evidence::NotCounted, _) => Self::Unknown,
            (Evidence::Success, _) => Self::Completed(took),
            (Evidence::Throttle, TargetResponse::Http { retry_after: None, .. }) => Self::Rejected,
            (Evidence::Throttle, _) => Self::Throttled,
            (_, TargetResponse::Failed(TransportError::Timeout)) => Self::TimedOut,
            (_, TargetResponse::Http { status: 503, .. }) => Self::Rejected,
            (Evidence::Failure | Evidence::Ambiguous | Evidence::Repeated, _) => Self::Failed,
        }
    }
}

/// The limit that keeps due messages of a service waiting. If nodes differ, the last one in this order is
/// shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, IntoStaticStr)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case", const_into_str)]
pub enum Bottleneck {
    /// The adaptive limit, while it is still growing.
    SlowStart,
    /// The adaptive limit, because more calls only wait at the service.
    Capacity,
    /// The adaptive limit, which has fallen with the number of usable instances.
    Instances,
    /// The adaptive limit, which 429s or 503s have lowered.
    Rejections,
    /// The adaptive limit, which errors have lowered.
    Errors,
    /// The adaptive limit, which timeouts have lowered.
    Timeouts,
    /// The service's `max_concurrency`.
    MaxConcurrency,
    /// The service's `rate_per_second`.
    Rate,
    /// The node's delivery slots.
    Slots,
    /// The node's limit on bytes in flight.
    Bytes,
    /// The pause that the service has asked for.
    RetryAfter,
    /// The service's circuit breaker.
    Breaker,
}
