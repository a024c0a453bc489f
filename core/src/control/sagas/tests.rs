//! Sagas in the control state: the gate, keys, limits, and a restore.

use uuid::Uuid;

use super::*;
use crate::control::test_log::{apply_checked, restore, upgraded};
use crate::control::{Command, Machine, Reply};
use crate::message::{Fingerprint, derived_id};
use crate::saga::tests::definition;
use crate::saga::{Outcome, RETENTION, Sagas, Status, StuckReason};

fn id(number: u128) -> SagaId {
    SagaId(Uuid::from_u128(number))
}

fn start_with_key(machine: &mut Machine, number: u128, key: &str, body: u8) -> Reply {
    let definition = Arc::new(Definition {
        idempotency_key: Some((key.into(), Fingerprint([body; 16]))),
        ..definition("c")
    });
    apply_checked(
        machine,
        Command::Saga(SagaCommand::Start { id: id(number), definition, limits: Limits::FIXED }),
    )
}

fn complete(machine: &mut Machine, id: SagaId) -> Reply {
    let message = machine.state.sagas.get(id).unwrap().current.message;
    apply_checked(
        machine,
        Command::Saga(SagaCommand::Advance { id, message, report: Outcome::Delivered.into() }),
    )
}

#[test]
fn no_saga_starts_before_the_upgrade_is_finished() {
    assert!(matches!(
        start_with_key(&mut Machine::default(), 1, "k", 0),
        Reply::Refused(Refusal::Invalid { .. })
    ));
}

#[test]
fn a_key_names_its_saga_until_that_is_forgotten_a_minute_after_its_end() {
    let machine = &mut upgraded();
    let first = start_with_key(machine, 1, "k", 0);
    assert_eq!(start_with_key(machine, 2, "k", 0), first);
    assert_eq!(complete(machine, id(1)), Reply::Changed(1));
    assert_eq!(complete(machine, id(1)), Reply::Changed(0));

    let forget = Command::Saga(SagaCommand::Forget { ids: vec![id(1)] });
    assert_eq!(apply_checked(machine, forget.clone()), Reply::Changed(0));
    assert_eq!(start_with_key(machine, 3, "k", 1), Reply::Refused(Refused::KeyReused.into()));
    machine.state.clock = machine.state.clock.plus(RETENTION);
    assert_eq!(apply_checked(machine, forget), Reply::Changed(1));
    assert_eq!(machine.state.sagas, Sagas::default());
}

#[test]
fn open_sagas_are_limited_by_number_and_size_with_room_for_light_owners() {
    for (content, expected) in [(2, Limits::FIXED.open), (60_000, 1_111)] {
        let mut definition = definition("c");
        definition.steps[0].action.as_mut().unwrap().content = "1".repeat(content).into();
        let definition = Arc::new(definition);
        let state = &mut upgraded().state;
        let refusal =
            (0..20_000).find_map(|number| start(state, id(number), &definition, Limits::FIXED).err());
        assert_eq!((refusal, state.sagas.open().len()), (Some(Refused::TooMany.into()), expected));

        let light = Arc::new(Definition { owner: "light".into(), ..Definition::clone(&definition) });
        assert!(
            start(&mut State { formats: Formats::V0_3, ..state.clone() }, id(20_000), &light, Limits::FIXED)
                .is_err()
        );
        assert!(start(state, id(20_000), &light, Limits::FIXED).is_ok());
    }
}

#[test]
fn a_restore_or_a_recovery_makes_the_open_sagas_stuck() {
    let mut machine = upgraded();
    start_with_key(&mut machine, 1, "open", 0);
    start_with_key(&mut machine, 2, "ended", 0);
    complete(&mut machine, id(2));
    let restored = restore(machine.clone());
    apply_checked(&mut machine, Command::Saga(SagaCommand::MarkRestored));
    for sagas in [&restored.state.sagas, &machine.state.sagas] {
        assert_eq!(sagas.get(id(1)).unwrap().stuck_reason(), Some(StuckReason::Restored));
        assert_eq!(sagas.get(id(2)).unwrap().status(), Status::Completed);
    }
}

#[test]
fn a_restore_withholds_what_a_saga_has_sent_before_it_but_not_its_retry() {
    let mut machine = upgraded();
    start_with_key(&mut machine, 1, "open", 0);
    let current = |machine: &Machine| machine.state.sagas.get(id(1)).unwrap().current.message;
    let in_backup = current(&machine);
    let after_backup = derived_id(machine.state.clock.plus(RETENTION), &[]);
    let withheld =
        |state: &State| [in_backup, after_backup].map(|message| state.withholds_saga_message(id(1), message));
    assert_eq!(withheld(&machine.state), [false, false]);
    machine.state.clock = machine.state.clock.plus(2 * RETENTION);

    for (mut machine, resume) in
        [(restore(machine.clone()), Command::Resume), (machine, Command::Saga(SagaCommand::MarkRestored))]
    {
        apply_checked(&mut machine, resume);
        let lagging = machine.state.clone();
        assert_eq!(withheld(&lagging), [true, true]);

        apply_checked(&mut machine, Command::Saga(SagaCommand::Retry { id: id(1), message: in_backup }));
        for state in [&lagging, &machine.state] {
            assert!(!state.withholds_saga_message(id(1), current(&machine)));
        }

        complete(&mut machine, id(1));
        assert_eq!(withheld(&machine.state), [true, true]);
    }
}
