//! Delivery modes, topics and subscriptions: since version 0.3.

use std::sync::Arc;

use hub_core::backfill::{BackfillPhase, BackfillRequest};
use hub_core::control::{Command, Machine, Refusal, Reply, TopicCommand};
use hub_core::formats::Formats;
use hub_core::id::{NodeId, ServiceName};
use hub_core::job::JobId;
use hub_core::port::{Entry, MemoryMachine as _};
use hub_core::registry::{DeliveryMode, Registration};
use hub_core::topic::Subscription;

use super::{at, golden, name, secret, snapshot_bytes, submitted};

fn topic() -> ServiceName {
    "order-events".parse().unwrap()
}

fn subscription() -> Arc<Subscription> {
    let metadata = [("region".into(), vec!["eu".into(), "us".into()])].into();
    Arc::new(Subscription { message_types: vec!["order.*".into()], metadata, label: None })
}

fn register(name: ServiceName, mode: DeliveryMode) -> Command {
    Command::Register(Box::new(Registration::new(name, mode, secret(1))))
}

/// Since version 0.4.
fn register_publications_only() -> Command {
    let registration = Registration::new(topic(), DeliveryMode::Topic, secret(1));
    Command::Register(Box::new(Registration { publications_only: true, ..registration }))
}

fn subscribe() -> Command {
    Command::Topic(TopicCommand::Subscribe { topic: topic(), service: name(), subscription: subscription() })
}

/// Since version 0.4.
fn subscribe_since() -> Command {
    let request = BackfillRequest {
        since: at(1),
        per_second: 300,
        by: "ops".into(),
        reason: Some("why".into()),
        at: at(2),
    };
    Command::Topic(TopicCommand::SubscribeSince {
        topic: topic(),
        service: name(),
        subscription: subscription(),
        request: Box::new(request),
    })
}

/// Since version 0.4.
fn end_backfill_phase() -> Command {
    let phase = BackfillPhase::Closing;
    Command::Topic(TopicCommand::EndBackfillPhase { topic: topic(), service: name(), job: JobId(300), phase })
}

pub(super) fn commands() -> Vec<(&'static str, Command)> {
    vec![
        ("register_pull", register(name(), DeliveryMode::Pull)),
        ("register_topic", register(topic(), DeliveryMode::Topic)),
        ("register_publications_only", register_publications_only()),
        ("topic_subscribe", subscribe()),
        ("topic_subscribe_since", subscribe_since()),
        ("topic_end_backfill_phase", end_backfill_phase()),
        ("topic_unsubscribe", Command::Topic(TopicCommand::Unsubscribe { topic: topic(), service: name() })),
        ("topic_delete", Command::Topic(TopicCommand::Delete { topic: topic() })),
    ]
}

pub(super) fn replies() -> Vec<(&'static str, Reply)> {
    vec![
        ("refused_wrong_mode", Reply::Refused(Refusal::WrongMode(DeliveryMode::Pull))),
        ("refused_no_topic", Reply::Refused(Refusal::NoTopic)),
        ("refused_no_subscription", Reply::Refused(Refusal::NoSubscription)),
        ("refused_too_many_subscribers", Reply::Refused(Refusal::TooManySubscribers)),
    ]
}

fn snapshot() -> Vec<u8> {
    let mut machine = Machine::decode(golden("snapshot", snapshot_bytes)).unwrap();
    let commands = [
        // The only node runs the first version.
        Command::Remove { node: NodeId(2) },
        Command::FinishUpgrade(Formats::V0_3),
        register(name(), DeliveryMode::Pull),
        register(topic(), DeliveryMode::Topic),
        subscribe(),
    ];
    for (index, command) in (7..).zip(commands) {
        let commands = vec![submitted(u128::from(index), command)];
        machine.apply(&Entry { index, term: 1, now: at(7), commands });
    }
    machine.encode()
}

#[test]
fn snapshots_with_topics_are_read() {
    let machine = Machine::decode(golden("snapshot_topics", snapshot)).unwrap();
    let state = machine.state();
    assert_eq!(state.services[&name()].delivery.mode, DeliveryMode::Pull);
    assert_eq!(state.services[&topic()].delivery.mode, DeliveryMode::Topic);
    assert_eq!(state.subscriptions[&topic()][&name()], subscription());
    assert_eq!(Machine::decode(machine.encode().into()).unwrap(), machine);
}

#[test]
fn snapshots_with_deleted_topics_are_read() {
    let commands = [
        Command::FinishUpgrade(Formats::V0_4),
        register(topic(), DeliveryMode::Topic),
        Command::Topic(TopicCommand::Delete { topic: topic() }),
    ];

    let machine = super::check_snapshot("snapshot_deleted_topics", commands);

    assert_eq!(machine.state().deleted_topics[&topic()], at(7));
}

#[test]
fn snapshots_with_topics_that_take_only_publications_are_read() {
    let commands = [Command::FinishUpgrade(Formats::V0_4), register_publications_only()];

    let machine = super::check_snapshot("snapshot_publications_only", commands);

    assert!(machine.state().publications_only.contains(&topic()));
}

#[test]
fn snapshots_with_backfills_are_read() {
    let commands = [
        Command::FinishUpgrade(Formats::V0_4),
        register(name(), DeliveryMode::Pull),
        register(topic(), DeliveryMode::Topic),
        subscribe_since(),
    ];

    let machine = super::check_snapshot("snapshot_backfills", commands);

    assert!(machine.state().holds_copies(&topic(), &name()));
}
