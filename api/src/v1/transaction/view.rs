//! Converts a transaction to its views.

use hub_core::control::DataLoss;
use hub_core::time::Timestamp;
use hub_core::transaction::{
    Branch, BranchEnd, Outcome, Participant, Pause, Reason, Status, Transaction, Vote,
};
use hub_types::enums::Phase2;
use hub_types::transaction::{
    BegunView, BranchView, DecidedView, OutcomeView, PauseView, PreparedView, SplitView, StepView,
    TransactionItem, TransactionView,
};

use super::vote::vote;

pub(super) fn begun_view(transaction: &Transaction) -> BegunView {
    BegunView {
        id: transaction.id.0,
        status: transaction.status().to_string(),
        version: transaction.version,
        epoch: transaction.epoch,
        expires_at: transaction.expires_at(),
        messages: transaction.messages.clone(),
    }
}

pub(super) fn prepared_view(transaction: &Transaction) -> PreparedView {
    PreparedView {
        id: transaction.id.0,
        prepared: true,
        status: transaction.status().to_string(),
        expires_at: transaction.expires_at(),
    }
}

pub(super) fn decided_view(
    transaction: &Transaction,
    outcome: Outcome,
    loss: Option<&DataLoss>,
) -> DecidedView {
    let status = transaction.status();
    let phase2 = match (status.is_final(), transaction.needs_operator()) {
        (false, _) => Phase2::Pending,
        (true, true) => Phase2::Split,
        (true, false) => Phase2::Done,
    };

    DecidedView {
        id: transaction.id.0,
        outcome: outcome.into_str().to_owned(),
        phase2: phase2.into_str().to_owned(),
        status: status.to_string(),
        not_followed: split_views(transaction),
        message_lost: loss.is_some_and(|loss| loss.commits.contains(&transaction.id)),
    }
}

/// The participants that did not follow the decision, and have not been settled by hand.
pub(super) fn split_views(transaction: &Transaction) -> Vec<SplitView> {
    let split = |branch: &Branch| {
        let (BranchEnd::Heuristic { note } | BranchEnd::Stuck { reason: note }) = &branch.end else {
            return None;
        };
        Some(SplitView {
            branch: branch.participant.id.clone(),
            service: branch.participant.service.clone(),
            state: branch.end.into_str().to_owned(),
            note: note.to_string(),
        })
    };
    transaction.branches.iter().filter_map(split).collect()
}

pub(super) fn outcome_view(transaction: &Transaction) -> OutcomeView {
    let decision = transaction.decision();

    OutcomeView {
        id: transaction.id.0,
        outcome: outcome_word(transaction),
        status: transaction.status().to_string(),
        decided_at: decision.map(|decision| decision.at),
        decision_index: decision.map(|decision| decision.index),
    }
}

fn outcome_word(transaction: &Transaction) -> Option<String> {
    transaction.decision().map(|decision| decision.outcome.into_str().to_owned())
}

pub(super) fn transaction_view(transaction: &Transaction) -> TransactionView {
    TransactionView {
        id: transaction.id.0,
        owner: transaction.owner.to_string(),
        status: transaction.status().to_string(),
        outcome: outcome_word(transaction),
        version: transaction.version,
        epoch: transaction.epoch,
        timeout_seconds: transaction.timeout_s,
        expires_at: transaction.expires_at(),
        metadata: transaction.metadata.as_deref().and_then(|text| serde_json::from_str(text).ok()),
        participants: transaction.branches.iter().map(branch_view).collect(),
        messages: transaction.messages.clone(),
        timeline: timeline(transaction),
    }
}

pub(super) fn branch_view(branch: &Branch) -> BranchView {
    let participant = &branch.participant;
    let (note, resolved_by) = match (&branch.end, &branch.vote) {
        (BranchEnd::Stuck { reason: note } | BranchEnd::Heuristic { note }, _) => (Some(note), None),
        (BranchEnd::Resolved { by, note }, _) => (Some(note), Some(by)),
        (_, Some(Vote::No { reason })) => (Some(reason), None),
        _ => (None, None),
    };

    BranchView {
        id: participant.id.clone(),
        service: participant.service.clone(),
        path: participant.path.as_deref().map(str::to_owned),
        timeout_ms: participant.timeout_ms,
        read_only: participant.read_only,
        metadata: participant.metadata.as_deref().and_then(|text| serde_json::from_str(text).ok()),
        vote: branch.vote.as_ref().map(vote).map(str::to_owned),
        state: branch.end.into_str().to_owned(),
        note: note.map(ToString::to_string),
        resolved_by: resolved_by.map(ToString::to_string),
        waiting_for: None,
    }
}

fn timeline(transaction: &Transaction) -> Vec<StepView> {
    let step = |at: Option<Timestamp>, status: Status| {
        at.map(|at| StepView { at, status: status.to_string(), reason: None })
    };
    let decided = transaction.decision().map(|decision| {
        let status = match decision.outcome {
            Outcome::Committed => Status::Committing,
            Outcome::Aborted => Status::Aborting,
        };
        let reason = describe_reason(transaction, &decision.reason);
        StepView { at: decision.at, status: status.to_string(), reason: Some(reason) }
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

pub(crate) fn transaction_item(transaction: &Transaction) -> TransactionItem {
    let stuck = transaction.branches.iter().filter(|branch| branch.needs_operator());

    TransactionItem {
        id: transaction.id.0,
        owner: transaction.owner.to_string(),
        status: transaction.status().to_string(),
        outcome: outcome_word(transaction),
        created_at: transaction.created_at,
        expires_at: transaction.expires_at(),
        participants: transaction.branches.iter().map(|one| one.participant.service.clone()).collect(),
        stuck: stuck.map(|branch| branch.participant.id.clone()).collect(),
        messages: transaction.messages.len(),
    }
}

pub(super) fn pause_view(pause: &Pause) -> PauseView {
    PauseView { by: pause.by.to_string(), since: pause.since }
}
