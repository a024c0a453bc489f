//! Settings with owners, in tagged fields: since version 0.6.

use std::sync::Arc;

use hub_core::control::{Command, HealthChange, Machine, Reply, ServiceUpdate, SettingsChange, WeightChange};
use hub_core::formats::Formats;
use hub_core::port::{Entry, MemoryMachine as _};
use hub_core::registry::Health;
use hub_types::enums::SettingOwner;
use hub_types::service::{ServiceSettings, Setting, SettingsPatch};

use super::{at, golden, instance_id, name, secret, submitted};

/// Each setting of version 0.6 has a value of its own, so that two tags cannot be swapped unnoticed.
const SETTINGS: &str = r#"{
    "version": "1.2", "message_types": ["order.placed"], "metadata": {"n": 1e400}, "tags": [],
    "delivery": {
        "mode": "push", "path": "/in", "timeout_ms": 7000, "max_concurrency": 30, "headers": {"x-key": "k"},
        "max_age_s": 7200, "rate_per_second": 9, "idempotency_key": "quoted", "body": "content", "ordering": "strict"
    },
    "retry": {"base_ms": 700, "cap_ms": 9000, "max_retries": 0, "retry_on": [400], "never_on": [501]},
    "health_check": {
        "kind": "http", "path": "/up", "interval_s": 600, "timeout_s": 8, "healthy": 5, "unhealthy": 6,
        "deregister_after_s": 3600, "headers": {}
    },
    "transactions": {"path": "/2pc"},
    "breaker": {
        "reset_timeout_s": 11, "failure_threshold": 7, "window_s": 44, "min_calls": 33, "failure_rate": 0.25,
        "slow_ms": 5500, "slow_rate": 0.75, "success_threshold": 4, "max_open_s": 222
    }
}"#;

fn settings(json: &str) -> ServiceSettings {
    serde_json::from_str(json).unwrap()
}

fn manifest() -> Command {
    Command::UpdateService(Box::new(ServiceUpdate {
        change: SettingsChange::Replace(settings(SETTINGS)),
        instances: vec![(instance_id(1), "http://world.example".into(), WeightChange::Set(7))],
        label: Some("shop".into()),
        is_own_secret: true,
        if_revision: Some(0),
        ..ServiceUpdate::new(name(), SettingOwner::Manifest, secret(1))
    }))
}

fn patch() -> Command {
    let set = settings(r#"{"delivery": {"max_concurrency": 2}}"#);
    Command::UpdateService(Box::new(ServiceUpdate {
        change: SettingsChange::Patch(SettingsPatch { set, unset: [Setting::Rate].into() }),
        defaults: settings(r#"{"delivery": {"max_concurrency": 10000}}"#),
        must_exist: true,
        ..ServiceUpdate::new(name(), SettingOwner::Operator, secret(2))
    }))
}

fn machine(last: Option<Command>) -> Machine {
    let url = "http://world.example".into();
    let commands = [
        Command::FinishUpgrade(Formats::V0_6),
        manifest(),
        patch(),
        Command::SetHealth(vec![HealthChange {
            service: name(),
            instance: instance_id(1),
            url,
            health: Health::Warning,
        }]),
        Command::SetMaintenance { service: name(), instance: instance_id(1), maintenance: true },
        Command::Pause { service: name(), by: "ops".into(), comment: Some("Wartung".into()) },
        Command::RotateSecret { service: name(), secret: secret(3) },
    ];

    let mut machine = Machine::default();
    for (index, command) in (1_u8..).zip(commands.into_iter().chain(last)) {
        let commands = vec![submitted(index.into(), command)];
        let replies = machine.apply(&Entry { index: index.into(), term: 1, now: at(index.into()), commands });
        assert!(!matches!(replies[0], Reply::Refused(_)), "{replies:?}");
    }
    machine
}

pub(super) fn commands() -> Vec<(&'static str, Command)> {
    vec![("update_service_manifest", manifest()), ("update_service_patch", patch())]
}

pub(super) fn replies() -> Vec<(&'static str, Reply)> {
    let service = Arc::clone(&machine(None).state().services[&name()]);
    vec![("reply_owned_service", Reply::Service { service, created: true, secret: Some(secret(3)) })]
}

#[test]
fn snapshots_with_owned_settings_are_read() {
    let stored = Machine::decode(golden("snapshot_setting_owners", || machine(None).encode())).unwrap();
    assert_eq!(stored, machine(None));

    let mut expected = settings(SETTINGS);
    expected.delivery.max_concurrency = Some(2);
    assert_eq!(stored.state().services[&name()].effective_settings(), expected);
}

#[test]
fn snapshots_with_the_settings_of_a_removed_service_are_read() {
    let removed = machine(Some(Command::OwnDeregister { service: name(), force: false, revision: None }));
    assert!(removed.state().decisions[&name()].settings.is_some());

    assert_eq!(Machine::decode(golden("snapshot_kept_settings", || removed.encode())).unwrap(), removed);
}
