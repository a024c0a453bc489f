//! Settings that version 0.2 added to services, and the details of pauses.

use std::sync::Arc;

use hub_core::control::{Command, Gone, Machine, Reply, ServiceChange};
use hub_core::delivery::RetryPolicy;
use hub_core::formats::Formats;
use hub_core::id::{MessageId, NodeId};
use hub_core::port::{Entry, MemoryMachine as _};
use hub_core::registry::{
    DeliverySettings, HealthCheck, KeyFormat, Pause, PauseCause, Registration, Service,
};
use uuid::Uuid;

use super::{
    at, breaker_config, golden, instance_id, limited, name, registration, secret, service, snapshot_bytes,
    submitted,
};

fn with_options() -> Registration {
    let registration = registration();
    Registration {
        delivery: DeliverySettings { idempotency_key: KeyFormat::Quoted, ..registration.delivery },
        retry: RetryPolicy { never_on: vec![412, 501], ..registration.retry },
        health_check: HealthCheck {
            headers: Some(vec![("authorization".into(), "Bearer k".into())]),
            ..registration.health_check
        },
        if_revision: None,
        ..registration
    }
}

/// Like [`with_options`], but also with settings of earlier versions.
fn with_all_options() -> Registration {
    let wishing = with_options();
    let delivery = DeliverySettings { rate_per_second: Some(70_000), ..wishing.delivery };
    Registration {
        delivery,
        breaker: Some(breaker_config()),
        transactions_path: Some("/tx".into()),
        health_check: HealthCheck { headers: Some(Vec::new()), ..wishing.health_check },
        ..wishing
    }
}

pub(super) fn commands() -> Vec<(&'static str, Command)> {
    let service = name();
    let by = Arc::from("ops");
    let gone =
        Gone { service: name(), instance: instance_id(1), url: "http://10.0.0.1:9000".into(), as_of: at(3) };
    vec![
        ("register_wishes", Command::Register(Box::new(with_options()))),
        ("register_all_wishes", Command::Register(Box::new(with_all_options()))),
        ("pause", Command::Pause { service, by, comment: Some("Wartung".into()) }),
        ("gone", Command::Gone(gone.clone())),
        ("gone_for_message", Command::GoneForMessage(gone, MessageId(Uuid::from_u128(7)))),
    ]
}

pub(super) fn guarded() -> Vec<(&'static str, Command)> {
    let at = |change| Command::ChangeAt { service: name(), revisions: vec![7, 70_000], change };
    let by = Arc::from("ops");
    let comment = Some(Arc::from("Wartung"));
    let instance = instance_id(1);
    vec![
        ("deregister_at", Command::DeregisterAt { service: name(), force: true, revision: 7 }),
        ("set_paused_at", at(ServiceChange::SetPaused { paused: false })),
        ("pause_at", at(ServiceChange::Pause { by, comment })),
        (
            "set_maintenance_at",
            at(ServiceChange::SetMaintenance { instance: instance.clone(), maintenance: true }),
        ),
        ("deregister_instance_at", at(ServiceChange::DeregisterInstance { instance })),
        ("rotate_secret_at", at(ServiceChange::RotateSecret { secret: secret(2) })),
    ]
}

pub(super) fn replies() -> Vec<(&'static str, Reply)> {
    let pause = |cause, comment| Pause { cause, by: "ops".into(), comment, since: at(70_000) };
    let reply = |service| Reply::Service { service: Arc::new(service), created: false, secret: None };
    let paused = Service { pause: Some(pause(PauseCause::Asked, Some("Wartung".into()))), ..service() };
    let Registration { delivery, retry, health_check, transactions_path, .. } = with_all_options();
    let wishing = Service {
        delivery,
        retry,
        health_check,
        transactions_path,
        pause: Some(pause(PauseCause::Gone, None)),
        ..limited(service())
    };
    vec![("reply_paused_service", reply(paused)), ("reply_wishing_service", reply(wishing))]
}

fn snapshot() -> Vec<u8> {
    let mut machine = Machine::decode(golden("snapshot", snapshot_bytes)).unwrap();
    // The only node runs the first version.
    let mut commands = vec![Command::Remove { node: NodeId(2) }, Command::FinishUpgrade(Formats::V0_2)];
    commands.extend(self::commands().into_iter().map(|(_, command)| command));
    for (index, command) in (7..).zip(commands) {
        let commands = vec![submitted(u128::from(index), command)];
        machine.apply(&Entry { index, term: 1, now: at(i64::try_from(index).unwrap()), commands });
    }
    machine.encode()
}

#[test]
fn snapshots_with_service_options_are_read() {
    let machine = Machine::decode(golden("snapshot_wishes", snapshot)).unwrap();
    let found = machine.state().services.get(&name()).unwrap();
    let wishing = with_all_options();
    assert_eq!(
        (&found.delivery, &found.retry, &found.health_check),
        (&wishing.delivery, &wishing.retry, &wishing.health_check)
    );
    let pause =
        Pause { cause: PauseCause::Asked, by: "ops".into(), comment: Some("Wartung".into()), since: at(11) };
    assert_eq!((found.paused, &found.pause), (true, &Some(pause)));
    assert_eq!(Machine::decode(machine.encode().into()).unwrap(), machine);
}
