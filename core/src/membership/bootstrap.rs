//! How a node without a cluster gets into one: the next step, decided from plain facts.

use std::time::Duration;

use crate::id::NodeId;
use crate::parse::value;

/// What the node has learned about a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerState {
    /// A node of a cluster, and its id there.
    Member(u128, NodeId),
    /// A node that waits for a cluster, like this one.
    Fresh,
    /// It does not answer.
    Unreachable,
}

/// A cluster that expects one of its members at this node's address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Invitation {
    pub name: String,
    /// The missing member.
    pub node: NodeId,
    /// The addresses of its nodes.
    pub peers: Vec<String>,
}

/// How the operator told the node to start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BootstrapMode {
    /// Initialise a cluster, unless an existing one expects this node. Wait this long to find out: members
    /// call every address that they know twice a second.
    Init(Duration),
    /// Form a cluster of this many nodes.
    Expect {
        /// How many.
        expect: usize,
        /// Whether this node comes first in the order that all agree on.
        first: bool,
    },
}

/// Everything that a node without a cluster knows.
#[derive(Clone, Debug)]
pub struct BootstrapState {
    /// How the operator told it to start.
    pub mode: BootstrapMode,
    /// The name that its cluster must have.
    pub name: String,
    /// How long it has been listening.
    pub elapsed: Duration,
    /// The last cluster that missed a member at this address.
    pub invitation: Option<Invitation>,
    /// The other nodes that are to form the cluster, with their last answers.
    pub peers: Vec<(String, PeerState)>,
    /// How many nodes have promised to wait for this one to initialise the cluster, including itself.
    pub promised: usize,
}

/// What to do next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BootstrapStep {
    InitCluster,
    /// Ask these, one after another, to admit this node.
    Join(Vec<String>),
    /// Ask these to wait for the cluster that this node initialises.
    RequestPromises(Vec<String>),
    /// Only check again later. The reason is readable text.
    Wait(String),
}

#[must_use]
pub fn next_step(state: &BootstrapState) -> BootstrapStep {
    if let Some(invitation) = &state.invitation {
        return on_invitation(state, invitation);
    }
    let of = |wanted: fn(&PeerState) -> bool| {
        let found = state.peers.iter().filter(move |(_, probe)| wanted(probe));
        found.map(|(peer, _)| peer.clone()).collect::<Vec<_>>()
    };
    let members = of(|probe| matches!(probe, PeerState::Member(..)));
    if !members.is_empty() {
        return BootstrapStep::Join(members);
    }
    match state.mode {
        BootstrapMode::Init(after) if state.elapsed < after => {
            BootstrapStep::Wait("listening for a cluster that expects this node".to_owned())
        }
        BootstrapMode::Init(_) => BootstrapStep::InitCluster,
        BootstrapMode::Expect { expect, first } => {
            let fresh = of(|probe| *probe == PeerState::Fresh);
            let silent = of(|probe| *probe == PeerState::Unreachable);
            let majority = expect / 2 + 1;
            if first && state.promised >= majority {
                BootstrapStep::InitCluster
            } else if first && fresh.len() + 1 >= majority {
                BootstrapStep::RequestPromises(fresh)
            } else if silent.is_empty() {
                BootstrapStep::Wait("waiting for the first node to found the cluster".to_owned())
            } else {
                let missing = silent.join(", ");
                let others = expect.saturating_sub(1);
                BootstrapStep::Wait(format!("waiting for {} of {others} peers: {missing}", silent.len()))
            }
        }
    }
}

/// A cluster misses a member at this address: this node's data folder was lost, or its address belonged to
/// another node.
fn on_invitation(state: &BootstrapState, invitation: &Invitation) -> BootstrapStep {
    // Earlier versions keep quotes and invisible characters around the name.
    if value(&invitation.name) == state.name {
        return BootstrapStep::Join(invitation.peers.clone());
    }
    let named = |name: &str| if name.is_empty() { "no name".to_owned() } else { format!("the name {name}") };
    BootstrapStep::Wait(format!(
        "a cluster with {} expects its node {} at this address, but raft.cluster_name gives this node {}: \
         join it with --join {}, or start at another address",
        named(&invitation.name),
        invitation.node,
        named(&state.name),
        invitation.peers.first().map_or("HOST:PORT", String::as_str),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn alone() -> BootstrapState {
        BootstrapState {
            mode: BootstrapMode::Init(Duration::from_secs(2)),
            name: String::new(),
            elapsed: Duration::from_secs(2),
            invitation: None,
            peers: Vec::new(),
            promised: 0,
        }
    }

    fn forming(first: bool, promised: usize, peers: [PeerState; 2]) -> BootstrapState {
        let peers = ["b:1", "c:1"].into_iter().map(str::to_owned).zip(peers).collect();
        BootstrapState { mode: BootstrapMode::Expect { expect: 3, first }, peers, promised, ..alone() }
    }

    #[test]
    fn a_lone_node_founds_a_cluster_if_no_invitation_arrives() {
        assert_eq!(next_step(&alone()), BootstrapStep::InitCluster);
        let early = BootstrapState { elapsed: Duration::from_secs(1), ..alone() };
        assert!(matches!(next_step(&early), BootstrapStep::Wait(_)));
    }

    #[test]
    fn an_invited_node_rejoins_its_cluster_instead_of_founding_one() {
        let peers = vec!["a:1".to_owned()];
        let invitation =
            |name: &str| Some(Invitation { name: name.to_owned(), node: NodeId(3), peers: peers.clone() });
        for state in [alone(), forming(true, 3, [PeerState::Fresh; 2])] {
            assert_eq!(
                next_step(&BootstrapState { invitation: invitation(""), ..state.clone() }),
                BootstrapStep::Join(peers.clone())
            );
            let BootstrapStep::Wait(why) =
                next_step(&BootstrapState { invitation: invitation("other"), ..state })
            else {
                panic!("it does not belong there")
            };
            assert!(why.contains("--join a:1"), "{why}");
        }
    }

    #[test]
    fn the_first_node_founds_the_cluster_once_a_majority_has_promised_to_wait() {
        use PeerState::{Fresh, Member, Unreachable};
        let others = |peers: &[&str]| peers.iter().map(|peer| (*peer).to_owned()).collect::<Vec<_>>();
        assert_eq!(
            next_step(&forming(true, 1, [Fresh, Unreachable])),
            BootstrapStep::RequestPromises(others(&["b:1"]))
        );
        assert_eq!(next_step(&forming(true, 2, [Fresh, Unreachable])), BootstrapStep::InitCluster);
        let BootstrapStep::Wait(why) = next_step(&forming(true, 1, [Unreachable; 2])) else {
            panic!("it is alone")
        };
        assert_eq!(why, "waiting for 2 of 2 peers: b:1, c:1");
        assert!(matches!(next_step(&forming(false, 1, [Fresh; 2])), BootstrapStep::Wait(_)));
        assert_eq!(
            next_step(&forming(true, 1, [Fresh, Member(7, NodeId(2))])),
            BootstrapStep::Join(others(&["c:1"]))
        );
        assert_eq!(
            next_step(&forming(false, 1, [Member(7, NodeId(1)), Fresh])),
            BootstrapStep::Join(others(&["b:1"]))
        );
    }
}
