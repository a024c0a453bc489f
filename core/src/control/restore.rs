//! A control state that was restored from a backup: a new cluster of one node, which calls no service until
//! an operator resumes it. A node that takes the place of a lost one gets its state without that hold.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{Machine, Member, jobs, members};
use crate::id::NodeId;
use crate::time::Timestamp;
use crate::transaction::Pause;

/// While this is set, the cluster calls nothing outside itself: no target, no instance, no participant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct RestoreHold {
    /// When the backup was taken.
    pub backup_at: Timestamp,
}

/// How a state is restored.
#[derive(Clone, Copy, Debug)]
pub struct RestoreParams {
    /// The new cluster's id.
    pub cluster: u128,
    /// Its only node's incarnation.
    pub incarnation: u128,
    /// When the backup was taken.
    pub backup_at: Timestamp,
}

impl Machine {
    /// Makes the state the first of a new cluster, and returns the id of its only node. The old nodes are no
    /// longer members, so nothing calls them. All work goes on, so the state must know all that they did.
    #[must_use]
    pub fn taken_over(mut self, cluster: u128, incarnation: u128) -> (Self, NodeId) {
        let state = &mut self.state;
        for node in state.members.keys().copied().collect::<Vec<_>>() {
            // The node is a member, so this cannot fail.
            let _removed = members::remove(state, node);
        }
        let id = NodeId(state.last_node.0.saturating_add(1));
        let member = Member {
            id,
            incarnation,
            raft_addr: "".into(),
            rest_url: "".into(),
            version: "".into(),
            draining: false,
            joined_at: state.clock,
        };
        state.members.insert(id, member);
        state.last_node = id;
        state.origins = state.origins.iter().copied().chain(state.cluster).collect();
        state.cluster = Some(cluster);
        (self, id)
    }

    /// Like [`taken_over`](Self::taken_over), for a state that may be outdated: the cluster is on hold.
    /// Transactions that were open stay paused even after the cluster is resumed: their participants may have
    /// received a decision that this state does not contain. Once an operator resumes the transactions, too,
    /// the hub asks them.
    #[must_use]
    pub fn restored(self, restore: &RestoreParams) -> (Self, NodeId) {
        let (mut machine, id) = self.taken_over(restore.cluster, restore.incarnation);
        let state = &mut machine.state;
        state.restore_hold = Some(RestoreHold { backup_at: restore.backup_at });
        // Nothing is deleted during the hold, so an operator can still set another limit.
        state.limits_history_by_default = true;
        jobs::mark_restored(state);
        state.sagas.mark_restored(state.clock);
        if state.transactions.open() > 0 {
            let since = state.clock;
            state.transactions.pause.get_or_insert_with(|| Pause { by: Arc::from("restore"), since });
        }
        (machine, id)
    }

    /// Like [`restored`](Self::restored), for a state that knows all that its sagas have done. They continue
    /// once the cluster is resumed, and repeat no finished action.
    #[must_use]
    pub fn restored_without_loss(self, restore: &RestoreParams) -> (Self, NodeId) {
        let sagas = self.state.sagas.clone();
        let (mut machine, node) = self.restored(restore);
        machine.state.sagas = sagas;
        (machine, node)
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;
    use crate::control::{Command, Reply, TransactionCommand};
    use crate::id::RequestId;
    use crate::invariant::control;
    use crate::port::{Entry, MemoryMachine as _, Submitted};
    use crate::transaction::{Begin, TransactionId};

    fn apply(machine: &mut Machine, index: u64, command: Command) -> Reply {
        let submitted = Submitted { request: RequestId(Uuid::from_u128(index.into())), command };
        let now = Timestamp::from_millis(1_800_000_000_000);
        machine.apply(&Entry { index, term: 1, now, commands: vec![submitted] }).remove(0)
    }

    fn admit(node: Option<NodeId>, incarnation: u128) -> Command {
        Command::Admit {
            node,
            incarnation,
            raft_addr: "10.0.0.1:8300".into(),
            rest_url: "http://10.0.0.1:8200".into(),
            version: "1".into(),
        }
    }

    fn begin(machine: &mut Machine, index: u64) -> TransactionId {
        let begin = Begin {
            owner: "story".into(),
            key: None,
            participants: Vec::new(),
            timeout_s: 30,
            metadata: None,
            requested_phase: None,
            limit: 10,
        };
        match apply(machine, index, Command::Transaction(TransactionCommand::Begin(Box::new(begin)))) {
            Reply::Transaction(transaction) => transaction.id,
            other => panic!("{other:?}"),
        }
    }

    const RESTORE: RestoreParams = RestoreParams { cluster: 9, incarnation: 77, backup_at: Timestamp::EPOCH };

    #[test]
    fn a_restored_cluster_is_paused_with_one_member_and_knows_its_old_transactions() {
        let mut old = Machine::default();
        apply(&mut old, 1, Command::InitCluster { cluster: 5 });
        apply(&mut old, 2, admit(Some(NodeId(1)), 11));
        apply(&mut old, 3, admit(None, 12));
        let last = old.state().last_node;
        let before = begin(&mut old, 4);
        let (mut new, node) = old.restored(&RESTORE);
        assert_eq!(node, NodeId(last.0 + 1));
        assert_eq!(new.state().members.keys().copied().collect::<Vec<_>>(), [node]);
        assert_eq!(new.state().cluster, Some(9));
        assert!(new.state().transactions_paused() && new.state().transactions.pause.is_some());
        assert_eq!(control(&new), Ok(()));
        // The same holds for a copy, as in a file or on a new node.
        let copy = Machine::decode(new.encode().into()).unwrap();
        assert_eq!(copy, new);

        assert_eq!(apply(&mut new, 5, admit(Some(node), 77)), Reply::Admitted(node));
        let after = begin(&mut new, 6);
        assert!(after.was_issued_by(9) && new.state().has_issued(before) && new.state().has_issued(after));
        assert_eq!(apply(&mut new, 7, Command::Resume), Reply::Done);
        assert_eq!(apply(&mut new, 8, Command::Resume), Reply::Done);
        assert_eq!(new.state().restore_hold, None);
        assert!(new.state().transactions_paused(), "the open transaction waits for an operator");
        let (again, _) = new.restored(&RestoreParams { cluster: 10, ..RESTORE });
        assert_eq!(again.state().origins.to_vec(), [5, 9]);
        assert!(again.state().has_issued(before));
    }

    #[test]
    fn a_takeover_replaces_the_member_and_pauses_nothing() {
        let mut old = Machine::default();
        apply(&mut old, 1, Command::InitCluster { cluster: 5 });
        apply(&mut old, 2, admit(Some(NodeId(1)), 11));
        let open = begin(&mut old, 3);

        let (new, node) = old.taken_over(9, 77);

        let state = new.state();
        assert_eq!(state.members.keys().copied().collect::<Vec<_>>(), [node]);
        assert_eq!((node, state.cluster, state.restore_hold), (NodeId(2), Some(9), None));
        assert!(state.has_issued(open) && !state.transactions_paused());
        assert_eq!(control(&new), Ok(()));
    }

    #[test]
    fn a_takeover_does_not_resume_a_restored_cluster() {
        let (restored, _) = Machine::default().restored(&RESTORE);

        assert!(restored.taken_over(10, 78).0.state().restore_hold.is_some());
    }

    #[test]
    fn without_open_transactions_none_are_paused() {
        let (new, node) = Machine::default().restored(&RESTORE);
        assert_eq!(node, NodeId(1));
        assert!(new.state().transactions.pause.is_none() && new.state().transactions_paused());
    }
}
