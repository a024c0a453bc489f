//! The changes that make a registry match a manifest, in the order in which they can be made. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use hub_core::access::{AccessRule, AccessRules, Denial, check_rule};
use hub_core::id::ServiceName;
use message_hub_client::{Call, TopicInput};
use serde::Serialize;
use serde_json::{Value, json};

use super::file::{Manifest, SubscriptionFilters};
use super::registry::{RegisteredSchedule, RegisteredService, Registry};
use super::{Fields, limits, secrets};
use crate::access::rule_path;

/// A service of the manifest that the hub has checked.
pub(super) struct DesiredService {
    pub(super) registration: Call,
    /// The service as it should be.
    pub(super) service: RegisteredService,
}

/// The same for a schedule.
pub(super) struct DesiredSchedule {
    pub(super) put: Call,
    pub(super) schedule: RegisteredSchedule,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum ChangeAction {
    Create,
    Update,
    Delete,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum ResourceKind {
    Topic,
    Service,
    Subscription,
    Schedule,
    Access,
}

#[derive(Serialize)]
pub(super) struct PlannedChange {
    pub(super) action: ChangeAction,
    pub(super) kind: ResourceKind,
    /// `TOPIC/SERVICE` for a subscription.
    pub(super) name: String,
    fields: Vec<FieldChange>,
    #[serde(skip)]
    pub(super) calls: Vec<Call>,
}

/// `None` is the default.
#[derive(Serialize)]
struct FieldChange {
    field: String,
    from: Option<Value>,
    to: Option<Value>,
}

/// What to create and to update.
pub(super) fn upserts(
    manifest: &Manifest,
    services: &[DesiredService],
    schedules: &[DesiredSchedule],
    registry: &Registry,
) -> Result<Vec<PlannedChange>, String> {
    limits::check(manifest, schedules.iter().map(|desired| &desired.schedule), registry)?;

    // Rules go first: no new target is ever without its rule, and they decide about subscriptions and
    // schedules.
    let mut changes = upsert_rules(manifest, registry)?;
    let rules = registry.access.iter().chain(&manifest.access);
    let rules = AccessRules(rules.map(|(name, rule)| (name.clone(), Arc::new(rule.clone()))).collect());

    for name in &manifest.topics {
        if registry.services.contains_key(name) {
            return Err(format!("topics: {name} is the name of a registered service"));
        }
        let old = registry.topics.get(name);
        if old.is_none() {
            check_new_topic(name, registry)?;
        }

        let new = TopicInput { label: manifest.label.clone().or_else(|| old?.label.clone()) };
        let old = old.map(|old| json!(TopicInput { label: old.label.clone() }));
        let call = Call::put(format!("/api/v1/topics/{name}")).json(json!(new).to_string());
        changes.extend(upsert(ResourceKind::Topic, name, old.as_ref(), &json!(new), vec![call]));
    }
    changes.extend(services.iter().filter_map(|desired| upsert_service(desired, registry)));
    for (service, entry) in &manifest.services {
        for (topic, filters) in &entry.subscriptions {
            let registered = registry.topics.get(topic);
            if registered.is_none() && !manifest.topics.contains(topic) {
                return Err(format!(
                    "services.{service}.subscriptions: no topic is named {topic}: add it to `topics`"
                ));
            }

            let old =
                registered.and_then(|topic| topic.subscriptions.iter().find(|one| one.service == *service));
            let new = subscription_body(filters, manifest.label.clone().or_else(|| old?.label.clone()));
            let old = old.map(|old| subscription_body(&old.filters, old.label.clone()));
            let call = Call::put(subscription_path(topic, service)).json(new.to_string());
            let name = format!("{topic}/{service}");
            let Some(change) = upsert(ResourceKind::Subscription, name, old.as_ref(), &new, vec![call])
            else {
                continue;
            };

            if let Some(denial) = rules.subscriber_denial(service, topic).filter(Denial::is_enforced) {
                return Err(format!("services.{service}.subscriptions: by its access rule, {denial}"));
            }
            changes.push(change);
        }
    }
    for DesiredSchedule { put, schedule } in schedules {
        let name = &schedule.name;
        let locate = |error: String| format!("schedules.{name}.message: {error}");
        check_target(schedule, manifest, registry).map_err(locate)?;

        let old = registry.schedules.get(name).map(comparable_schedule);
        let new = comparable_schedule(schedule);
        if let Some(change) = upsert(ResourceKind::Schedule, name, old.as_ref(), &new, vec![put.clone()]) {
            check_access(schedule, &rules).map_err(locate)?;
            check_message_type(schedule, services, registry).map_err(locate)?;
            changes.push(change);
        }
    }
    Ok(changes)
}

/// What a schedule sends to a service must not become a publication.
fn check_new_topic(name: &ServiceName, registry: &Registry) -> Result<(), String> {
    let sends_there =
        |schedule: &&RegisteredSchedule| schedule.message_text("target_service") == Some(name.as_str());

    match registry.schedules.values().find(sends_there) {
        Some(RegisteredSchedule { name: schedule, .. }) => {
            Err(format!("topics: the schedule {schedule} sends to a service named {name}: delete it first"))
        }
        None => Ok(()),
    }
}

/// The hub cannot check the types of a target that the same manifest may change.
pub(super) fn check_message_type(
    schedule: &RegisteredSchedule,
    services: &[DesiredService],
    registry: &Registry,
) -> Result<(), String> {
    let Some(name) = schedule.message_text("target_service") else { return Ok(()) };
    let message_type = schedule.message_text("message_type").unwrap_or_default();

    let mut all = services.iter().map(|desired| &desired.service).chain(registry.services.values());
    if all.find(|service| service.name.as_str() == name).is_some_and(|target| !target.accepts(message_type)) {
        return Err(format!(
            "{name} does not take messages of type {message_type:?}: see its `message_types`"
        ));
    }
    Ok(())
}

fn upsert_rules(manifest: &Manifest, registry: &Registry) -> Result<Vec<PlannedChange>, String> {
    let mut changes = Vec::new();
    for (name, rule) in &manifest.access {
        let is_service = manifest.services.contains_key(name) || registry.services.contains_key(name);
        if let Some(error) = check_rule(rule, is_service).first() {
            return Err(format!("access.{name}{}: {}", error.pointer.replace('/', "."), error.detail));
        }

        let old = registry.access.get(name);
        let new = json!(AccessRule {
            label: manifest.label.clone().or_else(|| old?.label.clone()),
            ..rule.clone()
        });
        let call = Call::put(rule_path(name)).json(new.to_string());
        changes.extend(upsert(
            ResourceKind::Access,
            name,
            old.map(|old| json!(old)).as_ref(),
            &new,
            vec![call],
        ));
    }
    Ok(changes)
}

/// The hub cannot check a rule that the same manifest sets.
fn check_access(schedule: &RegisteredSchedule, rules: &AccessRules) -> Result<(), String> {
    let settings = schedule.settings();
    let denial = || {
        let destination = target(&settings, "target_service").or_else(|| target(&settings, "topic"))?;
        let message_type = settings.get("message")?.get("message_type")?.as_str()?;
        rules.send_denial(&target(&settings, "sender_service")?, &destination, message_type)
    };

    denial().filter(Denial::is_enforced).map_or(Ok(()), |denial| Err(format!("by its access rule, {denial}")))
}

/// The hub cannot check a target that the same manifest creates.
fn check_target(
    schedule: &RegisteredSchedule,
    manifest: &Manifest,
    registry: &Registry,
) -> Result<(), String> {
    let settings = schedule.settings();
    if let Some(name) = target(&settings, "topic")
        && !manifest.topics.contains(&name)
        && !registry.topics.contains_key(&name)
    {
        return Err(format!("no topic is named {name}: add it to `topics`"));
    }
    if let Some(name) = target(&settings, "topic")
        && schedule.keeps_reply()
    {
        return Err(format!("remove keep_reply: {name} is a topic, and a publication has no reply"));
    }
    if let Some(name) = target(&settings, "target_service")
        && !manifest.services.contains_key(&name)
        && !registry.services.contains_key(&name)
    {
        return Err(format!("no service is named {name}: add it to `services`"));
    }
    Ok(())
}

/// What carries the label of the manifest, but is not in it.
pub(super) fn deletions(manifest: &Manifest, registry: &Registry) -> Result<Vec<PlannedChange>, String> {
    if manifest.label.is_none() {
        return Err("--prune needs a `label` in the file: it removes only what carries that label".to_owned());
    }
    let deletion = |kind, name: String, call| PlannedChange {
        action: ChangeAction::Delete,
        kind,
        name,
        fields: Vec::new(),
        calls: vec![call],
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
            changes.push(deletion(
                ResourceKind::Schedule,
                name.to_string(),
                Call::delete(format!("/api/v1/schedules/{name}")),
            ));
            continue;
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
        // A service takes all its subscriptions with it.
        let is_managed = subscription.label == manifest.label || services.contains_key(service);
        if is_managed && !remaining.contains(&(topic, service)) {
            let call = Call::delete(subscription_path(topic, service));
            changes.push(deletion(ResourceKind::Subscription, format!("{topic}/{service}"), call));
        } else {
            remaining.insert((topic, service));
        }
    }
    if let Some((topic, service)) = remaining.iter().find(|(topic, _)| topics.contains_key(topic)) {
        return Err(format!("the topic {topic} cannot be pruned while {service} subscribes to it"));
    }
    for (name, service) in services {
        // The hub refuses this if messages have arrived since, or if another manifest has taken the service.
        let call = Call::delete(format!("/api/v1/services/{name}?drain=true"))
            .if_match(Some(service.revision))
            .long();
        changes.push(deletion(ResourceKind::Service, name.to_string(), call));
    }
    for name in topics.keys() {
        changes.push(deletion(
            ResourceKind::Topic,
            name.to_string(),
            Call::delete(format!("/api/v1/topics/{name}")),
        ));
    }
    for (name, rule) in &registry.access {
        if rule.label == manifest.label && !manifest.access.contains_key(name) {
            changes.push(deletion(ResourceKind::Access, name.to_string(), Call::delete(rule_path(name))));
        }
    }
    Ok(changes)
}

fn upsert_service(desired: &DesiredService, registry: &Registry) -> Option<PlannedChange> {
    let DesiredService { registration, service: new } = desired;
    let name = &new.name;
    let old = registry.services.get(name);
    let mut calls = vec![registration.clone()];
    // A registration only adds instances, unless it changes the mode.
    if let Some(old) = old.filter(|_| new.has("/delivery/mode", "push")) {
        let removed = old.instances.iter().filter(|old| new.instances.iter().all(|new| new.id != old.id));
        calls.extend(
            removed
                .map(|instance| Call::delete(format!("/api/v1/services/{name}/instances/{}", instance.id))),
        );
    }
    let before = old.map(|old| comparable(old, Some(new), registry));
    upsert(ResourceKind::Service, name, before.as_ref(), &comparable(new, old, registry), calls)
}

/// What a difference between `service` and `other` can show.
fn comparable(service: &RegisteredService, other: Option<&RegisteredService>, registry: &Registry) -> Value {
    let mut fields = service.settings(registry);

    // The file must be applied, too, if it only takes a setting over, or changes a value that is overridden.
    let has_same_value = |name: &str| other.is_some_and(|other| other.value(name) == service.value(name));
    for (name, owner) in service.owners.iter().filter(|(name, _)| has_same_value(name)) {
        fields.insert(format!("owners.{name}"), json!(owner));
    }
    fields.insert("overridden".to_owned(), service.value("overridden.manifest").clone());

    fields.insert("label".to_owned(), json!(service.label));
    for instance in &service.instances {
        let text = format!("{} (weight {})", instance.url, instance.weight);
        fields.insert(format!("instances.{}", instance.id), text.into());
    }
    fields.into()
}

/// The name in this field of a schedule's message.
fn target(settings: &Fields, field: &str) -> Option<ServiceName> {
    settings.get("message")?.get(field)?.as_str()?.parse().ok()
}

fn comparable_schedule(schedule: &RegisteredSchedule) -> Value {
    let mut fields = schedule.settings();
    fields.insert("label".to_owned(), json!(schedule.label));
    fields.into()
}

fn subscription_path(topic: &ServiceName, service: &ServiceName) -> String {
    format!("/api/v1/topics/{topic}/subscriptions/{service}")
}

fn subscription_body(filters: &SubscriptionFilters, label: Option<String>) -> Value {
    let mut body = json!(filters);
    body["label"] = json!(label);
    body
}

/// `None` if nothing differs.
fn upsert(
    kind: ResourceKind,
    name: impl ToString,
    old: Option<&Value>,
    new: &Value,
    calls: Vec<Call>,
) -> Option<PlannedChange> {
    let before = old.map(flatten).unwrap_or_default();
    let after = flatten(new);
    let names: BTreeSet<_> = before.keys().chain(after.keys()).collect();
    let fields: Vec<_> = names
        .into_iter()
        .filter(|field| before.get(*field) != after.get(*field))
        .map(|field| {
            let shown = |fields: &Fields| fields.get(field).map(|value| secrets::shown(field, value));
            FieldChange { field: field.clone(), from: shown(&before), to: shown(&after) }
        })
        .collect();
    let action = if old.is_some() { ChangeAction::Update } else { ChangeAction::Create };
    (old.is_none() || !fields.is_empty()).then(|| PlannedChange {
        action,
        kind,
        name: name.to_string(),
        fields,
        calls,
    })
}

/// The values of nested objects, under names such as `retry.cap_ms`.
fn flatten(object: &Value) -> Fields {
    let mut flat = Fields::new();
    for (name, value) in object.as_object().into_iter().flatten() {
        match value {
            Value::Null => {}
            // In content and metadata, a null is a value.
            Value::Object(fields) if name == "metadata" && !fields.is_empty() => {
                flat.extend(fields.iter().map(|(inner, value)| (format!("{name}.{inner}"), value.clone())));
            }
            Value::Object(fields) if !fields.is_empty() && name != "content" => {
                flat.extend(
                    flatten(value).into_iter().map(|(inner, value)| (format!("{name}.{inner}"), value)),
                );
            }
            _ => drop(flat.insert(name.clone(), value.clone())),
        }
    }
    flat
}

impl fmt::Display for ResourceKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Topic => "topic",
            Self::Service => "service",
            Self::Subscription => "subscription",
            Self::Schedule => "schedule",
            Self::Access => "access rule",
        })
    }
}

impl fmt::Display for PlannedChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sign = match self.action {
            ChangeAction::Create => '+',
            ChangeAction::Update => '~',
            ChangeAction::Delete => '-',
        };
        write!(f, "{sign} {} {}", self.kind, self.name)?;
        for FieldChange { field, from, to } in &self.fields {
            for (sign, value) in [('-', from), ('+', to)] {
                if let Some(value) = value {
                    write!(f, "\n    {sign} {field}: {value}")?;
                }
            }
        }
        Ok(())
    }
}
