//! The changes that make a registry match a manifest, in the order in which they can be made. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use hub_core::access::{AccessRule, AccessRules, Denial, RuleValues, check_rule};
use hub_core::id::ServiceName;
use hub_core::ownership::Owner;
use hub_types::enums::ServiceMode;
use hub_types::topic::{SubscriptionView, TopicInput};
use message_hub_client::Call;
use serde::Serialize;
use serde_json::{Value, json};

use super::author::{self, Author};
use super::entry::{RegisteredSchedule, RegisteredService};
use super::file::{Manifest, SubscriptionFilters};
use super::registry::Registry;
use super::{Fields, limits, secrets};
use crate::commands::access::rule_path;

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

/// What the hub would make of the entries of a manifest.
#[derive(Default)]
pub(super) struct Previews {
    /// Without the registered services that the manifest only subscribes.
    pub(super) services: Vec<DesiredService>,
    /// Only those that exist, by topic and service.
    pub(super) subscriptions: BTreeMap<(ServiceName, ServiceName), SubscriptionView>,
    pub(super) schedules: Vec<DesiredSchedule>,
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
    /// The label that it carries before an update.
    #[serde(skip)]
    label: Option<String>,
}

impl PlannedChange {
    pub(super) fn deletion(kind: ResourceKind, name: impl ToString, calls: Vec<Call>) -> Self {
        Self {
            action: ChangeAction::Delete,
            kind,
            name: name.to_string(),
            fields: Vec::new(),
            calls,
            label: None,
        }
    }

    /// A deletion after which other owners keep it, without the values and the label of the manifest.
    pub(super) fn into_withdrawal(self, label: &str) -> Self {
        let fields = vec![FieldChange { field: "label".to_owned(), from: Some(label.into()), to: None }];
        Self { action: ChangeAction::Update, fields, ..self }
    }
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
    author: Author<'_>,
    previews: &Previews,
    registry: &Registry,
) -> Result<Vec<PlannedChange>, String> {
    let Previews { services, schedules, .. } = previews;
    limits::check(manifest, schedules.iter().map(|desired| &desired.schedule), registry)?;

    // Rules go first: no new target is ever without its rule, and they decide about subscriptions and
    // schedules.
    let mut changes = upsert_rules(manifest, author, registry)?;
    let rules = resulting_rules(manifest, registry);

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
    changes.extend(upsert_subscriptions(manifest, author, previews, registry, &rules)?);
    for DesiredSchedule { put, schedule } in schedules {
        let name = &schedule.name;
        let locate = |error: String| format!("schedules.{name}.message: {error}");
        check_target(schedule, manifest, registry).map_err(locate)?;

        let old = registry.schedules.get(name).map(|old| comparable_schedule(old, true));
        let new = comparable_schedule(schedule, old.is_some());
        if let Some(change) = upsert(ResourceKind::Schedule, name, old.as_ref(), &new, vec![put.clone()]) {
            check_access(schedule, &rules).map_err(locate)?;
            check_message_type(schedule, services, registry).map_err(locate)?;
            changes.push(change);
        }
    }

    if !author.take_over {
        check_labels(author, &changes)?;
    }
    Ok(changes)
}

/// Refuses a manifest that would change what another one owns.
fn check_labels(author: Author<'_>, changes: &[PlannedChange]) -> Result<(), String> {
    let describe = |PlannedChange { kind, name, label, .. }: &PlannedChange| {
        let other = label.as_deref().filter(|other| author.label != Some(*other))?;
        Some(format!("\n  the {kind} {name} belongs to the manifest with the label {other}"))
    };
    let foreign: String = changes.iter().filter_map(describe).collect();
    if foreign.is_empty() {
        return Ok(());
    }
    Err(format!(
        "it would change what other manifests own. Nothing was changed:{foreign}\nRemove these from the file, or add \
         --take-over. To subscribe another manifest's service, give it only `subscriptions`, and leave its topics out of \
         `topics`"
    ))
}

