//! Headers that a service registered for the hub's calls to it. Their values may be credentials: only the
//! service itself and operators see them, others see the names.

use std::collections::BTreeMap;
use std::sync::Arc;

use hub_core::access::{Principal, Scope};
use hub_core::error::FieldError;
use hub_core::id::ServiceName;
use hub_core::json;
use hub_core::registry::Service;
use hub_types::service::{ServiceSettings, Setting};

/// Shown in place of a value that the caller may not see.
const HIDDEN: &str = "(hidden)";

/// Names and values, as services keep them.
type Headers = [(Arc<str>, Arc<str>)];

/// Whether `caller` may see the values of the headers of `service`.
pub(super) fn may_see(caller: &Principal, service: &ServiceName) -> bool {
    caller.has_scope(Scope::ClusterAdmin) || caller.is_service(service)
}

/// Headers as they are shown.
pub(super) fn to_view(headers: &Headers, with_values: bool) -> BTreeMap<String, String> {
    let value = |value: &Arc<str>| if with_values { value.to_string() } else { HIDDEN.to_owned() };
    headers.iter().map(|(name, text)| (name.to_string(), value(text))).collect()
}

/// Replaces the value of each header with [`HIDDEN`].
pub(super) fn hide(settings: &mut ServiceSettings) {
    let all = [&mut settings.delivery.headers, &mut settings.health_check.headers];
    for (_, value) in all.into_iter().flatten().flat_map(|headers| &mut headers.0) {
        HIDDEN.clone_into(value);
    }
}

/// Restores the registered values of hidden headers, so that a caller can send back what it has read. Returns
/// the headers that have none.
pub(super) fn restore(settings: &mut ServiceSettings, service: Option<&Service>) -> Vec<FieldError> {
    let delivered = service.map(|service| &service.delivery.headers);
    let checked = service.and_then(|service| service.health_check.headers.as_ref());

    let mut errors = Vec::new();
    for (setting, given, registered) in [
        (Setting::Headers, &mut settings.delivery.headers, delivered),
        (Setting::CheckHeaders, &mut settings.health_check.headers, checked),
    ] {
        let given = given.iter_mut().flat_map(|headers| &mut headers.0);
        for (name, value) in given.filter(|(_, value)| value == HIDDEN) {
            match registered.into_iter().flatten().find(|(existing, _)| **existing == **name) {
                Some((_, existing)) => *value = existing.to_string(),
                None => {
                    let pointer = format!("{}{}", setting.pointer(), json::pointer(name));
                    let detail =
                        format!("{HIDDEN} stands for a registered value, and there is none: give the value");
                    errors.push(FieldError::invalid(pointer, detail));
                }
            }
        }
    }
    errors
}
