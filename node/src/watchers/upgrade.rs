//! Logs when the formats change, and finishes an upgrade automatically if configured.

use std::time::Duration;

use hub_core::control::{Command, State};
use hub_core::formats::Formats;
use hub_core::port::{Clock as _, Submitted};
use hub_node_workers::lifecycle::{OnCancel, OnError, Stage, TaskKind};
use tokio::sync::watch;
use tracing::{info, warn};

use crate::context::NodeContext;
use crate::groups::Groups;

const TASK: TaskKind =
    TaskKind { name: "upgrade", stage: Stage::Base, on_error: OnError::StopNode, on_cancel: OnCancel::Drop };

/// Time limit for one attempt to finish.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(10);
/// The backoff before the next attempt, in which this node may learn that the upgrade is already finished.
const RETRY_BACKOFF: Duration = Duration::from_secs(1);

/// Whether every node can read the newest formats, but the upgrade is not finished yet.
fn can_finish(state: &State) -> bool {
    !state.is_upgrade_finished()
        && !state.members.is_empty()
        && state.too_old_for(Formats::NEWEST).next().is_none()
}

pub(crate) fn watch(context: &NodeContext, groups: &Groups) {
    let (setting, mut automatic) = watch::channel(false);
    context
        .settings
        .subscribe(|now| now.raft.finish_upgrades, move |wanted| _ = setting.send_replace(*wanted));
    let context = context.clone();
    let control = groups.proposals();
    let mut state = groups.cluster.clone();
    context.tasks.clone().spawn_once(TASK, |_| async move {
        let mut formats = state.borrow().formats;
        let mut keeps_dead_letters = false;
        let mut needed_operator = false;
        loop {
            let found = state.borrow_and_update().clone();
            if found.formats != formats {
                formats = found.formats;
                info!("the formats have changed: every node has to run {} or newer", formats.min_version());
            }
            if found.keeps_dead_letters && !keeps_dead_letters {
                warn!("all dead letters are kept until you run `message-hub cluster upgrade --finish`");
            }
            keeps_dead_letters = found.keeps_dead_letters;

            let is_due = *automatic.borrow_and_update() && can_finish(&found);
            let needs_operator = is_due && !found.subscriptions_restricted_by_upgrade().is_empty();
            if needs_operator && !needed_operator {
                warn!(
                    "the upgrade does not finish by itself, because access rules would begin to deny copies of \
                     topics: see `message-hub cluster upgrade`"
                );
            }
            needed_operator = needs_operator;

            if is_due && !needs_operator {
                let command = Command::FinishUpgrade(Formats::NEWEST);
                let proposal = Submitted { request: context.ids.request_id(), command };
                if let Err(error) = control.propose(proposal, context.clock.instant() + PROPOSE_TIMEOUT).await
                {
                    warn!(%error, "the upgrade could not be finished yet");
                }
                tokio::time::sleep(RETRY_BACKOFF).await;
                continue;
            }
            let changed = tokio::select! {
                changed = state.changed() => changed,
                changed = automatic.changed() => changed,
            };
            if changed.is_err() {
                return Ok(());
            }
        }
    });
}

#[cfg(test)]
mod tests {
    use hub_core::control::{Machine, RestoreParams};
    use hub_core::history::HistoryLimit;
    use hub_core::id::{NodeId, RequestId};
    use hub_core::port::{Entry, MemoryMachine as _};
    use hub_core::time::Timestamp;
    use uuid::Uuid;

    use super::*;

    /// A control state, and the number of entries that it has applied, one a second.
    #[derive(Default)]
    struct Cluster {
        machine: Machine,
        index: u64,
    }

    impl Cluster {
        /// Returns whether the upgrade can be finished afterwards, and the formats.
        fn apply(&mut self, command: Command) -> (bool, Formats) {
            self.index += 1;
            let commands =
                vec![Submitted { request: RequestId(Uuid::from_u128(self.index.into())), command }];
            let now = Timestamp::EPOCH.plus(Duration::from_secs(self.index));
            self.machine.apply(&Entry { index: self.index, term: 1, now, commands });
            (can_finish(self.machine.state()), self.machine.state().formats)
        }

