//! The control group's commands, replies and snapshots, in the bytes that every released version stores in
//! logs and files. What was written once must be readable for ever.
//!
//! `HUB_WRITE_GOLDEN=1` writes missing files, and never changes an existing one.

mod access;
mod database;
mod decisions;
mod jobs;
mod labels;
mod owners;
mod sagas;
mod schedules;
mod service_options;
mod setting_owners;
mod strict;
mod topics;
mod transaction;
mod upgrade;
mod waiting_sagas;

use std::path::PathBuf;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use hub_core::breaker::{
    BreakerOverride, BreakerVote, Cause, Closed, Config, Counts, Initiator, Mode, Phase, Probe, ProbeOutcome,
    Record, Refused, Report, State as BreakerState, Transition, TransitionReason, Vote,
};
use hub_core::codec::{Command as _, Decoded, Envelope, Reply as _};
use hub_core::control::{
    BreakerChange, BreakerCommand, Command, ExpiredInstance, HealthChange, Machine, Member, Refusal, Reply,
    State,
};
use hub_core::delivery::RetryPolicy;
use hub_core::formats::Formats;
use hub_core::id::{InstanceId, NodeId, RequestId, ServiceName};
use hub_core::port::{Entry, MemoryMachine as _, RetryScope, Submitted};
use hub_core::registry::{
    BodyFormat, CheckKind, DeliverySettings, Health, HealthCheck, Instance, KeyFormat, KeyOrdering,
    Registration, Secret, Service,
};
use hub_core::time::Timestamp;
use uuid::Uuid;

const CLUSTER: u128 = 0x0123_4567_89ab_cdef_0123_4567_89ab_cdef;

fn at(millis: i64) -> Timestamp {
    Timestamp::from_millis(1_800_000_000_000 + millis)
}

fn name() -> ServiceName {
    "world.state-1".parse().unwrap()
}

fn instance_id(number: u8) -> InstanceId {
    format!("i-{number}").parse().unwrap()
}

fn secret(number: u8) -> Arc<str> {
    format!("whsec_{number:032}").into()
}

fn registration() -> Registration {
    Registration {
        name: name(),
        version: Some("1.2.3".into()),
        instances: vec![
            (instance_id(1), "https://10.0.0.1:9000/base".into(), 100),
            (instance_id(2), "http://world.example".into(), 1_000),
        ],
        delivery: DeliverySettings {
            path: "/in".into(),
            timeout_ms: 300_000,
            max_concurrency: 200,
            headers: vec![("x-api-key".into(), "k".into())],
            max_age_s: Some(86_400),
            rate_per_second: None,
            idempotency_key: KeyFormat::Bare,
            body: BodyFormat::Envelope,
            ordering: KeyOrdering::SkipDeadLetters,
            mode: hub_core::registry::DeliveryMode::Push,
            tenant_concurrency: None,
            min_concurrency: None,
        },
        retry: RetryPolicy {
            base_ms: 5,
            cap_ms: 70_000,
            max_retries: Some(3),
            retry_on: vec![404, 409],
            never_on: vec![],
        },
        health_check: HealthCheck {
            kind: CheckKind::Http,
            path: "/ready".into(),
            interval_s: 3_600,
            timeout_s: 60,
            healthy: 4,
            unhealthy: 5,
            deregister_after_s: None,
            headers: None,
        },
        transactions_path: None,
        breaker: None,
        message_types: vec!["a".into(), "Ä".into()],
        metadata: Some("{\"team\":\"x\"}".into()),
        tags: vec!["blue".into()],
        label: None,
        fresh_secret: secret(1),
        is_own_secret: false,
        publications_only: false,
        if_revision: Some(70_000),
    }
}

fn breaker_config() -> Config {
    Config {
        reset_timeout_s: 3_600,
        failure_threshold: 7,
        window_s: 600,
        min_calls: 300,
        failure_permille: 250,
        slow_ms: Some(70_000),
        slow_permille: 900,
        success_threshold: 3,
        max_open_s: 86_400,
    }
}

