//! Sagas in the control state: the gate, keys, limits, and a restore.

use uuid::Uuid;

use super::*;
use crate::control::test_log::{apply_checked, restore, upgraded};
use crate::control::{Command, Machine, Reply};
use crate::delivery::Claim;
use crate::id::NodeId;
use crate::message::{Fingerprint, derived_id};
use crate::saga::tests::definition;
use crate::saga::{MAX_SIGNAL_BYTES, Outcome, RETENTION, Sagas, Signal, SignalContent, Status, StuckReason};
use crate::time::Timestamp;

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

#[test]
fn the_action_of_an_aborted_saga_gets_no_further_attempt() {
    let machine = &mut upgraded();
    start_with_key(machine, 1, "open", 0);
    let action = machine
        .state
        .sagas
        .get(id(1))
        .unwrap()
        .message(machine.state.clock, RETENTION, Formats::NEWEST)
        .unwrap();
    let claim =
        Claim { message: action.id, owner: NodeId(1), term: 1, attempt: 2, lease_end: Timestamp::MAX };
    let claimed = Claimed { retry_count: 1, ..Claimed::new(claim, action.to_message()) };
    assert!(machine.state.settlement_if_withheld(&claimed).is_none());

    apply_checked(machine, Command::Saga(SagaCommand::Abort { id: id(1) }));

    assert_eq!(machine.state.settlement_if_withheld(&claimed).unwrap().outcome, SettleOutcome::Expired);
}

/// Starts a saga of this shape with the key `order-7`.
fn start_order(machine: &mut Machine, number: u128, shape: &str) -> Reply {
    let definition = Arc::new(Definition { key: Some("order-7".into()), ..definition(shape) });
    apply_checked(
        machine,
        Command::Saga(SagaCommand::Start { id: id(number), definition, limits: Limits::DEFAULT }),
    )
}

fn signal(number: u128) -> Command {
    let content = SignalContent::Value("1".repeat(MAX_SIGNAL_BYTES).into());
    let signal = Signal {
        step: 0,
        content,
        fingerprint: Fingerprint([1; 16]),
        by: "ada".into(),
        received_at: Timestamp::EPOCH,
    };
    Command::Saga(SagaCommand::Signal { id: id(number), signal })
}

#[test]
fn no_saga_with_a_key_starts_before_the_upgrade_to_0_6_is_finished() {
    let machine = &mut Machine::default();
    apply_checked(machine, Command::FinishUpgrade(Formats::V0_5));

    assert!(matches!(start_order(machine, 1, "c"), Reply::Refused(Refusal::Invalid { .. })));
}

#[test]
fn a_key_starts_another_saga_only_after_its_last_one_was_compensated() {
    let machine = &mut upgraded();
    let held = |holder, status| {
        Reply::Refused(Refused::KeyHeld { holder: id(holder), status, is_rolling_back: false }.into())
    };

    // The ids descend, and the clock stands still, so neither tells which is the newest.
    start_order(machine, 9, "a");
    assert_eq!(start_order(machine, 8, "a"), held(9, Status::Running));
    apply_checked(machine, Command::Saga(SagaCommand::Abort { id: id(9) }));
    assert!(matches!(start_order(machine, 7, "a"), Reply::Saga(_)));
    apply_checked(machine, signal(7));
    assert_eq!(start_order(machine, 6, "a"), held(7, Status::Completed));

    let with_key =
        |machine: &Machine| machine.state.sagas.with_key("order-7").map(|saga| saga.id).collect::<Vec<_>>();
    assert_eq!(with_key(machine), [id(7), id(9)]);
    apply_checked(machine, Command::Saga(SagaCommand::Erase { id: id(7), at: Timestamp::EPOCH }));
    assert_eq!(with_key(machine), [id(9)]);
}

#[test]
fn a_wait_times_out_only_once_it_is_due_and_only_if_no_signal_is_earlier_in_the_log() {
    let machine = &mut upgraded();
    let time_out = || Command::Saga(SagaCommand::TimeOutWaits { ids: vec![id(1)] });
    start_order(machine, 1, "a");
    assert_eq!(apply_checked(machine, time_out()), Reply::Changed(0));

    machine.state.clock = machine.state.sagas.waiting().next().unwrap().0;
    for (commands, status) in
        [([signal(1), time_out()], Status::Completed), ([time_out(), signal(1)], Status::Compensated)]
    {
        let machine = &mut machine.clone();
        for command in commands {
            apply_checked(machine, command);
        }

        assert_eq!(machine.state.sagas.get(id(1)).unwrap().status(), status);
        assert_eq!(machine.state.sagas.waiting().len(), 0);
    }
}

#[test]
fn a_signal_is_taken_although_the_open_sagas_are_at_the_limit_that_a_start_carries() {
    let machine = &mut upgraded();
    let start = |number| {
        let limits = Limits { open: 1, open_bytes: 1_000 };
        Command::Saga(SagaCommand::Start { id: id(number), definition: Arc::new(definition("w")), limits })
    };
    apply_checked(machine, start(1));
    assert_eq!(apply_checked(machine, start(2)), Reply::Refused(Refused::TooMany.into()));

    assert!(matches!(apply_checked(machine, signal(1)), Reply::Saga(saga) if saga.bytes() > 1_000));
}
