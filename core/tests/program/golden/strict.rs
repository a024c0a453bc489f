//! Strict ordering: since version 0.4.

use std::sync::Arc;

use hub_core::control::{Command, Machine, Reply};
use hub_core::formats::Formats;
use hub_core::port::{Entry, MemoryMachine as _};
use hub_core::registry::{DeliveryMode, KeyOrdering, Registration};

use super::{at, golden, name, secret, submitted};

fn register() -> Command {
    let mut registration = Registration::new(name(), DeliveryMode::Push, secret(1));
    registration.delivery.ordering = KeyOrdering::Strict;
    Command::Register(Box::new(registration))
}

fn machine(formats: Formats) -> Machine {
    let mut machine = Machine::default();
    let commands = vec![submitted(1, Command::FinishUpgrade(formats)), submitted(2, register())];
    machine.apply(&Entry { index: 1, term: 1, now: at(1), commands });
    machine
}

pub(super) fn commands() -> Vec<(&'static str, Command)> {
    vec![("register_strict", register())]
}

pub(super) fn replies() -> Vec<(&'static str, Reply)> {
    let service = Arc::clone(&machine(Formats::V0_4).state().services[&name()]);
    vec![("reply_strict_service", Reply::Service { service, created: true, secret: None })]
}

#[test]
fn snapshots_with_a_strict_service_are_read() {
    let machine = Machine::decode(golden("snapshot_strict", || machine(Formats::V0_4).encode())).unwrap();
    assert!(machine.state().services[&name()].is_strict());
    assert_eq!(Machine::decode(machine.encode().into()).unwrap(), machine);
}

#[test]
fn a_strict_service_needs_the_formats_of_version_0_4() {
    assert!(machine(Formats::V0_3).state().services.is_empty());
}
