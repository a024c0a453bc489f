//! What a node tells another one that has just started, and whose folder may be an old copy: how far that
//! node's log must reach before its vote is safe. The answer covers every committed entry that the answering
//! node has or has heard of.

/// The position of an entry in a log. Positions compare as the ends of logs do in an election.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogPosition {
    /// The term in which the entry was written, and its leader.
    pub leader: (u64, u64),
    pub index: u64,
}

/// The role of the answering node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    Leader {
        /// Its term and its id.
        leader: (u64, u64),
        /// The last entry that the asking node is known to have, as far as this term shows.
        matched: Option<LogPosition>,
    },
    /// It votes, and does not lead.
    Voter {
        /// The last entry of its log.
        last: Option<LogPosition>,
    },
    /// It does not vote.
    Learner,
}

/// The position that the asking node's log must reach. `committed` is the last entry that the answering node
/// knows to be committed, even if its own log ends earlier.
#[must_use]
pub fn required_position(role: Role, committed: Option<LogPosition>) -> Option<LogPosition> {
    match role {
        // The commit index of a new leader lags until it commits an entry of its own. With the leader's term,
        // the position lies after all entries of earlier terms. An entry that is matched may still be
        // committed with that acknowledgement.
        Role::Leader { leader, matched } => {
            let index = committed.map_or(0, |committed| committed.index);
            Some(LogPosition { leader, index }).max(matched)
        }
        // Any of its entries may be committed without its knowing.
        Role::Voter { last } => last.max(committed),
        // It cannot be elected, so waiting for its other entries could block every election.
        Role::Learner => committed,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn at(term: u64, index: u64) -> LogPosition {
        LogPosition { leader: (term, 1), index }
    }

    fn of_leader(matched: Option<LogPosition>, committed: Option<LogPosition>) -> Option<LogPosition> {
        required_position(Role::Leader { leader: (3, 1), matched }, committed)
    }

    #[test]
    fn a_new_leader_requires_all_entries_of_earlier_terms() {
        for committed in [None, Some(at(2, 10))] {
            let required = of_leader(None, committed);
            assert!(required > Some(at(2, 40)), "{required:?}");
            assert!(required <= Some(at(3, 41)), "its first entry is enough: {required:?}");
        }
    }

    #[test]
    fn a_leader_requires_what_is_committed_or_matched() {
        assert_eq!(of_leader(None, Some(at(3, 50))), Some(at(3, 50)));
        assert_eq!(of_leader(Some(at(3, 45)), Some(at(3, 50))), Some(at(3, 50)));
        assert_eq!(of_leader(Some(at(3, 52)), Some(at(3, 50))), Some(at(3, 52)));
    }

    #[test]
    fn a_follower_requires_what_it_has_or_has_heard_of() {
        assert_eq!(
            required_position(Role::Voter { last: Some(at(2, 40)) }, Some(at(2, 39))),
            Some(at(2, 40))
        );
        assert_eq!(
            required_position(Role::Voter { last: Some(at(2, 10)) }, Some(at(2, 39))),
            Some(at(2, 39))
        );
        assert_eq!(required_position(Role::Learner, Some(at(2, 39))), Some(at(2, 39)));
    }
}
