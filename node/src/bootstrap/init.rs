//! The first start of a cluster's founder creates the Raft groups. Every later start checks that their logs
//! are still there.

use hub_core::control::State;
use hub_core::error::code;

use crate::address::AdvertisedAddrs;
use crate::error::CodedError;
use crate::groups::Groups;
use crate::identity::Identity;

/// Creates the groups on the first node of a cluster, with itself as the only member. This happens only once:
/// a second time would create another cluster.
pub(crate) async fn init_cluster(
    groups: &Groups,
    identity: &Identity,
    advertised: &AdvertisedAddrs,
) -> Result<(), CodedError> {
    if identity.established {
        return check_logs(groups).await;
    }
    if !identity.founder {
        return Ok(());
    }
    groups.control.initialize(&advertised.raft_addr).await?;
    if let Some(messages) = &groups.messages.group {
        messages.initialize(&advertised.raft_addr).await?;
    }
    Ok(())
}

/// Refuses a log that is empty although this node took part in its group: the node's votes are lost as well,
/// and it might cast them again for another leader.
async fn check_logs(groups: &Groups) -> Result<(), CodedError> {
    let mut empty = groups.control.is_empty().await?.then_some("control");
    if let Some(messages) = &groups.messages.group
        && messages.is_empty().await?
    {
        empty = Some("messages");
    }
    let Some(name) = empty else { return Ok(()) };
    let detail = format!("the log of {name} is empty, but this node took part in it before");
    Err(CodedError::new(code::DAMAGED, detail))
}

/// Whether this node is its whole cluster. A node that has just joined may not have heard of the other
/// members yet.
pub(crate) fn is_alone(state: &State, identity: &Identity) -> bool {
    if state.members.is_empty() {
        return identity.founder;
    }
    state.members.keys().all(|node| Some(*node) == identity.node)
}

#[cfg(test)]
mod tests {
    use hub_core::control::Member;
    use hub_core::id::NodeId;
    use hub_core::time::Timestamp;

    use super::*;
    use crate::store_kind::StoreKind;

    #[test]
    fn a_node_is_alone_until_it_knows_another_member() {
        let member = |id| Member {
            id,
            incarnation: 1,
            raft_addr: "127.0.0.1:1".into(),
            rest_url: "http://127.0.0.1:2".into(),
            version: "1".into(),
            draining: false,
            joined_at: Timestamp::EPOCH,
        };
        let fresh = Identity::joiner(1, StoreKind::Embedded);
        let founder = fresh.as_founder(7);
        let joiner = fresh.admitted(7, NodeId(2), 1);
        let mut state = State::default();
        assert!(is_alone(&state, &founder) && !is_alone(&state, &joiner));
        state.members.insert(NodeId(1), member(NodeId(1)));
        assert!(is_alone(&state, &founder) && !is_alone(&state, &joiner));
        state.members.insert(NodeId(2), member(NodeId(2)));
        assert!(!is_alone(&state, &founder) && !is_alone(&state, &joiner));
        state.members.remove(&NodeId(1));
        assert!(is_alone(&state, &joiner), "only this one is left");
    }
}