fn breaker_override() -> BreakerOverride {
    BreakerOverride { actor: "ops".into(), reason: Some("Wartung".into()), if_epoch: Some(70_000) }
}

fn breaker_commands() -> Vec<(&'static str, Command)> {
    let service = name();
    let counts = Counts { calls: 300, failures: 200, slow: 7, consecutive: 5 };
    let report = |verdict, age: Option<u64>| Report {
        service: name(),
        epoch: 70_000,
        verdict,
        counts,
        success_age_ms: age,
        failure_age_ms: age.map(|age| age + 1),
        retry_after_ms: age.map(|age| age + 2),
    };
    let unhealthy = |cause| report(BreakerVote::Unhealthy { cause, since: 70_000 }, Some(300));
    let reports = vec![
        unhealthy(Cause::Consecutive),
        unhealthy(Cause::FailureRate),
        unhealthy(Cause::SlowRate),
        report(BreakerVote::Healthy { success: Some(5) }, Some(5)),
        report(BreakerVote::Healthy { success: None }, None),
    ];
    let probe_done =
        |outcome| BreakerCommand::ProbeDone { service: name(), node: NodeId(300), epoch: 70_000, outcome };
    let ordered = |change| BreakerCommand::Override { service: name(), request: breaker_override(), change };
    let mode = |mode, until| ordered(BreakerChange::Mode { mode, until });
    let bare = BreakerOverride { actor: "ops".into(), reason: None, if_epoch: None };
    let commands = vec![
        ("breaker_reports", BreakerCommand::Reports { node: NodeId(300), reports }),
        ("breaker_advance", BreakerCommand::Advance(vec![(name(), 70_000)])),
        (
            "breaker_ask_probe",
            BreakerCommand::RequestProbe { service: name(), node: NodeId(300), epoch: 70_000 },
        ),
        ("breaker_probe_succeeded", probe_done(ProbeOutcome::Succeeded)),
        ("breaker_probe_failed", probe_done(ProbeOutcome::Failed { retry_after_ms: Some(70_000) })),
        ("breaker_probe_throttled", probe_done(ProbeOutcome::Throttled { retry_after_ms: None })),
        ("breaker_probe_unused", probe_done(ProbeOutcome::Unused)),
        ("breaker_mode_auto", mode(Mode::Auto, None)),
        ("breaker_mode_open", mode(Mode::ForcedOpen, Some(at(9)))),
        ("breaker_mode_closed", mode(Mode::ForcedClosed, Some(at(9)))),
        ("breaker_mode_observe", mode(Mode::Observe, None)),
        ("breaker_configure", ordered(BreakerChange::Configure(Some(breaker_config())))),
        ("breaker_unconfigure", ordered(BreakerChange::Configure(None))),
        ("breaker_reset", BreakerCommand::Override { service, request: bare, change: BreakerChange::Reset }),
        ("breaker_defaults", BreakerCommand::Defaults(breaker_config())),
    ];
    commands.into_iter().map(|(name, command)| (name, Command::Breaker(command))).collect()
}

/// A record in `phase`, with a transition of every kind.
fn breaker_record(phase: Phase) -> Record {
    let whys = [
        TransitionReason::Votes { unhealthy: 2, objections: 1 },
        TransitionReason::WouldOpen { unhealthy: 2, objections: 1 },
        TransitionReason::ProbeGranted,
        TransitionReason::ProbesSucceeded,
        TransitionReason::ProbeFailed,
        TransitionReason::ProbeThrottled,
        TransitionReason::LeaseEnded,
        TransitionReason::ModeSet { mode: Mode::ForcedOpen },
        TransitionReason::ModeEnded { mode: Mode::Observe },
        TransitionReason::Reset,
        TransitionReason::Configured,
    ];
    let who = |number: u64| match number % 3 {
        0 => Initiator::Cluster,
        1 => Initiator::Node { node: NodeId(300) },
        _ => Initiator::Operator { actor: "ops".into(), reason: Some("Wartung".into()) },
    };
    let transition = |(number, reason): (u64, TransitionReason)| Transition {
        at: at(3),
        epoch: number,
        from: BreakerState::HalfOpen,
        to: if number == 0 { BreakerState::Open } else { BreakerState::Closed },
        reason,
        initiator: who(number),
    };
    Record {
        epoch: 70_000,
        phase,
        mode: Mode::ForcedClosed,
        mode_until: Some(at(9)),
        actor: Some("ops".into()),
        reason: Some("Wartung".into()),
        config: Some(breaker_config()),
        trip_count: 300,
        successes: 1,
        failure_count: 7,
        last_failure: Some(at(1)),
        last_success: Some(at(2)),
        closed_epoch: 300,
        transitions: (0..).zip(whys).map(transition).collect(),
    }
}

