//! What a cluster has registered, as far as a manifest can describe it.

use std::collections::BTreeMap;

use hub_core::breaker;
use hub_core::canonical_json::canonical;
use hub_core::error::code;
use hub_core::id::{ScheduleName, ServiceName};
use hub_core::registry::{HealthCheck, Instance, Service, default_settings};
use hub_types::access::AccessRuleItem;
use hub_types::breaker::BreakerInput;
use hub_types::enums::{HealthCheckKind, SettingOwner};
use hub_types::service::{ServicePage, Setting};
use message_hub_client::{Call, Client, Error};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;
use serde_json::{Value, json};

use super::Fields;
use super::file::SubscriptionFilters;
use crate::commands::access::read_items;
use crate::output;
use crate::pages::read_all;

#[derive(Debug, Default)]
pub(super) struct Registry {
    pub(super) services: BTreeMap<ServiceName, RegisteredService>,
    pub(super) topics: BTreeMap<ServiceName, RegisteredTopic>,
    pub(super) schedules: BTreeMap<ScheduleName, RegisteredSchedule>,
    pub(super) access: BTreeMap<ServiceName, AccessRuleItem>,
    default_max_concurrency: Option<u16>,
}

#[derive(Clone, Debug, Deserialize)]
pub(super) struct RegisteredService {
    pub(super) name: ServiceName,
    pub(super) label: Option<String>,
    pub(super) revision: u64,
    pub(super) instances: Vec<RegisteredInstance>,
    /// By the name of the setting.
    #[serde(default)]
    pub(super) owners: BTreeMap<String, String>,
    /// See [`read_entries`].
    #[serde(default)]
    pub(super) is_inexact: bool,
    /// Its settings and its state.
    #[serde(flatten)]
    fields: Value,
}

#[derive(Clone, Debug, Deserialize)]
pub(super) struct RegisteredInstance {
    pub(super) id: String,
    pub(super) url: String,
    pub(super) weight: u16,
    /// By owner.
    #[serde(default)]
    pub(super) weights: BTreeMap<String, u16>,
}

impl RegisteredInstance {
    pub(super) fn has_weight_of(&self, owner: SettingOwner) -> bool {
        self.weights.contains_key(owner.into_str())
    }

    /// The owner whose weight applies.
    pub(super) fn weight_owner(&self) -> Option<SettingOwner> {
        self.weights.keys().filter_map(|owner| owner.parse().ok()).max()
    }

    /// As a manifest would name it, without a default weight that it does not own.
    pub(super) fn exported(&self) -> Value {
        let mut instance = json!({"id": self.id, "url": self.url});
        if self.weight != Instance::DEFAULT_WEIGHT || self.has_weight_of(SettingOwner::Manifest) {
            instance["weight"] = self.weight.into();
        }
        instance
    }
}

/// Who has set the fields of a subscription or a schedule.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Ownership {
    /// By the name of the field.
    pub(super) owners: BTreeMap<String, String>,
    /// By owner.
    pub(super) overridden: Fields,
}

impl Ownership {
    /// Whether the service or an operator has set the field.
    pub(super) fn is_set_by_others(&self, field: &str) -> bool {
        let own = self.overridden.get(SettingOwner::Registration.into_str());
        let names: &[&str] = if field == "timing" { &["cron", "every_seconds"] } else { &[field] };

        self.owners.get(field).is_some_and(|owner| owner != SettingOwner::Manifest.into_str())
            || own.is_some_and(|values| names.iter().any(|name| values.get(name).is_some()))
    }
}

#[derive(Debug, Deserialize)]
pub(super) struct RegisteredTopic {
    name: ServiceName,
    pub(super) label: Option<String>,
    #[serde(default)]
    pub(super) paused: bool,
    pub(super) subscriptions: Vec<RegisteredSubscription>,
}

#[derive(Debug, Deserialize)]
pub(super) struct RegisteredSubscription {
    pub(super) service: ServiceName,
    pub(super) label: Option<String>,
    #[serde(default)]
    pub(super) warnings: Vec<String>,
    #[serde(flatten)]
    pub(super) ownership: Ownership,
    #[serde(flatten)]
    pub(super) filters: SubscriptionFilters,
}

