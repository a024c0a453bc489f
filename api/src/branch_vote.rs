//! A participant's vote, as answers and problems show it.

use std::sync::Arc;

use hub_core::id::{BranchId, ServiceName};
use hub_core::transaction::{Branch, Vote};
use serde::Serialize;
use utoipa::ToSchema;

/// One participant's vote.
#[derive(Clone, Debug, Serialize, ToSchema)]
pub struct BranchVote {
    /// Its branch.
    #[schema(value_type = String)]
    pub branch: BranchId,
    /// The service.
    #[schema(value_type = String)]
    pub service: ServiceName,
    /// `prepared`, `read_only` or `no`; null if the cluster does not know.
    #[schema(value_type = Option<crate::enums::Vote>, required = true)]
    pub vote: Option<&'static str>,
    /// Why not: in the participant's words, or why it could not be asked.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub reason: Option<Arc<str>>,
}

impl From<&Branch> for BranchVote {
    fn from(branch: &Branch) -> Self {
        let reason = match &branch.vote {
            Some(Vote::No { reason }) => Some(Arc::clone(reason)),
            _ => None,
        };
        Self {
            branch: branch.participant.id.clone(),
            service: branch.participant.service.clone(),
            vote: branch.vote.as_ref().map(vote),
            reason,
        }
    }
}

/// A vote's name.
pub(crate) const fn vote(vote: &Vote) -> &'static str {
    match vote {
        Vote::Prepared => "prepared",
        Vote::ReadOnly => "read_only",
        Vote::No { .. } => "no",
    }
}
