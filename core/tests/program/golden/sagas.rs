//! Sagas: since version 0.3.

use std::sync::Arc;

use hub_core::control::{ArchiveRow, Command, Reply, SagaCommand, saga_from_bytes};
use hub_core::id::SagaId;
use hub_core::message::{Fingerprint, Template};
use hub_core::saga::{
    Definition, Limits, Outcome, Progress, Refused, Report, Resolution, Saga, Status, Step,
};
use uuid::Uuid;

use super::{at, check_snapshot, golden, name};

pub(super) fn template() -> Template {
    Template {
        metadata: Some(r#"{"correlation_id":"c"}"#.into()),
        correlation_id: Some("c".into()),
        max_retries: Some(3),
        ordering_key: Some("key".into()),
        ttl_s: Some(60),
        keep_reply: true,
        ..Template::new("shop".parse().unwrap(), name(), "charge", "[1]")
    }
}

fn saga() -> Saga {
    let step = |name: &str, is_pivot: bool| Step {
        compensation: (!is_pivot).then(template),
        is_pivot,
        ..Step::new(name.parse().unwrap(), template())
    };
    let definition = Definition {
        owner: "shop".into(),
        key: None,
        idempotency_key: Some(("order-7".into(), Fingerprint([7; 16]))),
        timeout_s: 300,
        steps: vec![step("pay", false), step("ship", true)],
        on_end: None,
        traceparent: Some("trace".into()),
    };
    Saga::start(SagaId(Uuid::from_u128(9)), Arc::new(definition), at(7))
}

fn report() -> Report {
    Report { outcome: Outcome::Rejected, reply: Some("2".into()), error: Some("target answered 422".into()) }
}

fn resolution() -> Resolution {
    Resolution { is_done: true, by: "ops".into(), note: "by hand".into() }
}

pub(super) fn commands() -> Vec<(&'static str, Command)> {
    let Saga { id, definition, current, .. } = saga();
    let message = current.message;
    let commands = [
        ("saga_start", SagaCommand::Start { id, definition, limits: Limits::FIXED }),
        ("saga_abort", SagaCommand::Abort { id }),
        ("saga_advance", SagaCommand::Advance { id, message, report: report() }),
        ("saga_retry", SagaCommand::Retry { id, message }),
        ("saga_mark_restored", SagaCommand::MarkRestored),
        ("saga_resolve", SagaCommand::Resolve { id, message, resolution: resolution() }),
        ("saga_forget", SagaCommand::Forget { ids: vec![id] }),
    ];
    commands.map(|(name, command)| (name, Command::Saga(command))).into()
}

/// Since version 0.4.
pub(super) fn erasure() -> (&'static str, Command) {
    ("saga_erase", Command::Saga(SagaCommand::Erase { id: saga().id, at: at(9) }))
}

/// Since version 0.5.
pub(super) fn saga_with_end() -> Saga {
    let mut saga = saga();
    Arc::make_mut(&mut saga.definition).on_end = Some(template());
    saga
}

pub(super) fn start_with_end() -> (&'static str, Command) {
    let Saga { id, definition, .. } = saga_with_end();
    ("saga_start_with_end", Command::Saga(SagaCommand::Start { id, definition, limits: Limits::FIXED }))
}

pub(super) fn replies() -> Vec<(&'static str, Reply)> {
    vec![
        ("reply_saga", Reply::Saga(Arc::new(saga()))),
        ("reply_saga_with_end", Reply::Saga(Arc::new(saga_with_end()))),
        ("refused_saga_not_pivot", Reply::Refused(Refused::NotPivot.into())),
    ]
}

#[test]
fn snapshots_with_sagas_are_read() {
    let machine = check_snapshot("snapshot_sagas", commands().into_iter().map(|(_, command)| command));
    assert_eq!(machine.state().sagas.get(saga().id).unwrap().status(), Status::Stuck);
}

#[test]
fn archived_sagas_are_read_and_found_by_their_keys() {
    let mut saga = saga();
    for _ in 0..2 {
        saga.advance(saga.current.message, report(), at(8));
    }
    saga.resolve(saga.current.message, resolution(), at(9)).unwrap();
    let rows = ArchiveRow::for_saga(&saga);
    assert_eq!(saga_from_bytes(golden("archived_saga", || rows[0].record.clone()).into()).unwrap(), saga);
    let key_row = [rows[1].id.as_bytes(), rows[1].record.as_slice()].concat();
    assert_eq!(golden("archived_saga_key", || key_row.clone()), key_row);
}

#[test]
fn snapshots_with_restored_sagas_are_read() {
    let upgrade = Command::FinishUpgrade(hub_core::formats::Formats::V0_4);
    let commands = commands().into_iter().map(|(_, command)| command);

    let machine = check_snapshot("snapshot_restored_sagas", [upgrade].into_iter().chain(commands));

    assert_eq!(machine.state().restored_sagas[&saga().id], at(7));
}

#[test]
fn an_erased_saga_is_read_from_the_archive() {
    let mut erased = Saga { progress: Progress::Completed, ..saga() };
    erased.erase(at(9));

    let bytes = golden("archived_saga_erased", || ArchiveRow::for_saga(&erased).remove(0).record);
    assert_eq!(saga_from_bytes(bytes.to_vec()).unwrap(), erased);
}

#[test]
fn snapshots_with_sagas_that_announce_their_end_are_read() {
    let upgrade = Command::FinishUpgrade(hub_core::formats::Formats::V0_5);

    let machine = check_snapshot("snapshot_saga_with_end", [upgrade, start_with_end().1]);

    assert_eq!(**machine.state().sagas.get(saga().id).unwrap(), saga_with_end());
}

#[test]
fn a_saga_with_a_tenant_is_read_from_the_archive_and_loses_it_in_an_erasure() {
    let mut saga = Saga { progress: Progress::Completed, ..saga_with_end() };
    for template in std::sync::Arc::make_mut(&mut saga.definition).templates_mut() {
        template.tenant = Some("äcme".into());
    }

    let bytes = golden("archived_saga_with_tenant", || ArchiveRow::for_saga(&saga).remove(0).record);
    assert_eq!(saga_from_bytes(bytes.to_vec()).unwrap(), saga);

    saga.erase(at(9));
    assert!(
        std::sync::Arc::make_mut(&mut saga.definition)
            .templates_mut()
            .all(|template| template.tenant.is_none())
    );
}