fn upsert_subscriptions(
    manifest: &Manifest,
    author: Author<'_>,
    previews: &Previews,
    registry: &Registry,
    rules: &AccessRules,
) -> Result<Vec<PlannedChange>, String> {
    let mut changes = Vec::new();
    for (service, entry) in &manifest.services {
        for (topic, filters) in &entry.subscriptions {
            if !registry.topics.contains_key(topic) && !manifest.topics.contains(topic) {
                return Err(format!(
                    "services.{service}.subscriptions: no topic is named {topic}: add it to `topics`"
                ));
            }

            let body = subscription_body(filters, author.label);
            let call = Call::put(author.path(subscription_path(topic, service))).json(body.to_string());
            let old = registry.subscription(topic, service).map(comparable_subscription);
            let preview = previews.subscriptions.get(&(topic.clone(), service.clone()));
            let new = preview.map_or(body, comparable_subscription);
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
    Ok(changes)
}

/// What a schedule sends to a service must not become a publication.
fn check_new_topic(name: &ServiceName, registry: &Registry) -> Result<(), String> {
    let sends_there = |schedule: &&RegisteredSchedule| schedule.target_service().as_ref() == Some(name);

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
    let Some(name) = schedule.target_service() else { return Ok(()) };
    let message_type = &schedule.view.message.message_type;

    let mut all = services.iter().map(|desired| &desired.service).chain(registry.services.values());
    if all.find(|service| service.name == name).is_some_and(|target| !target.accepts(message_type)) {
        return Err(format!(
            "{name} does not take messages of type {message_type:?}: see its `message_types`"
        ));
    }
    Ok(())
}

fn upsert_rules(
    manifest: &Manifest,
    author: Author<'_>,
    registry: &Registry,
) -> Result<Vec<PlannedChange>, String> {
    let mut changes = Vec::new();
    for (name, rule) in &manifest.access {
        let is_service = manifest.services.contains_key(name) || registry.services.contains_key(name);
        if let Some(error) = check_rule(rule, is_service).first() {
            return Err(format!("access.{name}{}: {}", error.pointer.replace('/', "."), error.detail));
        }

        let body = AccessRule { label: manifest.label.clone(), ..rule.clone() };
        let call = Call::put(author.path(rule_path(name))).json(json!(body).to_string());

        let item = registry.access.get(name);
        let old_label = item.and_then(|item| item.rule.label.as_deref());
        let old = item.map(|item| labelled(json!(author::replaced_values(item)), old_label));
        let mut new = labelled(json!(RuleValues::from(body)), author.label.or(old_label));
        if item.is_some_and(author::is_unclaimed) {
            new["owner"] = Owner::Manifest.into_str().into();
        }
        changes.extend(upsert(ResourceKind::Access, name, old.as_ref(), &new, vec![call]));
    }
    Ok(changes)
}

/// The rules that apply once the manifest is applied.
fn resulting_rules(manifest: &Manifest, registry: &Registry) -> AccessRules {
    let registered = registry.access.iter().map(|(name, item)| (name, item.rule.clone()));
    let declared = manifest
        .access
        .iter()
        .map(|(name, rule)| (name, author::resulting_rule(rule, registry.access.get(name))));
    AccessRules(registered.chain(declared).map(|(name, rule)| (name.clone(), Arc::new(rule))).collect())
}

/// The hub cannot check a rule that the same manifest sets.
fn check_access(schedule: &RegisteredSchedule, rules: &AccessRules) -> Result<(), String> {
    let denial = || {
        let destination = schedule.target_service().or_else(|| schedule.topic())?;
        rules.send_denial(&schedule.sender().parse().ok()?, &destination, &schedule.view.message.message_type)
    };

    denial().filter(Denial::is_enforced).map_or(Ok(()), |denial| Err(format!("by its access rule, {denial}")))
}

/// The hub cannot check a target that the same manifest creates.
fn check_target(
    schedule: &RegisteredSchedule,
    manifest: &Manifest,
    registry: &Registry,
) -> Result<(), String> {
    if let Some(name) = schedule.topic()
        && !manifest.topics.contains(&name)
        && !registry.topics.contains_key(&name)
    {
        return Err(format!("no topic is named {name}: add it to `topics`"));
    }
    if let Some(name) = schedule.topic()
        && schedule.view.message.keep_reply == Some(true)
    {
        return Err(format!("remove keep_reply: {name} is a topic, and a publication has no reply"));
    }
    if let Some(name) = schedule.target_service()
        && !manifest.services.contains_key(&name)
        && !registry.services.contains_key(&name)
    {
        return Err(format!("no service is named {name}: add it to `services`"));
    }
    Ok(())
}

fn upsert_service(desired: &DesiredService, registry: &Registry) -> Option<PlannedChange> {
    let DesiredService { registration, service: new } = desired;
    let name = &new.name;
    let old = registry.services.get(name);
    let mut calls = vec![registration.clone()];
    // A registration only adds instances, unless it changes the mode.
    if let Some(old) = old.filter(|_| new.has_mode(ServiceMode::Push)) {
        let removed =
            old.view.instances.iter().filter(|old| new.view.instances.iter().all(|new| new.id != old.id));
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
    for (name, owner) in service.owners().filter(|(name, _)| has_same_value(name)) {
        fields.insert(format!("owners.{name}"), json!(owner));
    }
    fields.insert("overridden".to_owned(), service.overridden().clone());

    fields.insert("label".to_owned(), json!(service.view.label));
    for instance in &service.view.instances {
        let text = format!("{} (weight {})", instance.url, instance.weight);
        fields.insert(format!("instances.{}", instance.id), text.into());

        let mut others = other.into_iter().flat_map(|other| &other.view.instances);
        if others.any(|other| other.id == instance.id && other.weight == instance.weight) {
            let own = instance.weights.get(Owner::Manifest.into_str());
            fields.insert(format!("weights.{}", instance.id), json!(own));
        }
    }
    fields.into()
}

fn comparable_schedule(schedule: &RegisteredSchedule, exists: bool) -> Value {
    let fields = labelled(schedule.settings().into(), schedule.view.label.as_deref());
    if exists {
        with_ownership(fields, schedule.view.owners.as_ref(), schedule.overridden().clone())
    } else {
        fields
    }
}

fn comparable_subscription(subscription: &SubscriptionView) -> Value {
    with_ownership(
        subscription_body(&subscription.into(), subscription.label.as_deref()),
        subscription.owners.as_ref(),
        json!(subscription.overridden.get(Owner::Manifest.into_str())),
    )
}

/// The file must be applied, too, if it only takes a field over, or changes a value that is overridden.
fn with_ownership(mut fields: Value, owners: Option<&BTreeMap<String, String>>, overridden: Value) -> Value {
    for (field, owner) in owners.into_iter().flatten() {
        fields[format!("owners.{field}")] = json!(owner);
    }
    fields["overridden"] = overridden;
    fields
}

pub(super) fn subscription_path(topic: &ServiceName, service: &ServiceName) -> String {
    format!("/api/v1/topics/{topic}/subscriptions/{service}")
}

pub(super) fn subscription_body(filters: &SubscriptionFilters, label: Option<&str>) -> Value {
    labelled(json!(filters), label)
}

fn labelled(mut fields: Value, label: Option<&str>) -> Value {
    fields["label"] = json!(label);
    fields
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
        label: before.get("label").and_then(Value::as_str).map(str::to_owned),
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