#[derive(Debug, Deserialize)]
pub(super) struct RegisteredSchedule {
    pub(super) name: ScheduleName,
    pub(super) label: Option<String>,
    #[serde(default)]
    pub(super) contents_hidden: bool,
    /// See [`read_entries`].
    #[serde(default)]
    pub(super) is_inexact: bool,
    #[serde(flatten)]
    pub(super) ownership: Ownership,
    /// Its settings and its state.
    #[serde(flatten)]
    fields: Value,
}

impl RegisteredSchedule {
    /// The service to which it belongs.
    pub(super) fn sender(&self) -> &str {
        self.message_text("sender_service").unwrap_or_default()
    }

    /// A field of its message.
    pub(super) fn message_text(&self, field: &str) -> Option<&str> {
        self.fields["message"][field].as_str()
    }

    pub(super) fn keeps_reply(&self) -> bool {
        self.fields["message"]["keep_reply"] == true
    }

    /// The settings that differ from their defaults.
    pub(super) fn settings(&self) -> Fields {
        differing(
            &self.fields,
            [
                ("cron", Value::Null),
                ("time_zone", json!("UTC")),
                ("every_seconds", Value::Null),
                ("message", Value::Null),
                ("overlap", json!("allow")),
                ("catch_up", json!("last")),
                ("enabled", json!(true)),
            ],
        )
    }
}

impl Registry {
    pub(super) async fn read(client: &Client) -> Result<Self, Error> {
        let services = read_entries(client, "/api/v1/services?limit=1000").await?;
        let topics = read_all(client, "/api/v1/topics?limit=1000").await?;
        let schedules: Vec<RegisteredSchedule> =
            match read_entries(client, "/api/v1/schedules?limit=1000").await {
                Err(Error::Refused(problem)) if problem.code == code::SCOPE.to_string() => {
                    output::note("warning: schedules are left out, because the token may not read them");
                    Vec::new()
                }
                read => read?,
            };
        let schedules = schedules.into_iter().map(|schedule| (schedule.name.clone(), schedule)).collect();

        let page: ServicePage = client.send(Call::get("/api/v1/services?limit=1")).await?.json()?;
        Ok(Self {
            schedules,
            access: read_items(client).await?.into_iter().map(|item| (item.name.clone(), item)).collect(),
            default_max_concurrency: Some(page.default_max_concurrency),
            ..Self::new(services, topics)
        })
    }

    pub(super) fn new(services: Vec<RegisteredService>, topics: Vec<RegisteredTopic>) -> Self {
        let services = services.into_iter().filter(|service| !service.has("/delivery/mode", "topic"));
        Self {
            services: services.map(|service| (service.name.clone(), service)).collect(),
            topics: topics.into_iter().map(|topic| (topic.name.clone(), topic)).collect(),
            ..Self::default()
        }
    }

    pub(super) fn subscription(
        &self,
        topic: &ServiceName,
        service: &ServiceName,
    ) -> Option<&RegisteredSubscription> {
        self.topics.get(topic)?.subscriptions.iter().find(|one| one.service == *service)
    }

    /// Each subscription with its topic.
    pub(super) fn subscriptions(&self) -> impl Iterator<Item = (&ServiceName, &RegisteredSubscription)> {
        self.topics.iter().flat_map(|(name, topic)| topic.subscriptions.iter().map(move |one| (name, one)))
    }
}

impl RegisteredService {
    /// Whether the setting at this JSON pointer has this value.
    pub(super) fn has(&self, pointer: &str, value: &str) -> bool {
        self.fields.pointer(pointer).is_some_and(|found| found == value)
    }

    pub(super) fn accepts(&self, message_type: &str) -> bool {
        let types = self.fields["message_types"].as_array();
        types.is_none_or(|types| types.is_empty() || types.iter().any(|taken| taken == message_type))
    }

