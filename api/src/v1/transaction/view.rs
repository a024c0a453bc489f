//! Transactions as the API shows them.

use std::sync::Arc;

use hub_core::control::DataLoss;
use hub_core::id::{BranchId, MessageId, ServiceName};
use hub_core::time::Timestamp;
use hub_core::transaction::{
    Branch, BranchEnd, Outcome, Participant, Pause, Reason, Status, Transaction, TransactionId, Vote,
};
use serde::Serialize;
use serde_json::value::RawValue;
use serde_with::skip_serializing_none;
use utoipa::ToSchema;

use crate::branch_vote::vote;
use crate::v1::message::{AcceptedView, WaitingFor};

/// A transaction that was begun.
#[derive(Debug, Serialize, ToSchema)]
pub struct BegunView {
    /// Its id.
    #[schema(value_type = String, format = "uuid")]
    pub id: TransactionId,
    /// Its current state.
    #[schema(value_type = crate::enums::TransactionStatus)]
    pub status: Status,
    /// Rises when participants or messages join; also sent as `ETag`.
    pub version: u64,
    /// The term of its last change.
    pub epoch: u64,
    /// When it times out and is rolled back; null once it is decided.
    #[schema(required = true)]
    pub expires_at: Option<Timestamp>,
    /// Messages that are delivered only if it commits.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(value_type = Vec<String>)]
    pub messages: Vec<MessageId>,
}

impl From<&Transaction> for BegunView {
    fn from(transaction: &Transaction) -> Self {
        Self {
            id: transaction.id,
            status: transaction.status(),
            version: transaction.version,
            epoch: transaction.epoch,
            expires_at: transaction.expires_at(),
            messages: transaction.messages.clone(),
        }
    }
}

/// Messages that joined a transaction.
#[derive(Debug, Serialize, ToSchema)]
pub struct AttachedView {
    /// The transaction.
    #[schema(value_type = String, format = "uuid")]
    pub id: TransactionId,
    /// Its version now.
    pub version: u64,
    /// The messages, in the order of the request.
    pub messages: Vec<AcceptedView>,
}

/// All participants voted yes.
#[derive(Debug, Serialize, ToSchema)]
pub struct PreparedView {
    /// The transaction.
    #[schema(value_type = String, format = "uuid")]
    pub id: TransactionId,
    /// Always true: if the transaction cannot commit, the answer is a problem.
    pub prepared: bool,
    /// Its current state.
    #[schema(value_type = crate::enums::TransactionStatus)]
    pub status: Status,
    /// Commit before this time, or the transaction is rolled back; null if it is already committed.
    #[schema(required = true)]
    pub expires_at: Option<Timestamp>,
}

impl From<&Transaction> for PreparedView {
    fn from(transaction: &Transaction) -> Self {
        let id = transaction.id;
        let status = transaction.status();
        let expires_at = transaction.expires_at();
        Self { id, prepared: true, status, expires_at }
    }
}

/// Whether participants and messages have followed a decision.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Phase2 {
    /// All have followed it.
    Done,
    /// The decision is final, but some have not followed it yet.
    Pending,
    /// All were told, and some had decided otherwise by themselves.
    Split,
}

/// A participant that did not follow the decision.
#[derive(Debug, Serialize, ToSchema)]
pub struct SplitView {
    /// Its branch.
    #[schema(value_type = String)]
    pub branch: BranchId,
    /// The service.
    #[schema(value_type = String)]
    pub service: ServiceName,
    /// `heuristic`: it had decided otherwise on its own. `stuck`: its answers make no sense.
    #[schema(value_type = crate::enums::BranchState)]
    pub state: &'static str,
    /// In its words, or the class of its answer.
    #[schema(example = "it had rolled back")]
    pub note: Arc<str>,
}

impl SplitView {
    /// Those of a transaction that have not been settled by hand.
    pub(super) fn all(transaction: &Transaction) -> Vec<Self> {
        let split = |branch: &Branch| {
            let (BranchEnd::Heuristic { note } | BranchEnd::Stuck { reason: note }) = &branch.end else {
                return None;
            };
            let participant = &branch.participant;
            let state = branch.end.into_str();
            let note = Arc::clone(note);
            Some(Self { branch: participant.id.clone(), service: participant.service.clone(), state, note })
        };
        transaction.branches.iter().filter_map(split).collect()
    }
}