fn breaker_replies() -> Vec<(&'static str, Reply)> {
    let vote = |verdict| Vote {
        at: at(3),
        verdict,
        counts: Counts { calls: 300, failures: 200, slow: 7, consecutive: 5 },
        retry_after_until: Some(at(70_000)),
    };
    let votes = [
        (NodeId(1), vote(BreakerVote::Unhealthy { cause: Cause::FailureRate, since: at(1) })),
        (NodeId(300), vote(BreakerVote::Healthy { success: Some(at(2)) })),
    ];
    let closed = Closed { votes: votes.into(), decide_at: Some(at(250)), healthy_since: Some(at(2)) };
    let open = Phase::Open { opened_at: at(1), retry_at: at(60_000), retry_after_until: Some(at(50_000)) };
    let probe = Probe { node: NodeId(300), granted_at: at(2), begin_before: at(5), lease_until: at(9) };
    let half_open = Phase::HalfOpen { opened_at: at(1), probe };
    let record = |phase| Reply::Breaker(Arc::new(breaker_record(phase)));
    let refused = |refused| Reply::Refused(Refusal::Breaker(refused));
    vec![
        ("reply_breaker_closed", record(Phase::Closed(closed))),
        ("reply_breaker_open", record(open)),
        ("reply_breaker_half_open", record(half_open)),
        ("reply_breaker_blank", Reply::Breaker(Arc::default())),
        ("refused_breaker_stale", refused(Refused::Stale { current: 70_000 })),
        ("refused_breaker_not_open", refused(Refused::NotOpen)),
        ("refused_breaker_not_due", refused(Refused::NotDue { retry_at: at(9) })),
        ("refused_breaker_taken", refused(Refused::ProbeTaken { node: NodeId(300), until: at(9) })),
        ("refused_breaker_not_holder", refused(Refused::NotHolder)),
        ("refused_breaker_mode", refused(Refused::Mode { mode: Mode::Observe })),
        ("refused_breaker_not_closed", refused(Refused::NotClosed)),
        ("refused_breaker_no_evidence", refused(Refused::NoEvidence)),
    ]
}

fn commands() -> Vec<(&'static str, Command)> {
    let service = name();
    let changes = [Health::Passing, Health::Warning, Health::Critical].map(|health| HealthChange {
        service: name(),
        instance: instance_id(1),
        url: "http://10.0.0.1:9000".into(),
        health,
    });
    let admit = |node| Command::Admit {
        node,
        incarnation: CLUSTER + 1,
        raft_addr: "10.0.0.9:8300".into(),
        rest_url: "http://10.0.0.9:8200".into(),
        version: "0.1.0".into(),
    };
    let mut all = vec![
        ("found", Command::InitCluster { cluster: CLUSTER }),
        ("admit_new", admit(None)),
        ("admit_known", admit(Some(NodeId(70_000)))),
        ("remove", Command::Remove { node: NodeId(300) }),
        ("set_draining", Command::SetDraining { node: NodeId(300), draining: true }),
        ("deregister", Command::Deregister { service: service.clone(), force: false }),
        (
            "deregister_instance",
            Command::DeregisterInstance { service: service.clone(), instance: instance_id(1) },
        ),
        ("set_paused", Command::SetPaused { service: service.clone(), paused: true }),
        (
            "set_maintenance",
            Command::SetMaintenance { service: service.clone(), instance: instance_id(1), maintenance: true },
        ),
        ("set_health", Command::SetHealth(changes.to_vec())),
        (
            "remove_expired",
            Command::RemoveExpired(vec![ExpiredInstance {
                service: name(),
                instance: instance_id(1),
                since: at(3),
            }]),
        ),
        ("rotate_secret", Command::RotateSecret { service, secret: secret(2) }),
        ("resume", Command::Resume),
        ("raise_from_v0_1", Command::RaiseFromV0_1),
        ("finish_upgrade", Command::FinishUpgrade(Formats::V0_2)),
    ];
    all.extend(registrations());
    all
}