    /// The settings that differ from their defaults, as a registration takes them.
    pub(super) fn settings(&self, registry: &Registry) -> Fields {
        let mut defaults = default_settings(registry.default_max_concurrency);
        defaults.transactions.path = Some(Service::TRANSACTIONS_PATH.to_owned());
        let defaults = json!(defaults);
        let sections = Setting::ALL.iter().filter_map(|setting| setting.name().split('.').next());

        let mut settings = differing(&self.fields, sections.map(|name| (name, defaults[name].clone())));
        // Without a kind, the hub takes the other fields as those of an `http` check.
        if let Some(Value::Object(check)) = settings.get_mut("health_check") {
            check.entry("kind").or_insert_with(|| "none".into());
        }
        settings
    }

    /// The same as a manifest would name them, so that applying an export changes no owner of its own
    /// settings.
    pub(super) fn exported_settings(&self, registry: &Registry) -> Fields {
        let mut settings = Value::from(self.settings(registry));
        for setting in Setting::ALL.iter().map(|setting| setting.name()) {
            match (self.owners.get(setting), setting.split_once('.')) {
                // Even a default: without it, the manifest would give the setting back.
                (Some(owner), _) if owner == SettingOwner::Manifest.into_str() => {
                    let place = setting.split('.').fold(&mut settings, |object, key| &mut object[key]);
                    *place = self.value(setting).clone();
                }
                (None, Some((section, field))) if self.is_implied(section, field) => {
                    if let Some(Value::Object(fields)) = settings.get_mut(section) {
                        fields.remove(field);
                    }
                }
                _ => {}
            }
        }
        settings.as_object().cloned().unwrap_or_default()
    }

    /// Whether a field has the value that the hub fills in because somebody has set others of its section.
    fn is_implied(&self, section: &str, field: &str) -> bool {
        let implied = match (section, field) {
            ("breaker", _) => json!(BreakerInput::from(breaker::Config::default()))[field].take(),
            ("health_check", "kind") => json!(HealthCheckKind::Http),
            ("health_check", "timeout_s") => {
                let interval_s = self.value("health_check.interval_s").as_u64();
                json!(interval_s.min(Some(HealthCheck::default().timeout_s.into())))
            }
            _ => return false,
        };
        let is_owned = Setting::of_section(section).any(|setting| self.owners.contains_key(setting.name()));
        is_owned && self.fields[section][field] == implied
    }

    /// The value of a setting such as `retry.cap_ms`.
    pub(super) fn value(&self, name: &str) -> &Value {
        name.split('.').fold(&self.fields, |object, key| &object[key])
    }
}

/// Reads services or schedules. Content or metadata that no manifest can express, such as `1e400`, stays JSON
/// text, and its entry gets `is_inexact`.
async fn read_entries<T: DeserializeOwned>(client: &Client, path: &str) -> Result<Vec<T>, Error> {
    let parse = |item: Box<RawValue>| {
        let mut entry = output::parse(item.get().as_bytes())?;
        let places = ["/metadata", "/message/content", "/message/metadata"];
        for pointer in
            places.into_iter().flat_map(|place| [place.to_owned(), format!("/overridden/manifest{place}")])
        {
            let Some(field) = entry.pointer_mut(&pointer) else { continue };
            let Some(text) = field.as_str() else { continue };
            match serde_json::from_str::<Value>(text) {
                Ok(value) if canonical(&value.to_string()) == canonical(text) => *field = value,
                _ => entry["is_inexact"] = true.into(),
            }
        }
        serde_json::from_value(entry).map_err(|source| Error::Answer { source })
    };
    read_all(client, path).await?.into_iter().map(parse).collect()
}

/// Those of the named fields that differ from their defaults.
fn differing<'a>(fields: &Value, defaults: impl IntoIterator<Item = (&'a str, Value)>) -> Fields {
    defaults
        .into_iter()
        .filter_map(|(name, default)| Some((name.to_owned(), without_defaults(fields.get(name)?, &default)?)))
        .collect()
}

fn without_defaults(value: &Value, default: &Value) -> Option<Value> {
    let (Value::Object(fields), Value::Object(defaults)) = (value, default) else {
        return (value != default).then(|| value.clone());
    };
    let mut fields = fields.clone();
    fields.retain(|name, value| defaults.get(name) != Some(value));
    (!fields.is_empty()).then(|| fields.into())
}
