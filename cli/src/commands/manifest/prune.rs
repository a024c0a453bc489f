//! What `--prune` removes, in the order in which it can be removed. Pure.

use std::collections::{BTreeMap, BTreeSet};

use hub_core::access::RuleField;
use hub_core::id::ServiceName;
use hub_core::ownership::Owner;
use hub_types::schedule::ScheduleView;
use hub_types::topic::SubscriptionView;
use message_hub_client::{Call, push_query};

use super::Fields;
use super::author::operator_fields;
use super::file::Manifest;
use super::plan::{PlannedChange, ResourceKind, subscription_path};
use super::registry::Registry;
use crate::commands::access::rule_path;

/// What carries the label of the manifest, but is not in it. What other owners have set, too, is an update.
pub(super) fn deletions(manifest: &Manifest, registry: &Registry) -> Result<Vec<PlannedChange>, String> {
    let Some(label) = &manifest.label else {
        return Err("--prune needs a `label` in the file: it removes only what carries that label".to_owned());
    };
    let prune = |mut path: String| {
        push_query(&mut path, "prune", label);
        Call::delete(path)
    };
    let remove = |kind, name: String, path, stays: bool| {
        let deletion = PlannedChange::deletion(kind, name, vec![prune(path)]);
        if stays { deletion.into_withdrawal(label) } else { deletion }
    };
    let mut services: BTreeMap<_, _> = registry.services.iter().collect();
    services.retain(|name, service| {
        service.view.label == manifest.label && !manifest.services.contains_key(*name)
    });
    let mut topics: BTreeMap<_, _> = registry.topics.iter().collect();
    topics.retain(|name, topic| topic.label == manifest.label && !manifest.topics.contains(*name));

    let declared = manifest
        .services
        .iter()
        .flat_map(|(service, entry)| entry.subscriptions.keys().map(move |topic| (topic, service)));
    let mut remaining: BTreeSet<_> = declared.collect();
    let mut changes = Vec::new();
    for (name, schedule) in &registry.schedules {
        let declared = manifest.schedules.get(name);
        if declared.is_none() && schedule.view.label == manifest.label {
            let stays = schedule_stays(&schedule.view);
            changes.push(remove(
                ResourceKind::Schedule,
                name.to_string(),
                format!("/api/v1/schedules/{name}"),
                stays,
            ));
            if !stays {
                continue;
            }
        }
        let target = match declared {
            Some(settings) => declared_target(settings),
            None => schedule.target_service().or_else(|| schedule.topic()),
        };
        if let Some(target) =
            target.filter(|target| services.contains_key(target) || topics.contains_key(target))
        {
            return Err(format!("{target} cannot be pruned while the schedule {name} sends to it"));
        }
    }
    for (topic, service, subscription) in registry.subscriptions() {
        let name = format!("{topic}/{service}");
        let is_own = subscription.label == manifest.label;

        if services.contains_key(service) {
            if let Some(other) = subscription.label.as_ref().filter(|_| !is_own) {
                return Err(format!(
                    "{service} cannot be pruned while the manifest {other} subscribes it to {topic}"
                ));
            }
            // A service takes its subscriptions with it. The manifest's go first, so that its backlog can
            // drain.
            let calls = is_own.then(|| prune(subscription_path(topic, service))).into_iter().collect();
            changes.push(PlannedChange::deletion(ResourceKind::Subscription, name, calls));
            continue;
        }

        let is_removed = is_own && !remaining.contains(&(topic, service));
        let stays = !is_removed || subscription_stays(subscription);
        if is_removed {
            changes.push(remove(ResourceKind::Subscription, name, subscription_path(topic, service), stays));
        }
        if stays {
            remaining.insert((topic, service));
        }
    }
    if let Some((topic, service)) = remaining.iter().find(|(topic, _)| topics.contains_key(topic)) {
        return Err(format!(
            "the topic {topic} cannot be pruned while {service} subscribes to it. To end that: message-hub topics \
             unsubscribe {topic} {service}"
        ));
    }
    for (name, service) in services {
        // The hub refuses this if messages have arrived since, or if the service has changed.
        let call =
            prune(format!("/api/v1/services/{name}?drain=true")).if_match(Some(service.view.revision)).long();
        changes.push(PlannedChange::deletion(ResourceKind::Service, name, vec![call]));
    }
    for name in topics.keys() {
        let call = Call::delete(format!("/api/v1/topics/{name}"));
        changes.push(PlannedChange::deletion(ResourceKind::Topic, name, vec![call]));
    }
    for (name, item) in &registry.access {
        if item.rule.label == manifest.label && !manifest.access.contains_key(name) {
            let stays = operator_fields(item).any(|field| field != RuleField::Mode);
            changes.push(remove(ResourceKind::Access, name.to_string(), rule_path(name), stays));
        }
    }
    Ok(changes)
}

/// The service or the topic that a schedule in the file sends to.
fn declared_target(settings: &Fields) -> Option<ServiceName> {
    let message = settings.get("message")?;
    ["target_service", "topic"].into_iter().find_map(|field| message.get(field)?.as_str()?.parse().ok())
}

/// Whether its service or an operator has set both its timing and its message.
fn schedule_stays(schedule: &ScheduleView) -> bool {
    let own = schedule.overridden.get(Owner::Registration.into_str());
    let has_timing = is_owned_by_others(schedule.owners.as_ref(), "timing")
        || own.is_some_and(|own| own.cron.is_some() || own.every_seconds.is_some());
    let has_message = is_owned_by_others(schedule.owners.as_ref(), "message")
        || own.is_some_and(|own| own.message.is_some());

    has_timing && has_message
}

/// Whether its service or an operator has made it, too.
fn subscription_stays(subscription: &SubscriptionView) -> bool {
    let own = subscription.overridden.get(Owner::Registration.into_str());
    is_owned_by_others(subscription.owners.as_ref(), "subscribed") || own.is_some_and(|own| own.subscribed)
}

fn is_owned_by_others(owners: Option<&BTreeMap<String, String>>, field: &str) -> bool {
    owners.and_then(|owners| owners.get(field)).is_some_and(|owner| owner != Owner::Manifest.into_str())
}
