//! The next change of a group's membership, decided from plain facts. One change at a time.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// What the leader of the group knows.
#[derive(Clone, Debug, Default)]
pub struct MembershipView {
    /// The nodes that belong to the cluster, with their addresses.
    pub members: BTreeMap<u64, String>,
    /// The nodes in the group, with the addresses recorded there.
    pub nodes: BTreeMap<u64, String>,
    /// The nodes in the group that vote.
    pub voters: BTreeSet<u64>,
    /// The nodes in the group that answer and have the whole log.
    pub caught_up: BTreeSet<u64>,
    /// The nodes that should vote as soon as they have caught up.
    pub wanted: BTreeSet<u64>,
    /// The nodes that do not answer at the moment.
    pub unreachable: BTreeSet<u64>,
    /// The quiet nodes that have been silent for a long time.
    pub long_unreachable: BTreeSet<u64>,
    /// Whether two voters are acceptable: the cluster then stops when either of them stops.
    pub allow_two_voters: bool,
}

/// One change of a group's membership.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MembershipChange {
    /// A node begins to follow.
    Add(u64, String),
    /// A node has another address.
    Readdress(u64, String),
    /// The group has these voters from now on.
    Voters(BTreeSet<u64>),
    /// A node that does not vote leaves the group.
    Remove(u64),
}

/// The nodes that have caught up, from one check of the leader to the next: a single check is not enough.
#[derive(Debug, Default)]
pub struct CatchUpTracker {
    last: BTreeSet<u64>,
}

impl CatchUpTracker {
    /// Returns the nodes that both this check and the previous one found caught up. Call this once in each
    /// check, even while this node does not lead, because the results of an earlier leadership do not count.
    pub fn observe(&mut self, found: BTreeSet<u64>) -> BTreeSet<u64> {
        let twice = found.intersection(&self.last).copied().collect();
        self.last = found;
        twice
    }
}

/// The next change, if there is one to make.
#[must_use]
pub fn next_change(view: &MembershipView) -> Option<MembershipChange> {
    for (id, address) in &view.members {
        match view.nodes.get(id) {
            None => return Some(MembershipChange::Add(*id, address.clone())),
            Some(current) if current != address => {
                return Some(MembershipChange::Readdress(*id, address.clone()));
            }
            Some(_) => {}
        }
    }
    let voters = desired_voters(view);
    // Two voters tolerate no more failures than one. The second waits for a third, unless only two are left.
    let premature = voters.len() == 2 && view.voters.len() < 2 && !view.allow_two_voters;
    if voters != view.voters && !voters.is_empty() && !premature {
        return Some(MembershipChange::Voters(voters));
    }
    let gone = view.nodes.keys().find(|id| !view.members.contains_key(id) && !view.voters.contains(id));
    gone.map(|id| MembershipChange::Remove(*id))
}

/// The nodes that should vote. A newcomer takes the vote of a node that is no longer wanted, or else of one
/// that has been silent for a long time. It adds a voter only while all voters answer: however often nodes
/// are replaced, this does not increase the number of voters, and a majority of them is alive. A node that is
/// no longer wanted keeps its vote until its successor has caught up; only a node that is removed from the
/// cluster loses its vote at once.
fn desired_voters(view: &MembershipView) -> BTreeSet<u64> {
    let is_member = |id: &&u64| view.members.contains_key(id);
    let mut voters: BTreeSet<u64> = view.voters.iter().filter(is_member).copied().collect();
    let ready = |id: &&u64| view.nodes.contains_key(id) && view.caught_up.contains(id);
    let come = view.wanted.difference(&view.voters).filter(ready);
    for id in come {
        let before = voters.iter().find(|voter| view.members.get(voter) == view.members.get(id)).copied();
        let unwanted = voters.difference(&view.wanted).next().copied();
        let free = before.filter(|before| view.long_unreachable.contains(before)).or(unwanted);
        let free = free.or_else(|| voters.intersection(&view.long_unreachable).next().copied());
        if let Some(free) = free {
            voters.remove(&free);
        } else if before.is_some() || !voters.is_disjoint(&view.unreachable) {
            continue;
        }
        voters.insert(*id);
    }
    if view.wanted.is_subset(&voters) {
        voters.retain(|id| view.wanted.contains(id));
    }
    voters
}

