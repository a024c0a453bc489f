//! What a node that has started asks the others, so that an old copy of its folder elects nobody who lacks
//! committed entries.

use std::collections::BTreeSet;

use hub_core::membership::log_regression::{LogPosition, Role, required_position};

use super::events::Bug;
use super::model::World;
use super::raft::LogEnd;

fn position((leader, length): LogEnd) -> LogPosition {
    LogPosition { leader, index: u64::try_from(length).unwrap_or(u64::MAX) }
}

fn end(position: LogPosition) -> LogEnd {
    (position.leader, usize::try_from(position.index).unwrap_or(usize::MAX))
}

impl World {
    /// Asks each node that has not answered yet how far this node's log must reach.
    pub(crate) fn query_required_position(&mut self, at: usize) {
        let (Some(folder), Some(process)) = (self.folder(at), self.process(at)) else { return };
        let id = folder.id;
        let (nodes, ..) = folder.group();
        let known: BTreeSet<u64> = nodes.keys().chain(process.announced.keys()).copied().collect();
        let answers: Vec<(u64, LogEnd)> = known
            .difference(&process.answered)
            .filter_map(|other| Some((*other, self.required_position(self.reach(at, *other)?, id)?)))
            .collect();
        let machine = &mut self.machines[at];
        let (Some(folder), Some(process)) = (machine.folder.as_mut(), machine.process.as_mut()) else {
            return;
        };
        for (other, until) in answers {
            process.answered.insert(other);
            if until > folder.end() {
                folder.hold = folder.hold.max(Some(until));
            }
        }
    }

    /// What this machine answers the node `asking`; `None` if it gives no answer.
    fn required_position(&self, at: usize, asking: u64) -> Option<LogEnd> {
        let folder = self.folder(at)?;
        let process = self.process(at)?;
        let matched = process.acknowledged.get(&asking).copied();
        let committed = folder.commit_end().max(process.heard_commit);
        let role = if process.leads {
            Role::Leader { leader: folder.vote, matched: matched.map(position) }
        } else if folder.group().1.contains(&folder.id) {
            Role::Voter { last: Some(position(folder.end())) }
        } else {
            Role::Learner
        };
        let right = required_position(role, Some(position(committed))).map(end).unwrap_or_default();
        match self.mistake {
            Bug::OldCopiesVote => None,
            Bug::OnlyThisTermCounts => process.leads.then(|| matched.unwrap_or_default()),
            Bug::OnlyLeadersAnswer => process.leads.then_some(right),
            Bug::OnlyTheCommitIndexCounts => Some(committed.max(matched.unwrap_or_default())),
            Bug::None | Bug::NewcomersAdd | Bug::NobodyInvites => Some(right),
        }
    }
}
