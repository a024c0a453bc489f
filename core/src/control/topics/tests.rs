//! Topics, subscriptions, and changes of the delivery mode.

use super::*;
use crate::breaker::{BreakerOverride, Mode};
use crate::control::test_log::apply_checked;
use crate::control::{BreakerChange, BreakerCommand, Command, KindMismatch, Machine, Reply, ServiceChange};
use crate::registry::DeliveryMode::{self, Pull, Push, Topic};
use crate::registry::Registration;

struct Cluster(Machine);

impl Cluster {
    /// With the topic `orders` and the service `stock`.
    fn new() -> Self {
        let mut cluster = Self(Machine::default());
        cluster.apply(Command::FinishUpgrade(Formats::V0_3));
        cluster.register("orders", Topic);
        cluster.register("stock", Push);
        cluster
    }

    fn apply(&mut self, command: Command) -> Reply {
        apply_checked(&mut self.0, command)
    }

    fn register(&mut self, service: &str, mode: DeliveryMode) -> Reply {
        let mut registration =
            Registration::new(name(service), mode, Registration::named(service).fresh_secret);
        if mode == Push {
            registration.instances.push(("a".parse().unwrap(), "http://10.0.0.1".into(), 1));
        }
        self.apply(Command::Register(Box::new(registration)))
    }

    /// Gives the name to a new topic that is created without force.
    fn replace_by_topic(&mut self, topic: &str) -> Reply {
        self.apply(Command::Deregister { service: name(topic), force: false });

        let registration = Registration::new(name(topic), Topic, Registration::named(topic).fresh_secret);
        self.apply(Command::Register(Box::new(Registration { publications_only: true, ..registration })))
    }

    /// What keeps a message without a mark from this target, and what a publication.
    fn mismatches(&self, target: &str) -> [Option<KindMismatch>; 2] {
        [false, true].map(|is_publication| self.0.state.kind_mismatch(&name(target), is_publication))
    }

    fn subscribe(&mut self, topic: &str, service: &str) -> Reply {
        let subscription = Arc::default();
        self.apply(Command::Topic(TopicCommand::Subscribe {
            topic: name(topic),
            service: name(service),
            subscription,
        }))
    }

    fn force_open(&mut self) -> Reply {
        let request =
            BreakerOverride { actor: "ops".into(), reason: Some("incident".into()), if_epoch: None };
        let change = BreakerChange::Mode { mode: Mode::ForcedOpen, until: None };
        self.apply(Command::Breaker(BreakerCommand::Override { service: name("stock"), request, change }))
    }
}

fn name(text: &str) -> ServiceName {
    text.parse().unwrap()
}

fn wrong_mode(mode: DeliveryMode) -> Reply {
    Reply::Refused(Refusal::WrongMode(mode))
}

#[test]
fn modes_and_subscriptions_are_refused_until_the_upgrade_is_finished() {
    let mut cluster = Cluster(Machine::default());
    cluster.apply(Command::FinishUpgrade(Formats::V0_2));
    for reply in [
        cluster.register("orders", Topic),
        cluster.register("stock", Pull),
        cluster.subscribe("orders", "stock"),
    ] {
        assert!(format!("{reply:?}").contains("upgrade --finish"), "{reply:?}");
    }
    assert!(cluster.0.state().services.is_empty());
}

#[test]
fn a_subscription_outlasts_registrations_and_ends_with_its_service_or_topic() {
    for end in [
        Command::OwnDeregister { service: name("stock"), force: false, revision: None },
        Command::Topic(TopicCommand::Delete { topic: name("orders") }),
        Command::Topic(TopicCommand::Unsubscribe { topic: name("orders"), service: name("stock") }),
    ] {
        let mut cluster = Cluster::new();
        assert_eq!(cluster.subscribe("orders", "stock"), Reply::Changed(1));
        cluster.register("stock", Pull);
        cluster.register("orders", Topic);
        assert_eq!(cluster.subscribe("orders", "stock"), Reply::Changed(0));
        assert_eq!(cluster.apply(end), Reply::Done);
        assert!(cluster.0.state().subscriptions.is_empty());
    }
}

