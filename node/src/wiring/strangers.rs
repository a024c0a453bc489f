//! Finds out why this node meets no other member of its cluster. It may have founded a cluster by mistake, and then be refused by
//! the one that it is told to join. Or the others were restored from a backup, and are now a cluster without it. Or this
//! node was restored, and nodes of the old cluster have come back.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use hub_core::control::State;
use hub_core::id::NodeId;
use hub_core::port::{Check, CheckStatus};
use hub_node_workers::control_port::StoreChecks;
use hub_node_workers::lifecycle::{OnCancel, OnError, Stage, TaskKind};
use hub_raft::{ControlGroup, HandshakeError, JoinError, Joiner, Seen, Transport};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tracing::warn;

use super::access::configured_key;
use super::address::others;
use super::base::Base;
use super::message_plane::MessagePlane;
use crate::config::{Config, HostPort};

const KIND: TaskKind =
    TaskKind { name: "strangers", stage: Stage::Base, on_error: OnError::Restart, on_cancel: OnCancel::Drop };

/// The pause between two looks.
const LOOK: Duration = Duration::from_secs(3);
/// Time limit for one question.
const ASK: Duration = Duration::from_secs(2);

/// Starts to look for strangers. Returns the checks of the message store, with one more while there are any.
pub(super) fn watch(
    base: &Base,
    transport: &Transport,
    control: &ControlGroup,
    state: &watch::Receiver<State>,
    messages: &MessagePlane,
) -> StoreChecks {
    let checks = Arc::clone(&messages.checks);
    let Some(key) = configured_key(&base.config) else { return checks };
    let scout = Arc::new(Scout {
        node: transport.node(),
        generation: transport.generation(),
        config: Arc::clone(&base.config),
        control: control.clone(),
        state: state.clone(),
        joiner: Joiner { key, tls: Arc::clone(&base.encryption.raft), boot: base.random() },
        keeps_messages: messages.group.is_some(),
    });
    let (found, known) = watch::channel(None);
    let found = Arc::new(found);
    base.tasks.restarting(KIND, move |_| {
        let scout = Arc::clone(&scout);
        let found = Arc::clone(&found);
        async move {
            let mut last = None;
            loop {
                let seen = scout.look().await;
                // A node that is just starting or stopping may refuse once.
                if seen == last && seen != *found.borrow() {
                    if let Some(Check { detail, .. }) = &seen {
                        warn!("{detail}");
                    }
                    found.send_replace(seen.clone());
                }
                last = seen;
                tokio::time::sleep(LOOK).await;
            }
        }
    });
    Arc::new(move || {
        let mut checks = checks();
        checks.extend(known.borrow().clone());
        checks
    })
}

/// A node that answers, but does not belong to this node's cluster.
#[derive(Debug, PartialEq, Eq)]
enum Stranger {
    /// It belongs to another cluster, of this generation; 0 if it does not say.
    Foreign(u64),
    /// It refuses this node.
    Refuses(String),
}

/// Looks for strangers where this node expects others of its cluster.
struct Scout {
    node: NodeId,
    /// The generation of this node's cluster: above 1 after a restore or a recovery.
    generation: u64,
    config: Arc<Config>,
    control: ControlGroup,
    state: watch::Receiver<State>,
    joiner: Joiner,
    /// Whether the nodes themselves store the messages: without a majority, they accept none.
    keeps_messages: bool,
}

impl Scout {
    async fn look(&self) -> Option<Check> {
        let state = self.state.borrow().clone();
        let cluster = state.cluster?;
        let me = state.members.get(&self.node)?;
        if state.members.len() == 1 {
            let raft = &self.config.raft;
            let named: Vec<String> = raft.join.iter().chain(&raft.peers).map(HostPort::to_string).collect();
            let peers = others(&named, raft.listen, &me.raft_addr).await;
            let found = strangers(&self.joiner, peers, cluster).await;
            return restored(&found, self.generation).or_else(|| alone(&found));
        }
        if self.control.status().leadership.leader.is_some() {
            return None;
        }
        let members = state.members.values().filter(|member| member.id != self.node);
        let peers = members.map(|member| member.raft_addr.to_string()).collect();
        let found = strangers(&self.joiner, peers, cluster).await;
        let check = left_behind(&found, self.keeps_messages)?;
        match restored(&found, self.generation) {
            Some(restored) => Some(Check { detail: restored.detail, ..check }),
            None => Some(check),
        }
    }
}