fn registrations() -> Vec<(&'static str, Command)> {
    let bare = Registration {
        version: None,
        instances: Vec::new(),
        // This was the default when these bytes were written.
        delivery: DeliverySettings { max_concurrency: 10, ..DeliverySettings::default() },
        retry: RetryPolicy::default(),
        health_check: HealthCheck::default(),
        transactions_path: None,
        breaker: None,
        message_types: Vec::new(),
        metadata: None,
        tags: Vec::new(),
        if_revision: None,
        ..registration()
    };
    let checked = |kind, deregister_after_s| {
        let health_check = HealthCheck { kind, deregister_after_s, ..registration().health_check };
        Command::Register(Box::new(Registration { health_check, ..registration() }))
    };
    let limited = |rate_per_second, breaker| {
        let delivery = DeliverySettings { rate_per_second, ..registration().delivery };
        Command::Register(Box::new(Registration { delivery, breaker, ..registration() }))
    };
    vec![
        ("register", Command::Register(Box::new(registration()))),
        ("register_bare", Command::Register(Box::new(bare))),
        ("register_tcp", checked(CheckKind::Tcp, None)),
        ("register_ttl", checked(CheckKind::Ttl, Some(70_000))),
        ("register_rate", limited(Some(70_000), None)),
        ("register_breaker", limited(None, Some(breaker_config()))),
    ]
}

fn service() -> Service {
    let registration = registration();
    let instance = |number, url: &str, health, maintenance| Instance {
        id: instance_id(number),
        url: url.into(),
        weight: 100,
        health,
        maintenance,
        health_since: at(3),
        registered_at: at(2),
    };
    let instances = [
        instance(1, "https://10.0.0.1:9000/base", Health::Passing, true),
        instance(2, "http://world.example", Health::Warning, false),
        instance(3, "http://10.0.0.3", Health::Critical, false),
    ];
    Service {
        name: registration.name,
        version: registration.version,
        instances: instances.into_iter().map(|instance| (instance.id.clone(), instance)).collect(),
        delivery: registration.delivery,
        retry: registration.retry,
        health_check: registration.health_check,
        transactions_path: registration.transactions_path,
        breaker: registration.breaker,
        message_types: registration.message_types,
        metadata: registration.metadata,
        tags: registration.tags,
        owners: None,
        label: None,
        paused: true,
        pause: None,
        secrets: vec![
            Secret { value: secret(2), created_at: at(4), valid_until: None },
            Secret { value: secret(1), created_at: at(1), valid_until: Some(at(86_400_004)) },
        ],
        revision: 70_000,
        created_at: at(1),
        updated_at: at(5),
    }
}

fn limited(service: Service) -> Service {
    let delivery = DeliverySettings { rate_per_second: Some(70_000), ..service.delivery };
    Service { delivery, breaker: Some(breaker_config()), ..service }
}

