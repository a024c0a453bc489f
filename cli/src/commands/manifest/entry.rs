//! A registered service or schedule, with its settings as a manifest names them.
//!
//! Each keeps the hub's JSON beside its view. The settings are compared and exported from that, so that those
//! of a newer hub are not lost.

use hub_core::breaker;
use hub_core::canonical_json::canonical;
use hub_core::id::{ScheduleName, ServiceName};
use hub_core::registry::{HealthCheck, Service, default_settings};
use hub_types::breaker::BreakerInput;
use hub_types::enums::{HealthCheckKind, ServiceMode, SettingOwner};
use hub_types::raw_json::parse_response;
use hub_types::schedule::ScheduleView;
use hub_types::service::{ServiceView, Setting};
use serde::Deserialize;
use serde::de::Error as _;
use serde_json::value::RawValue;
use serde_json::{Value, json};

use super::Fields;
use super::registry::Registry;

#[derive(Debug, Deserialize)]
#[serde(try_from = "Box<RawValue>")]
pub(super) struct RegisteredService {
    pub(super) name: ServiceName,
    pub(super) view: ServiceView,
    /// See [`parse_json`].
    pub(super) is_inexact: bool,
    json: Value,
}

impl TryFrom<Box<RawValue>> for RegisteredService {
    type Error = serde_json::Error;

    fn try_from(item: Box<RawValue>) -> Result<Self, Self::Error> {
        let view: ServiceView = serde_json::from_str(item.get())?;
        let (json, is_inexact) = parse_json(&item)?;
        Ok(Self { name: view.name.parse().map_err(Self::Error::custom)?, view, is_inexact, json })
    }
}

impl RegisteredService {
    pub(super) fn has_mode(&self, mode: ServiceMode) -> bool {
        self.view.delivery.mode == mode.into_str()
    }

    pub(super) fn accepts(&self, message_type: &str) -> bool {
        let types = &self.view.message_types;
        types.is_empty() || types.iter().any(|taken| taken == message_type)
    }

    /// The name of each setting that has an owner, with that owner.
    pub(super) fn owners(&self) -> impl Iterator<Item = (&String, &String)> {
        self.view.owners.iter().flatten()
    }

    pub(super) fn owner(&self, setting: &str) -> Option<&str> {
        self.view.owners.as_ref()?.get(setting).map(String::as_str)
    }

    /// The values of the manifest that another owner overrides.
    pub(super) fn overridden(&self) -> &Value {
        overridden(&self.json)
    }

    /// The settings that differ from their defaults, as a registration takes them.
    pub(super) fn settings(&self, registry: &Registry) -> Fields {
        let mut defaults = default_settings(registry.default_max_concurrency);
        defaults.transactions.path = Some(Service::TRANSACTIONS_PATH.to_owned());
        let defaults = json!(defaults);
        let sections = Setting::ALL.iter().filter_map(|setting| setting.name().split('.').next());

        let mut settings = differing(&self.json, sections.map(|name| (name, defaults[name].clone())));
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
            match (self.owner(setting), setting.split_once('.')) {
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
                let interval_s = self.view.health_check.interval_s;
                json!(interval_s.min(HealthCheck::default().timeout_s))
            }
            _ => return false,
        };
        let is_owned = Setting::of_section(section).any(|setting| self.owner(setting.name()).is_some());
        is_owned && self.json[section][field] == implied
    }

    /// The value of a setting such as `retry.cap_ms`.
    pub(super) fn value(&self, name: &str) -> &Value {
        name.split('.').fold(&self.json, |object, key| &object[key])
    }
}

#[derive(Debug, Deserialize)]
#[serde(try_from = "Box<RawValue>")]
pub(super) struct RegisteredSchedule {
    pub(super) name: ScheduleName,
    pub(super) view: ScheduleView,
    /// See [`parse_json`].
    pub(super) is_inexact: bool,
    json: Value,
}

impl TryFrom<Box<RawValue>> for RegisteredSchedule {
    type Error = serde_json::Error;

    fn try_from(item: Box<RawValue>) -> Result<Self, Self::Error> {
        let view: ScheduleView = serde_json::from_str(item.get())?;
        let (json, is_inexact) = parse_json(&item)?;
        Ok(Self { name: view.name.parse().map_err(Self::Error::custom)?, view, is_inexact, json })
    }
}

impl RegisteredSchedule {
    /// The service to which it belongs.
    pub(super) fn sender(&self) -> &str {
        &self.view.message.sender_service
    }

    pub(super) fn target_service(&self) -> Option<ServiceName> {
        self.view.message.target_service.as_ref()?.parse().ok()
    }

    pub(super) fn topic(&self) -> Option<ServiceName> {
        self.view.message.topic.as_ref()?.parse().ok()
    }

    /// The values of the manifest that another owner overrides.
    pub(super) fn overridden(&self) -> &Value {
        overridden(&self.json)
    }

    /// The settings that differ from their defaults.
    pub(super) fn settings(&self) -> Fields {
        differing(
            &self.json,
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

/// An entry as a tree, and whether it is inexact. It is if it has content or metadata that no manifest can
/// express, such as `1e400`, which then stays JSON text.
fn parse_json(item: &RawValue) -> Result<(Value, bool), serde_json::Error> {
    let mut json = parse_response(item.get().as_bytes())?;
    let mut is_inexact = false;

    let places = ["/metadata", "/message/content", "/message/metadata"];
    for pointer in
        places.into_iter().flat_map(|place| [place.to_owned(), format!("/overridden/manifest{place}")])
    {
        let Some(field) = json.pointer_mut(&pointer) else { continue };
        let Some(text) = field.as_str() else { continue };
        match serde_json::from_str::<Value>(text) {
            Ok(value) if canonical(&value.to_string()) == canonical(text) => *field = value,
            _ => is_inexact = true,
        }
    }
    Ok((json, is_inexact))
}

fn overridden(entry: &Value) -> &Value {
    &entry["overridden"][SettingOwner::Manifest.into_str()]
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