/// The strangers among `peers`, with their addresses.
async fn strangers(joiner: &Joiner, peers: Vec<String>, cluster: u128) -> Vec<(String, Stranger)> {
    let asked = peers.into_iter().map(|peer| async move {
        let stranger = stranger(joiner, &peer, cluster).await?;
        Some((peer, stranger))
    });
    join_all(asked).await.into_iter().flatten().collect()
}

/// `None` if the node belongs to this cluster, or to none yet, or if nothing answers at the address. A node that is paused or
/// overloaded accepts the connection, but its silence is no refusal.
async fn stranger(joiner: &Joiner, peer: &str, cluster: u128) -> Option<Stranger> {
    // The limit of the probe is never reached, since its error would look like a refusal.
    let answer = tokio::time::timeout(ASK, joiner.probe(peer, 2 * ASK)).await.ok()?;
    match answer {
        Ok(Seen { cluster: Some(found), generation, .. }) if found != cluster => {
            Some(Stranger::Foreign(generation))
        }
        Ok(_) => None,
        Err(error) if error == JoinError::from(HandshakeError::Timeout) => None,
        Err(error) => {
            let answered = tokio::time::timeout(ASK, TcpStream::connect(peer)).await;
            matches!(answered, Ok(Ok(_))).then(|| Stranger::Refuses(error.to_string()))
        }
    }
}

fn describe(strangers: &[(String, Stranger)]) -> String {
    let found: Vec<String> = strangers
        .iter()
        .map(|(peer, stranger)| match stranger {
            Stranger::Foreign(_) => format!("{peer} belongs to another cluster"),
            Stranger::Refuses(why) => format!("{peer} refuses it: {why}"),
        })
        .collect();
    found.join("; ")
}

/// The check of a node whose cluster was restored or recovered, unless that of a stranger was restored later.
fn restored(strangers: &[(String, Stranger)], generation: u64) -> Option<Check> {
    let is_later =
        |stranger: &Stranger| matches!(stranger, Stranger::Foreign(theirs) if *theirs > generation);
    if generation < 2 || strangers.is_empty() || strangers.iter().any(|(_, stranger)| is_later(stranger)) {
        return None;
    }
    let detail = format!(
        "this node's cluster was restored or recovered, and other nodes run where it expects its own: {}. Keep this node's \
         folder. If those are nodes of the old cluster, stop them, and start them with empty folders and this node's keys, so \
         that they join it",
        describe(strangers)
    );
    Some(Check { name: "peers", status: CheckStatus::Degraded, detail })
}

/// The check of a node that is the only one of its cluster, although its settings name others.
fn alone(strangers: &[(String, Stranger)]) -> Option<Check> {
    let detail = format!(
        "this node is the only one of its cluster, and has not joined the nodes in raft.join or raft.peers: {}. If it should \
         join them, correct the settings that differ, and start it with an empty folder; what it accepted on its own stays in \
         the old folder",
        describe(strangers)
    );
    (!strangers.is_empty()).then_some(Check { name: "peers", status: CheckStatus::Degraded, detail })
}

/// The check of a node without a leader, where other members of its cluster now belong to another one.
fn left_behind(strangers: &[(String, Stranger)], keeps_messages: bool) -> Option<Check> {
    let foreign = strangers.iter().filter(|(_, stranger)| matches!(stranger, Stranger::Foreign(_)));
    let foreign: Vec<&str> = foreign.map(|(peer, _)| peer.as_str()).collect();
    let detail = format!(
        "there is another cluster where this node expects the nodes of its own: {}. If that one was restored from a backup, \
         start this node with an empty folder, so that it joins",
        foreign.join(", ")
    );
    let status = if keeps_messages { CheckStatus::Failing } else { CheckStatus::Degraded };
    (!foreign.is_empty()).then_some(Check { name: "peers", status, detail })
}