fn replies() -> Vec<(&'static str, Reply)> {
    let shown = Reply::Service { service: Arc::new(service()), created: true, secret: Some(secret(2)) };
    let check = HealthCheck { deregister_after_s: Some(70_000), ..service().health_check };
    let checked = Service { health_check: check, ..service() };
    let checked = Reply::Service { service: Arc::new(checked), created: false, secret: None };
    let limited = Reply::Service { service: Arc::new(limited(service())), created: false, secret: None };
    let invalid = Refusal::Invalid { field: "/tags/0".into(), problem: "is there twice".into() };
    let refused = Reply::Refused;
    vec![
        ("reply_done", Reply::Done),
        ("reply_cluster", Reply::Cluster(CLUSTER)),
        ("reply_admitted", Reply::Admitted(NodeId(70_000))),
        ("reply_service", shown),
        ("reply_checked_service", checked),
        ("reply_limited_service", limited),
        ("reply_changed", Reply::Changed(300)),
        ("reply_skipped", Reply::Skipped),
        ("refused_no_service", refused(Refusal::NoService)),
        ("refused_no_instance", refused(Refusal::NoInstance)),
        ("refused_revision", refused(Refusal::Revision { current: 70_000 })),
        ("refused_registry_full", refused(Refusal::RegistryFull)),
        ("refused_invalid", refused(invalid)),
        ("refused_no_node", refused(Refusal::NoNode)),
        ("refused_identity_taken", refused(Refusal::IdentityTaken)),
        ("refused_request_table_full", refused(Refusal::RequestTableFull)),
        ("refused_request_reused", refused(Refusal::RequestReused)),
    ]
}

fn submitted(request: u128, command: Command) -> Submitted<Command> {
    Submitted { request: RequestId(Uuid::from_u128(request)), command }
}

/// The commands that led to the snapshot, each in an entry of its own.
fn history() -> Vec<Submitted<Command>> {
    let kind = |wanted: &str| commands().into_iter().find(|(name, _)| *name == wanted).unwrap().1;
    let free = Registration { if_revision: None, ..registration() };
    vec![
        submitted(1, kind("found")),
        submitted(2, kind("admit_new")),
        submitted(3, kind("remove")),
        submitted(4, Command::Register(Box::new(free))),
        submitted(5, Command::SetHealth(Vec::new())),
        submitted(6, kind("set_paused")),
    ]
}

/// The state after [`history`], entry `n` at index `n` and time `at(n)`, written out by hand.
fn snapshot_state() -> State {
    let member = Member {
        id: NodeId(2),
        incarnation: CLUSTER + 1,
        raft_addr: "10.0.0.9:8300".into(),
        rest_url: "http://10.0.0.9:8200".into(),
        version: "0.1.0".into(),
        draining: false,
        joined_at: at(2),
    };
    let instance = |number, url: &str, weight| Instance {
        id: instance_id(number),
        url: url.into(),
        weight,
        health: Health::Passing,
        maintenance: false,
        health_since: at(4),
        registered_at: at(4),
    };
    let instances =
        [instance(1, "https://10.0.0.1:9000/base", 100), instance(2, "http://world.example", 1_000)];
    let service = Service {
        instances: instances.into_iter().map(|instance| (instance.id.clone(), instance)).collect(),
        secrets: vec![Secret { value: secret(1), created_at: at(4), valid_until: None }],
        revision: 6,
        created_at: at(4),
        updated_at: at(6),
        ..service()
    };
    State {
        cluster: Some(CLUSTER),
        clock: at(6),
        revision: 6,
        last_node: NodeId(2),
        members: std::iter::once((NodeId(2), member)).collect(),
        services: std::iter::once((name(), Arc::new(service))).collect(),
        ..State::default()
    }
}

fn snapshot_bytes() -> Vec<u8> {
    let mut machine = Machine::default();
    for (index, submitted) in (1..).zip(history()) {
        let now = at(index);
        machine.apply(&Entry { index: index as u64, term: 1, now, commands: vec![submitted] });
    }
    machine.encode()
}

fn request() -> RequestId {
    RequestId(Uuid::from_u128(CLUSTER))
}

fn folder() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("tests/golden/0.1.0")
}

fn golden(name: &str, make: impl FnOnce() -> Vec<u8>) -> Bytes {
    let folder = folder();
    let path = folder.join(format!("{name}.bin"));
    if std::env::var_os("HUB_WRITE_GOLDEN").is_some() && !path.exists() {
        std::fs::create_dir_all(&folder).unwrap();
        std::fs::write(&path, make()).unwrap();
    }
    std::fs::read(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display())).into()
}

