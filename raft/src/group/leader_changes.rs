//! Counts the changes of a group's leader, and tells a failover from a planned transfer.

use hub_core::id::NodeId;
use hub_core::port::Leadership;

/// What a new view of the leadership means.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct LeaderChange {
    /// Another node leads than before.
    pub(super) is_new_leader: bool,
    /// This node has won an election that the last leader had not asked for. Only the winner is sure to know
    /// that: another node may have been down during the transfer.
    pub(super) is_failover: bool,
}

#[derive(Debug, Default)]
pub(super) struct LeaderHistory {
    /// The last term with a leader, and that leader.
    last: Option<(u64, NodeId)>,
    /// The last term whose leader has begun a transfer.
    transfer_term: Option<u64>,
}

impl LeaderHistory {
    pub(super) fn note_transfer(&mut self, term: u64) {
        self.transfer_term = self.transfer_term.max(Some(term));
    }

    /// Neither the first leader nor the time without one is a change.
    pub(super) fn observe(&mut self, now: Leadership, me: NodeId) -> LeaderChange {
        let Some(leader) = now.leader else { return LeaderChange::default() };
        let Some((last_term, last_leader)) = self.last.replace((now.term, leader)) else {
            return LeaderChange::default();
        };

        let is_planned = self.transfer_term >= Some(last_term);
        LeaderChange {
            is_new_leader: leader != last_leader,
            is_failover: leader == me && now.term > last_term && !is_planned,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The changes and the failovers that node 1 counts for these terms and their leaders.
    fn count(history: &mut LeaderHistory, views: &[(u64, Option<u64>)]) -> (u32, u32) {
        views.iter().fold((0, 0), |(changes, failovers), &(term, leader)| {
            let change =
                history.observe(Leadership { term, leader: leader.map(NodeId), ready: false }, NodeId(1));
            (changes + u32::from(change.is_new_leader), failovers + u32::from(change.is_failover))
        })
    }

    #[test]
    fn an_election_is_one_change_on_each_node_and_one_failover_on_its_winner() {
        for (winner, expected) in [(1, (1, 1)), (3, (1, 0))] {
            let views = [(0, None), (1, Some(2)), (2, None), (2, Some(winner)), (2, Some(winner))];

            assert_eq!(count(&mut LeaderHistory::default(), &views), expected);
        }
    }

    #[test]
    fn only_the_election_after_a_transfer_is_no_failover() {
        let mut history = LeaderHistory::default();
        history.note_transfer(1);

        assert_eq!(count(&mut history, &[(1, Some(2)), (2, None), (3, Some(1))]), (1, 0));
        assert_eq!(count(&mut history, &[(4, Some(2)), (5, Some(1))]), (2, 1));
    }
}
