//! One participant's part in a transaction.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use strum::IntoStaticStr;

use crate::id::{BranchId, ServiceName};

/// Shortest time that one call of a participant may be given, in milliseconds.
pub const MIN_CALL_TIMEOUT_MS: u32 = 100;
/// The longest timeout of a call to a participant.
pub const MAX_CALL_TIMEOUT_MS: u32 = 60_000;

/// Longest text of a participant or an operator that a record keeps, in bytes.
pub const MAX_TEXT_BYTES: usize = 200;

/// The part of a text that a record keeps: participants may answer with whole pages.
pub(super) fn truncated(text: &Arc<str>) -> Arc<str> {
    if text.len() <= MAX_TEXT_BYTES {
        return Arc::clone(text);
    }
    text[..text.floor_char_boundary(MAX_TEXT_BYTES)].into()
}

/// Who takes part, and how it is called.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Participant {
    /// Unique within the transaction.
    pub id: BranchId,
    /// The service, which may move or restart meanwhile.
    pub service: ServiceName,
    /// Instead of the path that the service registered.
    pub path: Option<Arc<str>>,
    /// For one call; the hub's default if `None`.
    pub timeout_ms: Option<u32>,
    /// It only reads: once it has voted it is out.
    pub read_only: bool,
    /// JSON text of an object for this participant alone.
    pub metadata: Option<Arc<str>>,
}

impl Participant {
    /// Size of this participant's own metadata.
    pub(crate) fn own_bytes(&self) -> usize {
        self.metadata.as_deref().map_or(0, str::len)
    }
}

/// The answer of a participant to `prepare`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Vote {
    /// Its work is durable, and it will do as it is told.
    Prepared,
    /// It changed nothing: it need not be told.
    ReadOnly,
    /// It will not commit, for good.
    No {
        /// The participant's reason, or the class of its answer.
        reason: Arc<str>,
    },
}

impl Vote {
    /// With a reason that is not too long to be kept.
    pub(super) fn truncated(&self) -> Self {
        match self {
            Self::No { reason } => Self::No { reason: truncated(reason) },
            other => other.clone(),
        }
    }
}

/// How far a branch is with the decision.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize, IntoStaticStr)]
#[strum(serialize_all = "snake_case", const_into_str)]
pub enum BranchEnd {
    /// It has not said that it is done.
    #[default]
    Open,
    /// Its answer makes no sense. It is asked again, slowly.
    Stuck { reason: Arc<str> },
    /// It did as it was told.
    Done,
    /// It had decided by itself, and otherwise than the transaction, or in part.
    Heuristic {
        /// The participant's reason.
        note: Arc<str>,
    },
    /// An operator settled it by hand.
    Resolved {
        /// The operator who resolved it.
        by: Arc<str>,
        /// A note about how it was settled.
        note: Arc<str>,
    },
}

impl BranchEnd {
    /// With texts that are not too long to be kept.
    pub(super) fn truncated(&self) -> Self {
        match self {
            Self::Stuck { reason } => Self::Stuck { reason: truncated(reason) },
            Self::Heuristic { note } => Self::Heuristic { note: truncated(note) },
            Self::Resolved { by, note } => Self::Resolved { by: truncated(by), note: truncated(note) },
            other => other.clone(),
        }
    }
}

/// A branch of a transaction.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Branch {
    /// Who takes part.
    pub participant: Participant,
    /// Its vote, once the cluster has agreed on it.
    pub vote: Option<Vote>,
    /// How far it is with the decision.
    pub end: BranchEnd,
}

impl Branch {
    /// It has not voted.
    #[must_use]
    pub const fn new(participant: Participant) -> Self {
        Self { participant, vote: None, end: BranchEnd::Open }
    }

    /// Once there is a decision, it is still to be told to this branch.
    #[must_use]
    pub const fn is_open(&self) -> bool {
        matches!(self.end, BranchEnd::Open | BranchEnd::Stuck { .. })
            && !matches!(self.vote, Some(Vote::ReadOnly))
    }

    /// It did not follow the decision, and by itself it will not: a person has to settle it.
    #[must_use]
    pub const fn needs_operator(&self) -> bool {
        matches!(self.end, BranchEnd::Stuck { .. } | BranchEnd::Heuristic { .. })
    }
}
