//! What a service can and cannot do about an operator's decisions.

use super::*;
use crate::breaker::{BreakerOverride, Config};
use crate::control::test_log::apply_checked;
use crate::control::{BreakerChange, BreakerCommand, Command, Machine, Reply};
use crate::registry::Registration;

const REFUSED: Reply = Reply::Refused(Refusal::OperatorDecision);
const RESUME: ServiceChange = ServiceChange::SetPaused { paused: false };

fn name() -> ServiceName {
    "stock".parse().unwrap()
}

fn instance() -> InstanceId {
    "a".parse().unwrap()
}

fn pause() -> ServiceChange {
    ServiceChange::Pause { by: "ops".into(), comment: None }
}

fn maintenance(maintenance: bool) -> ServiceChange {
    ServiceChange::SetMaintenance { instance: instance(), maintenance }
}

fn remove_instance() -> ServiceChange {
    ServiceChange::DeregisterInstance { instance: instance() }
}

struct Cluster(Machine);

impl Cluster {
    fn new(formats: Formats) -> Self {
        let mut cluster = Self(Machine::default());
        cluster.apply(Command::FinishUpgrade(formats));
        cluster.register();
        cluster
    }

    fn apply(&mut self, command: Command) -> Reply {
        apply_checked(&mut self.0, command)
    }

    fn register(&mut self) {
        let reply = self.apply(Command::Register(Box::new(Registration {
            instances: vec![(instance(), "http://10.0.0.1".into(), 1)],
            ..Registration::named(name().as_str())
        })));
        assert!(matches!(reply, Reply::Service { .. }), "{reply:?}");
    }

    fn operator(&mut self, change: ServiceChange) -> Reply {
        self.apply(change.into_command(name()))
    }

    fn own(&mut self, change: ServiceChange) -> Reply {
        self.apply(Command::OwnChange { service: name(), revisions: None, change })
    }

    fn deregister_itself(&mut self) -> Reply {
        self.apply(Command::OwnDeregister { service: name(), force: false, revision: None })
    }

    fn override_breaker(&mut self, change: BreakerChange) -> Arc<Record> {
        let request =
            BreakerOverride { actor: "ops".into(), reason: Some("incident".into()), if_epoch: None };
        match self.apply(Command::Breaker(BreakerCommand::Override { service: name(), request, change })) {
            Reply::Breaker(record) => record,
            other => panic!("{other:?}"),
        }
    }

    fn service(&self) -> &Service {
        &self.0.state().services[&name()]
    }

    fn in_maintenance(&self) -> bool {
        self.service().instances[&instance()].maintenance
    }
}

#[test]
fn a_service_neither_ends_nor_takes_over_an_operators_pause() {
    let mut cluster = Cluster::new(Formats::V0_3);
    cluster.own(pause());
    cluster.operator(pause());
    let paused = cluster.service().clone();
    assert_eq!(cluster.own(RESUME), REFUSED);
    for change in [pause(), ServiceChange::SetPaused { paused: true }] {
        assert!(matches!(cluster.own(change), Reply::Service { .. }));
        assert_eq!(cluster.own(RESUME), REFUSED);
    }
    cluster.register();
    assert_eq!(*cluster.service(), paused);
    cluster.operator(RESUME);
    assert!(!cluster.service().paused);
}

#[test]
fn a_service_ends_its_own_pause_and_maintenance() {
    let mut cluster = Cluster::new(Formats::V0_3);
    cluster.own(pause());
    cluster.own(maintenance(true));
    assert!(cluster.service().paused && cluster.in_maintenance());
    cluster.own(RESUME);
    cluster.own(maintenance(false));
    assert!(!cluster.service().paused && !cluster.in_maintenance());

    cluster.own(pause());
    cluster.own(maintenance(true));
    assert_eq!(cluster.deregister_itself(), Reply::Done);
    assert!(cluster.0.state().decisions.is_empty());
    cluster.register();
    assert!(!cluster.service().paused && !cluster.in_maintenance());
}

