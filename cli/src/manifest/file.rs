//! The format of a manifest. The hub checks the settings of its services and schedules, so they have no types here.

use std::collections::{BTreeMap, BTreeSet};

use hub_core::access::AccessRule;
use hub_core::id::{ScheduleName, ServiceName};
use hub_core::registry::{TargetUrl, check_subscription, is_short_text};
use hub_core::topic::Subscription;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;

use super::Fields;

#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Manifest {
    /// Marks everything in the file, so that `--prune` knows what was removed from it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) label: Option<String>,
    #[serde(skip_serializing_if = "BTreeSet::is_empty", deserialize_with = "or_default")]
    pub(super) topics: BTreeSet<ServiceName>,
    #[serde(deserialize_with = "entries")]
    pub(super) services: BTreeMap<ServiceName, ServiceEntry>,
    /// The bodies that set them.
    #[serde(skip_serializing_if = "BTreeMap::is_empty", deserialize_with = "or_default")]
    pub(super) schedules: BTreeMap<ScheduleName, Fields>,
    /// By the name of the service or the topic, which may belong to another file.
    #[serde(skip_serializing_if = "BTreeMap::is_empty", deserialize_with = "entries")]
    pub(super) access: BTreeMap<ServiceName, AccessRule>,
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct ServiceEntry {
    /// The fields of a registration.
    #[serde(flatten)]
    pub(super) settings: Fields,
    /// By topic.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty", deserialize_with = "entries")]
    pub(super) subscriptions: BTreeMap<ServiceName, SubscriptionFilters>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct SubscriptionFilters {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) message_types: Vec<String>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) metadata: BTreeMap<String, Vec<String>>,
}

impl Manifest {
    /// Reads a manifest, and checks what does not depend on the cluster.
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        // `no` and `007` stay text. An error quotes no line, because a line may hold a secret.
        let options = serde_saphyr::options! {
            strict_booleans: true,
            leading_zero_numbers_as_strings: true,
            with_snippet: false,
            // Any number of services may share one anchor.
            budget: serde_saphyr::budget! { enforce_alias_anchor_ratio: false },
        };
        let manifest: Option<Self> =
            serde_saphyr::from_str_with_options(text, options).map_err(|error| describe(&error, text))?;
        let manifest = manifest.unwrap_or_default();
        manifest.check()?;
        Ok(manifest)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.services.is_empty()
            && self.topics.is_empty()
            && self.schedules.is_empty()
            && self.access.is_empty()
    }

    fn check(&self) -> Result<(), String> {
        if self.is_empty() {
            return Err("it has no services, topics or schedules, and no access rules".to_owned());
        }
        if self.label.as_deref().is_some_and(|label| !is_short_text(label)) {
            return Err("label: must be 1 to 100 characters, none of them a control character".to_owned());
        }
        if let Some((name, _)) = self.schedules.iter().find(|(_, fields)| fields.contains_key("label")) {
            return Err(format!("schedules.{name}.label: remove it: a schedule has the file's label"));
        }
        if let Some((name, _)) = self.access.iter().find(|(_, rule)| rule.label.is_some()) {
            return Err(format!("access.{name}.label: remove it: a rule has the file's label"));
        }
        for (name, service) in &self.services {
            if self.topics.contains(name) {
                return Err(format!("{name} is a service and a topic: these share one set of names"));
            }
            if let Some(field) =
                ["name", "label"].into_iter().find(|field| service.settings.contains_key(*field))
            {
                return Err(format!(
                    "services.{name}.{field}: remove it: a service has its key as name, and the file's label"
                ));
            }
            for (topic, filters) in &service.subscriptions {
                if let Some(error) = check_subscription(&filters.to_subscription()).first() {
                    let field = error.pointer.replace('/', ".");
                    return Err(format!("services.{name}.subscriptions.{topic}{field}: {}", error.detail));
                }
            }
        }
        Ok(())
    }
}

impl ServiceEntry {
    /// The ids of the instances in valid settings; `None` if the file leaves it to the instances to register.
    pub(super) fn instance_ids(&self) -> Option<BTreeSet<String>> {
        let id = |instance: &Fields| match instance.get("id").and_then(Value::as_str) {
            Some(id) => Some(id.to_owned()),
            None => Some(
                instance.get("url")?.as_str()?.parse::<TargetUrl>().ok()?.instance_id().ok()?.to_string(),
            ),
        };
        match self.settings.get("instances").and_then(Value::as_array) {
            Some(instances) => instances.iter().map(|instance| id(instance.as_object()?)).collect(),
            None => Some([id(&self.settings)?].into()),
        }
    }
}

impl SubscriptionFilters {
    fn to_subscription(&self) -> Subscription {
        let shared = |texts: &[String]| texts.iter().map(|text| text.as_str().into()).collect();
        Subscription {
            message_types: shared(&self.message_types),
            metadata: self
                .metadata
                .iter()
                .map(|(name, values)| (name.as_str().into(), shared(values)))
                .collect(),
            label: None,
        }
    }
}

/// The parser's error, and two causes that it does not show: a bare cron expression, and text from a web page.
fn describe(error: &serde_saphyr::Error, text: &str) -> String {
    let message = error.render_with_formatter(&serde_saphyr::UserMessageFormatter);
    let message = message
        .replace("mapping start", "entries such as `name: value`")
        .replace("sequence start", "a list such as `[a, b]`");
    if let Some(index) = text.lines().position(|line| line.contains("cron: *") || line.contains("cron: @")) {
        return format!("{message}; put the cron expression of line {} in quotes", index + 1);
    }
    match text.lines().position(|line| line.contains('\u{a0}')) {
        Some(index) => format!("{message}; line {} has a non-breaking space", index + 1),
        None => message,
    }
}

/// Reads a key without a value, such as `topics:`, as an empty one.
fn or_default<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(from: D) -> Result<T, D::Error> {
    Option::deserialize(from).map(Option::unwrap_or_default)
}

/// The same for a map and each of its entries.
fn entries<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(
    from: D,
) -> Result<BTreeMap<ServiceName, T>, D::Error> {
    let entries: BTreeMap<ServiceName, Option<T>> = or_default(from)?;
    Ok(entries.into_iter().map(|(name, entry)| (name, entry.unwrap_or_default())).collect())
}
