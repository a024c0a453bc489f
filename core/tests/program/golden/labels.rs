//! Labels, body formats and the callers' own secrets: since version 0.3.

use std::sync::Arc;

use hub_core::control::{Command, Machine, Refusal, Reply, TopicCommand};
use hub_core::formats::Formats;
use hub_core::id::ServiceName;
use hub_core::port::{Entry, MemoryMachine as _};
use hub_core::registry::{BodyFormat, DeliveryMode, Registration};
use hub_core::topic::Subscription;

use super::{at, golden, name, secret, submitted};

fn topic() -> ServiceName {
    "order-events".parse().unwrap()
}

pub(super) fn commands() -> Vec<(&'static str, Command)> {
    let mut registration = Registration::new(name(), DeliveryMode::Push, secret(1));
    registration.delivery.body = BodyFormat::Content;
    registration.label = Some("shop".into());
    registration.is_own_secret = true;
    let subscription = Arc::new(Subscription { label: Some("shop".into()), ..Subscription::default() });
    vec![
        ("register_labelled", Command::Register(Box::new(registration))),
        (
            "topic_subscribe_labelled",
            Command::Topic(TopicCommand::Subscribe { topic: topic(), service: name(), subscription }),
        ),
    ]
}

pub(super) fn replies() -> Vec<(&'static str, Reply)> {
    let service = Arc::clone(&machine().state().services[&name()]);
    vec![
        ("refused_secret_mismatch", Reply::Refused(Refusal::SecretMismatch)),
        ("reply_labelled_service", Reply::Service { service, created: true, secret: None }),
    ]
}

fn machine() -> Machine {
    let mut machine = Machine::default();
    let topic = Command::Register(Box::new(Registration::new(topic(), DeliveryMode::Topic, secret(2))));
    let all = [Command::FinishUpgrade(Formats::V0_3), topic]
        .into_iter()
        .chain(commands().into_iter().map(|(_, command)| command));
    let commands = (1..).zip(all).map(|(request, command)| submitted(request, command)).collect();
    machine.apply(&Entry { index: 1, term: 1, now: at(1), commands });
    machine
}

#[test]
fn snapshots_with_labels_are_read() {
    let machine = Machine::decode(golden("snapshot_labels", || machine().encode())).unwrap();
    let state = machine.state();
    assert_eq!(state.services[&name()].delivery.body, BodyFormat::Content);
    assert_eq!(state.services[&name()].label.as_deref(), Some("shop"));
    assert_eq!(state.subscriptions[&topic()][&name()].label.as_deref(), Some("shop"));
    assert_eq!(Machine::decode(machine.encode().into()).unwrap(), machine);
}