#[test]
fn an_instance_returns_into_an_operators_maintenance() {
    let mut cluster = Cluster::new(Formats::V0_3);
    cluster.operator(maintenance(true));
    cluster.own(maintenance(true));
    assert_eq!(cluster.own(maintenance(false)), REFUSED);
    assert_eq!(cluster.own(remove_instance()), Reply::Done);
    cluster.register();
    assert!(cluster.in_maintenance());
    assert_eq!(cluster.own(maintenance(false)), REFUSED);
    cluster.operator(maintenance(false));
    assert!(!cluster.in_maintenance() && cluster.0.state().decisions.is_empty());
}

#[test]
fn decisions_apply_again_when_a_service_registers_anew() {
    let mode = |mode| BreakerChange::Mode { mode, until: None };
    let settings = BreakerChange::Configure(Some(Config::default()));
    for order in [mode(Mode::ForcedOpen), mode(Mode::ForcedClosed), mode(Mode::Observe), settings] {
        let mut cluster = Cluster::new(Formats::V0_3);
        let record = cluster.override_breaker(order);
        cluster.operator(pause());
        cluster.operator(maintenance(true));
        let pause = cluster.service().pause.clone();
        assert_eq!(cluster.deregister_itself(), Reply::Done);
        assert!(cluster.0.state().services.is_empty());
        assert_eq!(cluster.deregister_itself(), Reply::Refused(Refusal::NoService));
        cluster.register();
        assert_eq!(cluster.0.state().breakers.get(&name()), Some(&record));
        assert!(cluster.service().paused && cluster.in_maintenance());
        assert_eq!(cluster.service().pause, pause);

        cluster.operator(RESUME);
        let reset = cluster.override_breaker(BreakerChange::Reset);
        cluster.register();
        assert!(!cluster.service().paused, "a decision that has ended does not return");
        assert_eq!(cluster.0.state().breakers.get(&name()), Some(&reset));
    }
}

#[test]
fn an_operators_removal_ends_the_decisions() {
    for has_removed_itself in [false, true] {
        let mut cluster = Cluster::new(Formats::V0_3);
        cluster.operator(maintenance(true));
        if has_removed_itself {
            cluster.own(remove_instance());
        }
        assert_eq!(cluster.operator(remove_instance()), Reply::Done);
        assert_eq!(cluster.operator(remove_instance()), Reply::Refused(Refusal::NoInstance));
        cluster.register();
        assert!(!cluster.in_maintenance());

        cluster.operator(maintenance(true));
        cluster.operator(pause());
        if has_removed_itself {
            cluster.deregister_itself();
        }
        let removal = Command::Deregister { service: name(), force: false };
        assert_eq!(cluster.apply(removal.clone()), Reply::Done);
        assert_eq!(cluster.apply(removal), Reply::Refused(Refusal::NoService));
        cluster.register();
        assert!(!cluster.service().paused && !cluster.in_maintenance());
    }
}

#[test]
fn a_service_ties_its_own_changes_to_a_revision() {
    let mut cluster = Cluster::new(Formats::V0_3);
    let current = cluster.service().revision;
    let change =
        |revision| Command::OwnChange { service: name(), revisions: Some(vec![revision]), change: RESUME };
    let removal =
        |revision| Command::OwnDeregister { service: name(), force: true, revision: Some(revision) };
    for stale in [change(77), removal(77)] {
        assert_eq!(cluster.apply(stale), Reply::Refused(Refusal::Revision { current }));
    }
    assert!(matches!(cluster.apply(change(current)), Reply::Service { .. }));
    assert_eq!(cluster.apply(removal(current)), Reply::Done);
}

#[test]
fn nothing_is_recorded_before_the_upgrade_is_finished() {
    let mut cluster = Cluster::new(Formats::V0_2);
    cluster.operator(maintenance(true));
    assert!(cluster.in_maintenance() && cluster.0.state().decisions.is_empty());
    assert!(matches!(cluster.own(pause()), Reply::Refused(Refusal::Invalid { .. })));
    assert!(matches!(cluster.deregister_itself(), Reply::Refused(Refusal::Invalid { .. })));
}
