//! Logs when an upgrade is finished, and finishes it automatically if configured. From then on, the log of the messages uses a
//! file that earlier versions do not know.

use std::time::Duration;

use hub_core::control::{Command, Formats, State};
use hub_core::port::{Clock as _, Submitted};
use hub_node_runtime::lifecycle::{OnCancel, OnError, Stage, TaskKind};
use tokio::sync::watch;
use tracing::{info, warn};

use super::base::Base;
use super::groups::Groups;

const KIND: TaskKind =
    TaskKind { name: "upgrade", stage: Stage::Base, on_error: OnError::StopNode, on_cancel: OnCancel::Drop };

/// Time limit for one attempt to finish.
const FINISH: Duration = Duration::from_secs(10);
/// The pause before the next attempt, in which this node may learn that the upgrade is already finished.
const PAUSE: Duration = Duration::from_secs(1);

/// Whether every node can read the newest formats, but they are not written yet.
fn can_finish(state: &State) -> bool {
    state.formats < Formats::NEWEST
        && !state.members.is_empty()
        && state.too_old_for(Formats::NEWEST).next().is_none()
}

/// Starts watching.
pub(super) fn follow(base: &Base, groups: &Groups) {
    let (setting, mut by_itself) = watch::channel(false);
    base.settings.follow(|now| now.raft.finish_upgrades, move |wanted| _ = setting.send_replace(*wanted));
    let (base, control, mut state) = (base.clone(), groups.proposals(), groups.cluster.clone());
    let mut messages = groups.messages.group.clone();
    base.tasks.clone().once(KIND, |_| async move {
        let mut formats = state.borrow().formats;
        loop {
            let found = state.borrow_and_update().clone();
            if found.formats != formats {
                formats = found.formats;
                info!("the upgrade is finished: every node has to run {} or newer", formats.since());
            }
            if formats >= Formats::V0_2
                && let Some(messages) = messages.take()
            {
                messages.split_syncs().await;
            }
            if *by_itself.borrow_and_update() && can_finish(&found) {
                let command = Command::FinishUpgrade(Formats::NEWEST);
                let proposal = Submitted { request: base.ids.request_id(), command };
                if let Err(error) = control.propose(proposal, base.clock.instant() + FINISH).await {
                    warn!(%error, "the upgrade could not be finished yet");
                }
                tokio::time::sleep(PAUSE).await;
                continue;
            }
            let changed = tokio::select! {
                changed = state.changed() => changed,
                changed = by_itself.changed() => changed,
            };
            if changed.is_err() {
                return Ok(());
            }
        }
    });
}

#[cfg(test)]
mod tests {
    use hub_core::control::Machine;
    use hub_core::id::{NodeId, RequestId};
    use hub_core::port::{Entry, MemoryMachine as _};
    use hub_core::time::Timestamp;
    use uuid::Uuid;

    use super::*;

    #[test]
    fn an_upgrade_can_be_finished_once_no_old_node_is_left() {
        let mut machine = Machine::default();
        let mut index = 0;
        let mut apply = |command| {
            index += 1;
            let commands = vec![Submitted { request: RequestId(Uuid::nil()), command }];
            machine.apply(&Entry { index, term: 1, now: Timestamp::EPOCH, commands });
            (can_finish(machine.state()), machine.state().formats)
        };
        let admit = |node: u64, known: bool, version: &str| Command::Admit {
            node: known.then_some(NodeId(node)),
            incarnation: node.into(),
            raft_addr: "10.0.0.1:8300".into(),
            rest_url: "http://10.0.0.1:8200".into(),
            version: version.into(),
        };
        let (old, new) = (Formats::V0_1, Formats::V0_2);
        assert_eq!(apply(admit(1, true, "0.1.0")), (false, old));
        assert_eq!(apply(admit(2, false, "0.1.0")), (false, old));
        assert_eq!(apply(admit(1, true, "0.2.0")), (false, old));
        assert_eq!(apply(Command::FinishUpgrade(new)), (false, old));
        assert_eq!(apply(admit(2, true, "0.2.0")), (true, old));
        assert_eq!(apply(Command::FinishUpgrade(new)), (false, new));
        assert_eq!(apply(Command::FinishUpgrade(old)), (false, new));
    }
}
