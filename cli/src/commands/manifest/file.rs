//! The format of a manifest. The hub checks the settings of its services and schedules, so they have no types
//! here.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use hub_core::access::AccessRule;
use hub_core::id::{ScheduleName, ServiceName};
use hub_core::registry::TargetUrl;
use hub_core::text::is_short_text;
use hub_core::topic::{Subscription, check_subscription};
use hub_types::topic::SubscriptionView;
use serde::de::{Error as _, IgnoredAny, MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;

use super::{Fields, secrets};
use crate::yaml::{self, Parsed, Schema};

/// The most bytes of a manifest. An export with all the schedules that a cluster takes has about a tenth of
/// that.
pub(super) const MAX_BYTES: usize = 1 << 30;

const SCHEMA: Schema = Schema {
    is_secret: secrets::is_secret,
    is_free_form: |keys| keys.iter().any(|key| matches!(*key, "content" | "metadata")),
};

#[derive(Debug, Default, PartialEq, Serialize)]
pub(super) struct Manifest {
    /// Marks everything in the file, so that `--prune` knows what was removed from it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) label: Option<String>,
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub(super) topics: BTreeSet<ServiceName>,
    pub(super) services: BTreeMap<ServiceName, ServiceEntry>,
    /// The bodies that set them.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) schedules: BTreeMap<ScheduleName, Fields>,
    /// By the name of the service or the topic, which may belong to another file.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) access: BTreeMap<ServiceName, AccessRule>,
    /// Who has set each field, by service, `schedules.NAME` or `access.NAME`.
    /// Only an export has this, and `apply` ignores it.
    #[serde(rename = "x-owners", skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) owners: BTreeMap<String, BTreeMap<String, String>>,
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
    pub(super) fn parse(text: &str) -> Result<Parsed<Self>, String> {
        let Parsed { value: documents, warnings } = yaml::parse(text, SCHEMA)?;

        let mut manifest = Self::default();
        for document in documents {
            manifest.add(document)?;
        }
        manifest.check()?;
        Ok(Parsed { value: manifest, warnings })
    }

    /// Adds a further document of the same file.
    fn add(&mut self, document: Self) -> Result<(), String> {
        let Self { label, topics, services, schedules, access, owners: _ } = document;
        if let (Some(first), Some(second)) = (&self.label, &label)
            && first != second
        {
            return Err(format!(
                "its documents have the labels {first} and {second}: give each label its own file"
            ));
        }

        self.label = self.label.take().or(label);
        self.topics.extend(topics);
        add_entries("services", &mut self.services, services)?;
        add_entries("schedules", &mut self.schedules, schedules)?;
        add_entries("access", &mut self.access, access)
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
                // As one pattern, it would match none of them.
                if let Some(list) = filters.message_types.iter().find(|pattern| pattern.contains(", ")) {
                    return Err(format!(
                        "services.{name}.subscriptions.{topic}.message_types: make each type in {list:?} an item of its own"
                    ));
                }
            }
        }
        Ok(())
    }
}

/// Not derived, because serde can only ignore all unknown keys, or none.
impl<'de> Deserialize<'de> for Manifest {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_map(ManifestVisitor)
    }
}

struct ManifestVisitor;

impl<'de> Visitor<'de> for ManifestVisitor {
    type Value = Manifest;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a manifest")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Manifest, A::Error> {
        const KEYS: &[&str] = &["label", "topics", "services", "schedules", "access", "x-…"];

        // A key without a value, such as `topics:`, is an empty one.
        let mut manifest = Manifest::default();
        while let Some(key) = map.next_key::<String>()? {
            match key.as_str() {
                "label" => manifest.label = map.next_value()?,
                "topics" => manifest.topics = map.next_value::<Option<_>>()?.unwrap_or_default(),
                "services" => manifest.services = or_defaults(map.next_value()?),
                "schedules" => manifest.schedules = map.next_value::<Option<_>>()?.unwrap_or_default(),
                "access" => manifest.access = or_defaults(map.next_value()?),
                // A place for anchors, as in Compose files.
                _ if key.starts_with("x-") => _ = map.next_value::<IgnoredAny>()?,
                _ => return Err(A::Error::unknown_field(&key, KEYS)),
            }
        }
        Ok(manifest)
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

impl From<&SubscriptionView> for SubscriptionFilters {
    fn from(view: &SubscriptionView) -> Self {
        Self { message_types: view.message_types.clone(), metadata: view.metadata.clone() }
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

fn add_entries<K: Ord + fmt::Display, V>(
    section: &str,
    entries: &mut BTreeMap<K, V>,
    further: BTreeMap<K, V>,
) -> Result<(), String> {
    if let Some(name) = further.keys().find(|name| entries.contains_key(name)) {
        return Err(format!("{section}.{name} is in two documents: keep one"));
    }
    entries.extend(further);
    Ok(())
}

/// Takes a map without a value, and each such entry of it, as an empty one.
fn or_defaults<T: Default>(entries: Option<BTreeMap<ServiceName, Option<T>>>) -> BTreeMap<ServiceName, T> {
    entries.into_iter().flatten().map(|(name, entry)| (name, entry.unwrap_or_default())).collect()
}

fn entries<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(
    from: D,
) -> Result<BTreeMap<ServiceName, T>, D::Error> {
    Option::deserialize(from).map(or_defaults)
}
