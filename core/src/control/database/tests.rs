//! Markers and data loss in the control state.

use std::sync::Arc;

use super::*;
use crate::control::test_log::{apply_checked, restore, upgraded};
use crate::control::{Command, Machine, Reply, SagaCommand, TransactionCommand};
use crate::message::derived_id;
use crate::saga::{self, StuckReason};
use crate::transaction::{Begin, RECOVERY_TERM_STEP, Reason, RequestedPhase};

fn since() -> Timestamp {
    Timestamp::from_millis(1_700_000_000_000)
}

fn marker(sequence: u64) -> Marker {
    Marker { writer: Uuid::from_u128(1), sequence }
}

fn mark(machine: &mut Machine, previous: Option<u64>, next: u64) -> Reply {
    let command = DatabaseCommand::Marked { previous: previous.map(marker), marker: marker(next) };
    apply_checked(machine, Command::Database(command))
}

fn rewind(machine: &mut Machine, lost: u64) -> Reply {
    let command = DatabaseCommand::Rewound { lost: marker(lost), marker: marker(100), since: since() };
    apply_checked(machine, Command::Database(command))
}

fn marked() -> Machine {
    let mut machine = upgraded();
    assert_eq!(mark(&mut machine, None, 1), Reply::Done);
    machine
}

#[test]
fn a_message_from_before_a_rewind_a_restore_or_a_recovery_may_have_lost_writes() {
    let old = derived_id(since(), &[b"old"]);
    let new = derived_id(Timestamp::from_millis(1_900_000_000_000), &[b"new"]);
    let doubts = |machine: &Machine| [old, new].map(|message| machine.state.may_have_lost_writes(message));
    assert_eq!(doubts(&marked()), [false, false]);

    let mut rewound = marked();
    rewind(&mut rewound, 1);
    apply_checked(&mut rewound, Command::Resume);
    assert_eq!(doubts(&rewound), [true, false]);

    let mut restored = restore(upgraded());
    assert!(restored.state.may_have_lost_writes(old));
    apply_checked(&mut restored, Command::Resume);
    assert_eq!(doubts(&restored), [true, false]);

    let mut recovered = upgraded();
    apply_checked(&mut recovered, Command::Saga(SagaCommand::MarkRestored));
    assert_eq!(doubts(&recovered), [true, false]);
}

fn start_saga(machine: &mut Machine, number: u128) -> (SagaId, MessageId) {
    let id = SagaId(Uuid::from_u128(number));
    let definition = Arc::new(saga::tests::definition("c"));
    apply_checked(machine, Command::Saga(SagaCommand::Start { id, definition, limits: saga::Limits::FIXED }));
    (id, machine.state.sagas.get(id).unwrap().current.message)
}

fn begin_with_message(
    machine: &mut Machine,
    requested_phase: Option<RequestedPhase>,
) -> (TransactionId, MessageId) {
    apply_checked(machine, Command::InitCluster { cluster: 1 });
    let begin = Begin {
        owner: "shop".into(),
        key: None,
        participants: Vec::new(),
        timeout_s: 60,
        metadata: None,
        requested_phase: None,
        limit: 10,
    };
    let Reply::Transaction(begun) =
        apply_checked(machine, Command::Transaction(TransactionCommand::Begin(Box::new(begin))))
    else {
        panic!("it did not begin");
    };

    let message = derived_id(since(), &[begun.id.0.as_bytes()]);
    let attach = TransactionCommand::Attach { id: begun.id, messages: vec![message], requested_phase };
    apply_checked(machine, Command::Transaction(attach));
    (begun.id, message)
}

#[test]
fn no_marker_is_recorded_before_the_upgrade_is_finished() {
    assert!(matches!(mark(&mut Machine::default(), None, 1), Reply::Refused(_)));
}

