//! The limits of a cluster. The hub previews each entry of a manifest alone, so it cannot see that they
//! exceed one together. Pure.

use std::collections::BTreeSet;

use hub_core::id::ServiceName;
use hub_core::limit::OwnerUsage;
use hub_core::registry::MAX_SERVICES;
use hub_core::schedule::MAX_SCHEDULES;
use hub_core::topic::MAX_SUBSCRIBERS;

use super::entry::RegisteredSchedule;
use super::file::Manifest;
use super::registry::Registry;

const CURE: &str = "remove some first: --prune removes only after all else is applied";

/// Refuses a manifest that does not fit beside what is registered. `schedules` are its own, in the order in
/// which they are set.
pub(super) fn check<'a>(
    manifest: &Manifest,
    schedules: impl Iterator<Item = &'a RegisteredSchedule>,
    registry: &Registry,
) -> Result<(), String> {
    let declared = manifest.services.keys().chain(&manifest.topics);
    let names = declared.chain(registry.services.keys()).chain(registry.topics.keys());
    check_count("the cluster", names, "services and topics", MAX_SERVICES)?;

    let rules = manifest.access.keys().chain(registry.access.keys());
    check_count("the cluster", rules, "access rules", MAX_SERVICES)?;

    check_subscribers(manifest, registry)?;
    check_schedules(schedules, registry)
}

fn check_count<'a>(
    holder: &str,
    names: impl Iterator<Item = &'a ServiceName>,
    kind: &str,
    limit: usize,
) -> Result<(), String> {
    let count = names.collect::<BTreeSet<_>>().len();
    if count > limit {
        return Err(format!("{holder} would have {count} {kind}, and the limit is {limit}; {CURE}"));
    }
    Ok(())
}

fn check_subscribers(manifest: &Manifest, registry: &Registry) -> Result<(), String> {
    let topics: BTreeSet<_> =
        manifest.services.values().flat_map(|entry| entry.subscriptions.keys()).collect();

    for topic in topics {
        let declared = manifest.services.iter().filter(|(_, entry)| entry.subscriptions.contains_key(topic));
        let registered = registry.topics.get(topic).into_iter().flat_map(|topic| &topic.subscriptions);
        let subscribers = declared.map(|(name, _)| name).chain(registered.map(|(name, _)| name));
        check_count(&format!("the topic {topic}"), subscribers, "subscribers", MAX_SUBSCRIBERS)?;
    }
    Ok(())
}

/// Counts as the hub does, which keeps room above the limit for senders with few schedules.
fn check_schedules<'a>(
    schedules: impl Iterator<Item = &'a RegisteredSchedule>,
    registry: &Registry,
) -> Result<(), String> {
    let mut usage = OwnerUsage::default();
    for schedule in registry.schedules.values() {
        usage.add(&schedule.sender().into(), 1);
    }

    for schedule in schedules {
        let (name, sender) = (&schedule.name, schedule.sender());
        if let Some(old) = registry.schedules.get(name) {
            usage.remove(old.sender(), 1);
        } else if !usage.has_room(MAX_SCHEDULES, Some(sender), 1) {
            return Err(format!(
                "schedules.{name}: exceeds the cluster's limit of {MAX_SCHEDULES} schedules; {CURE}"
            ));
        }
        usage.add(&sender.into(), 1);
    }
    Ok(())
}