/// What the leader knows about the addresses of silent nodes.
#[derive(Clone, Copy, Debug)]
pub struct AddressView<'a> {
    /// The members, with the addresses that the cluster knows.
    pub members: &'a BTreeMap<u64, String>,
    /// The current addresses of the nodes that answer.
    pub reachable: &'a BTreeMap<u64, String>,
    /// The nodes that vote.
    pub voters: &'a BTreeSet<u64>,
    /// The nodes long silent while another node answers at their address, and for how long.
    pub displaced: &'a BTreeMap<u64, Duration>,
    /// How long the members have belonged to the cluster.
    pub joined: &'a BTreeMap<u64, Duration>,
}

/// How late a leader may notice a silence or a newcomer.
const DETECTION_LAG: Duration = Duration::from_secs(5);

/// Members that a newcomer has replaced: a node whose data folder was emptied comes back as a new member at
/// the old address. Only one of the two votes: the old member until the newcomer has caught up, and then the
/// newcomer. An earlier member that has moved to the silent member's address replaces nobody.
#[must_use]
pub fn superseded(view: AddressView<'_>) -> BTreeSet<u64> {
    let AddressView { members, reachable, voters, displaced, joined } = view;
    let is_there = |old: &u64, silent: Duration, address: &String| {
        // A new leader does not know when the silence began. But the newest member is a newcomer in any case.
        let came = |id: &u64| {
            members.keys().next_back() == Some(id)
                || joined.get(id).is_some_and(|joined| *joined <= silent + DETECTION_LAG)
        };
        let newer =
            reachable.range(old + 1..).filter(|(id, other)| *other == address && members.contains_key(id));
        newer.map(|(id, _)| id).any(|id| !voters.contains(id) || !voters.contains(old) && came(id))
    };
    let gone = displaced.iter().filter_map(|(id, silent)| Some((id, *silent, members.get(id)?)));
    gone.filter(|(id, silent, address)| is_there(id, *silent, address)).map(|(id, ..)| *id).collect()
}

