//! Whose value of a setting applies.

use hub_types::enums::SettingOwner::{Manifest, Operator, Registration as Worker};
use serde_json::{Value, json};

use super::*;
use crate::control::test_log::{apply_checked, upgraded};
use crate::control::{Machine, Reply};
use crate::registry::CheckKind;

fn settings(json: Value) -> ServiceSettings {
    serde_json::from_str(&json.to_string()).unwrap()
}

fn update(owner: SettingOwner, change: SettingsChange) -> ServiceUpdate {
    ServiceUpdate {
        change,
        defaults: settings(json!({"delivery": {"max_concurrency": 10_000}})),
        ..ServiceUpdate::new("stock".parse().unwrap(), owner, format!("whsec_{:032}", 1).into())
    }
}

fn replace(owner: SettingOwner, json: Value) -> ServiceUpdate {
    update(owner, SettingsChange::Replace(settings(json)))
}

fn set(json: Value) -> ServiceUpdate {
    let patch = SettingsPatch { set: settings(json), ..SettingsPatch::default() };
    ServiceUpdate { must_exist: true, ..update(Operator, SettingsChange::Patch(patch)) }
}

fn unset(setting: Setting) -> ServiceUpdate {
    update(
        Operator,
        SettingsChange::Patch(SettingsPatch { unset: [setting].into(), ..SettingsPatch::default() }),
    )
}

fn with_address(update: ServiceUpdate) -> ServiceUpdate {
    ServiceUpdate {
        instances: vec![("a".parse().unwrap(), "http://a.test".into(), WeightChange::Set(100))],
        ..update
    }
}

fn submit(machine: &mut Machine, update: ServiceUpdate) -> Reply {
    apply_checked(machine, Command::UpdateService(Box::new(update)))
}

fn accept(machine: &mut Machine, update: ServiceUpdate) -> Arc<Service> {
    match submit(machine, update) {
        Reply::Service { service, .. } => service,
        other => panic!("{other:?}"),
    }
}

/// The field and the problem of an update that must change nothing.
fn refuse(machine: &mut Machine, update: ServiceUpdate) -> String {
    let before = machine.state().services.clone();
    let Reply::Refused(refusal) = submit(machine, update) else { panic!("it was accepted") };
    assert_eq!(machine.state().services, before);
    refusal.to_string()
}

/// A cluster with a service that 0.5 has stored.
fn stored_without_owners(json: Value) -> Machine {
    let mut machine = upgraded();
    let owned = OwnedSettings { settings: Owned::unowned(settings(json)), ..OwnedSettings::default() };
    apply_checked(
        &mut machine,
        Command::Register(Box::new(Registration::named("stock").with_settings(&owned))),
    );
    machine
}

#[test]
fn an_operators_limit_and_a_manifests_retries_survive_a_workers_restart() {
    let mut machine = upgraded();
    let worker = || replace(Worker, json!({"delivery": {"mode": "pull"}}));
    accept(&mut machine, worker());
    accept(&mut machine, replace(Manifest, json!({"retry": {"max_retries": 3}})));
    let before = accept(&mut machine, set(json!({"delivery": {"max_concurrency": 2}})));

    let after = accept(&mut machine, worker());
    assert_eq!((after.delivery.max_concurrency, after.retry.max_retries), (2, Some(3)));
    assert_eq!(after, before, "not even the revision changes");
}

#[test]
fn a_registration_resets_what_an_earlier_registration_set() {
    let mut machine = upgraded();
    accept(&mut machine, replace(Worker, json!({"delivery": {"path": "/in"}})));

    let service = accept(&mut machine, replace(Worker, json!({"tags": ["blue"]})));
    assert_eq!(&*service.delivery.path, "/messages");
}

