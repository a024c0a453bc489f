//! What services ask for themselves, and the operators' decisions that outlast it: since version 0.3.

use hub_core::breaker::{BreakerOverride, Mode};
use hub_core::control::{BreakerChange, BreakerCommand, Command, Machine, Refusal, Reply, ServiceChange};
use hub_core::formats::Formats;
use hub_core::id::NodeId;
use hub_core::port::{Entry, MemoryMachine as _};

use super::{at, golden, instance_id, name, snapshot_bytes, submitted};

pub(super) fn commands() -> Vec<(&'static str, Command)> {
    let change = ServiceChange::SetPaused { paused: false };
    vec![
        ("own_change", Command::OwnChange { service: name(), revisions: Some(vec![7, 70_000]), change }),
        ("own_deregister", Command::OwnDeregister { service: name(), force: true, revision: Some(7) }),
    ]
}

pub(super) fn replies() -> Vec<(&'static str, Reply)> {
    vec![("refused_operator_decision", Reply::Refused(Refusal::OperatorDecision))]
}

fn snapshot() -> Vec<u8> {
    let mut machine = Machine::decode(golden("snapshot", snapshot_bytes)).unwrap();
    let request = BreakerOverride { actor: "ops".into(), reason: Some("incident".into()), if_epoch: None };
    let change = BreakerChange::Mode { mode: Mode::ForcedOpen, until: None };
    let commands = [
        // The only node runs the first version.
        Command::Remove { node: NodeId(2) },
        Command::FinishUpgrade(Formats::V0_3),
        Command::Pause { service: name(), by: "ops".into(), comment: None },
        Command::SetMaintenance { service: name(), instance: instance_id(1), maintenance: true },
        Command::Breaker(BreakerCommand::Override { service: name(), request, change }),
        Command::OwnDeregister { service: name(), force: false, revision: None },
    ];
    for (index, command) in (7..).zip(commands) {
        let commands = vec![submitted(u128::from(index), command)];
        machine.apply(&Entry { index, term: 1, now: at(7), commands });
    }
    machine.encode()
}

#[test]
fn snapshots_with_decisions_are_read() {
    let machine = Machine::decode(golden("snapshot_decisions", snapshot)).unwrap();
    let decisions = &machine.state().decisions[&name()];
    assert_eq!(decisions.maintenance, [instance_id(1)].into());
    assert_eq!(decisions.pause.as_ref().map(|pause| &*pause.by), Some("ops"));
    assert_eq!(decisions.breaker.as_ref().map(|record| record.mode), Some(Mode::ForcedOpen));
    assert_eq!(Machine::decode(machine.encode().into()).unwrap(), machine);
}
