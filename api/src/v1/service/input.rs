//! Reads the body of a registration field by field, and reports every mistake.

use std::sync::Arc;

use hub_core::control::{ServiceUpdate, SettingsChange};
use hub_core::error::FieldError;
use hub_core::id::{InstanceId, ServiceName};
use hub_core::registry::{MAX_INSTANCES, TargetUrl, UrlError};
use hub_types::enums::SettingOwner;
use hub_types::service_settings::ServiceSettings;
use serde_json::value::RawValue;

use super::settings_input;
use crate::json::{self, Path, Reader};
use crate::v1::signing_secret::read_signing_secret;

/// Default weight of an instance.
const DEFAULT_WEIGHT: u16 = 100;

/// A registration without what is invalid in it.
pub(super) struct ReadRegistration {
    /// `None` if it has no valid name.
    pub(super) update: Option<ServiceUpdate>,
    /// Whether it has `url`, the short form for one instance.
    pub(super) is_short: bool,
}

/// Reads a registration; with `is_merge`, its settings are a patch. The order of reading is the order of the
/// errors.
pub(super) fn read(
    reader: &mut Reader<'_, '_, '_>,
    owner: SettingOwner,
    is_merge: bool,
    fresh_secret: Arc<str>,
) -> ReadRegistration {
    let name: Option<ServiceName> = reader.required("name", Reader::parsed);
    let url = reader.string("url");
    let is_short = url.is_some();
    let instances = reader.array("instances", MAX_INSTANCES, instance);
    let url = url.filter(|url| check_short_form(reader, url, instances.is_some()));
    let label = reader.string("label");
    let signing_secret = read_signing_secret(reader);

    // A setting counts even if it is empty or null. A manifest without any gives up those that it had.
    let change = if reader.is_exhausted() && owner == SettingOwner::Registration {
        SettingsChange::Keep
    } else if is_merge {
        SettingsChange::Patch(settings_input::read_patch(reader, &ServiceSettings::default()))
    } else {
        SettingsChange::Replace(settings_input::read_whole(reader))
    };

    let short_form = url.and_then(|url| Some((default_id(&url).ok()?, url.into(), DEFAULT_WEIGHT)));
    let update = name.map(|name| ServiceUpdate {
        change,
        instances: instances.into_iter().flatten().chain(short_form).collect(),
        label: label.map(Arc::from),
        is_own_secret: signing_secret.is_some(),
        ..ServiceUpdate::new(name, owner, signing_secret.map_or(fresh_secret, Arc::from))
    });
    ReadRegistration { update, is_short }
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
) -> Option<(InstanceId, Arc<str>, u16)> {
    let mut reader = Reader::new(json::shape_of(value), path, errors);
    let url = reader.required_text("url");
    let id = reader.text("id");
    let weight = reader.number("weight", 1, 1_000);

    let id = match (id, &url) {
        (Some(id), _) => {
            id.parse::<InstanceId>().map_err(|error| reader.invalid("id", error.to_string())).ok()
        }
        (None, Some(url)) => default_id(url).map_err(|error| reader.invalid("url", error)).ok(),
        (None, None) => None,
    };
    reader.finish();
    Some((id?, url?.into(), weight.unwrap_or(DEFAULT_WEIGHT)))
}

/// The id of an instance without one.
fn default_id(url: &str) -> Result<InstanceId, String> {
    let parsed: TargetUrl = url.parse().map_err(|error: UrlError| error.to_string())?;
    parsed.instance_id().map_err(|error| error.to_string())
}
