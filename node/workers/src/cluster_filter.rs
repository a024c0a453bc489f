//! Passes the control state on to tasks that only care about the cluster itself. Under load, the state
//! changes thousands of times a second, and each change would wake all of them.

use async_trait::async_trait;
use hub_core::control::State;
use tokio::sync::watch;

use super::StateReceiver;
use crate::lifecycle::{ShutdownTokens, Worker};

/// Forwards the control state, and wakes its receivers only for changes of the cluster.
pub struct ClusterFilter {
    from: StateReceiver,
    to: watch::Sender<State>,
}

impl ClusterFilter {
    /// Creates the filter and its receiver, which wakes only when the members, the formats or the restore
    /// hold change.
    #[must_use]
    pub fn new(mut from: StateReceiver) -> (Self, StateReceiver) {
        let (to, receiver) = watch::channel(from.borrow_and_update().clone());
        (Self { from, to }, receiver)
    }
}

#[async_trait]
impl Worker for ClusterFilter {
    async fn run(mut self, _: ShutdownTokens) {
        while self.from.changed().await.is_ok() {
            let now = self.from.borrow_and_update().clone();
            self.to.send_if_modified(|held| {
                // Replaced in any case, because an old state would keep its memory.
                let before = std::mem::replace(held, now);
                !before.members.ptr_eq(&held.members)
                    || before.formats != held.formats
                    || before.is_upgrade_finished() != held.is_upgrade_finished()
                    || before.restore_hold != held.restore_hold
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use hub_core::control::{Member, RestoreHold};
    use hub_core::formats::Formats;
    use hub_core::id::NodeId;
    use hub_core::time::Timestamp;
    use tokio_util::sync::CancellationToken;

    use super::*;

    #[test]
    fn only_changes_of_the_cluster_wake_the_receiver() {
        let state = watch::Sender::new(State::default());
        let (filter, mut receiver) = ClusterFilter::new(state.subscribe());
        let mut running =
            filter.run(ShutdownTokens { soft: CancellationToken::new(), hard: CancellationToken::new() });
        let mut wakes = |change: fn(&mut State)| {
            state.send_modify(change);
            assert!((&mut running).now_or_never().is_none());
            let woken = receiver.has_changed().unwrap();
            assert_eq!(*receiver.borrow_and_update(), *state.borrow());
            woken
        };
        assert!(!wakes(|state| state.revision += 1));
        assert!(wakes(|state| state.formats = Formats::NEWEST));
        assert!(wakes(|state| state.restore_hold = Some(RestoreHold { backup_at: Timestamp::EPOCH })));
        assert!(wakes(|state| drop(state.members.insert(NodeId(2), member()))));
        assert!(!wakes(|state| state.revision += 1));
    }

    fn member() -> Member {
        Member {
            id: NodeId(2),
            incarnation: 1,
            raft_addr: "hub-2:8300".into(),
            rest_url: "http://hub-2:8200".into(),
            version: "1".into(),
            draining: false,
            joined_at: Timestamp::EPOCH,
        }
    }
}