#[test]
fn the_order_of_the_owners_updates_does_not_change_whose_value_applies() {
    let limit = |count: u16| json!({"delivery": {"max_concurrency": count}});
    let updates = [replace(Worker, limit(50)), replace(Manifest, limit(20)), set(limit(2))];

    for order in [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]] {
        let mut machine = upgraded();
        accept(&mut machine, update(Worker, SettingsChange::Keep));
        let limits = order.map(|at| accept(&mut machine, updates[at].clone()).delivery.max_concurrency);
        assert_eq!(limits[2], 2, "{order:?}");
    }
}

#[test]
fn an_overridden_value_applies_again_when_the_other_is_unset() {
    let mut machine = upgraded();
    let limit = |count: u16| json!({"delivery": {"max_concurrency": count}});
    accept(&mut machine, replace(Manifest, limit(20)));
    accept(&mut machine, set(limit(2)));
    accept(&mut machine, replace(Worker, limit(50)));

    assert_eq!(accept(&mut machine, unset(Setting::MaxConcurrency)).delivery.max_concurrency, 20);
    assert_eq!(accept(&mut machine, replace(Manifest, json!({}))).delivery.max_concurrency, 50);
    assert_eq!(accept(&mut machine, replace(Worker, json!({}))).delivery.max_concurrency, 10_000);
}

#[test]
fn a_rate_of_zero_lifts_the_rate_of_another_owner() {
    let mut machine = upgraded();
    accept(&mut machine, replace(Worker, json!({"delivery": {"rate_per_second": 50}})));

    let service = accept(&mut machine, set(json!({"delivery": {"rate_per_second": 0}})));
    assert_eq!(service.delivery.rate_per_second, None);
}

#[test]
fn the_settings_of_others_return_with_a_service_that_removed_itself() {
    let mut machine = upgraded();
    accept(&mut machine, replace(Worker, json!({"tags": ["blue"]})));
    let manifest = replace(Manifest, json!({"retry": {"max_retries": 3}}));
    accept(&mut machine, ServiceUpdate { label: Some("shop".into()), ..manifest });
    let name = accept(&mut machine, set(json!({"delivery": {"max_concurrency": 2}}))).name.clone();

    apply_checked(&mut machine, Command::OwnDeregister { service: name, force: false, revision: None });
    assert!(machine.state().services.is_empty());

    let back = accept(&mut machine, with_address(update(Worker, SettingsChange::Keep)));
    assert_eq!((back.delivery.max_concurrency, back.retry.max_retries), (2, Some(3)));
    assert_eq!(back.label.as_deref(), Some("shop"));
    assert!(back.tags.is_empty());
}

#[test]
fn an_operators_removal_of_a_service_ends_all_its_settings() {
    let mut machine = upgraded();
    let name = accept(&mut machine, replace(Manifest, json!({"retry": {"max_retries": 3}}))).name.clone();

    apply_checked(&mut machine, Command::Deregister { service: name, force: false });
    assert_eq!(accept(&mut machine, update(Worker, SettingsChange::Keep)).retry.max_retries, None);
}

#[test]
fn a_registration_resets_settings_without_an_owner_except_the_mode_and_the_ordering() {
    let mut machine =
        stored_without_owners(json!({"delivery": {"mode": "pull", "ordering": "strict", "max_age_s": 60}}));

    let service = accept(&mut machine, replace(Worker, json!({"tags": ["blue"]})));
    assert_eq!(service.delivery.max_age_s, None);
    assert!(service.is_strict() && !service.is_pushed());
}

#[test]
fn a_patch_keeps_the_settings_without_an_owner_that_it_does_not_name() {
    let mut machine = stored_without_owners(json!({
        "delivery": {"path": "/in", "max_concurrency": 200}, "breaker": {"failure_rate": 0.123},
        "health_check": {"kind": "tcp", "interval_s": 1, "headers": {}}, "metadata": {"a": 1},
    }));
    let mut expected = machine.state().services.values().next().unwrap().effective_settings();
    expected.retry.max_retries = Some(1);

    let service = accept(&mut machine, set(json!({"retry": {"max_retries": 1}})));
    assert_eq!(service.effective_settings(), expected);
    assert_eq!(
        Vec::from_iter(service.owners.as_ref().unwrap().settings.owners()),
        [(Setting::MaxRetries, Operator)]
    );
}

