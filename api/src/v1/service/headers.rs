//! Headers that a service registered for the hub's calls to it. Their values may be credentials: only the service itself and
//! operators see them, others see the names.

use std::collections::BTreeMap;
use std::sync::Arc;

use hub_core::access::{Principal, Scope};
use hub_core::error::FieldError;
use hub_core::id::ServiceName;
use hub_core::json;

/// Shown in place of a value that the caller may not see.
pub(super) const HIDDEN: &str = "(hidden)";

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

/// Whether any of the values is [`HIDDEN`].
pub(super) fn has_hidden(headers: &Headers) -> bool {
    headers.iter().any(|(_, value)| &**value == HIDDEN)
}

/// Restores the registered values of hidden headers, so that a caller can send back what it has read. `pointer` leads to the
/// headers in the body.
pub(super) fn restore(
    headers: &mut Headers,
    registered: &Headers,
    pointer: &str,
    errors: &mut Vec<FieldError>,
) {
    for (name, value) in headers.iter_mut().filter(|(_, value)| &**value == HIDDEN) {
        match registered.iter().find(|(existing, _)| existing == name) {
            Some((_, existing)) => *value = Arc::clone(existing),
            None => {
                let pointer = format!("{pointer}{}", json::pointer(name));
                let detail =
                    format!("{HIDDEN} stands for a registered value, and there is none: give the value");
                errors.push(FieldError::invalid(pointer, detail));
            }
        }
    }
}