        /// A node joins, or comes back with this version.
        fn admit(&mut self, node: u64, version: &str) -> (bool, Formats) {
            self.apply(Command::Admit {
                node: (node == 1).then_some(NodeId(1)),
                incarnation: node.into(),
                raft_addr: "10.0.0.1:8300".into(),
                rest_url: "http://10.0.0.1:8200".into(),
                version: version.into(),
            })
        }
    }

    #[test]
    fn an_upgrade_can_be_finished_once_no_old_node_is_left() {
        let mut cluster = Cluster::default();
        let old = Formats::V0_2;
        let new = Formats::V0_7;
        assert_eq!(cluster.admit(1, "0.2.0"), (false, old));
        assert_eq!(cluster.admit(2, "0.2.0"), (false, old));
        assert_eq!(cluster.admit(1, "0.7.0"), (false, old));
        assert_eq!(cluster.apply(Command::FinishUpgrade(new)), (false, old));
        assert_eq!(cluster.admit(2, "0.7.0"), (true, old));
        assert_eq!(cluster.apply(Command::FinishUpgrade(new)), (false, new));
        assert_eq!(cluster.apply(Command::FinishUpgrade(old)), (false, new));
    }

    #[test]
    fn an_upgrade_can_be_finished_after_a_raise_from_0_1() {
        let mut cluster = Cluster::default();
        cluster.admit(1, "0.1.0");
        cluster.admit(1, "0.7.0");

        assert_eq!(cluster.apply(Command::RaiseFromV0_1), (true, Formats::V0_6));
        assert_eq!(cluster.apply(Command::FinishUpgrade(Formats::V0_7)), (false, Formats::V0_7));
    }

    #[test]
    fn a_cluster_that_this_version_founds_has_nothing_to_finish() {
        assert_eq!(Cluster::default().admit(1, env!("CARGO_PKG_VERSION")), (false, Formats::NEWEST));
    }

    #[test]
    fn only_a_new_or_restored_cluster_limits_its_history_by_default() {
        let limit = |setting, machine: &Machine| {
            let reopened = Machine::decode(machine.encode().into()).unwrap();
            HistoryLimit::effective(setting, reopened.state())
        };

        let mut new = Cluster::default();
        new.admit(1, "0.4.0");
        assert_eq!(limit(None, &new.machine), HistoryLimit::Auto);
        let (restored, _) =
            new.machine.restored(&RestoreParams { cluster: 1, incarnation: 1, backup_at: Timestamp::EPOCH });
        assert_eq!(limit(None, &restored), HistoryLimit::Auto);

        let mut old = Cluster::default();
        old.admit(1, "0.3.0");
        old.admit(1, "0.4.0");
        old.apply(Command::FinishUpgrade(Formats::V0_4));
        assert_eq!(limit(None, &old.machine), HistoryLimit::Unlimited);
        assert_eq!(limit(Some(HistoryLimit::Auto), &old.machine), HistoryLimit::Auto);
    }

    #[test]
    fn one_step_finishes_two_upgrades_and_starts_the_grace_period_of_dead_letters() {
        let mut cluster = Cluster::default();
        cluster.admit(1, "0.1.0");
        cluster.admit(1, "0.2.0");
        assert_eq!(cluster.admit(1, "0.7.0"), (true, Formats::V0_1));
        assert_eq!(cluster.apply(Command::FinishUpgrade(Formats::V0_7)), (false, Formats::V0_7));
        let state = cluster.machine.state();
        assert_eq!(state.upgraded_at, Some(state.clock));
    }

    #[test]
    fn the_upgrade_from_0_2_starts_no_grace_period_of_dead_letters() {
        for founder in ["0.1.0", "0.2.0"] {
            let mut cluster = Cluster::default();
            cluster.admit(1, founder);
            cluster.admit(1, "0.2.0");
            cluster.apply(Command::FinishUpgrade(Formats::V0_2));
            let before = cluster.machine.state().upgraded_at;
            assert_eq!(before.is_some(), founder == "0.1.0");
            cluster.admit(1, "0.7.0");
            assert_eq!(cluster.apply(Command::FinishUpgrade(Formats::V0_7)), (false, Formats::V0_7));
            assert_eq!(cluster.machine.state().upgraded_at, before, "{founder}");
        }
    }
}