#[test]
fn a_deposed_leader_neither_replaces_the_marker_nor_reports_a_loss() {
    let machine = &mut marked();
    mark(machine, Some(1), 2);

    assert!(matches!(mark(machine, Some(1), 3), Reply::Refused(_)));
    assert!(matches!(rewind(machine, 1), Reply::Refused(_)));
    assert_eq!(machine.state.database, DatabaseState { marker: Some(marker(2)), ..DatabaseState::default() });
}

#[test]
fn a_rewind_stops_open_sagas_and_makes_the_messages_of_ended_ones_stale_for_good() {
    let machine = &mut marked();
    let (open, current) = start_saga(machine, 1);
    let (ended, message) = start_saga(machine, 2);
    let report = saga::Outcome::Delivered.into();
    apply_checked(machine, Command::Saga(SagaCommand::Advance { id: ended, message, report }));
    assert!(!machine.state.is_stale_saga_message(ended, message));

    rewind(machine, 1);
    assert_eq!(machine.state.database.loss.as_ref().unwrap().since, since());
    apply_checked(machine, Command::Resume);

    let state = &machine.state;
    assert_eq!(state.database.loss, None);
    assert_eq!(state.sagas.get(open).unwrap().stuck_reason(), Some(StuckReason::Restored));
    assert!(!state.is_stale_saga_message(open, current));
    assert!(state.is_stale_saga_message(ended, message));
    assert!(state.is_stale_saga_message(SagaId(Uuid::from_u128(3)), message), "also once it is forgotten");
}

#[test]
fn resuming_a_restored_cluster_does_not_acknowledge_a_loss() {
    let machine = &mut restore(marked());
    rewind(machine, 1);

    apply_checked(machine, Command::Resume);

    assert!(machine.state.restore_hold.is_none() && machine.state.database.loss.is_some());
}

#[test]
fn a_lost_message_rolls_an_open_transaction_back_and_reports_a_committed_one() {
    let machine = &mut marked();
    let open = begin_with_message(machine, None);
    let committed = begin_with_message(machine, Some(RequestedPhase::Commit));

    apply_checked(
        machine,
        Command::Database(DatabaseCommand::MessagesLost { messages: vec![open, committed] }),
    );

    let reason = |id| machine.state.transactions.get(id).unwrap().decision().unwrap().reason.clone();
    assert_eq!(reason(open.0), Reason::MessageLost { message: open.1 });
    assert_eq!(reason(committed.0), Reason::AllAgreed);
    assert_eq!(machine.state.database.loss.as_ref().unwrap().commits, OrdSet::unit(committed.0));
}

#[test]
fn a_lost_message_does_not_decide_a_transaction_whose_decision_may_be_lost() {
    let machine = &mut marked();
    let (id, message) = begin_with_message(machine, None);

    let after_recovery = Context { clock: machine.state.clock, index: 100, term: RECOVERY_TERM_STEP };
    lose_message(&mut machine.state, after_recovery, id, message);

    assert_eq!(machine.state.transactions.get(id).unwrap().decision(), None);
}

#[test]
fn lost_writes_leave_a_waiting_saga_running_and_its_delivered_action_stale() {
    let machine = &mut marked();
    let (id, definition) = (SagaId(Uuid::from_u128(1)), Arc::new(saga::tests::definition("w")));
    apply_checked(machine, Command::Saga(SagaCommand::Start { id, definition, limits: saga::Limits::FIXED }));
    let message = machine.state.sagas.get(id).unwrap().current.message;
    let report = saga::Outcome::Delivered.into();
    apply_checked(machine, Command::Saga(SagaCommand::Advance { id, message, report }));

    let rewound = DatabaseCommand::Rewound { lost: marker(1), marker: marker(2), since: since() };
    assert_eq!(apply_checked(machine, Command::Database(rewound)), Reply::Done);

    assert!(machine.state.sagas.get(id).unwrap().is_waiting());
    assert!(machine.state.is_stale_saga_message(id, message));
}
