//! What one request asks of the rate limits, and the answer.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::{MAX_PERMITS, Rate};
use crate::id::ServiceName;

/// Rate limits on messages; `None` means unlimited.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Rates {
    /// For each caller, over all its messages.
    pub caller: Option<Rate>,
    /// For each target, over all senders.
    pub target: Option<Rate>,
}

impl Rates {
    /// The permits for a caller's messages; `targets` has the target of each.
    pub fn request<'a>(
        self,
        caller: &str,
        targets: impl Iterator<Item = &'a ServiceName>,
        atomic: bool,
    ) -> LimitRequest {
        if self == Self::default() {
            return LimitRequest::default();
        }

        let mut counts: BTreeMap<&ServiceName, u32> = BTreeMap::new();
        for target in targets {
            *counts.entry(target).or_default() += 1;
        }
        let total = counts.values().sum();

        let demand = |key, rate, permits: u32| PermitDemand { key, rate, permits: permits.min(MAX_PERMITS) };
        LimitRequest {
            caller: self
                .caller
                .filter(|_| total > 0)
                .map(|rate| demand(LimitKey::Caller(caller.into()), rate, total)),
            targets: counts
                .into_iter()
                .filter_map(|(name, permits)| {
                    Some(demand(LimitKey::Target(name.clone()), self.target?, permits))
                })
                .collect(),
            atomic,
        }
    }
}

/// Which permits are counted.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum LimitKey {
    /// Permits of a caller, by its token's subject.
    Caller(Arc<str>),
    /// Permits of a target, for messages that are sent to it.
    Target(ServiceName),
    /// Permits of a target, for messages that are delivered to it.
    Delivery(ServiceName),
}

/// Permits of one key, one for each message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PermitDemand {
    /// Which permits.
    pub key: LimitKey,
    /// How fast permits are added, and how many are saved up.
    pub rate: Rate,
    /// How many; at most [`MAX_PERMITS`].
    pub permits: u32,
}

/// Everything that one request asks for. It is decided in one step: no other request comes in between, and a
/// refused demand costs nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LimitRequest {
    /// The caller's permits, for all messages of the request. The caller pays only for messages whose targets
    /// have permits.
    pub caller: Option<PermitDemand>,
    /// The targets' permits, each target once.
    pub targets: Vec<PermitDemand>,
    /// All or none: one target without permits refuses the whole request.
    pub atomic: bool,
}

impl LimitRequest {
    /// Whether it asks for nothing.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.caller.is_none() && self.targets.is_empty()
    }

    /// All demands, the caller's first.
    pub fn demands(&self) -> impl Iterator<Item = &PermitDemand> {
        self.caller.iter().chain(&self.targets)
    }
}

/// What happened to one demand.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LimitOutcome {
    /// The permits were taken.
    Granted,
    /// There were too few permits.
    Rejected,
    /// There were enough permits, but none were taken because of another demand.
    NotTaken,
}

/// The answer to one demand.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DemandResult {
    /// What happened to the demand.
    pub outcome: LimitOutcome,
    /// Permits left.
    pub remaining: u32,
    /// Time until enough permits are available, if nobody takes any in the meantime; zero unless refused.
    pub retry_after: Duration,
    /// Time until all permits are saved up again.
    pub reset_after: Duration,
}

/// The answer to an [`LimitRequest`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LimitDecision {
    /// The answer to the caller's demand. `Rejected` refuses the whole request.
    pub caller: Option<DemandResult>,
    /// The answers to the targets' demands, in the same order.
    pub targets: Vec<DemandResult>,
}

impl LimitDecision {
    /// All results, the caller's first.
    pub fn results(&self) -> impl Iterator<Item = &DemandResult> {
        self.caller.iter().chain(&self.targets)
    }

    /// Splits rulings that are in the order of [`LimitRequest::demands`]; `None` if their number differs.
    #[must_use]
    pub fn from_results(request: &LimitRequest, results: Vec<DemandResult>) -> Option<Self> {
        if results.len() != request.demands().count() {
            return None;
        }
        let mut results = results.into_iter();
        let caller = request.caller.as_ref().and_then(|_| results.next());
        Some(Self { caller, targets: results.collect() })
    }
}