fn all_commands() -> Vec<(&'static str, Command)> {
    let all = commands().into_iter().chain(breaker_commands()).chain(transaction::commands());
    let all = all
        .chain(decisions::commands())
        .chain(topics::commands())
        .chain(labels::commands())
        .chain(strict::commands())
        .chain(setting_owners::commands())
        .chain(owners::commands());
    let all = all.chain(sagas::commands()).chain(schedules::commands()).chain(database::commands());
    let all = all.chain(access::commands()).chain([sagas::erasure(), sagas::start_with_end()]);
    let all = all.chain(waiting_sagas::commands()).chain([waiting_sagas::abort_request()]);
    let all = all.chain([(
        "expedite_retries",
        Command::ExpediteRetries { service: name(), retries: RetryScope::All },
    )]);
    all.chain(service_options::commands()).chain(service_options::guarded()).chain(jobs::commands()).collect()
}

#[test]
fn commands_of_every_release_are_read() {
    for (name, expected) in all_commands() {
        let make = || {
            let mut out = BytesMut::new();
            expected.encode().write(request(), &mut out);
            out.to_vec()
        };
        let mut bytes = golden(name, make);
        let (request, envelope) = Envelope::read(&mut bytes).unwrap();
        assert_eq!(request, self::request(), "{name}");
        assert!(bytes.is_empty(), "{name}");
        assert_eq!(Command::decode(envelope).unwrap(), Decoded::Value(expected), "{name}");
    }
}

fn all_replies() -> Vec<(&'static str, Reply)> {
    let all = replies().into_iter().chain(breaker_replies()).chain(transaction::replies());
    let all = all
        .chain(topics::replies())
        .chain(labels::replies())
        .chain(strict::replies())
        .chain(setting_owners::replies())
        .chain(owners::replies())
        .chain(sagas::replies())
        .chain(waiting_sagas::replies())
        .chain(schedules::replies());
    all.chain(service_options::replies()).chain(jobs::replies()).chain(decisions::replies()).collect()
}

#[test]
fn replies_of_every_release_are_read() {
    for (name, expected) in all_replies() {
        let bytes = golden(name, || expected.encode());
        assert_eq!(Reply::decode(&bytes).unwrap(), expected, "{name}");
    }
}

#[test]
fn snapshots_of_every_release_are_read() {
    let mut machine = Machine::decode(golden("snapshot", snapshot_bytes)).unwrap();
    assert_eq!(*machine.state(), snapshot_state());
    assert_eq!(machine.request_table_usage().0, history().len());
    assert!(machine.requests_consistent());
    // Repeats get the same replies again, and another command under a remembered id does not count as a
    // repeat.
    let service = machine.state().services.get(&name()).unwrap().clone();
    let service = |created, secret| Reply::Service { service: service.clone(), created, secret };
    let expected = vec![
        Reply::Cluster(CLUSTER),
        Reply::Admitted(NodeId(2)),
        Reply::Refused(Refusal::NoNode),
        service(true, Some(secret(1))),
        Reply::Changed(0),
        service(false, None),
        Reply::Refused(Refusal::RequestReused),
    ];
    let mut commands = history();
    commands.push(submitted(6, Command::Deregister { service: name(), force: false }));
    assert_eq!(machine.apply(&Entry { index: 7, term: 2, now: at(7), commands }), expected);
}

/// [`history`], then new defaults for breakers, and a breaker that is forced open.
fn snapshot_with_breakers() -> Vec<u8> {
    let mut machine = Machine::decode(golden("snapshot", snapshot_bytes)).unwrap();
    let request = BreakerOverride { if_epoch: None, ..breaker_override() };
    let change = BreakerChange::Mode { mode: Mode::ForcedOpen, until: Some(at(60_000)) };
    let commands = [
        BreakerCommand::Defaults(breaker_config()),
        BreakerCommand::Override { service: name(), request, change },
    ];
    for (index, command) in (7..).zip(commands) {
        let commands = vec![submitted(u128::from(index), Command::Breaker(command))];
        machine.apply(&Entry { index, term: 1, now: at(i64::try_from(index).unwrap()), commands });
    }
    machine.encode()
}

