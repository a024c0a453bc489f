//! The nodes of the cluster, and the commands about them.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::requests::CachedReply;
use super::{Command, Refusal, State, breakers};
use crate::formats::Formats;
use crate::id::NodeId;
use crate::registry::TargetUrl;
use crate::text::is_short_text;
use crate::time::Timestamp;

/// Most nodes that are known at a time, voters and learners.
const MAX_MEMBERS: usize = 1_000;

/// A node's entry. Its id never changes; its addresses may.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    pub id: NodeId,
    /// Random, created once in its data folder. Tells a copied folder from a restart of the original.
    pub incarnation: u128,
    /// `host:port` for other nodes.
    pub raft_addr: Arc<str>,
    /// Base URL of its REST interface.
    pub rest_url: Arc<str>,
    pub version: Arc<str>,
    pub draining: bool,
    /// When it was admitted.
    pub joined_at: Timestamp,
}

fn invalid(field: &str, problem: &str) -> Refusal {
    Refusal::Invalid { field: field.into(), problem: problem.into() }
}

/// The refusal of one node too many. Nodes of the first version would answer with the limit of the registry,
/// and all have to give the same answer.
fn too_many_members(state: &State) -> Refusal {
    if state.formats < Formats::V0_2 {
        return Refusal::RegistryFull;
    }
    invalid("/node", &format!("cannot join: the cluster has {MAX_MEMBERS} nodes; remove those that are gone"))
}

/// The next node id. Ids only rise, so none is reused, even after a removal. Versions before 0.3 skip ahead
/// to the log index.
fn next_id(state: &State, index: u64) -> NodeId {
    let next = state.last_node.0.saturating_add(1);
    NodeId(if state.formats >= Formats::V0_3 { next } else { next.max(index) })
}

fn check_address(raft_addr: &str, rest_url: &str, version: &str) -> Result<(), Refusal> {
    let has_port = raft_addr.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok());
    let raft = format!("http://{raft_addr}").parse::<TargetUrl>();
    if raft_addr.len() > 300 || !has_port || !raft.is_ok_and(|url| url.path.is_empty()) {
        return Err(invalid("/raft_addr", "must be host:port"));
    }
    if rest_url.parse::<TargetUrl>().is_err() {
        return Err(invalid("/rest_url", "must be an http or https URL"));
    }
    if is_short_text(version) { Ok(()) } else { Err(invalid("/version", "must be 1 to 100 characters")) }
}

/// `Admit`. A node that sends no id but has a known incarnation gets its old id. An id that a node sends must
/// be that of a member with the same incarnation; only the first node of the cluster brings its own id.
pub(super) fn admit(state: &mut State, index: u64, command: &Command) -> Result<CachedReply, Refusal> {
    let Command::Admit { node, incarnation, raft_addr, rest_url, version } = command else {
        return Ok(CachedReply::Done);
    };
    check_address(raft_addr, rest_url, version)?;
    if Formats::supported_by(version) < state.formats {
        let since = state.formats.min_version();
        return Err(invalid(
            "/version",
            &format!("{version} cannot join: the cluster needs {since} or newer"),
        ));
    }
    let is_same_incarnation = |member: &&Member| member.incarnation == *incarnation;
    let (id, old) = match node {
        Some(id) => match state.members.get(id) {
            Some(member) if member.incarnation != *incarnation => return Err(Refusal::IdentityTaken),
            Some(member) => (*id, Some(member.clone())),
            None if state.last_node == NodeId(0) && id.0 > 0 && id.0 < u64::MAX => (*id, None),
            None => return Err(Refusal::NoNode),
        },
        None => match state.members.values().find(is_same_incarnation) {
            Some(member) => (member.id, Some(member.clone())),
            None => (next_id(state, index), None),
        },
    };
    let (draining, joined_at) = match &old {
        Some(member) => (member.draining, member.joined_at),
        None if state.members.len() >= MAX_MEMBERS => return Err(too_many_members(state)),
        None => (false, state.clock),
    };
    let member = Member {
        id,
        incarnation: *incarnation,
        raft_addr: raft_addr.clone(),
        rest_url: rest_url.clone(),
        version: version.clone(),
        draining,
        joined_at,
    };
    if state.last_node == NodeId(0) {
        // A new cluster has no older nodes to wait for.
        state.formats = Formats::supported_by(version);
        state.limits_history_by_default = state.formats >= Formats::V0_4;
        state.founded_with = Some(state.formats).filter(|formats| *formats >= Formats::V0_5);
    }
    state.members.insert(id, member);
    state.last_node = state.last_node.max(id);
    Ok(CachedReply::Admitted(id))
}

pub(super) fn remove(state: &mut State, node: NodeId) -> Result<CachedReply, Refusal> {
    state.members.remove(&node).ok_or(Refusal::NoNode)?;
    breakers::remove_votes(state, node);
    Ok(CachedReply::Done)
}

pub(super) fn set_draining(state: &mut State, node: NodeId, draining: bool) -> Result<CachedReply, Refusal> {
    let member = state.members.get_mut(&node).ok_or(Refusal::NoNode)?;
    member.draining = draining;
    Ok(CachedReply::Done)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::control::test_log::apply_checked;
    use crate::control::{Machine, Reply};
    use crate::registry::Registration;

    fn admit_first(machine: &mut Machine, version: &str) {
        let (raft_addr, rest_url) = ("10.0.0.1:8300".into(), "http://10.0.0.1:8200".into());
        apply_checked(
            machine,
            Command::Admit {
                node: Some(NodeId(1)),
                incarnation: 1,
                raft_addr,
                rest_url,
                version: version.into(),
            },
        );
    }

    #[test]
    fn a_new_cluster_has_the_highest_ceiling_as_its_default() {
        let mut machine = Machine::default();
        admit_first(&mut machine, "0.5.0");

        assert_eq!(machine.state().default_max_concurrency(None), 10_000);
        assert_eq!(machine.state().default_max_concurrency(Some(50)), 50);
    }

    #[test]
    fn an_upgraded_cluster_keeps_its_default_ceiling_and_allows_higher_ones_once_the_upgrade_is_finished() {
        let mut machine = Machine::default();
        admit_first(&mut machine, "0.4.0");
        admit_first(&mut machine, "0.5.0");
        let mut registration = Registration::named("shop");
        registration.delivery.max_concurrency = 201;
        let register = Command::Register(Box::new(registration));

        assert!(matches!(apply_checked(&mut machine, register.clone()), Reply::Refused(_)));

        apply_checked(&mut machine, Command::FinishUpgrade(Formats::V0_5));
        assert_eq!(machine.state().default_max_concurrency(None), 200);
        assert_eq!(machine.state().default_max_concurrency(Some(5_000)), 5_000);
        assert!(matches!(apply_checked(&mut machine, register), Reply::Service { .. }));
    }

    #[test]
    fn one_node_too_many_hears_of_the_limit_once_all_nodes_know_it() {
        for (version, text) in [("0.1.0", "registry is full"), ("0.2.0", "the cluster has 1000 nodes")] {
            let mut state = State::default();
            let mut join = |number: u128| {
                let command = Command::Admit {
                    node: (number == 1).then_some(NodeId(1)),
                    incarnation: number,
                    raft_addr: "10.0.0.1:8300".into(),
                    rest_url: "http://10.0.0.1:8200".into(),
                    version: version.into(),
                };
                admit(&mut state, 0, &command)
            };
            for number in 1..=1_000 {
                assert!(join(number).is_ok(), "{number}");
            }
            let refusal = join(1_001).unwrap_err().to_string();
            assert!(refusal.contains(text), "{refusal}");
        }
    }
}
