//! Schedules: since version 0.3.

use std::sync::Arc;

use hub_core::control::{Command, Reply, ScheduleChange, ScheduleCommand};
use hub_core::id::{MessageId, ScheduleName};
use hub_core::schedule::{CatchUp, Definition, Overlap, Refused, Schedule, Skip, SkipReason, Timing};
use uuid::Uuid;

use super::sagas::template;
use super::{at, check_snapshot};

const MESSAGE: MessageId = MessageId(Uuid::from_u128(9));

fn name() -> ScheduleName {
    "nightly".parse().unwrap()
}

fn definition(timing: Timing) -> Definition {
    Definition {
        timing,
        message: template(),
        is_publication: false,
        overlap: Overlap::Skip,
        catch_up: CatchUp::None,
        label: Some("shop".into()),
    }
}

pub(super) fn commands() -> Vec<(&'static str, Command)> {
    let change = |change| ScheduleCommand::Change {
        name: name(),
        only_sender: Some(template().sender),
        date: at(1),
        change,
    };
    let definition =
        Arc::new(definition(Timing::Cron { expression: "@daily".into(), time_zone: "Europe/Berlin".into() }));
    let commands = [
        ("schedule_delete", change(ScheduleChange::Delete)),
        ("schedule_put", change(ScheduleChange::Put { definition, enabled: Some(true) })),
        (
            "schedule_skip",
            ScheduleCommand::Skip {
                name: name(),
                revision: 3,
                skip: Skip { date: at(2), reason: SkipReason::Missed },
            },
        ),
        ("schedule_fire", ScheduleCommand::Fire { name: name(), revision: 3, date: at(3) }),
        ("schedule_run", change(ScheduleChange::Run)),
        ("schedule_disable", change(ScheduleChange::SetEnabled { enabled: false })),
        ("schedule_sent", ScheduleCommand::Sent { message: MESSAGE }),
    ];
    commands.map(|(name, command)| (name, Command::Schedule(command))).into()
}

pub(super) fn replies() -> Vec<(&'static str, Reply)> {
    let schedule =
        Arc::new(Schedule::put(None, name(), definition(Timing::Every { seconds: 5 }), None, at(1), 3));
    vec![
        ("reply_schedule", Reply::Schedule { schedule, created: true }),
        ("reply_fired", Reply::Fired(MESSAGE)),
        ("refused_schedule_restore_hold", Reply::Refused(Refused::RestoreHold.into())),
    ]
}

#[test]
fn snapshots_with_schedules_and_firings_are_read() {
    let machine = check_snapshot("snapshot_schedules", commands().into_iter().map(|(_, command)| command));
    assert_eq!((machine.state().schedules.len(), machine.state().firings.len()), (1, 2));
}
