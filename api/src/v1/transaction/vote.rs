//! A participant's vote, as responses and problems show it.

use hub_core::transaction::{Branch, Vote};
use hub_types::problem::BranchVote;

pub(super) fn branch_vote(branch: &Branch) -> BranchVote {
    let reason = match &branch.vote {
        Some(Vote::No { reason }) => Some(reason.to_string()),
        _ => None,
    };
    BranchVote {
        branch: branch.participant.id.clone(),
        service: branch.participant.service.clone(),
        vote: branch.vote.as_ref().map(|cast| vote(cast).to_owned()),
        reason,
    }
}

pub(super) const fn vote(vote: &Vote) -> &'static str {
    match vote {
        Vote::Prepared => "prepared",
        Vote::ReadOnly => "read_only",
        Vote::No { .. } => "no",
    }
}
