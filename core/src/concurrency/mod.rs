//! Adaptive concurrency: how many calls at a time a node makes to a service. Pure: the caller passes the
//! time.
//!
//! The algorithm follows the model of BBR congestion control, with calls for packets, and without pacing. A
//! service is fully used when the calls in flight are its throughput times its *baseline*, the latency
//! without a queue. More calls only wait.
//!
//! - **Slow start** (BBR's Startup) doubles the limit in each round, for as long as the throughput follows.
//! - A **drain** (Drain and ProbeRTT) lowers the limit until the latency stops falling, and so measures the
//!   baseline. It ends slow start, follows a sharp rise in latency, and recurs while calls queue.
//! - In between (ProbeBW), the limit grows in increasing steps until the queue has its allowed length.
//! - Rejections, timeouts and errors are what loss is to BBR: they lower the limit only if they are more than
//!   stray ones.
//!
//! Unlike packets, calls differ in their own duration. So the baseline is a mean and not a minimum, and each
//! comparison allows for the error of its sample. The simulation in `tests/program/concurrency` shows the
//! effect of a change to any constant.

mod baseline;
mod handler_time;
mod limiter;
mod round;
mod shares;

use std::time::Duration;

pub use handler_time::HandlerTime;
pub use limiter::{Limiter, Ticket};
use serde::{Deserialize, Serialize};
pub use shares::Shares;

use crate::delivery::{Evidence, TargetResponse, TransportError};

/// What a limiter must know besides its own calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bounds {
    /// The highest limit.
    pub ceiling: u16,
    /// The timeout of a call.
    pub timeout: Duration,
    /// How many nodes deliver.
    pub nodes: u16,
}

impl Bounds {
    /// For which part of the baseline calls may wait. A node's baseline can include the queue of the others,
    /// so the more nodes there are, the less each may add.
    fn queue_ratio(self) -> f64 {
        (0.3 / f64::from(self.nodes.max(1))).max(0.1)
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
    /// The service had no room for it.
    Rejected,
    /// The service had no room for it, and gets no calls for a while.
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
            (Evidence::Throttle, _) => Self::Throttled,
            (_, TargetResponse::Failed(TransportError::Timeout)) => Self::TimedOut,
            (_, TargetResponse::Http { status: 503, .. }) => Self::Rejected,
            (Evidence::Failure | Evidence::Ambiguous | Evidence::Repeated, _) => Self::Failed,
        }
    }
}

/// The limit that keeps due messages of a service waiting. If nodes differ, the last one in this order is
/// shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Bottleneck {
    /// The adaptive limit, while it is still growing.
    SlowStart,
    /// The adaptive limit, which has found what the service can take.
    Capacity,
    /// The service's `max_concurrency`.
    MaxConcurrency,
    /// The service's `rate_per_second`.
    Rate,
    /// The node's delivery slots.
    Slots,
    /// The node's limit on bytes in flight.
    Bytes,
}

impl Bottleneck {
    /// The name used in interfaces.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::SlowStart => "slow_start",
            Self::Capacity => "capacity",
            Self::MaxConcurrency => "max_concurrency",
            Self::Rate => "rate",
            Self::Slots => "slots",
            Self::Bytes => "bytes",
        }
    }
}
