//! Reads the body of a registration field by field, and reports every mistake.

use std::sync::Arc;

use hub_core::control::{ServiceUpdate, SettingsChange, State, WeightChange};
use hub_core::error::FieldError;
use hub_core::id::{InstanceId, ServiceName};
use hub_core::registry::{CheckKind, MAX_INSTANCES, Service, TargetUrl, UrlError};
use hub_types::enums::{HealthCheckKind, SettingOwner};
use hub_types::service::{Metadata, ServiceSettings, SettingsPatch};
use serde_json::value::RawValue;

use super::settings_input;
use crate::json::{self, Path, Reader};
use crate::v1::signing_secret::read_signing_secret;

/// What a registration does to the values that it does not name.
#[derive(Clone, Copy)]
pub(super) enum Unnamed<'a> {
    /// Its owner gives them back.
    Reset,
    /// They stay, but a named object such as `metadata` is replaced whole.
    Kept,
    /// They stay, and so do the members of such an object in this state.
    Patched(&'a State),
}

/// A registration without what is invalid in it.
pub(super) struct ReadRegistration {
    /// `None` if it has no valid name.
    pub(super) update: Option<ServiceUpdate>,
    /// Whether it has `url`, the short form for one instance.
    pub(super) is_short: bool,
}

/// Reads a registration. The order of reading is the order of the errors.
pub(super) fn read(
    reader: &mut Reader<'_, '_, '_>,
    owner: SettingOwner,
    unnamed: Unnamed<'_>,
    fresh_secret: Arc<str>,
) -> ReadRegistration {
    let name: Option<ServiceName> = reader.required("name", Reader::parsed);
    let url = reader.string("url");
    let is_short = url.is_some();
    let no_weight = if matches!(unnamed, Unnamed::Reset) { WeightChange::Unset } else { WeightChange::Keep };
    let instances = reader
        .array("instances", MAX_INSTANCES, |value, path, errors| instance(value, path, errors, no_weight));
    let url = url.filter(|url| check_short_form(reader, url, instances.is_some()));
    let label = reader.string("label");
    let signing_secret = read_signing_secret(reader);

    // A setting counts even if it is empty or null. A manifest without any gives up those that it had.
    let change = match unnamed {
        _ if reader.is_exhausted() && owner != SettingOwner::Manifest => SettingsChange::Keep,
        Unnamed::Reset => SettingsChange::Replace(settings_input::read_whole(reader)),
        Unnamed::Kept => {
            SettingsChange::Patch(settings_input::read_patch(reader, &ServiceSettings::default()))
        }
        Unnamed::Patched(state) => {
            let old = name.as_ref().and_then(|name| state.services.get(name));
            SettingsChange::Patch(read_patch(reader, old.map(AsRef::as_ref)))
        }
    };

    let short_form = url.and_then(|url| Some((default_id(&url).ok()?, url.into(), no_weight)));
    let update = name.map(|name| ServiceUpdate {
        change,
        instances: instances.into_iter().flatten().chain(short_form).collect(),
        label: label.map(Arc::from),
        is_own_secret: signing_secret.is_some(),
        ..ServiceUpdate::new(name, owner, signing_secret.map_or(fresh_secret, Arc::from))
    });
    ReadRegistration { update, is_short }
}

/// As in any registration, whoever describes a health check wants one.
fn read_patch(reader: &mut Reader<'_, '_, '_>, old: Option<&Service>) -> SettingsPatch {
    let names_check =
        reader.has("health_check") && !reader.nulls().iter().any(|name| name.starts_with("health_check"));
    let current = old.map(Service::effective_settings).unwrap_or_default();

    // With nothing to merge it into, it stays as it was written.
    let metadata = if current.metadata.is_none() { reader.value("metadata") } else { None };

    let mut patch = settings_input::read_patch(reader, &current);
    patch.set.metadata = metadata.map(|given| Metadata(given.to_owned())).or(patch.set.metadata);
    if names_check && old.is_none_or(|old| old.health_check.kind == CheckKind::None) {
        patch.set.health_check.kind.get_or_insert(HealthCheckKind::Http);
    }
    patch
}

/// Whether `url` gives the service an instance.
fn check_short_form(reader: &mut Reader<'_, '_, '_>, url: &str, has_instances: bool) -> bool {
    if has_instances {
        reader.invalid("url", "is the short form for one instance: give `url` or `instances`");
        return false;
    }
    default_id(url).map_err(|error| reader.invalid("url", error)).is_ok()
}

fn instance(
    value: &RawValue,
    path: &Path<'_>,
    errors: &mut Vec<FieldError>,
    no_weight: WeightChange,
) -> Option<(InstanceId, Arc<str>, WeightChange)> {
    let mut reader = Reader::new(json::shape_of(value), path, errors);
    let url = reader.required_text("url");
    let id = reader.text("id");
    let no_weight = if reader.has("weight") { WeightChange::Unset } else { no_weight };
    let weight = reader.number("weight", 1, 1_000).map_or(no_weight, WeightChange::Set);

    let id = match (id, &url) {
        (Some(id), _) => {
            id.parse::<InstanceId>().map_err(|error| reader.invalid("id", error.to_string())).ok()
        }
        (None, Some(url)) => default_id(url).map_err(|error| reader.invalid("url", error)).ok(),
        (None, None) => None,
    };
    reader.finish();
    Some((id?, url?.into(), weight))
}

/// The id of an instance without one.
fn default_id(url: &str) -> Result<InstanceId, String> {
    let parsed: TargetUrl = url.parse().map_err(|error: UrlError| error.to_string())?;
    parsed.instance_id().map_err(|error| error.to_string())
}