#[test]
fn an_update_without_settings_leaves_a_service_of_0_5_as_it_is() {
    let mut machine =
        stored_without_owners(json!({"delivery": {"path": "/in"}, "breaker": {"window_s": 20}}));
    let before = Arc::clone(machine.state().services.values().next().unwrap());

    assert_eq!(accept(&mut machine, update(Worker, SettingsChange::Keep)), before);
}

#[test]
fn a_manifest_can_switch_a_service_with_a_registered_health_check_to_pull() {
    let mut machine = upgraded();
    accept(&mut machine, with_address(replace(Worker, json!({"health_check": {"kind": "tcp"}}))));

    let service = accept(&mut machine, replace(Manifest, json!({"delivery": {"mode": "pull"}})));
    assert_eq!((service.is_pushed(), service.health_check.kind), (false, CheckKind::None));
}

#[test]
fn a_manifest_without_a_kind_of_check_means_http_unless_the_service_registers_another() {
    let mut machine = upgraded();
    let alone = accept(&mut machine, replace(Manifest, json!({"health_check": {"interval_s": 30}})));
    assert_eq!(alone.health_check.kind, CheckKind::Http);

    let both = accept(&mut machine, replace(Worker, json!({"health_check": {"kind": "ttl"}})));
    assert_eq!((both.health_check.kind, both.health_check.interval_s), (CheckKind::Ttl, 30));
}

#[test]
fn a_manifest_with_an_address_switches_a_pull_service_to_push() {
    let mut machine = upgraded();
    accept(&mut machine, replace(Worker, json!({"delivery": {"mode": "pull"}})));

    assert!(accept(&mut machine, with_address(replace(Manifest, json!({})))).is_pushed());
}

#[test]
fn a_value_that_contradicts_another_owners_is_refused_with_that_owner() {
    let mut machine = upgraded();
    accept(&mut machine, replace(Manifest, json!({"retry": {"cap_ms": 2_000}})));

    let refusal = refuse(&mut machine, set(json!({"retry": {"base_ms": 3_000}})));
    assert_eq!(refusal, "/retry/cap_ms must not be less than base_ms (a manifest has set `retry.cap_ms`)");
}

#[test]
fn a_refusal_at_the_authors_own_field_names_the_owner_of_the_field_that_it_contradicts() {
    let mut machine = upgraded();
    accept(&mut machine, replace(Worker, json!({"retry": {"base_ms": 5_000}})));

    let refusal = refuse(&mut machine, set(json!({"retry": {"cap_ms": 200}})));
    assert!(refusal.ends_with("(a registration has set `retry.base_ms`)"), "{refusal}");
}

#[test]
fn an_invalid_value_is_refused_even_if_it_is_overridden() {
    let mut machine = upgraded();
    accept(&mut machine, replace(Manifest, json!({"delivery": {"path": "/in"}})));

    let refusal = refuse(&mut machine, replace(Worker, json!({"delivery": {"path": "no slash"}})));
    assert!(refusal.starts_with("/delivery/path must start with"), "{refusal}");
    assert!(!refusal.contains("manifest"), "{refusal}");
}

#[test]
fn a_patch_does_not_create_a_service() {
    assert_eq!(submit(&mut upgraded(), set(json!({"tags": []}))), Reply::Refused(Refusal::NoService));
}

#[test]
fn owners_need_the_formats_of_version_0_6() {
    let mut machine = Machine::default();
    apply_checked(&mut machine, Command::FinishUpgrade(Formats::V0_5));

    assert!(refuse(&mut machine, replace(Worker, json!({}))).contains("0.6.0"));
}