#[test]
fn snapshots_with_breakers_are_read() {
    let machine = Machine::decode(golden("snapshot_v2", snapshot_with_breakers)).unwrap();
    let record = Record {
        epoch: 1,
        phase: Phase::Open { opened_at: at(8), retry_at: at(60_000), retry_after_until: None },
        mode: Mode::ForcedOpen,
        mode_until: Some(at(60_000)),
        actor: Some("ops".into()),
        reason: Some("Wartung".into()),
        transitions: std::iter::once(Transition {
            at: at(8),
            epoch: 1,
            from: BreakerState::Closed,
            to: BreakerState::Open,
            reason: TransitionReason::ModeSet { mode: Mode::ForcedOpen },
            initiator: Initiator::Operator { actor: "ops".into(), reason: Some("Wartung".into()) },
        })
        .collect(),
        ..Record::default()
    };
    let expected = State {
        clock: at(8),
        revision: 8,
        breakers: std::iter::once((name(), Arc::new(record))).collect(),
        breaker_defaults: breaker_config(),
        ..snapshot_state()
    };
    assert_eq!(*machine.state(), expected);
    assert_eq!(machine.request_table_usage().0, history().len() + 2);
    assert_eq!(Machine::decode(machine.encode().into()).unwrap(), machine);
}

/// [`history`], and the service registered once more, with limits.
fn snapshot_with_limits() -> Vec<u8> {
    let mut machine = Machine::decode(golden("snapshot", snapshot_bytes)).unwrap();
    let Service { delivery, breaker, .. } = limited(service());
    let registration = Registration { delivery, breaker, if_revision: None, ..registration() };
    let commands = vec![submitted(7, Command::Register(Box::new(registration)))];
    machine.apply(&Entry { index: 7, term: 1, now: at(7), commands });
    machine.encode()
}

#[test]
fn snapshots_with_limits_are_read() {
    let machine = Machine::decode(golden("snapshot_limits", snapshot_with_limits)).unwrap();
    let before = snapshot_state().services.get(&name()).unwrap().clone();
    let service = Service { revision: 7, updated_at: at(7), ..limited((*before).clone()) };
    assert_eq!(**machine.state().services.get(&name()).unwrap(), service);
    assert_eq!(*machine.state().base_breaker_config(&name()), breaker_config());
    assert_eq!(Machine::decode(machine.encode().into()).unwrap(), machine);
}

#[test]
fn snapshots_of_a_cluster_that_keeps_its_dead_letters_are_read() {
    let mut machine = Machine::default();
    let commands = vec![submitted(1, Command::RaiseFromV0_1)];
    machine.apply(&Entry { index: 1, term: 1, now: at(1), commands });

    assert!(machine.state().keeps_dead_letters);
    assert_eq!(Machine::decode(golden("snapshot_keeps_dead_letters", || machine.encode())).unwrap(), machine);
}

#[test]
fn a_cut_snapshot_is_an_error() {
    for whole in [
        golden("snapshot", snapshot_bytes),
        golden("snapshot_v2", snapshot_with_breakers),
        golden("snapshot_limits", snapshot_with_limits),
    ] {
        for end in 0..whole.len() {
            assert!(Machine::decode(whole.slice(..end)).is_err(), "cut at {end}");
        }
    }
}

/// Checks a snapshot against the state that these commands lead to in an empty cluster of version 0.3. So it
/// also pins what they do, and the ids that they derive.
fn check_snapshot(name: &str, commands: impl IntoIterator<Item = Command>) -> Machine {
    let mut machine = Machine::default();
    for (index, command) in
        (1..).zip([Command::FinishUpgrade(hub_core::formats::Formats::V0_3)].into_iter().chain(commands))
    {
        machine.apply(&Entry {
            index,
            term: 1,
            now: at(7),
            commands: vec![submitted(u128::from(index), command)],
        });
    }
    assert_eq!(Machine::decode(golden(name, || machine.encode())).unwrap(), machine);
    machine
}
