//! Applies commands in tests.

use uuid::Uuid;

use super::{Command, Machine, RecordChange, Reply, RestoreParams, State};
use crate::codec::{Command as _, Decoded};
use crate::formats::Formats;
use crate::id::RequestId;
use crate::invariant;
use crate::port::{Entry, MemoryMachine as _, Submitted};
use crate::time::Timestamp;

/// Applies the command as the log holds it, checks the invariants, and continues from a snapshot.
pub(super) fn apply_checked(machine: &mut Machine, command: Command) -> Reply {
    assert_eq!(Command::decode(command.encode()), Ok(Decoded::Value(command.clone())));
    let index = machine.state().revision + 1;
    let commands = vec![Submitted { request: RequestId(Uuid::from_u128(index.into())), command }];
    let now = Timestamp::from_millis(1_800_000_000_000);
    let before = machine.state().clone();
    let reply = machine.apply(&Entry { index, term: 1, now, commands }).remove(0);
    assert_eq!(invariant::control(machine), Ok(()));
    assert_eq!(&copied_in_two_steps(&before, machine.state()), machine.state());

    let restored = Machine::decode(machine.encode().into()).unwrap();
    assert_eq!(restored, *machine);
    *machine = restored;
    reply
}

/// Copies the records of one state, applies the changes that lead to another, and reads them back.
fn copied_in_two_steps(before: &State, after: &State) -> State {
    let mut records = Vec::new();
    let mut apply = |change| match change {
        RecordChange::Added(record) => records.push(record),
        RecordChange::Removed(record) => {
            records.swap_remove(records.iter().position(|stored| *stored == record).unwrap());
        }
    };
    before.record_changes(&State::default(), &mut apply);
    after.record_changes(before, &mut apply);

    Machine::from_records(after.root_record().into(), records).unwrap().state
}

/// An empty state that writes the newest formats.
pub(super) fn upgraded() -> Machine {
    let mut machine = Machine::default();
    assert_eq!(apply_checked(&mut machine, Command::FinishUpgrade(Formats::NEWEST)), Reply::Done);
    machine
}

/// The state after it was restored from a backup.
pub(super) fn restore(machine: Machine) -> Machine {
    machine.restored(&RestoreParams { cluster: 2, incarnation: 2, backup_at: Timestamp::EPOCH }).0
}
