//! Frozen shapes of the parts of breakers, as used in commands, replies and records.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::frozen::frozen;
use crate::breaker::{
    BreakerOverride, BreakerVote, Cause, Config, Counts, Initiator, Mode, Probe, ProbeOutcome, Refused,
    Report, State, TransitionReason,
};
use crate::id::{NodeId, ServiceName};
use crate::time::Timestamp;

frozen!(struct ConfigV1 of Config {
    reset_timeout_s: u32,
    failure_threshold: u32,
    window_s: u32,
    min_calls: u32,
    failure_permille: u16,
    slow_ms: Option<u32>,
    slow_permille: u16,
    success_threshold: u32,
    max_open_s: u32,
});

frozen!(struct CountsV1 of Counts { calls: u32, failures: u32, slow: u32, consecutive: u32 });

frozen!(enum CauseV1 of Cause { Consecutive {}, FailureRate {}, SlowRate {} });

frozen!(enum ModeV1 of Mode { Auto {}, ForcedOpen {}, ForcedClosed {}, Observe {} });

frozen!(enum StateV1 of State { Closed {}, Open {}, HalfOpen {} });

frozen!(enum OutcomeV1 of ProbeOutcome {
    Succeeded {},
    Failed { retry_after_ms: Option<u64> },
    Throttled { retry_after_ms: Option<u64> },
    Unused {},
});

frozen!(struct ProbeV1 of Probe {
    node: NodeId,
    granted_at: Timestamp,
    begin_before: Timestamp,
    lease_until: Timestamp,
});

frozen!(enum TransitionReasonV1 of TransitionReason {
    Votes { unhealthy: u32, objections: u32 },
    WouldOpen { unhealthy: u32, objections: u32 },
    ProbeGranted {},
    ProbesSucceeded {},
    ProbeFailed {},
    ProbeThrottled {},
    LeaseEnded {},
    ModeSet { mode: ModeV1 },
    ModeEnded { mode: ModeV1 },
    Reset {},
    Configured {},
});

frozen!(enum InitiatorV1 of Initiator {
    Cluster {},
    Node { node: NodeId },
    Operator { actor: Arc<str>, reason: Option<Arc<str>> },
});

frozen!(enum RefusedV1 of Refused {
    Stale { current: u64 },
    NotOpen {},
    NotDue { retry_at: Timestamp },
    ProbeTaken { node: NodeId, until: Timestamp },
    NotHolder {},
    Mode { mode: ModeV1 },
    NotClosed {},
    NoEvidence {},
});

frozen!(struct BreakerOverrideV1 of BreakerOverride { actor: Arc<str>, reason: Option<Arc<str>>, if_epoch: Option<u64> });

frozen!(struct ReportV1 of Report {
    service: ServiceName,
    epoch: u64,
    verdict: BreakerVoteV1<u64>,
    counts: CountsV1,
    success_age_ms: Option<u64>,
    failure_age_ms: Option<u64>,
    retry_after_ms: Option<u64>,
});

#[derive(Serialize, Deserialize)]
pub(super) enum BreakerVoteV1<T> {
    Unhealthy { cause: CauseV1, since: T },
    Healthy { success: Option<T> },
}

impl<T> From<BreakerVote<T>> for BreakerVoteV1<T> {
    fn from(verdict: BreakerVote<T>) -> Self {
        match verdict {
            BreakerVote::Unhealthy { cause, since } => Self::Unhealthy { cause: cause.into(), since },
            BreakerVote::Healthy { success } => Self::Healthy { success },
        }
    }
}

impl<T> From<BreakerVoteV1<T>> for BreakerVote<T> {
    fn from(verdict: BreakerVoteV1<T>) -> Self {
        match verdict {
            BreakerVoteV1::Unhealthy { cause, since } => Self::Unhealthy { cause: cause.into(), since },
            BreakerVoteV1::Healthy { success } => Self::Healthy { success },
        }
    }
}
