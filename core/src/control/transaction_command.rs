//! What can be proposed about transactions.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::id::{BranchId, MessageId};
use crate::transaction::{Begin, BranchEnd, Participant, RequestedPhase, TransactionId, Vote};

/// One step that the leader's driver reports. Each step checks its own precondition: one that comes too late
/// has no effect.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DriverStep {
    /// The votes of all participants, or a single no.
    Voted {
        id: TransactionId,
        /// Branch by branch.
        votes: Vec<(BranchId, Vote)>,
    },
    /// It timed out.
    Expired(TransactionId),
    /// How branches ended after the decision.
    Acknowledged {
        id: TransactionId,
        /// Branch by branch.
        ends: Vec<(BranchId, BranchEnd)>,
    },
    /// Its messages were released, or dropped.
    Settled(TransactionId),
    /// It ended a while ago, and the archive has it.
    Forget(TransactionId),
}

/// A command about transactions. One that concerns a single transaction replies with `Transaction`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TransactionCommand {
    /// Begins a transaction. The same owner and key return the same transaction as long as it is kept.
    Begin(Box<Begin>),
    /// Adds participants: registered services.
    Enlist { id: TransactionId, participants: Vec<Participant> },
    /// Adds messages that are already stored and held. The transaction may also go on at once.
    Attach {
        id: TransactionId,
        messages: Vec<MessageId>,
        /// Set if nothing else will join.
        requested_phase: Option<RequestedPhase>,
    },
    /// Restarts its timeout.
    Renew {
        id: TransactionId,
        /// The new timeout from now, in seconds; the same as before if `None`.
        timeout_s: Option<u32>,
    },
    /// The owner asks for votes, or for the commit. If the outcome is already decided, the reply shows it
    /// instead of refusing.
    RequestPhase {
        id: TransactionId,
        /// The request of its owner.
        requested_phase: RequestedPhase,
        /// If set, has an effect only at this version.
        if_version: Option<u64>,
    },
    /// Rolls it back. If the outcome is already decided, the reply shows it instead of refusing.
    RollBack {
        id: TransactionId,
        /// The caller: a token's subject, verbatim. After a recovery, an operator may do more than the owner.
        by: Arc<str>,
    },
    /// An operator settled a branch by hand.
    Resolve {
        id: TransactionId,
        branch: BranchId,
        /// The operator: a token's subject.
        by: Arc<str>,
        /// A note about it: 1 to 200 bytes, no control characters.
        note: Arc<str>,
    },
    /// Steps from the leader of `term`, for many transactions at once; at most 10,000. Replies with
    /// `Changed`. Has no effect in an entry of another term.
    Drive {
        /// The term in which the sender leads.
        term: u64,
        steps: Vec<DriverStep>,
    },
    /// Pauses all transactions. Until they are resumed, undecided ones do not time out, and no participant is
    /// called. Replies with `Done`.
    Pause {
        /// The operator: a token's subject.
        by: Arc<str>,
    },
    /// Ends a pause. Replies with `Done`.
    Resume,
}