#[test]
fn a_topic_is_never_taken_for_a_service_nor_a_service_for_a_topic() {
    let mut cluster = Cluster::new();
    assert_eq!(cluster.register("orders", Push), wrong_mode(Topic));
    assert_eq!(cluster.register("stock", Topic), wrong_mode(Push));
    assert_eq!(cluster.subscribe("orders", "orders"), wrong_mode(Topic));
    assert_eq!(cluster.subscribe("stock", "stock"), Reply::Refused(Refusal::NoTopic));
    let delete = Command::Topic(TopicCommand::Delete { topic: name("stock") });
    assert_eq!(cluster.apply(delete), Reply::Refused(Refusal::NoTopic));
    for own in [
        Command::OwnDeregister { service: name("orders"), force: false, revision: None },
        Command::OwnChange {
            service: name("orders"),
            revisions: None,
            change: ServiceChange::SetPaused { paused: true },
        },
    ] {
        assert_eq!(cluster.apply(own), wrong_mode(Topic));
    }
}

#[test]
fn a_full_topic_refuses_only_new_subscribers() {
    let mut cluster = Cluster::new();
    for service in (0..MAX_SUBSCRIBERS).map(|number| format!("service-{number}")) {
        cluster.register(&service, Pull);
        assert_eq!(cluster.subscribe("orders", &service), Reply::Changed(1));
    }
    assert_eq!(cluster.subscribe("orders", "stock"), Reply::Refused(Refusal::TooManySubscribers));
    assert_eq!(cluster.subscribe("orders", "service-0"), Reply::Changed(0));
}

#[test]
fn a_service_that_changes_to_pull_has_no_instances_and_no_breaker() {
    let mut cluster = Cluster::new();
    cluster.register("stock", Pull);
    assert!(cluster.0.state().services[&name("stock")].instances.is_empty());
    assert_eq!(cluster.force_open(), wrong_mode(Pull));
}

#[test]
fn a_change_to_pull_does_not_bypass_an_operators_breaker() {
    let mut cluster = Cluster::new();
    cluster.force_open();
    assert!(matches!(cluster.register("stock", Pull), Reply::Refused(_)));
    assert!(cluster.0.state().services[&name("stock")].is_pushed());
}

#[test]
fn a_deleted_topic_is_remembered_from_version_0_4_on_until_its_name_is_used_again() {
    for (formats, expected) in [(Formats::V0_3, vec![]), (Formats::V0_4, vec![name("orders")])] {
        let mut cluster = Cluster::new();
        cluster.apply(Command::FinishUpgrade(formats));
        for service in ["orders", "stock"] {
            cluster.apply(Command::Deregister { service: name(service), force: false });
        }
        assert_eq!(cluster.0.state.deleted_topics.keys().cloned().collect::<Vec<_>>(), expected);

        cluster.register("orders", Pull);
        assert!(cluster.0.state.deleted_topics.is_empty());
    }
}

#[test]
fn a_topic_that_takes_only_publications_needs_the_formats_of_version_0_4() {
    let mut cluster = Cluster::new();

    assert!(matches!(cluster.replace_by_topic("stock"), Reply::Refused(Refusal::Invalid { .. })));
}

#[test]
fn a_topic_that_returns_takes_what_it_took_before() {
    let mut cluster = Cluster::new();
    cluster.apply(Command::FinishUpgrade(Formats::V0_4));

    for _ in 0..2 {
        cluster.replace_by_topic("stock");
        cluster.replace_by_topic("orders");

        assert_eq!(cluster.mismatches("stock"), [Some(KindMismatch::TargetIsTopic), None]);
        assert_eq!(cluster.mismatches("orders"), [None, None], "its older publications have no mark");
    }
}

#[test]
fn a_service_takes_no_publications_and_a_topic_that_was_forced_takes_everything() {
    for (mode, expected) in [(Pull, [None, Some(KindMismatch::TargetIsService)]), (Topic, [None, None])] {
        let mut cluster = Cluster::new();
        cluster.apply(Command::FinishUpgrade(Formats::V0_4));
        cluster.replace_by_topic("stock");
        cluster.apply(Command::Deregister { service: name("stock"), force: false });

        cluster.register("stock", mode);

        assert_eq!(cluster.mismatches("stock"), expected);
    }
}