/// How a transaction was decided.
#[derive(Debug, Serialize, ToSchema)]
pub struct DecidedView {
    /// The transaction.
    #[schema(value_type = String, format = "uuid")]
    pub id: TransactionId,
    /// `committed` or `aborted`, which is final.
    #[schema(value_type = crate::enums::TransactionOutcome)]
    pub outcome: Outcome,
    /// Whether participants and messages have followed the decision.
    pub phase2: Phase2,
    /// Its current state.
    #[schema(value_type = crate::enums::TransactionStatus)]
    pub status: Status,
    /// Participants that did not follow the decision: settle the part of each by hand, then resolve it.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub not_followed: Vec<SplitView>,
    /// True if it is committed, but the database has lost one of its messages in a failover.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub message_lost: bool,
}

impl DecidedView {
    /// The view of a transaction with this decision.
    #[must_use]
    pub fn new(transaction: &Transaction, outcome: Outcome, loss: Option<&DataLoss>) -> Self {
        let status = transaction.status();
        let phase2 = match (status.is_final(), transaction.needs_operator()) {
            (false, _) => Phase2::Pending,
            (true, true) => Phase2::Split,
            (true, false) => Phase2::Done,
        };
        Self {
            id: transaction.id,
            outcome,
            phase2,
            status,
            not_followed: SplitView::all(transaction),
            message_lost: loss.is_some_and(|loss| loss.commits.contains(&transaction.id)),
        }
    }
}

/// The outcome, for a participant that asks for it.
#[derive(Debug, Serialize, ToSchema)]
pub struct OutcomeView {
    /// The transaction.
    #[schema(value_type = String, format = "uuid")]
    pub id: TransactionId,
    /// `committed` or `aborted`, which is final; null while there is no decision: wait, and ask again.
    #[schema(value_type = Option<crate::enums::TransactionOutcome>, required = true)]
    pub outcome: Option<Outcome>,
    /// Its current state.
    #[schema(value_type = crate::enums::TransactionStatus)]
    pub status: Status,
    /// When it was decided.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub decided_at: Option<Timestamp>,
    /// Log entry of the decision; also sent to participants as `Hub-Tx-Decision-Index`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub decision_index: Option<u64>,
}

impl From<&Transaction> for OutcomeView {
    fn from(transaction: &Transaction) -> Self {
        let decision = transaction.decision();
        Self {
            id: transaction.id,
            outcome: decision.map(|decision| decision.outcome),
            status: transaction.status(),
            decided_at: decision.map(|decision| decision.at),
            decision_index: decision.map(|decision| decision.index),
        }
    }
}

/// A participant's branch.
#[skip_serializing_none]
#[derive(Debug, Serialize, ToSchema)]
pub struct BranchView {
    /// Unique within the transaction.
    #[schema(value_type = String)]
    pub id: BranchId,
    /// The service.
    #[schema(value_type = String)]
    pub service: ServiceName,
    /// Overrides the path that the service registered.
    pub path: Option<Arc<str>>,
    /// Timeout of one call, in milliseconds.
    pub timeout_ms: Option<u32>,
    /// Whether it only reads. It then gets no further calls after its vote.
    pub read_only: bool,
    /// Metadata for it alone, as sent.
    #[schema(value_type = Option<Object>)]
    pub metadata: Option<Box<RawValue>>,
    /// `prepared`, `read_only` or `no`; null until the cluster has recorded the vote.
    #[schema(value_type = Option<crate::enums::Vote>, required = true)]
    #[serialize_always]
    pub vote: Option<&'static str>,
    /// Whether it has followed the decision: `open`, `done`, `stuck` (its answers make no sense; the hub
    /// keeps calling it, slowly), `heuristic` (it decided on its own, against the decision) or `resolved` (by
    /// hand).
    #[schema(value_type = crate::enums::BranchState)]
    pub state: &'static str,
    /// Why it voted no, is stuck, or ended against the decision.
    pub note: Option<Arc<str>>,
    /// The operator who resolved it.
    pub resolved_by: Option<Arc<str>>,
    /// Why it has not followed the decision yet.
    pub waiting_for: Option<WaitingFor>,
}

