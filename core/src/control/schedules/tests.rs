//! Schedules in the control state.

use super::*;
use crate::control::test_log::{apply_checked, restore, upgraded};
use crate::control::{Command, Machine, Reply};
use crate::message::Template;
use crate::schedule::{CatchUp, Overlap, Timing};

fn name() -> ScheduleName {
    "nightly".parse().unwrap()
}

fn date(second: i64) -> Timestamp {
    Timestamp::from_millis(second * 1_000)
}

fn put(seconds: u32, content: &str) -> ScheduleChange {
    let definition = Definition {
        timing: Timing::Every { seconds },
        message: Template::new("shop".parse().unwrap(), "reports".parse().unwrap(), "report", content),
        is_publication: false,
        overlap: Overlap::Allow,
        catch_up: CatchUp::Last,
        label: None,
    };
    ScheduleChange::Put { definition: Arc::new(definition), enabled: None }
}

fn change(machine: &mut Machine, second: i64, change: ScheduleChange) -> Reply {
    apply_checked(
        machine,
        Command::Schedule(ScheduleCommand::Change {
            name: name(),
            only_sender: None,
            date: date(second),
            change,
        }),
    )
}

/// A state with a schedule that was made at second 100, and its revision.
fn with_schedule() -> (Machine, u64) {
    let mut machine = upgraded();
    change(&mut machine, 100, put(10, "1"));
    let revision = machine.state.revision;
    (machine, revision)
}

fn fires(machine: &mut Machine, revision: u64, second: i64) -> bool {
    apply_checked(
        machine,
        Command::Schedule(ScheduleCommand::Fire { name: name(), revision, date: date(second) }),
    ) == Reply::Changed(1)
}

fn send(machine: &mut Machine) {
    let message = *machine.state.firings.keys().next().unwrap();
    assert_eq!(
        apply_checked(machine, Command::Schedule(ScheduleCommand::Sent { message })),
        Reply::Changed(1)
    );
}

#[test]
fn no_schedule_is_made_before_the_upgrade_is_finished() {
    assert!(matches!(
        change(&mut Machine::default(), 0, put(1, "1")),
        Reply::Refused(Refusal::Invalid { .. })
    ));
}

#[test]
fn a_date_fires_once_and_only_after_the_last_run_is_sent() {
    let (mut machine, revision) = with_schedule();
    assert!(!fires(&mut machine, revision, 100));
    assert!(fires(&mut machine, revision, 110));
    assert!(!fires(&mut machine, revision, 120));
    send(&mut machine);
    assert!(!fires(&mut machine, revision, 110));
    assert!(fires(&mut machine, revision, 120));
}

#[test]
fn a_recorded_firing_keeps_its_message_when_the_schedule_is_changed_or_deleted() {
    for later in [put(10, "2"), ScheduleChange::SetEnabled { enabled: false }, ScheduleChange::Delete] {
        let (mut machine, revision) = with_schedule();
        assert!(fires(&mut machine, revision, 110));
        let firings = machine.state.firings.clone();
        change(&mut machine, 111, later);
        assert_eq!(machine.state.firings, firings);
        send(&mut machine);
        assert!(!fires(&mut machine, revision, 120), "decided before the change");
    }
}

#[test]
fn only_new_times_and_enabling_drop_the_runs_that_were_missed() {
    let (mut machine, revision) = with_schedule();
    let mut after = |second, next| {
        change(&mut machine, second, next);
        Arc::clone(&machine.state.schedules[&name()])
    };
    assert_eq!(after(200, put(10, "1")).revision, revision);
    assert_eq!(after(300, put(10, "2")).cursor, date(100));
    assert_eq!(after(400, put(20, "2")).cursor, date(400));
    assert_eq!(after(399, put(10, "2")).cursor, date(400), "on a node whose clock is behind");
    after(500, ScheduleChange::SetEnabled { enabled: false });
    assert!(!after(600, put(10, "3")).enabled);
    assert_eq!(after(700, ScheduleChange::SetEnabled { enabled: true }).cursor, date(700));
}

#[test]
fn manual_runs_have_their_own_messages_and_replace_no_scheduled_run() {
    let (mut machine, revision) = with_schedule();
    assert_ne!(
        change(&mut machine, 115, ScheduleChange::Run),
        change(&mut machine, 115, ScheduleChange::Run)
    );
    send(&mut machine);
    send(&mut machine);
    assert!(fires(&mut machine, revision, 110));
}

#[test]
fn nothing_fires_during_a_restore_hold() {
    let (machine, revision) = with_schedule();
    let machine = &mut restore(machine);
    assert!(!fires(machine, revision, 110));
    assert_eq!(change(machine, 110, ScheduleChange::Run), Reply::Refused(Refused::RestoreHold.into()));
    apply_checked(machine, Command::Resume);
    assert!(fires(machine, revision, 110));
}

#[test]
fn at_the_limit_a_schedule_can_be_changed_but_not_added() {
    let state = &mut upgraded().state;
    let mut set = |number: usize| {
        apply_change(state, &format!("s{number}").parse().unwrap(), None, date(0), &put(1, "1"))
    };
    assert!((0..MAX_SCHEDULES).all(|number| set(number).is_ok()));
    assert_eq!(set(MAX_SCHEDULES), Err(Refused::TooMany.into()));
    assert!(set(0).is_ok());
}

#[test]
fn a_light_sender_gets_a_schedule_above_the_limit_once_the_upgrade_is_finished() {
    let state = &mut upgraded().state;
    for number in 0..MAX_SCHEDULES {
        apply_change(state, &format!("s{number}").parse().unwrap(), None, date(0), &put(1, "1")).unwrap();
    }
    let mut other = Definition::clone(&state.schedules.values().next().unwrap().definition);
    other.message.sender = "mail".parse().unwrap();

    assert!(has_room(state, &other));
    assert!(!has_room(&State { formats: Formats::V0_3, ..state.clone() }, &other));
}

#[test]
fn a_snapshot_keeps_that_an_operator_has_disabled_a_schedule() {
    let (mut machine, _) = with_schedule();

    change(&mut machine, 100, ScheduleChange::SetEnabled { enabled: false });

    assert!(machine.state.is_disabled_by_operator(&name(), &"shop".parse().unwrap()));
}