#[cfg(test)]
mod tests {
    use hub_raft::ClusterKey;
    use tokio::net::{TcpListener, TcpSocket};

    use super::*;
    use crate::config::{Inputs, load};
    use crate::settings::Settings;
    use crate::wiring::admission::Admission;
    use hub_node_workers::clock::HubClock;

    #[tokio::test]
    async fn a_stranger_is_a_node_that_answers_and_belongs_elsewhere() {
        let empty = tempfile::NamedTempFile::new().unwrap();
        let inputs = Inputs { file: Some(empty.path().into()), ..Inputs::default() };
        let settings = Settings::new(load(&inputs).unwrap().config).unwrap();
        let base = Base::new(settings, HubClock::default()).unwrap();
        let joiner = |key: &[u8]| {
            let key = ClusterKey::new(key);
            let tls = Arc::clone(&base.encryption.raft);
            Joiner { key, tls, boot: base.random() }
        };
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let peer = listener.local_addr().unwrap().to_string();
        let admission = Admission::new(&base, ClusterKey::new(b"one key"));
        let transport = admission.serve(listener, NodeId(1), (7, 1), &peer);

        assert_eq!(stranger(&joiner(b"one key"), &peer, 7).await, None);
        assert_eq!(stranger(&joiner(b"one key"), &peer, 8).await, Some(Stranger::Foreign(1)));
        let refused = stranger(&joiner(b"another key"), &peer, 7).await;
        assert!(matches!(&refused, Some(Stranger::Refuses(why)) if why.contains("key")), "{refused:?}");
        // Bound, but not listening: nobody can connect.
        let silent = TcpSocket::new_v4().unwrap();
        silent.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let nobody = silent.local_addr().unwrap().to_string();
        assert_eq!(stranger(&joiner(b"one key"), &nobody, 7).await, None);
        // The system accepts connections for a paused node.
        let paused = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let silent = paused.local_addr().unwrap().to_string();
        assert_eq!(stranger(&joiner(b"one key"), &silent, 7).await, None);
        transport.shutdown().await;
        base.tasks.abort();
    }

    #[test]
    fn a_restored_node_advises_emptying_the_old_nodes() {
        let beside = |stranger, generation| restored(&[("hub-2:8300".to_owned(), stranger)], generation);
        let other_key = Stranger::Refuses("another key".to_owned());
        for old in [Stranger::Foreign(1), Stranger::Foreign(0), other_key] {
            let detail = beside(old, 2).unwrap().detail;
            assert!(detail.contains("hub-2:8300") && detail.contains("Keep this node's folder"), "{detail}");
            assert!(detail.contains("start them with empty folders"), "{detail}");
        }
        assert_eq!(beside(Stranger::Foreign(3), 2), None, "the other one was restored later");
        assert_eq!(beside(Stranger::Foreign(1), 1), None, "this one was never restored");
        assert_eq!(restored(&[], 2), None);
    }

    #[test]
    fn only_a_node_that_has_lost_its_cluster_to_another_one_is_out_of_service() {
        let refuses = ("hub-1:8300".to_owned(), Stranger::Refuses("it accepts only TLS".to_owned()));
        let foreign = ("hub-2:8300".to_owned(), Stranger::Foreign(2));
        assert_eq!((alone(&[]), left_behind(&[], true)), (None, None));
        let check = alone(std::slice::from_ref(&refuses)).unwrap();
        assert_eq!(check.status, CheckStatus::Degraded);
        assert!(check.detail.contains("hub-1:8300 refuses it: it accepts only TLS"), "{}", check.detail);
        assert_eq!(
            left_behind(std::slice::from_ref(&refuses), true),
            None,
            "its members may have other settings"
        );
        let check = left_behind(&[refuses, foreign], true).unwrap();
        assert_eq!(check.status, CheckStatus::Failing);
        assert!(check.detail.contains("its own: hub-2:8300. "), "{}", check.detail);
    }
}