/// The nodes to remove for good among those that have long been dead: voters, if the cluster tolerates more
/// failures without them and still has a majority to decide it, and nodes whose vote another node has taken.
#[must_use]
pub fn to_remove(
    members: &BTreeSet<u64>,
    voters: &BTreeSet<u64>,
    answering: &BTreeSet<u64>,
    dead: &BTreeSet<u64>,
) -> BTreeSet<u64> {
    let live = voters.intersection(answering).count();
    let left = voters.difference(dead).count();
    let better = live > voters.len() / 2 && left / 2 < voters.len() / 2;
    let replaced = voters.len() > 2;
    let dead = dead.intersection(members);
    dead.filter(|id| if voters.contains(id) { better } else { replaced }).copied().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(id: u64) -> String {
        format!("127.0.0.1:{id}")
    }

    fn view(members: &[u64], nodes: &[u64], voters: &[u64], caught_up: &[u64]) -> MembershipView {
        let named = |ids: &[u64]| ids.iter().map(|id| (*id, address(*id))).collect();
        MembershipView {
            members: named(members),
            nodes: named(nodes),
            voters: voters.iter().copied().collect(),
            caught_up: caught_up.iter().copied().collect(),
            wanted: members.iter().copied().collect(),
            unreachable: BTreeSet::new(),
            long_unreachable: BTreeSet::new(),
            allow_two_voters: false,
        }
    }

    fn voters(ids: &[u64]) -> Option<MembershipChange> {
        Some(MembershipChange::Voters(ids.iter().copied().collect()))
    }

    #[test]
    fn a_new_member_follows_first() {
        assert_eq!(next_change(&view(&[1, 2], &[1], &[1], &[1])), Some(MembershipChange::Add(2, address(2))));
        assert_eq!(next_change(&view(&[1, 2], &[1, 2], &[1], &[1])), None, "it has not caught up");
    }

    #[test]
    fn the_second_waits_for_the_third_and_both_vote_at_once() {
        assert_eq!(next_change(&view(&[1, 2], &[1, 2], &[1], &[1, 2])), None);
        assert_eq!(next_change(&view(&[1, 2, 3], &[1, 2, 3], &[1], &[1, 2])), None);
        assert_eq!(next_change(&view(&[1, 2, 3], &[1, 2, 3], &[1], &[1, 2, 3])), voters(&[1, 2, 3]));
        let two = MembershipView { allow_two_voters: true, ..view(&[1, 2], &[1, 2], &[1], &[1, 2]) };
        assert_eq!(next_change(&two), voters(&[1, 2]));
    }

    #[test]
    fn a_voter_that_is_down_stays_a_voter() {
        assert_eq!(next_change(&view(&[1, 2, 3], &[1, 2, 3], &[1, 2, 3], &[1, 2])), None);
    }

    #[test]
    fn a_successor_takes_the_vote_of_the_dead() {
        let without = |long_unreachable: &[u64], view: MembershipView| {
            let long_unreachable: BTreeSet<u64> = long_unreachable.iter().copied().collect();
            MembershipView { unreachable: long_unreachable.clone(), long_unreachable, ..view }
        };
        let waits = without(&[3], view(&[1, 2, 3, 4], &[1, 2, 3, 4], &[1, 2, 3], &[1, 2]));
        assert_eq!(
            next_change(&waits),
            None,
            "the dead one keeps its vote until its successor has caught up"
        );
        let caught_up = without(&[3], view(&[1, 2, 3, 4], &[1, 2, 3, 4], &[1, 2, 3], &[1, 2, 4]));
        assert_eq!(next_change(&caught_up), voters(&[1, 2, 4]));
        let quiet = MembershipView { long_unreachable: BTreeSet::new(), ..caught_up };
        assert_eq!(next_change(&quiet), None, "it may be restarting");
        let mut same_place = view(&[1, 2, 3, 4], &[1, 2, 3, 4], &[1, 2, 3], &[1, 2, 3, 4]);
        for nodes in [&mut same_place.members, &mut same_place.nodes] {
            nodes.insert(4, address(3));
        }
        assert_eq!(next_change(&same_place), None, "the voter at this address has not been silent for long");
        let comes_back = view(&[1, 2, 3, 4], &[1, 2, 3, 4], &[1, 2, 4], &[1, 2, 3, 4]);
        assert_eq!(next_change(&comes_back), voters(&[1, 2, 3, 4]), "it was not dead after all");
    }

    #[test]
    fn an_unwanted_voter_stays_until_its_successor_can_vote() {
        let follow = |caught_up: &[u64]| {
            let view = view(&[1, 2, 3, 4], &[1, 2, 3, 4], &[1, 2, 3], caught_up);
            next_change(&MembershipView { wanted: [1, 2, 4].into(), ..view })
        };
        assert_eq!(follow(&[1, 2, 3]), None);
        assert_eq!(follow(&[1, 2, 3, 4]), voters(&[1, 2, 4]));
        let nobody_comes =
            MembershipView { wanted: [1, 2].into(), ..view(&[1, 2, 3], &[1, 2, 3], &[1, 2, 3], &[1, 2]) };
        assert_eq!(next_change(&nobody_comes), voters(&[1, 2]));
    }

    #[test]
    fn a_removed_member_votes_no_more_and_then_leaves() {
        assert_eq!(next_change(&view(&[1, 2], &[1, 2, 3], &[1, 2, 3], &[1, 2, 3])), voters(&[1, 2]));
        assert_eq!(
            next_change(&view(&[1, 2], &[1, 2, 3], &[1, 2], &[1, 2])),
            Some(MembershipChange::Remove(3))
        );
    }

    #[test]
    fn a_node_counts_as_caught_up_after_two_looks_in_a_row() {
        let set = |ids: &[u64]| ids.iter().copied().collect::<BTreeSet<u64>>();
        let mut steady = CatchUpTracker::default();
        assert_eq!(steady.observe(set(&[1, 2])), set(&[]));
        assert_eq!(steady.observe(set(&[2, 3])), set(&[2]));
        assert_eq!(steady.observe(set(&[])), set(&[]));
        assert_eq!(steady.observe(set(&[2, 3])), set(&[]));
        assert_eq!(steady.observe(set(&[2, 3])), set(&[2, 3]));
    }

    #[test]
    fn a_new_address_is_noted() {
        let mut moved = view(&[1, 2], &[1, 2], &[1, 2], &[1, 2]);
        moved.members.insert(2, "127.0.0.1:99".to_owned());
        assert_eq!(next_change(&moved), Some(MembershipChange::Readdress(2, "127.0.0.1:99".to_owned())));
    }

    #[test]
    fn dead_nodes_are_removed_only_if_that_makes_the_cluster_safer() {
        let buried = |voters: &[u64], dead: &[u64]| {
            let set = |ids: &[u64]| ids.iter().copied().collect::<BTreeSet<u64>>();
            let all = set(&[1, 2, 3, 4, 5]);
            let voters = set(voters);
            let dead = set(dead);
            to_remove(&all, &voters, &all.difference(&dead).copied().collect(), &dead) == dead
        };
        assert!(!buried(&[1, 2, 3], &[3]), "two voters survive no failure either, and the third may return");
        assert!(buried(&[1, 2, 3, 4], &[4]), "its successor votes");
        assert!(buried(&[1, 2, 4], &[3]), "its successor has its vote");
        assert!(!buried(&[1, 2, 3, 4, 5], &[5]));
        assert!(buried(&[1, 2, 3, 4, 5], &[4, 5]));
        assert!(!buried(&[1, 2, 3, 4], &[3, 4]), "there is no majority");
        assert!(!buried(&[1, 2], &[2]));
        assert!(!buried(&[1], &[2]), "a second node that waits for a third may be away for long");
    }

    #[test]
    fn a_member_is_superseded_by_a_newcomer_that_answers_at_its_address() {
        let mut members: BTreeMap<u64, String> = (1..=3).map(|id| (id, address(id))).collect();
        members.extend([(7, address(3)), (9, address(3))]);
        let found = |displaced: &[u64], met: &[(u64, u64)], voters: &[u64]| {
            let met = met.iter().map(|(id, at)| (*id, address(*at))).collect();
            let voters = voters.iter().copied().collect();
            let displaced = displaced.iter().map(|id| (*id, Duration::from_secs(20))).collect();
            // Node 9 joined a moment ago.
            let joined = members.keys().map(|id| (*id, Duration::from_secs(if *id == 9 { 10 } else { 999 })));
            let joined = joined.collect();
            let view = AddressView {
                members: &members,
                reachable: &met,
                voters: &voters,
                displaced: &displaced,
                joined: &joined,
            };
            superseded(view).into_iter().collect::<Vec<_>>()
        };
        let there = [(1, 1), (2, 2), (9, 3)];
        assert_eq!(found(&[3, 7], &there, &[1, 2, 3]), [3, 7], "emptied twice");
        assert_eq!(found(&[3, 7], &there, &[1, 2, 9]), [3, 7], "the newcomer has its vote");
        assert_eq!(found(&[3], &[(1, 1), (2, 2)], &[1, 2, 3]), [0; 0], "nobody is there now");
        assert_eq!(found(&[], &there, &[1, 2, 3]), [0; 0], "it answers, or was silent for a moment");
        assert_eq!(found(&[9], &[(1, 1), (2, 2), (7, 3)], &[1, 2, 9]), [0; 0], "an older one replaces none");
        assert_eq!(found(&[1], &[(2, 1), (9, 3)], &[1, 2, 9]), [0; 0], "another voter has moved there");
        assert_eq!(found(&[1], &[(2, 1), (9, 3)], &[2, 3, 9]), [0; 0], "the same, and another took its vote");
    }

    #[test]
    fn a_new_leader_finds_the_member_whose_vote_the_newcomer_took_under_its_predecessor() {
        let members = [(1, 1), (2, 2), (3, 3), (4, 3)].map(|(id, at)| (id, address(at))).into();
        let view = AddressView {
            members: &members,
            reachable: &[(2, address(2)), (4, address(3))].into(),
            voters: &[1, 2, 4].into(),
            displaced: &[(3, Duration::from_secs(10))].into(),
            joined: &[(4, Duration::from_secs(30))].into(),
        };

        assert_eq!(superseded(view), [3].into());
    }
}
