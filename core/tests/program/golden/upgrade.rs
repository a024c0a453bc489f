//! The finish of the upgrade to 0.7, at which the encoders of 0.6 give way to the newest versions.

use std::collections::BTreeSet;

use bytes::{Bytes, BytesMut};
use hub_core::codec::{Command as _, Decoded, Envelope, Reply as _};
use hub_core::control::{Command, Machine, RecordChange, Refusal, Reply, RestoreParams, State};
use hub_core::formats::Formats;
use hub_core::port::{Entry, MemoryMachine as _, Submitted};
use proptest::prelude::*;
use proptest::sample::select;

use super::{CLUSTER, all_commands, all_replies, at, folder, golden, request, submitted};

const FINISH: Command = Command::FinishUpgrade(Formats::V0_7);
/// Above the request ids that the golden snapshots remember.
const REQUEST: u128 = 1_000;

fn snapshots() -> Vec<(String, Bytes)> {
    let files = std::fs::read_dir(folder()).unwrap().map(|file| file.unwrap().path());
    let names: BTreeSet<String> =
        files.map(|path| path.file_stem().unwrap().to_string_lossy().into_owned()).collect();

    let snapshots = names.into_iter().filter(|name| name.starts_with("snapshot"));
    snapshots.map(|name| (name.clone(), golden(&name, Vec::new))).collect()
}

fn apply(machine: &mut Machine, commands: Vec<Submitted<Command>>) -> Vec<Reply> {
    let index = machine.state().revision + 1;
    machine.apply(&Entry { index, term: 1, now: at(100), commands })
}

fn apply_one(machine: &mut Machine, request: u128, command: Command) -> Reply {
    apply(machine, vec![submitted(request, command)]).remove(0)
}

fn restarted(machine: &Machine) -> Machine {
    Machine::decode(machine.encode().into()).unwrap()
}

/// The state of each snapshot of a release, raised to the formats of 0.6.
fn unfinished_clusters() -> Vec<Machine> {
    let raise = |mut machine: Machine| {
        // They run older versions.
        let members = machine.state().members.keys().map(|node| Command::Remove { node: *node });
        let raise = [Command::InitCluster { cluster: CLUSTER }, Command::FinishUpgrade(Formats::V0_6)];
        let commands = members.chain(raise).map(|command| submitted(0, command)).collect();
        apply(&mut machine, commands);
        machine
    };

    let machines = snapshots().into_iter().map(|(_, bytes)| Machine::decode(bytes).unwrap());
    machines.filter(|machine| machine.state().formats < Formats::V0_7).map(raise).collect()
}

/// The commands whose bytes change at the finish.
fn changing_commands() -> Vec<Command> {
    let commands = all_commands().into_iter().map(|(_, command)| command);
    commands
        .filter(|command| command.encode_with(Formats::V0_6) != command.encode_with(Formats::V0_7))
        .collect()
}

fn through_log(command: &Command, formats: Formats) -> Command {
    let Decoded::Value(command) = Command::decode(command.encode_with(formats)).unwrap() else {
        panic!("{command:?} was skipped");
    };
    command
}

fn kinds_and_versions(mut snapshot: Bytes) -> BTreeSet<(u16, u16)> {
    let parts = std::iter::from_fn(|| Envelope::read(&mut snapshot).ok());
    parts.map(|(_, part)| (part.kind, part.version)).collect()
}

#[test]
fn commands_and_replies_are_written_as_0_6_writes_them() {
    for (name, command) in all_commands() {
        let mut out = BytesMut::new();
        command.encode().write(request(), &mut out);
        assert_eq!(out, golden(name, || out.to_vec()), "{name}");
    }
    for (name, reply) in all_replies() {
        assert_eq!(reply.encode(), golden(name, || reply.encode()), "{name}");
    }
}

#[test]
fn snapshots_are_written_as_0_6_writes_them_until_the_finish() {
    // That one is older than breakers, and no release writes its header.
    for (name, bytes) in snapshots().into_iter().filter(|(name, _)| name != "snapshot") {
        assert_eq!(Machine::decode(bytes.clone()).unwrap().encode(), bytes, "{name}");
    }
}

#[test]
fn the_newest_versions_hold_every_command_and_reply() {
    for (name, command) in all_commands() {
        assert_eq!(through_log(&command, Formats::V0_7), command, "{name}");
    }
    for (name, reply) in all_replies() {
        assert_eq!(Reply::decode(&reply.encode_with(Formats::V0_7)).unwrap(), reply, "{name}");
    }
}

#[test]
fn after_the_finish_snapshots_have_only_the_newest_versions() {
    // The header, services, transactions, jobs and sagas.
    const NEWEST: [(u16, u16); 5] = [(80, 3), (82, 7), (85, 2), (90, 2), (93, 4)];
    let older_kinds = |machine: &Machine| {
        let found = kinds_and_versions(machine.encode().into());
        let has_older = |newest: &(u16, u16)| found.range((newest.0, 0)..*newest).next().is_some();
        NEWEST.into_iter().filter(has_older).map(|(kind, _)| kind).collect::<Vec<_>>()
    };

    let mut older_before = BTreeSet::new();
    for mut machine in unfinished_clusters() {
        older_before.extend(older_kinds(&machine));
        assert_eq!(apply_one(&mut machine, 0, FINISH), Reply::Done);

        assert_eq!(older_kinds(&machine), Vec::<u16>::new());
        assert_eq!(restarted(&machine), machine);
    }
    assert_eq!(older_before.len(), NEWEST.len());
}

