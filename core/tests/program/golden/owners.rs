//! The owners of weights, subscriptions, schedules and access rules: since version 0.7.

use hub_core::access::{AccessMode, AllowedSender, RuleField, RuleValues};
use hub_core::backfill::BackfillRequest;
use hub_core::control::{
    Command, Machine, Refusal, Reply, RuleUpdate, ScheduleUpdate, ServiceUpdate, SubscriptionUpdate,
    WeightChange,
};
use hub_core::formats::Formats;
use hub_core::id::ServiceName;
use hub_core::message::Template;
use hub_core::ownership::{Change, Conflict, Owner, Resource, Update};
use hub_core::port::{Entry, MemoryMachine as _};
use hub_core::registry::{DeliveryMode, Registration};
use hub_core::schedule::{CatchUp, Overlap, ScheduleField, ScheduleValues, ScheduledMessage, Timing};
use hub_core::topic::{SubscriptionField, SubscriptionValues};

use super::{at, golden, instance_id, name, secret, submitted};

fn topic() -> ServiceName {
    "order-events".parse().unwrap()
}

/// A manifest's values, an operator's patch with the same ones, and a service's removal.
fn updates<T: Resource>(values: T, unset: Vec<T::Field>) -> [Update<T, T::Field>; 3] {
    let manifest = Update::new(Owner::Manifest, Change::Replace(values.clone()));
    [
        Update { label: Some("shop".into()), take_over: true, ..manifest },
        Update::new(Owner::Operator, Change::Patch { set: values, unset }),
        Update::new(Owner::Registration, Change::Remove),
    ]
}

fn subscriptions() -> [Command; 3] {
    let values = SubscriptionValues {
        subscribed: true,
        message_types: Some(vec!["order.*".into()]),
        metadata: [("region".into(), vec!["eu".into()])].into(),
    };
    let tier = SubscriptionField::Metadata { name: "tier".into() };
    let unset = vec![SubscriptionField::Subscribed, SubscriptionField::MessageTypes, tier];

    updates(values, unset).map(|update| {
        let backfill =
            BackfillRequest { since: at(0), per_second: 9, by: "ops".into(), reason: None, at: at(1) };
        let backfill = (update.owner == Owner::Operator).then_some(backfill);
        Command::UpdateSubscription(Box::new(SubscriptionUpdate {
            topic: topic(),
            service: name(),
            update,
            backfill,
        }))
    })
}

fn schedules() -> [Command; 3] {
    let values = ScheduleValues {
        timing: Some(Timing::cron("30 2 * * *", "Europe/Berlin".into())),
        message: Some(ScheduledMessage {
            template: Template::new(name(), topic(), "tick", "1"),
            is_publication: true,
        }),
        overlap: Some(Overlap::Allow),
        catch_up: Some(CatchUp::None),
        enabled: Some(false),
    };

    updates(values, ScheduleField::ALL.into()).map(|update| {
        let update = ScheduleUpdate {
            name: "nightly".parse().unwrap(),
            only_sender: Some(name()),
            date: at(1),
            update,
        };
        Command::UpdateSchedule(Box::new(update))
    })
}

fn rules() -> [Command; 3] {
    let values = RuleValues {
        senders: Some(vec![AllowedSender {
            service: "shop".into(),
            message_types: Some(vec!["order.*".into()]),
        }]),
        subscribers: Some(vec!["*".into()]),
        mode: Some(AccessMode::Report),
    };
    updates(values, RuleField::ALL.into())
        .map(|update| Command::UpdateRule(Box::new(RuleUpdate { name: topic(), update })))
}

fn weights() -> Command {
    let weights = [WeightChange::Set(7), WeightChange::Keep, WeightChange::Unset];
    let instances =
        (1..).zip(weights).map(|(number, weight)| (instance_id(number), "http://a.example".into(), weight));
    Command::UpdateService(Box::new(ServiceUpdate {
        instances: instances.collect(),
        take_over: true,
        ..ServiceUpdate::new(name(), Owner::Manifest, secret(1))
    }))
}

pub(super) fn commands() -> Vec<(&'static str, Command)> {
    let prune =
        Command::Prune { service: name(), label: Some("shop".into()), force: true, revision: Some(7) };
    let names = [
        "update_subscription_replace",
        "update_subscription_patch",
        "update_subscription_remove",
        "update_schedule_replace",
        "update_schedule_patch",
        "update_schedule_remove",
        "update_rule_replace",
        "update_rule_patch",
        "update_rule_remove",
    ];
    let updates = names.into_iter().zip([subscriptions(), schedules(), rules()].into_iter().flatten());
    updates.chain([("update_service_weights", weights()), ("prune", prune)]).collect()
}

pub(super) fn replies() -> Vec<(&'static str, Reply)> {
    let refused = |conflict| Reply::Refused(Refusal::Owner(conflict));
    vec![
        ("refused_higher_owner", refused(Conflict::HigherOwner { owner: Owner::Operator })),
        ("refused_other_manifest", refused(Conflict::OtherManifest { label: "shop".into() })),
    ]
}

#[test]
fn snapshots_with_the_owners_of_all_values_are_read() {
    let create_topic =
        Command::Register(Box::new(Registration::new(topic(), DeliveryMode::Topic, secret(2))));
    let first = [Command::FinishUpgrade(Formats::V0_7), weights(), create_topic];
    let updates = [subscriptions(), schedules(), rules()].into_iter().flat_map(|all| all.into_iter().take(2));

    let mut machine = Machine::default();
    for (index, command) in (1_u8..).zip(first.into_iter().chain(updates)) {
        let commands = vec![submitted(index.into(), command)];
        let replies = machine.apply(&Entry { index: index.into(), term: 1, now: at(index.into()), commands });
        assert!(!matches!(replies[0], Reply::Refused(_)), "{replies:?}");
    }

    assert_eq!(Machine::decode(golden("snapshot_owners", || machine.encode())).unwrap(), machine);
}
