//! What can be proposed about circuit breakers.

use serde::{Deserialize, Serialize};

use crate::breaker::{BreakerOverride, Config, Mode, ProbeOutcome, Report};
use crate::id::{NodeId, ServiceName};
use crate::time::Timestamp;

/// What an operator does to a breaker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BreakerChange {
    Mode {
        mode: Mode,
        /// When it ends; an hour from now if `None`. Not for auto.
        until: Option<Timestamp>,
    },
    /// Closes the breaker, in mode auto, with all counters zero.
    Reset,
    /// Sets its own settings; with `None`, those that it registered with, or the cluster's defaults, apply
    /// again.
    Configure(Option<Config>),
}

/// A command about breakers. Verdicts and probes carry the epoch of the record they were made on, and have no
/// effect at another one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BreakerCommand {
    /// A node's changed verdicts on many targets at once; at most 10,000. Replies with `Changed`: how many of
    /// them changed something. A verdict at another epoch does not.
    Reports {
        /// The reporting node: a member.
        node: NodeId,
        reports: Vec<Report>,
    },
    /// Breakers that are due by the leader's timer, each at its epoch; at most 10,000. Replies with
    /// `Changed`.
    Advance(Vec<(ServiceName, u64)>),
    /// A node that holds a due message asks for the probe. Replies with `Breaker`.
    RequestProbe {
        service: ServiceName,
        /// The node that asks: a member.
        node: NodeId,
        /// The breaker's epoch, as the node knows it.
        epoch: u64,
    },
    /// The holder of the probe reports. Replies with `Breaker`.
    ProbeDone {
        service: ServiceName,
        /// The reporting node.
        node: NodeId,
        epoch: u64,
        outcome: ProbeOutcome,
    },
    /// An operator changes a breaker. Replies with `Breaker`.
    Override {
        /// The service that the breaker belongs to.
        service: ServiceName,
        /// By whom, why, and at which epoch.
        request: BreakerOverride,
        change: BreakerChange,
    },
    /// Sets the defaults, for all breakers without settings of their own. Replies with `Done`.
    Defaults(Config),
}
