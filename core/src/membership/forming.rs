//! How a node without a cluster gets into one: the next step, decided from plain facts.

use std::time::Duration;

use crate::id::NodeId;
use crate::written::value;

/// What the node has learned about a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Probe {
    /// A node of a cluster, and its id there.
    Member(u128, NodeId),
    /// A node that waits for a cluster, like this one.
    Fresh,
    /// It does not answer.
    Silent,
}

/// A cluster that expects one of its members at this node's address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Invitation {
    /// Its name.
    pub name: String,
    /// The missing member.
    pub node: NodeId,
    /// The addresses of its nodes.
    pub peers: Vec<String>,
}

/// The operator's order to the node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Order {
    /// Found a cluster, unless an existing one expects this node. Wait this long to find out: members call every address that
    /// they know twice a second.
    Found(Duration),
    /// Form a cluster of this many nodes.
    Form {
        /// How many.
        expect: usize,
        /// Whether this node comes first in the order that all agree on.
        first: bool,
    },
}

/// Everything that a node without a cluster knows.
#[derive(Clone, Debug)]
pub struct Facts {
    /// The operator's order.
    pub order: Order,
    /// The name that its cluster must have.
    pub name: String,
    /// How long it has been listening.
    pub listened: Duration,
    /// The last cluster that missed a member at this address.
    pub invitation: Option<Invitation>,
    /// The other nodes that are to form the cluster, with their last answers.
    pub peers: Vec<(String, Probe)>,
    /// How many nodes have promised to wait for this one to found the cluster, including itself.
    pub promised: usize,
}

/// What to do next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Found a cluster.
    Found,
    /// Ask these, one after another, to admit this node.
    Join(Vec<String>),
    /// Ask these to wait for the cluster that this node founds.
    Ask(Vec<String>),
    /// Only check again later. The reason is readable text.
    Wait(String),
}

/// The next step.
#[must_use]
pub fn next(facts: &Facts) -> Step {
    if let Some(invitation) = &facts.invitation {
        return invited(facts, invitation);
    }
    let of = |wanted: fn(&Probe) -> bool| {
        let found = facts.peers.iter().filter(move |(_, probe)| wanted(probe));
        found.map(|(peer, _)| peer.clone()).collect::<Vec<_>>()
    };
    let members = of(|probe| matches!(probe, Probe::Member(..)));
    if !members.is_empty() {
        return Step::Join(members);
    }
    match facts.order {
        Order::Found(after) if facts.listened < after => {
            Step::Wait("listening for a cluster that expects this node".to_owned())
        }
        Order::Found(_) => Step::Found,
        Order::Form { expect, first } => {
            let fresh = of(|probe| *probe == Probe::Fresh);
            let silent = of(|probe| *probe == Probe::Silent);
            let majority = expect / 2 + 1;
            if first && facts.promised >= majority {
                Step::Found
            } else if first && fresh.len() + 1 >= majority {
                Step::Ask(fresh)
            } else if silent.is_empty() {
                Step::Wait("waiting for the first node to found the cluster".to_owned())
            } else {
                let missing = silent.join(", ");
                let others = expect.saturating_sub(1);
                Step::Wait(format!("waiting for {} of {others} peers: {missing}", silent.len()))
            }
        }
    }
}

/// A cluster misses a member at this address: this node's data folder was lost, or its address belonged to another node.
fn invited(facts: &Facts, invitation: &Invitation) -> Step {
    // Earlier versions keep quotes and invisible characters around the name.
    if value(&invitation.name) == facts.name {
        return Step::Join(invitation.peers.clone());
    }
    let named = |name: &str| if name.is_empty() { "no name".to_owned() } else { format!("the name {name}") };
    Step::Wait(format!(
        "a cluster with {} expects its node {} at this address, but raft.cluster_name gives this node {}: \
         join it with --join {}, or start at another address",
        named(&invitation.name),
        invitation.node,
        named(&facts.name),
        invitation.peers.first().map_or("HOST:PORT", String::as_str),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn alone() -> Facts {
        Facts {
            order: Order::Found(Duration::from_secs(2)),
            name: String::new(),
            listened: Duration::from_secs(2),
            invitation: None,
            peers: Vec::new(),
            promised: 0,
        }
    }

    fn forming(first: bool, promised: usize, peers: [Probe; 2]) -> Facts {
        let peers = ["b:1", "c:1"].into_iter().map(str::to_owned).zip(peers).collect();
        Facts { order: Order::Form { expect: 3, first }, peers, promised, ..alone() }
    }

    #[test]
    fn a_node_founds_a_cluster_if_nobody_misses_it() {
        assert_eq!(next(&alone()), Step::Found);
        let early = Facts { listened: Duration::from_secs(1), ..alone() };
        assert!(matches!(next(&early), Step::Wait(_)));
    }

    #[test]
    fn a_node_that_is_missed_comes_back_whatever_it_was_told() {
        let peers = vec!["a:1".to_owned()];
        let invitation =
            |name: &str| Some(Invitation { name: name.to_owned(), node: NodeId(3), peers: peers.clone() });
        for facts in [alone(), forming(true, 3, [Probe::Fresh; 2])] {
            assert_eq!(
                next(&Facts { invitation: invitation(""), ..facts.clone() }),
                Step::Join(peers.clone())
            );
            let Step::Wait(why) = next(&Facts { invitation: invitation("other"), ..facts }) else {
                panic!("it does not belong there")
            };
            assert!(why.contains("--join a:1"), "{why}");
        }
    }

    #[test]
    fn the_first_founds_once_a_majority_waits_for_it() {
        use Probe::{Fresh, Member, Silent};
        let others = |peers: &[&str]| peers.iter().map(|peer| (*peer).to_owned()).collect::<Vec<_>>();
        assert_eq!(next(&forming(true, 1, [Fresh, Silent])), Step::Ask(others(&["b:1"])));
        assert_eq!(next(&forming(true, 2, [Fresh, Silent])), Step::Found);
        let Step::Wait(why) = next(&forming(true, 1, [Silent; 2])) else { panic!("it is alone") };
        assert_eq!(why, "waiting for 2 of 2 peers: b:1, c:1");
        assert!(matches!(next(&forming(false, 1, [Fresh; 2])), Step::Wait(_)));
        assert_eq!(next(&forming(true, 1, [Fresh, Member(7, NodeId(2))])), Step::Join(others(&["c:1"])));
        assert_eq!(next(&forming(false, 1, [Member(7, NodeId(1)), Fresh])), Step::Join(others(&["b:1"])));
    }
}
