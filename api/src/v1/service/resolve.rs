//! Completes a registration or a patch from the cluster's state, and checks what it would amount to.

use axum::http::HeaderMap;
use hub_core::control::{ResolvedUpdate, ServiceUpdate, SettingsChange, State};
use hub_core::error::{FieldError, code};
use hub_core::registry::{KeyOrdering, Registration, Service, TargetUrl};
use hub_types::service::SettingsPatch;

use super::headers;
use crate::extract::{IfMatch, if_match, if_none_match_any};
use crate::hub::Hub;
use crate::problem::Problem;
use crate::v1::circuit_breaker;
use crate::v1::control::ChangeRequest;

/// Gives `update` its defaults, its conditions, and the values that its author could not see. `errors` are
/// those that were found in the body, and `is_short` says whether that has `url` in place of `instances`.
pub(super) fn resolve(
    hub: &Hub,
    change: &ChangeRequest,
    state: &State,
    update: &mut ServiceUpdate,
    is_short: bool,
    mut errors: Vec<FieldError>,
) -> Result<ResolvedUpdate, Problem> {
    // The state machine refuses a service with the name of a topic.
    let old = state.services.get(&update.name).map(|old| &**old).filter(|old| !old.is_topic());
    update.defaults.delivery.max_concurrency = Some(hub.default_max_concurrency());
    update.defaults.breaker = state.breaker_defaults.into();
    update.if_revision = expected_revision(&change.headers, old)?;
    if let SettingsChange::Replace(given) | SettingsChange::Patch(SettingsPatch { set: given, .. }) =
        &mut update.change
    {
        errors.extend(headers::restore(given, old));
    }

    let resolved = match state.resolve_update(update) {
        Ok(resolved) if errors.is_empty() => resolved,
        resolved => {
            let found = resolved.err().into_iter().flatten();
            errors.extend(found.map(|error| with_field_of_body(error, is_short)));
            return Err(Problem::fields(errors));
        }
    };

    let becomes_strict = resolved.registration.delivery.ordering == KeyOrdering::Strict
        && !old.is_some_and(Service::is_strict);
    if becomes_strict
        && state.subscriptions.values().any(|subscribers| subscribers.contains_key(&update.name))
    {
        change.caller.require_strict_subscriber(&update.name)?;
    }
    Ok(resolved)
}

/// The condition for the state machine that `If-Match` or `If-None-Match` asks for.
fn expected_revision(headers: &HeaderMap, old: Option<&Service>) -> Result<Option<u64>, Problem> {
    match (if_match(headers)?, if_none_match_any(headers)?) {
        (None, only_new) => Ok(only_new.then_some(Registration::NEW)),
        (Some(_), true) => {
            let detail =
                "`If-Match` asks for a service that exists, `If-None-Match: *` for one that does not";
            Err(Problem::new(code::BAD_REQUEST, detail))
        }
        (Some(IfMatch::Any), false) if old.is_none() => {
            Err(Problem::new(code::REVISION, "`If-Match: *` asks for a service that is registered already"))
        }
        (Some(expected), false) => {
            // No service is at revision 0, but the cluster would take it for the condition that the service
            // is new.
            let revision = expected.pick(old.map(|old| old.revision));
            Ok(revision.map(|revision| if revision == Registration::NEW { u64::MAX } else { revision }))
        }
    }
}

/// The registry names some fields differently.
fn with_field_of_body(error: FieldError, is_short: bool) -> FieldError {
    if error.pointer.starts_with("/breaker/") {
        circuit_breaker::with_api_field_name(error)
    } else if is_short && error.pointer == "/instances" {
        FieldError { pointer: "/url".to_owned(), ..error }
    } else {
        error
    }
}

/// The addresses that may never be called. Malformed ones are reported with the other fields.
pub(super) fn check_urls(hub: &Hub, update: &ServiceUpdate, is_short: bool) -> Vec<FieldError> {
    let urls = update.instances.iter().map(|(_, url, _)| url).enumerate();
    urls.filter(|(_, url)| url.parse::<TargetUrl>().is_ok())
        .filter_map(|(at, url)| {
            let detail = (hub.urls)(url).err()?;
            let pointer = if is_short { "/url".to_owned() } else { format!("/instances/{at}/url") };
            Some(FieldError { pointer, code: code::URL_REFUSED, detail })
        })
        .collect()
}
