//! Sagas with keys, waits and signals: since version 0.6.

use std::sync::Arc;
use std::time::Duration;

use hub_core::control::{ArchiveRow, Command, Reply, SagaCommand, saga_from_bytes};
use hub_core::formats::Formats;
use hub_core::message::Fingerprint;
use hub_core::saga::{
    Cause, Limits, Outcome, Progress, Refused, Report, Resolution, Saga, Signal, SignalContent, Status, Step,
    Wait,
};

use super::sagas::saga_with_end;
use super::{at, check_snapshot, golden};

/// It waits at `approve`, and then has `pay`, which waits too, and `ship`.
fn saga() -> Saga {
    let Saga { id, mut definition, .. } = saga_with_end();
    let changed = Arc::make_mut(&mut definition);
    changed.key = Some("örder-7".into());
    changed.steps[0].wait_s = Some(60);
    changed.steps.insert(
        0,
        Step {
            name: "approve".parse().unwrap(),
            target: "shop".parse().unwrap(),
            action: None,
            compensation: None,
            is_pivot: false,
            wait_s: Some(3_600),
        },
    );
    changed.templates_mut().for_each(|template| template.tenant = Some("äcme".into()));

    Saga::start(id, definition, at(7))
}

fn signal(step: usize, content: SignalContent) -> Signal {
    Signal { step, content, fingerprint: Fingerprint([3; 16]), by: "ada".into(), received_at: at(6) }
}

/// Each of its fields is set, whether they fit together or not.
fn saga_with_every_field() -> Saga {
    let mut saga = saga();
    saga.current.report =
        Some(Report { outcome: Outcome::NotSent, reply: Some("2".into()), error: Some("no".into()) });
    saga.current.resolution = Some(Resolution { is_done: true, by: "ops".into(), note: "by hand".into() });
    saga.current.wait = Some(Wait { began_at: at(8), has_timed_out: true });

    Saga {
        progress: Progress::Compensated,
        cause: Some(Cause::Timeout),
        is_abort_pending: true,
        signals: vec![
            signal(1, SignalContent::Value("[1.0]".into())),
            signal(0, SignalContent::Rejection("no".into())),
        ],
        waited: Duration::from_millis(1_500),
        was_restored: true,
        history: vec![saga.current.clone()],
        updated_at: at(9),
        erased_at: Some(at(10)),
        ..saga
    }
}

pub(super) fn commands() -> Vec<(&'static str, Command)> {
    let Saga { id, definition, current, .. } = saga();
    let commands = [
        (
            "saga_start_with_waits",
            SagaCommand::Start { id, definition, limits: Limits { open: 5, open_bytes: 1 << 20 } },
        ),
        ("saga_signal", SagaCommand::Signal { id, signal: signal(1, SignalContent::Value("[1.0]".into())) }),
        ("saga_time_out_waits", SagaCommand::TimeOutWaits { ids: vec![id] }),
        ("saga_expire_wait", SagaCommand::ExpireWait { id, step: 1 }),
        ("saga_refuse_abort", SagaCommand::RefuseAbort { id, message: current.message }),
    ];
    commands.map(|(name, command)| (name, Command::Saga(command))).into()
}

pub(super) fn abort_request() -> (&'static str, Command) {
    ("saga_request_abort", Command::Saga(SagaCommand::RequestAbort { id: saga().id }))
}

pub(super) fn replies() -> Vec<(&'static str, Reply)> {
    let status = Status::Compensating;
    let key_held = Refused::KeyHeld { holder: saga().id, status, is_rolling_back: true };

    vec![
        ("reply_saga_with_waits", Reply::Saga(Arc::new(saga_with_every_field()))),
        ("refused_saga_key_held", Reply::Refused(key_held.into())),
        ("refused_saga_other_signal", Reply::Refused(Refused::OtherSignal { status }.into())),
    ]
}

#[test]
fn snapshots_with_waiting_sagas_are_read() {
    let commands = commands().into_iter().map(|(_, command)| command);

    let machine = check_snapshot(
        "snapshot_waiting_sagas",
        [Command::FinishUpgrade(Formats::V0_6)].into_iter().chain(commands),
    );

    let sagas = &machine.state().sagas;
    assert_eq!(sagas.with_key("örder-7").next().unwrap().signals.len(), 1);
    assert_eq!(sagas.waiting().collect::<Vec<_>>(), [(at(7 + 3_600_000), saga().id)]);
}

#[test]
fn archived_sagas_with_signals_are_read_and_found_by_their_keys() {
    let saga = saga_with_every_field();
    let rows = ArchiveRow::for_saga(&saga);

    assert_eq!(
        saga_from_bytes(golden("archived_saga_with_waits", || rows[0].record.clone()).into()).unwrap(),
        saga
    );
    let index_row = [rows[2].id.as_bytes(), rows[2].record.as_slice()].concat();
    assert_eq!(golden("archived_saga_key_index", || index_row.clone()), index_row);
}
