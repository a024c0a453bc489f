//! Whether a node can be stopped without costing the cluster its majority.

use std::collections::BTreeSet;

use hub_core::id::NodeId;
use hub_core::port::{Check, ClusterStatus, Group, NodeStatus, QuorumCheck};

struct VoterCounts {
    all: usize,
    live: usize,
    /// Live voters without the node, and without those that are not ready or cannot open a new connection.
    remaining: usize,
}

/// Whether a node can stop; `None` if there is no such node.
#[must_use]
pub fn check_stop(status: &ClusterStatus, node: NodeId) -> Option<QuorumCheck> {
    check_groups(status, node, |VoterCounts { all, remaining, .. }| {
        let needed = all / 2 + 1;
        let reason = format!("{all} voters, {remaining} live without node {node}, {needed} needed");
        QuorumCheck { safe: all > 0 && remaining >= needed, reason }
    })
}

/// Whether a node can be removed for good: the cluster must be able to commit the removal, and to keep a
/// majority after it. `None` if there is no such node.
#[must_use]
pub fn check_removal(status: &ClusterStatus, node: NodeId) -> Option<QuorumCheck> {
    check_groups(status, node, |VoterCounts { all, live, remaining }| {
        let needed = all.saturating_sub(1) / 2 + 1;
        let reason = format!("{live} of {all} voters live; {remaining} without node {node}, {needed} needed");
        QuorumCheck { safe: live > all / 2 && remaining >= needed, reason }
    })
}

/// Whether the others refuse the node's certificate. It still answers on open connections, but an election
/// may need new ones.
fn is_certificate_rejected(node: &NodeStatus) -> bool {
    node.live && node.troubles.iter().any(|trouble| trouble.check == Check::RAFT_CERTIFICATE)
}

/// The other live nodes that fail their check of this group. One that waits for a snapshot answers, but acks
/// no new entry.
fn unready_nodes(status: &ClusterStatus, group: Group, except: NodeId) -> BTreeSet<NodeId> {
    status
        .nodes
        .iter()
        .filter(|node| node.live && node.id != except)
        .filter(|node| {
            node.troubles.iter().any(|trouble| {
                trouble.failing && [group.into_str(), Check::PROGRESS].contains(&&*trouble.check)
            })
        })
        .map(|node| node.id)
        .collect()
}

/// Evaluates the votes of each group in which the node votes.
fn check_groups(
    status: &ClusterStatus,
    node: NodeId,
    rule: impl Fn(VoterCounts) -> QuorumCheck,
) -> Option<QuorumCheck> {
    status.nodes.iter().find(|member| member.id == node)?;
    let live: BTreeSet<NodeId> =
        status.nodes.iter().filter(|member| member.live).map(|member| member.id).collect();
    let rejected: BTreeSet<NodeId> = status
        .nodes
        .iter()
        .filter(|member| is_certificate_rejected(member))
        .map(|member| member.id)
        .collect();
    let checks: Vec<QuorumCheck> = status
        .groups()
        .map(|(group, state)| {
            let voters = &state.voters;
            let unready = unready_nodes(status, group, node);
            let check = if voters.is_empty() || voters.contains(&node) {
                let live = voters.iter().filter(|voter| live.contains(voter));
                let remaining = live
                    .clone()
                    .filter(|voter| **voter != node && !rejected.contains(voter) && !unready.contains(voter))
                    .count();
                rule(VoterCounts { all: voters.len(), live: live.count(), remaining })
            } else {
                QuorumCheck { safe: true, reason: format!("node {node} does not vote") }
            };

            let notes = unready.iter().map(|id| format!("node {id} is not ready and does not count"));
            let reasons: Vec<String> = std::iter::once(check.reason).chain(notes).collect();
            QuorumCheck { safe: check.safe, reason: format!("{}: {}", group.into_str(), reasons.join(", ")) }
        })
        .collect();
    let safe = checks.iter().all(|check| check.safe);
    let certificates =
        rejected.iter().map(|id| format!("node {id} cannot connect again until its certificate is replaced"));
    let reasons: Vec<String> = checks.into_iter().map(|check| check.reason).chain(certificates).collect();
    Some(QuorumCheck { safe, reason: reasons.join("; ") })
}

#[cfg(test)]
mod tests {
    use hub_core::formats::Formats;
    use hub_core::port::{GroupStatus, Role, Trouble};

    use super::*;

