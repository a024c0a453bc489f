//! Decides what a node that would found a cluster does about the copy of the control state in its database.

use std::time::Duration;

use hub_core::error::code;
use hub_core::port::{CopyHeader, MIN_COPY_SILENCE};
use hub_storage::postgres::{MarkerOrigin, Provenance};
use uuid::Uuid;

use crate::error::CodedError;

/// The copy is also old after an outage of the database. A running leader writes it again within this time.
const MIN_WATCH: Duration = Duration::from_secs(3);
/// A marker that is this much newer than the copy is not explained by the clocks of node and database.
const MAX_MARKER_LEAD: Duration = Duration::from_secs(60);

/// Why a node does not take over a copy.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Obstacle {
    #[error("that cluster still runs")]
    Running,
    #[error("that cluster has {0} nodes")]
    SeveralNodes(usize),
    #[error("the database is a copy, or has had a failover since, so it may lack writes")]
    OtherDatabase,
    #[error("nothing shows that the database is the same one, and has had no failover since")]
    UnknownDatabase,
    #[error("the database has been used since, so that state is outdated")]
    Outdated,
    #[error("{0}")]
    Unreadable(String),
}

impl Obstacle {
    /// The error with which the node stops.
    pub(super) fn refusal(&self, copy: &CopyHeader) -> CodedError {
        let (cluster, at) = (copy.source.cluster, copy.written_at);
        let detail = format!(
            "the data folder is empty, but the database has the control state of the cluster {cluster}, as of {at}\n\
             this node does not take it over: {self}\n\
             to give up that state, set MESSAGE_HUB_POSTGRES__ACCEPT_DATABASE={cluster}"
        );
        CodedError::new(code::FOREIGN_CONTROL_STATE, detail)
    }
}

/// What follows from the header of a copy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Look again: its cluster may still run.
    Wait,
    /// Found a new cluster, which overwrites it.
    Overwrite,
    /// Read it, and ask [`check_takeover`].
    Examine,
    Refuse(Obstacle),
}

/// The header was `first`, and is `now` after it was `watched` for this long. `accepted` is the cluster whose
/// state an operator has given up.
pub(super) fn next_step(
    first: &CopyHeader,
    now: &CopyHeader,
    watched: Duration,
    accepted: Option<Uuid>,
) -> Step {
    if now.version != first.version {
        Step::Refuse(Obstacle::Running)
    } else if now.age < MIN_COPY_SILENCE || watched < MIN_WATCH {
        Step::Wait
    } else if accepted == Some(now.source.cluster) {
        Step::Overwrite
    } else {
        Step::Examine
    }
}

/// Whether a node may go on with a silent copy whose state has this many members. One of several nodes may be
/// all that was lost, and the others have the log.
pub(super) fn check_takeover(
    copy: &CopyHeader,
    members: usize,
    provenance: Provenance,
) -> Result<(), Obstacle> {
    if members > 1 {
        return Err(Obstacle::SeveralNodes(members));
    }
    match provenance.origin {
        MarkerOrigin::Elsewhere => Err(Obstacle::OtherDatabase),
        MarkerOrigin::Unknown => Err(Obstacle::UnknownDatabase),
        MarkerOrigin::Here if provenance.marked_at.since(copy.written_at) > MAX_MARKER_LEAD => {
            Err(Obstacle::Outdated)
        }
        MarkerOrigin::Here => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use hub_core::port::{CopySource, CopyVersion};
    use hub_core::time::Timestamp;

    use super::*;

    const CLUSTER: Uuid = Uuid::from_u128(7);
    const WRITTEN_AT: i64 = 1_800_000_000_000;

    fn copy(sequence: u64, age: Duration) -> CopyHeader {
        CopyHeader {
            version: CopyVersion { sequence, root: Uuid::nil() },
            source: CopySource { cluster: CLUSTER, generation: 1, term: 1, revision: 1 },
            has_open_work: false,
            written_at: Timestamp::from_millis(WRITTEN_AT),
            age,
        }
    }

    fn check(members: usize, origin: MarkerOrigin, marker_lead_ms: i64) -> Result<(), Obstacle> {
        let marked_at = Timestamp::from_millis(WRITTEN_AT + marker_lead_ms);
        check_takeover(&copy(1, MIN_COPY_SILENCE), members, Provenance { origin, marked_at })
    }

    #[test]
    fn a_copy_is_examined_once_it_is_old_and_was_watched() {
        let (fresh, silent) = (copy(1, Duration::from_secs(9)), copy(1, MIN_COPY_SILENCE));

        assert_eq!(next_step(&fresh, &fresh, MIN_WATCH, None), Step::Wait);
        assert_eq!(next_step(&silent, &silent, Duration::ZERO, None), Step::Wait);
        assert_eq!(next_step(&fresh, &silent, MIN_WATCH, None), Step::Examine);
    }

    #[test]
    fn a_copy_that_is_written_meanwhile_is_refused_even_if_an_operator_has_given_it_up() {
        let (first, now) = (copy(1, MIN_COPY_SILENCE), copy(2, Duration::ZERO));

        for accepted in [None, Some(CLUSTER)] {
            assert_eq!(next_step(&first, &now, Duration::ZERO, accepted), Step::Refuse(Obstacle::Running));
        }
    }

    #[test]
    fn only_the_copy_that_an_operator_has_named_is_overwritten() {
        let silent = copy(1, MIN_COPY_SILENCE);

        assert_eq!(next_step(&silent, &silent, MIN_WATCH, Some(CLUSTER)), Step::Overwrite);
        assert_eq!(next_step(&silent, &silent, MIN_WATCH, Some(Uuid::max())), Step::Examine);
    }

    #[test]
    fn only_the_copy_of_a_single_node_is_taken_over() {
        assert_eq!(check(1, MarkerOrigin::Here, 0), Ok(()));
        assert_eq!(check(2, MarkerOrigin::Here, 0), Err(Obstacle::SeveralNodes(2)));
    }

    #[test]
    fn a_copy_is_taken_over_only_in_the_database_that_it_was_written_to() {
        assert_eq!(check(1, MarkerOrigin::Elsewhere, 0), Err(Obstacle::OtherDatabase));
        assert_eq!(check(1, MarkerOrigin::Unknown, 0), Err(Obstacle::UnknownDatabase));
    }

    #[test]
    fn a_copy_is_not_taken_over_if_a_cluster_has_worked_without_it_since() {
        assert_eq!(check(1, MarkerOrigin::Here, -3_600_000), Ok(()), "the node was idle");
        assert_eq!(check(1, MarkerOrigin::Here, 60_000), Ok(()));
        assert_eq!(check(1, MarkerOrigin::Here, 60_001), Err(Obstacle::Outdated));
    }
}
