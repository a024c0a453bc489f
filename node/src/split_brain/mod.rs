//! Finds out why this node meets no other member of its cluster. It may have founded a cluster by mistake,
//! and then be refused by the one that it is told to join. Or the others were restored from a backup, and are
//! now a cluster without it. Or this node was restored, and nodes of the old cluster have come back.

pub(crate) mod fence;

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use hub_core::control::State;
use hub_core::id::NodeId;
use hub_core::port::{Check, CheckStatus};
use hub_node_workers::control_port::StoreChecks;
use hub_node_workers::lifecycle::{OnCancel, OnError, Stage, TaskKind};
use hub_raft::{ControlGroup, JoinClient, JoinError, ProbedNode, Transport};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tracing::warn;

use crate::address::resolve_peers;
use crate::auth::configured_key;
use crate::config::{Config, HostPort};
use crate::context::NodeContext;
use crate::groups::MessagePlane;

const TASK: TaskKind =
    TaskKind { name: "strangers", stage: Stage::Base, on_error: OnError::Restart, on_cancel: OnCancel::Drop };

/// The time between two rounds of probes.
const POLL_INTERVAL: Duration = Duration::from_secs(3);
/// Time limit for one probe.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// Starts to look for foreign nodes. Returns the checks of the message store, with one more while there are
/// any.
pub(crate) fn watch(
    context: &NodeContext,
    transport: &Transport,
    control: &ControlGroup,
    state: &watch::Receiver<State>,
    messages: &MessagePlane,
) -> StoreChecks {
    let checks = Arc::clone(&messages.checks);
    let Some(key) = configured_key(&context.config) else { return checks };
    let detector = Arc::new(SplitBrainDetector {
        node: transport.node(),
        generation: transport.generation(),
        config: Arc::clone(&context.config),
        control: control.clone(),
        state: state.clone(),
        joiner: JoinClient { key, tls: Arc::clone(&context.tls.raft), boot: context.random() },
        stores_messages: messages.group.is_some(),
    });
    let (found, current) = watch::channel(None);
    let found = Arc::new(found);
    context.tasks.spawn_restarting(TASK, move |_| {
        let detector = Arc::clone(&detector);
        let found = Arc::clone(&found);
        async move {
            let mut last = None;
            loop {
                let seen = detector.poll().await;
                // A node that is just starting or stopping may refuse once.
                if seen == last && seen != *found.borrow() {
                    if let Some(Check { detail, .. }) = &seen {
                        warn!("{detail}");
                    }
                    found.send_replace(seen.clone());
                }
                last = seen;
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
    });
    Arc::new(move || {
        let mut checks = checks();
        checks.extend(current.borrow().clone());
        checks
    })
}

/// A node that answers, but does not belong to this node's cluster.
#[derive(Debug, PartialEq, Eq)]
enum ForeignNode {
    /// It belongs to another cluster, of this generation; 0 if it does not say.
    OtherCluster(u64),
    /// It refuses this node.
    Rejects(String),
}

/// Looks for foreign nodes where this node expects others of its cluster.
struct SplitBrainDetector {
    node: NodeId,
    /// The generation of this node's cluster: above 1 after a restore or a recovery.
    generation: u64,
    config: Arc<Config>,
    control: ControlGroup,
    state: watch::Receiver<State>,
    joiner: JoinClient,
    /// Whether the nodes themselves store the messages: without a majority, they accept none.
    stores_messages: bool,
}

impl SplitBrainDetector {
    async fn poll(&self) -> Option<Check> {
        let state = self.state.borrow().clone();
        let cluster = state.cluster?;
        let me = state.members.get(&self.node)?;
        if state.members.len() == 1 {
            let raft = &self.config.raft;
            let named: Vec<String> = raft.join.iter().chain(&raft.peers).map(HostPort::to_string).collect();
            let peers = resolve_peers(&named, raft.listen, &me.raft_addr).await;
            let found = find_foreign_nodes(&self.joiner, peers, cluster).await;
            return restored_check(&found, self.generation).or_else(|| alone_check(&found));
        }
        if self.control.status().leadership.leader.is_some() {
            return None;
        }
        let members = state.members.values().filter(|member| member.id != self.node);
        let peers = members.map(|member| member.raft_addr.to_string()).collect();
        let found = find_foreign_nodes(&self.joiner, peers, cluster).await;
        let check = left_behind_check(&found, self.stores_messages)?;
        match restored_check(&found, self.generation) {
            Some(restored) => Some(Check { detail: restored.detail, ..check }),
            None => Some(check),
        }
    }
}

/// The foreign nodes among `peers`, with their addresses.
async fn find_foreign_nodes(
    joiner: &JoinClient,
    peers: Vec<String>,
    cluster: u128,
) -> Vec<(String, ForeignNode)> {
    let probes = peers.into_iter().map(|peer| async move {
        let foreign_node = probe(joiner, &peer, cluster).await?;
        Some((peer, foreign_node))
    });
    join_all(probes).await.into_iter().flatten().collect()
}

/// `None` if the node belongs to this cluster, or to none yet, or if nothing answers at the address. A node
/// that is paused or overloaded accepts the connection, but its silence is no refusal.
async fn probe(joiner: &JoinClient, peer: &str, cluster: u128) -> Option<ForeignNode> {
    // The limit of the probe is never reached, since its error would look like a refusal.
    let response = tokio::time::timeout(PROBE_TIMEOUT, joiner.probe(peer, 2 * PROBE_TIMEOUT)).await.ok()?;
    match response {
        Ok(ProbedNode { cluster: Some(found), generation, .. }) if found != cluster => {
            Some(ForeignNode::OtherCluster(generation))
        }
        Ok(_) | Err(JoinError::HandshakeTimeout) => None,
        Err(error) => {
            let connected = tokio::time::timeout(PROBE_TIMEOUT, TcpStream::connect(peer)).await;
            matches!(connected, Ok(Ok(_))).then(|| ForeignNode::Rejects(error.to_string()))
        }
    }
}

fn describe(foreign_nodes: &[(String, ForeignNode)]) -> String {
    let found: Vec<String> = foreign_nodes
        .iter()
        .map(|(peer, foreign_node)| match foreign_node {
            ForeignNode::OtherCluster(_) => format!("{peer} belongs to another cluster"),
            ForeignNode::Rejects(why) => format!("{peer} refuses it: {why}"),
        })
        .collect();
    found.join("; ")
}

/// The check of a node whose cluster was restored or recovered, unless that of a foreign node was restored
/// later.
fn restored_check(foreign_nodes: &[(String, ForeignNode)], generation: u64) -> Option<Check> {
    let is_later = |foreign_node: &ForeignNode| matches!(foreign_node, ForeignNode::OtherCluster(theirs) if *theirs > generation);
    if generation < 2
        || foreign_nodes.is_empty()
        || foreign_nodes.iter().any(|(_, foreign_node)| is_later(foreign_node))
    {
        return None;
    }
    let detail = format!(
        "this node's cluster was restored or recovered, and other nodes run where it expects its own: {}. Keep this node's \
         folder. If those are nodes of the old cluster, stop them, and start them with empty folders and this node's keys, so \
         that they join it",
        describe(foreign_nodes)
    );
    Some(Check { name: "peers", status: CheckStatus::Degraded, detail })
}

/// The check of a node that is the only one of its cluster, although its settings name others.
fn alone_check(foreign_nodes: &[(String, ForeignNode)]) -> Option<Check> {
    let detail = format!(
        "this node is the only one of its cluster, and has not joined the nodes in raft.join or raft.peers: {}. If it should \
         join them, correct the settings that differ, and start it with an empty folder; what it accepted on its own stays in \
         the old folder",
        describe(foreign_nodes)
    );
    (!foreign_nodes.is_empty()).then_some(Check { name: "peers", status: CheckStatus::Degraded, detail })
}

/// The check of a node without a leader, where other members of its cluster now belong to another one.
fn left_behind_check(foreign_nodes: &[(String, ForeignNode)], stores_messages: bool) -> Option<Check> {
    let foreign =
        foreign_nodes.iter().filter(|(_, foreign_node)| matches!(foreign_node, ForeignNode::OtherCluster(_)));
    let foreign: Vec<&str> = foreign.map(|(peer, _)| peer.as_str()).collect();
    let detail = format!(
        "there is another cluster where this node expects the nodes of its own: {}. If that one was restored from a backup, \
         start this node with an empty folder, so that it joins",
        foreign.join(", ")
    );
    let status = if stores_messages { CheckStatus::Failing } else { CheckStatus::Degraded };
    (!foreign.is_empty()).then_some(Check { name: "peers", status, detail })
}

#[cfg(test)]
mod tests {
    use hub_raft::ClusterKey;
    use tokio::net::{TcpListener, TcpSocket};

    use super::*;
    use crate::admission::Admission;
    use crate::config::{Inputs, load};
    use crate::settings::Settings;
    use hub_node_workers::clock::HubClock;

    #[tokio::test]
    async fn a_stranger_is_a_node_that_answers_and_belongs_elsewhere() {
        let empty = tempfile::NamedTempFile::new().unwrap();
        let inputs = Inputs { file: Some(empty.path().into()), ..Inputs::default() };
        let settings = Settings::new(load(&inputs).unwrap().config).unwrap();
        let context = NodeContext::new(settings, HubClock::default()).unwrap();
        let joiner = |key: &[u8]| {
            let key = ClusterKey::new(key);
            let tls = Arc::clone(&context.tls.raft);
            JoinClient { key, tls, boot: context.random() }
        };
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let peer = listener.local_addr().unwrap().to_string();
        let admission = Admission::new(&context, ClusterKey::new(b"one key"));
        let transport = admission.start_transport(listener, NodeId(1), (7, 1), &peer);

        assert_eq!(probe(&joiner(b"one key"), &peer, 7).await, None);
        assert_eq!(probe(&joiner(b"one key"), &peer, 8).await, Some(ForeignNode::OtherCluster(1)));
        let refused = probe(&joiner(b"another key"), &peer, 7).await;
        assert!(matches!(&refused, Some(ForeignNode::Rejects(why)) if why.contains("key")), "{refused:?}");
        // Bound, but not listening: nobody can connect.
        let silent = TcpSocket::new_v4().unwrap();
        silent.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let nobody = silent.local_addr().unwrap().to_string();
        assert_eq!(probe(&joiner(b"one key"), &nobody, 7).await, None);
        // The system accepts connections for a paused node.
        let paused = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let silent = paused.local_addr().unwrap().to_string();
        assert_eq!(probe(&joiner(b"one key"), &silent, 7).await, None);
        transport.shutdown().await;
        context.tasks.abort();
    }

    #[test]
    fn a_restored_node_advises_emptying_the_old_nodes() {
        let beside =
            |foreign_node, generation| restored_check(&[("hub-2:8300".to_owned(), foreign_node)], generation);
        let other_key = ForeignNode::Rejects("another key".to_owned());
        for old in [ForeignNode::OtherCluster(1), ForeignNode::OtherCluster(0), other_key] {
            let detail = beside(old, 2).unwrap().detail;
            assert!(detail.contains("hub-2:8300") && detail.contains("Keep this node's folder"), "{detail}");
            assert!(detail.contains("start them with empty folders"), "{detail}");
        }
        assert_eq!(beside(ForeignNode::OtherCluster(3), 2), None, "the other one was restored later");
        assert_eq!(beside(ForeignNode::OtherCluster(1), 1), None, "this one was never restored");
        assert_eq!(restored_check(&[], 2), None);
    }

    #[test]
    fn only_a_node_that_has_lost_its_cluster_to_another_one_is_out_of_service() {
        let refuses = ("hub-1:8300".to_owned(), ForeignNode::Rejects("it accepts only TLS".to_owned()));
        let foreign = ("hub-2:8300".to_owned(), ForeignNode::OtherCluster(2));
        assert_eq!((alone_check(&[]), left_behind_check(&[], true)), (None, None));
        let check = alone_check(std::slice::from_ref(&refuses)).unwrap();
        assert_eq!(check.status, CheckStatus::Degraded);
        assert!(check.detail.contains("hub-1:8300 refuses it: it accepts only TLS"), "{}", check.detail);
        assert_eq!(
            left_behind_check(std::slice::from_ref(&refuses), true),
            None,
            "its members may have other settings"
        );
        let check = left_behind_check(&[refuses, foreign], true).unwrap();
        assert_eq!(check.status, CheckStatus::Failing);
        assert!(check.detail.contains("its own: hub-2:8300. "), "{}", check.detail);
    }
}