#[test]
fn a_restored_backup_keeps_its_formats() {
    let params = RestoreParams { cluster: 2, incarnation: 2, backup_at: at(100) };

    for unfinished in unfinished_clusters() {
        let mut finished = unfinished.clone();
        apply_one(&mut finished, 0, FINISH);

        for machine in [unfinished, finished] {
            let (restored, _) = restarted(&machine).restored(&params);
            assert_eq!(restored.state().formats, machine.state().formats);
            assert_eq!(restarted(&restored), restored);
        }
    }
}

#[test]
fn a_request_that_is_repeated_across_the_finish_takes_effect_once() {
    let commands = changing_commands();
    let unfinished = unfinished_clusters().remove(0);
    assert!(commands.len() > 10);

    for (command, other) in commands.iter().zip(commands.iter().cycle().skip(1)) {
        let mut machine = unfinished.clone();
        let first = apply_one(&mut machine, REQUEST, command.clone());
        apply_one(&mut machine, 0, FINISH);
        let mut machine = restarted(&machine);
        let before = machine.state().clone();

        assert_eq!(apply_one(&mut machine, REQUEST, through_log(command, Formats::V0_7)), first);
        assert_eq!(apply_one(&mut machine, REQUEST, other.clone()), Reply::Refused(Refusal::RequestReused));
        assert_eq!(State { revision: before.revision, ..machine.state().clone() }, before);
    }
}

/// The records in a database, which finds them by their content.
#[derive(Default)]
struct StateCopy {
    state: State,
    records: BTreeSet<Bytes>,
}

impl StateCopy {
    fn update(&mut self, state: &State) {
        state.record_changes(&self.state, |change| match change {
            RecordChange::Added(record) => assert!(self.records.insert(record), "added twice"),
            RecordChange::Removed(record) => assert!(self.records.remove(&record), "was never added"),
        });
        self.state = state.clone();
    }
}

#[derive(Clone, Debug)]
struct Step {
    commands: Vec<Submitted<Command>>,
    /// Those in which the second replica's log has the entry, whatever the state's formats are.
    formats: Formats,
    takes_snapshot: bool,
    updates_copy: bool,
}

/// Entries of which one finishes the upgrade, between its other commands. Request ids repeat.
fn steps() -> impl Strategy<Value = Vec<Step>> {
    let others = all_commands()
        .into_iter()
        .map(|(_, command)| command)
        .filter(|command| !matches!(command, Command::Admit { .. } | Command::FinishUpgrade(_)));
    let command = prop_oneof![select(changing_commands()), select(others.collect::<Vec<_>>())];
    let command = (0..40_u128, command).prop_map(|(request, command)| submitted(REQUEST + request, command));

    let formats = select(vec![Formats::V0_6, Formats::V0_7]);
    let step = (prop::collection::vec(command, 0..3), formats, any::<bool>(), any::<bool>()).prop_map(
        |(commands, formats, takes_snapshot, updates_copy)| Step {
            commands,
            formats,
            takes_snapshot,
            updates_copy,
        },
    );

    let places = any::<(prop::sample::Index, prop::sample::Index)>();
    (prop::collection::vec(step, 1..12), places).prop_map(|(mut steps, (entry, position))| {
        let commands = &mut entry.get_mut(&mut steps).commands;
        commands.insert(position.index(commands.len() + 1), submitted(0, FINISH));
        steps
    })
}

proptest! {
    #[test]
    fn a_replica_that_restarts_from_snapshots_equals_one_that_replays_the_log(
        start in select(unfinished_clusters()),
        steps in steps(),
    ) {
        let mut replaying = start.clone();
        let mut restarting = start;

        for Step { commands, formats, takes_snapshot, .. } in steps {
            let logged = commands.iter().map(|Submitted { request, command }| Submitted {
                request: *request,
                command: through_log(command, formats),
            });
            let replies = apply(&mut restarting, logged.collect());
            if takes_snapshot {
                restarting = restarted(&restarting);
            }

            prop_assert_eq!(apply(&mut replaying, commands), replies);
            // This includes the replicas' hash and the fingerprints.
            prop_assert_eq!(&restarting, &replaying);
        }
        prop_assert_eq!(replaying.state().formats, Formats::V0_7);
    }

    #[test]
    fn a_copy_that_is_kept_current_across_the_finish_equals_a_new_one(
        mut machine in select(unfinished_clusters()),
        steps in steps(),
    ) {
        let mut kept = StateCopy::default();
        kept.update(machine.state());
        for Step { commands, updates_copy, .. } in steps {
            apply(&mut machine, commands);
            if updates_copy {
                kept.update(machine.state());
            }
        }
        kept.update(machine.state());

        let mut new = StateCopy::default();
        new.update(machine.state());
        prop_assert_eq!(&kept.records, &new.records);

        let read = Machine::from_records(machine.state().root_record().into(), kept.records).unwrap();
        prop_assert_eq!(read.state(), machine.state());
    }
}
