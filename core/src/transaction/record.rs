//! A transaction, as the cluster has agreed on it.

use std::sync::Arc;

use hub_types::enums::UnknownWord;
use serde::{Deserialize, Serialize};
use strum::{Display, EnumString, IntoStaticStr, VariantNames};

use super::{Branch, TransactionId};
use crate::id::{BranchId, MessageId, ServiceName};
use crate::time::Timestamp;

/// A cluster that is recovered or restored continues with the next term that is a multiple of this. An
/// ordinary election raises the term by one, so no cluster gets this far by elections alone.
pub const RECOVERY_TERM_STEP: u64 = 1 << 20;

/// Where a transaction stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[derive(Display, EnumString, IntoStaticStr, VariantNames)]
#[strum(serialize_all = "snake_case", const_into_str)]
#[strum(parse_err_ty = UnknownWord, parse_err_fn = UnknownWord::of::<Self>)]
pub enum Status {
    /// Participants and messages may join.
    Active,
    /// Its participants vote.
    Preparing,
    /// All voted yes. Its owner decides whether it commits.
    Prepared,
    /// The decision is to commit. Participants are being told.
    Committing,
    /// All participants know the decision.
    Committed,
    /// The decision is to roll back. Participants are being told.
    Aborting,
    /// All participants know the decision.
    Aborted,
}

impl Status {
    pub const ALL: [Self; 7] = [
        Self::Active,
        Self::Preparing,
        Self::Prepared,
        Self::Committing,
        Self::Committed,
        Self::Aborting,
        Self::Aborted,
    ];

    /// Whether it has ended.
    #[must_use]
    pub const fn is_final(self) -> bool {
        matches!(self, Self::Committed | Self::Aborted)
    }
}

/// The owner's request for a transaction that all participants have joined.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum RequestedPhase {
    /// Find out whether it can commit, and wait.
    Prepare,
    /// Commit if it can.
    Commit,
}

/// How a transaction ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[derive(IntoStaticStr, VariantNames)]
#[strum(serialize_all = "snake_case", const_into_str)]
pub enum Outcome {
    /// All of it happens.
    Committed,
    /// None of it happens.
    Aborted,
}

/// Why it was decided so.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, IntoStaticStr)]
#[strum(serialize_all = "snake_case", const_into_str)]
pub enum Reason {
    /// All voted yes, and it was asked to commit.
    AllAgreed,
    VotedNo {
        branch: BranchId,
    },
    TimedOut {
        /// The state in which its time ran out.
        during: Status,
    },
    /// Rolled back by request.
    RolledBack {
        /// The caller that asked for it.
        by: Arc<str>,
    },
    /// The store no longer has one of its messages.
    MessageLost {
        message: MessageId,
    },
}

/// The one decision on a transaction. It never changes.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Decision {
    /// Whether the transaction commits or rolls back.
    pub outcome: Outcome,
    /// What led to the outcome.
    pub reason: Reason,
    /// When it was decided.
    pub at: Timestamp,
    /// In which log entry.
    pub index: u64,
}

/// The state of a transaction, with its details.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Phase {
    /// Participants and messages may join.
    Active {
        /// When it is rolled back.
        until: Timestamp,
    },
    /// Its participants vote.
    Preparing {
        /// What follows if all say yes.
        requested_phase: RequestedPhase,
        /// When it is rolled back.
        until: Timestamp,
    },
    /// All voted yes.
    Prepared {
        /// When it is rolled back.
        until: Timestamp,
    },
    /// There is a decision.
    Decided {
        /// The outcome and its reason.
        decision: Decision,
        /// Its messages were released, or dropped.
        settled: bool,
        /// When all knew it; `None` while some do not.
        ended_at: Option<Timestamp>,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Transaction {
    pub id: TransactionId,
    /// Who began it: a token's subject.
    pub owner: Arc<str>,
    /// The idempotency key under which it was begun, and a fingerprint of the request.
    pub key: Option<(Arc<str>, u64)>,
    /// JSON text of an object, for people.
    pub metadata: Option<Arc<str>>,
    /// Rises when something joins.
    pub version: u64,
    /// The term of the entry that changed it last. Requests of clients leave it as it is while the
    /// transaction [may be decided](Self::may_be_decided).
    pub epoch: u64,
    /// How long it may stay active, in seconds, from each renewal on.
    pub timeout_s: u32,
    pub created_at: Timestamp,
    /// When its participants were asked to vote.
    pub frozen_at: Option<Timestamp>,
    /// When all had voted yes.
    pub prepared_at: Option<Timestamp>,
    /// Where it stands.
    pub phase: Phase,
    /// Its participants, in the order in which they joined.
    pub branches: Vec<Branch>,
    /// Messages sent only if it commits.
    pub messages: Vec<MessageId>,
}

impl Transaction {
    #[must_use]
    pub const fn status(&self) -> Status {
        match &self.phase {
            Phase::Active { .. } => Status::Active,
            Phase::Preparing { .. } => Status::Preparing,
            Phase::Prepared { .. } => Status::Prepared,
            Phase::Decided { decision, ended_at, .. } => match (decision.outcome, ended_at) {
                (Outcome::Committed, None) => Status::Committing,
                (Outcome::Committed, Some(_)) => Status::Committed,
                (Outcome::Aborted, None) => Status::Aborting,
                (Outcome::Aborted, Some(_)) => Status::Aborted,
            },
        }
    }

    /// The decision, if there is one.
    #[must_use]
    pub const fn decision(&self) -> Option<&Decision> {
        match &self.phase {
            Phase::Decided { decision, .. } => Some(decision),
            _ => None,
        }
    }

    /// Whether it has been undecided since before the cluster was last recovered or restored. The cluster may
    /// then have lost its decision, but a participant may have followed it. `term` is the current one.
    #[must_use]
    pub const fn may_be_decided(&self, term: u64) -> bool {
        self.decision().is_none() && self.epoch / RECOVERY_TERM_STEP < term / RECOVERY_TERM_STEP
    }

    /// When it is rolled back unless something happens; `None` once it is decided.
    #[must_use]
    pub const fn expires_at(&self) -> Option<Timestamp> {
        match &self.phase {
            Phase::Active { until } | Phase::Preparing { until, .. } | Phase::Prepared { until } => {
                Some(*until)
            }
            Phase::Decided { .. } => None,
        }
    }

    /// When all knew the decision.
    #[must_use]
    pub const fn ended_at(&self) -> Option<Timestamp> {
        match &self.phase {
            Phase::Decided { ended_at, .. } => *ended_at,
            _ => None,
        }
    }

    /// A branch, by its id.
    #[must_use]
    pub fn branch(&self, id: &BranchId) -> Option<&Branch> {
        self.branches.iter().find(|branch| branch.participant.id == *id)
    }

    /// Whether a branch defied the decision and is not settled yet.
    #[must_use]
    pub fn needs_operator(&self) -> bool {
        self.branches.iter().any(Branch::needs_operator)
    }

    /// `service` joined.
    #[must_use]
    pub fn involves(&self, service: &ServiceName) -> bool {
        self.branches.iter().any(|branch| branch.participant.service == *service)
    }
}