    fn status(voters: &[u64], live: &[u64], learners: &[u64]) -> ClusterStatus {
        let ids = |ids: &[u64]| ids.iter().copied().map(NodeId).collect::<Vec<_>>();
        let group = GroupStatus { voters: ids(voters), learners: ids(learners), ..GroupStatus::default() };
        let node = |id: &u64| NodeStatus {
            id: NodeId(*id),
            rest_url: String::new(),
            raft_addr: String::new(),
            version: String::new(),
            role: if voters.contains(id) { Role::Voter } else { Role::Learner },
            live: live.contains(id),
            last_seen_ago: None,
            draining: false,
            applied: std::collections::BTreeMap::new(),
            tls: None,
            troubles: Vec::new(),
        };
        ClusterStatus {
            cluster_id: Some(1),
            generation: 1,
            node_id: NodeId(1),
            control: group.clone(),
            messages: Some(group),
            nodes: voters.iter().chain(learners).map(node).collect(),
            formats: Formats::default(),
            keeps_dead_letters: false,
            restore_hold: None,
            store: None,
        }
    }

    #[test]
    fn a_voter_may_stop_only_if_a_live_majority_remains() {
        for (voters, live, safe) in [
            (&[1, 2, 3][..], &[1, 2, 3][..], true),
            (&[1, 2, 3], &[1, 2], false),
            (&[1, 2, 3], &[1, 3], true),
            (&[1, 2], &[1, 2], false),
            (&[2], &[2], false),
            (&[1, 2, 3, 4, 5], &[1, 2, 3, 4], true),
            (&[1, 2, 3, 4, 5], &[1, 2, 3], false),
        ] {
            let check = check_stop(&status(voters, live, &[]), NodeId(2)).unwrap();
            assert_eq!(check.safe, safe, "{voters:?} {live:?}: {}", check.reason);
        }
    }

    #[test]
    fn a_node_is_removed_only_while_a_majority_decides_it_and_one_is_left() {
        for (voters, live, safe) in [
            (&[1, 2, 3][..], &[1, 2, 3][..], true),
            (&[1, 2, 3], &[1, 3], true),
            (&[1, 2, 3], &[1, 2], false),
            (&[1, 2], &[1, 2], true),
            (&[1, 2], &[1], false),
            (&[2], &[2], false),
        ] {
            let check = check_removal(&status(voters, live, &[]), NodeId(2)).unwrap();
            assert_eq!(check.safe, safe, "{voters:?} {live:?}: {}", check.reason);
        }
        assert!(check_removal(&status(&[1], &[1], &[2]), NodeId(2)).unwrap().safe);
    }

    #[test]
    fn a_learner_can_always_stop_and_a_stranger_is_not_known() {
        let status = status(&[1], &[1, 2], &[2]);
        assert!(check_stop(&status, NodeId(2)).unwrap().safe);
        assert!(check_stop(&status, NodeId(3)).is_none());
    }

    #[test]
    fn a_voter_that_has_not_caught_up_does_not_count() {
        let mut status = status(&[1, 2, 3], &[1, 2, 3], &[]);
        let behind =
            Trouble { check: "messages".to_owned(), detail: "catching up".to_owned(), failing: true };
        status.nodes[2].troubles.push(behind);

        for check in [check_stop, check_removal] {
            let other = check(&status, NodeId(2)).unwrap();
            assert!(!other.safe && other.reason.contains("node 3 is not ready"), "{other:?}");
            assert!(check(&status, NodeId(3)).unwrap().safe);
        }
    }

    #[test]
    fn a_voter_whose_certificate_is_refused_does_not_count() {
        for (rejected, safe) in [(&[1, 2, 3][..], false), (&[3], false), (&[2], true)] {
            let mut status = status(&[1, 2, 3], &[1, 2, 3], &[]);
            for node in status.nodes.iter_mut().filter(|node| rejected.contains(&node.id.0)) {
                let check = Check::RAFT_CERTIFICATE.to_owned();
                node.troubles.push(Trouble { check, detail: String::new(), failing: false });
            }
            for check in [check_stop(&status, NodeId(2)).unwrap(), check_removal(&status, NodeId(2)).unwrap()]
            {
                assert_eq!(check.safe, safe, "{rejected:?}: {}", check.reason);
                assert!(check.reason.ends_with("until its certificate is replaced"), "{}", check.reason);
            }
        }
    }
}