impl From<&Branch> for BranchView {
    fn from(branch: &Branch) -> Self {
        let participant = &branch.participant;
        let (note, resolved_by) = match (&branch.end, &branch.vote) {
            (BranchEnd::Stuck { reason: note } | BranchEnd::Heuristic { note }, _) => (Some(note), None),
            (BranchEnd::Resolved { by, note }, _) => (Some(note), Some(by)),
            (_, Some(Vote::No { reason })) => (Some(reason), None),
            _ => (None, None),
        };
        Self {
            id: participant.id.clone(),
            service: participant.service.clone(),
            path: participant.path.clone(),
            timeout_ms: participant.timeout_ms,
            read_only: participant.read_only,
            metadata: participant.metadata.as_deref().and_then(|text| serde_json::from_str(text).ok()),
            vote: branch.vote.as_ref().map(vote),
            state: branch.end.into_str(),
            note: note.cloned(),
            resolved_by: resolved_by.cloned(),
            waiting_for: None,
        }
    }
}

/// One step of a transaction.
#[derive(Debug, Serialize, ToSchema)]
pub struct StepView {
    /// When it happened.
    pub at: Timestamp,
    /// The state after this step.
    #[schema(value_type = crate::enums::TransactionStatus)]
    pub status: Status,
    /// The reason, if this step was the decision.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

fn timeline(transaction: &Transaction) -> Vec<StepView> {
    let step = |at: Option<Timestamp>, status| at.map(|at| StepView { at, status, reason: None });
    let decided = transaction.decision().map(|decision| {
        let status = match decision.outcome {
            Outcome::Committed => Status::Committing,
            Outcome::Aborted => Status::Aborting,
        };
        StepView { at: decision.at, status, reason: Some(describe_reason(transaction, &decision.reason)) }
    });
    let steps = [
        step(Some(transaction.created_at), Status::Active),
        step(transaction.frozen_at, Status::Preparing),
        step(transaction.prepared_at, Status::Prepared),
        decided,
        step(transaction.ended_at(), transaction.status()),
    ];
    steps.into_iter().flatten().collect()
}

/// The readable reason for a decision.
pub(super) fn describe_reason(transaction: &Transaction, reason: &Reason) -> String {
    match reason {
        Reason::AllAgreed => "all participants agreed".to_owned(),
        Reason::VotedNo { branch } => {
            let Some(branch) = transaction.branch(branch) else {
                return "another participant cannot commit".to_owned();
            };
            let Participant { id, service, .. } = &branch.participant;
            let name = if id.as_str() == service.as_str() {
                service.to_string()
            } else {
                format!("{service} ({id})")
            };
            match &branch.vote {
                Some(Vote::No { reason }) => format!("{name} cannot commit: {reason}"),
                _ => format!("{name} cannot commit"),
            }
        }
        Reason::TimedOut { during } => format!("it timed out while {during}"),
        Reason::RolledBack { by } => format!("{by} rolled it back"),
        Reason::MessageLost { message } => format!("its message {message} is gone from the database"),
    }
}

/// A transaction, with its history.
#[derive(Debug, Serialize, ToSchema)]
pub struct TransactionView {
    /// Its id.
    #[schema(value_type = String, format = "uuid")]
    pub id: TransactionId,
    /// The caller that began it: a token's subject.
    pub owner: Arc<str>,
    /// Its current state.
    #[schema(value_type = crate::enums::TransactionStatus)]
    pub status: Status,
    /// `committed` or `aborted`, which is final; null while there is no decision.
    #[schema(value_type = Option<crate::enums::TransactionOutcome>, required = true)]
    pub outcome: Option<Outcome>,
    /// Rises when participants or messages join; also sent as `ETag`.
    pub version: u64,
    /// The term of its last change.
    pub epoch: u64,
    /// How long it may stay active, in seconds, after its start or last renewal.
    pub timeout_seconds: u32,
    /// When it times out and is rolled back; null once it is decided.
    #[schema(required = true)]
    pub expires_at: Option<Timestamp>,
    /// Unchanged, as sent.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Object>)]
    pub metadata: Option<Box<RawValue>>,
    /// The participants, in the order in which they joined.
    pub participants: Vec<BranchView>,
    /// Messages that are delivered only if it commits.
    #[schema(value_type = Vec<String>)]
    pub messages: Vec<MessageId>,
    /// The history, oldest first.
    pub timeline: Vec<StepView>,
}

impl From<&Transaction> for TransactionView {
    fn from(transaction: &Transaction) -> Self {
        Self {
            id: transaction.id,
            owner: Arc::clone(&transaction.owner),
            status: transaction.status(),
            outcome: transaction.decision().map(|decision| decision.outcome),
            version: transaction.version,
            epoch: transaction.epoch,
            timeout_seconds: transaction.timeout_s,
            expires_at: transaction.expires_at(),
            metadata: transaction.metadata.as_deref().and_then(|text| serde_json::from_str(text).ok()),
            participants: transaction.branches.iter().map(BranchView::from).collect(),
            messages: transaction.messages.clone(),
            timeline: timeline(transaction),
        }
    }
}

/// A transaction in a list.
#[derive(Debug, Serialize, ToSchema)]
pub struct TransactionItem {
    /// Its id.
    #[schema(value_type = String, format = "uuid")]
    pub id: TransactionId,
    /// The caller that began it: a token's subject.
    pub owner: Arc<str>,
    /// Its current state.
    #[schema(value_type = crate::enums::TransactionStatus)]
    pub status: Status,
    /// `committed` or `aborted`, which is final; null while there is no decision.
    #[schema(value_type = Option<crate::enums::TransactionOutcome>, required = true)]
    pub outcome: Option<Outcome>,
    /// When it began.
    pub created_at: Timestamp,
    /// When it times out and is rolled back; null once it is decided.
    #[schema(required = true)]
    pub expires_at: Option<Timestamp>,
    /// The services that take part, in the order in which they joined.
    #[schema(value_type = Vec<String>)]
    pub participants: Vec<ServiceName>,
    /// The branches that did not follow the decision: settle each by hand, then resolve it.
    #[schema(value_type = Vec<String>)]
    pub stuck: Vec<BranchId>,
    /// How many messages belong to it.
    pub messages: usize,
}

impl From<&Transaction> for TransactionItem {
    fn from(transaction: &Transaction) -> Self {
        let stuck = transaction.branches.iter().filter(|branch| branch.needs_operator());
        Self {
            id: transaction.id,
            owner: Arc::clone(&transaction.owner),
            status: transaction.status(),
            outcome: transaction.decision().map(|decision| decision.outcome),
            created_at: transaction.created_at,
            expires_at: transaction.expires_at(),
            participants: transaction.branches.iter().map(|one| one.participant.service.clone()).collect(),
            stuck: stuck.map(|branch| branch.participant.id.clone()).collect(),
            messages: transaction.messages.len(),
        }
    }
}

/// A page of transactions, oldest first.
#[derive(Debug, Serialize, ToSchema)]
pub struct TransactionPage {
    /// The transactions.
    pub items: Vec<TransactionItem>,
    /// Where the next page starts; null at the end.
    #[schema(required = true)]
    pub next_cursor: Option<String>,
    /// Present while all transactions are paused.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pause: Option<PauseView>,
}

/// Who paused all transactions, and since when.
#[derive(Debug, Serialize, ToSchema)]
pub struct PauseView {
    /// The operator, or the command that recovered the cluster.
    pub by: Arc<str>,
    /// Since when.
    pub since: Timestamp,
}

impl From<&Pause> for PauseView {
    fn from(pause: &Pause) -> Self {
        Self { by: Arc::clone(&pause.by), since: pause.since }
    }
}

/// Whether transactions are paused.
#[derive(Debug, Serialize, ToSchema)]
pub struct PausedView {
    /// While true, participants are not called, and no transaction times out.
    pub paused: bool,
}
