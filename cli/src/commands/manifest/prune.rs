//! What `--prune` removes, in the order in which it can be removed. Pure.

use std::collections::{BTreeMap, BTreeSet};

use hub_core::access::RuleField;
use message_hub_client::{Call, push_query};

use super::author::operator_fields;
use super::file::Manifest;
use super::plan::{PlannedChange, ResourceKind, subscription_path, target};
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
    services
        .retain(|name, service| service.label == manifest.label && !manifest.services.contains_key(*name));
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
        if declared.is_none() && schedule.label == manifest.label {
            let stays =
                ["timing", "message"].into_iter().all(|field| schedule.ownership.is_set_by_others(field));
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
        let settings = declared.cloned().unwrap_or_else(|| schedule.settings());
        let mut targets =
            ["target_service", "topic"].into_iter().filter_map(|field| target(&settings, field));
        if let Some(target) =
            targets.find(|target| services.contains_key(target) || topics.contains_key(target))
        {
            return Err(format!("{target} cannot be pruned while the schedule {name} sends to it"));
        }
    }
    for (topic, subscription) in registry.subscriptions() {
        let service = &subscription.service;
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
        let stays = !is_removed || subscription.ownership.is_set_by_others("subscribed");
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
            prune(format!("/api/v1/services/{name}?drain=true")).if_match(Some(service.revision)).long();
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
