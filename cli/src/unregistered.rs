//! What helps if a service is not registered: the name that was probably meant, or the command that registers
//! it. A deleted topic is created again instead.

use std::ffi::OsStr;
use std::time::Duration;

use clap::Command;
use clap::builder::{PossibleValuesParser, TypedValueParser as _};
use clap::error::{ContextKind, ContextValue};
use hub_core::error::code;
use hub_core::id::ServiceName;
use hub_types::command;
use hub_types::service::ServicePage;
use message_hub_client::{Answer, Call, Client, Error, segment};
use serde::Deserialize;
use serde::de::IgnoredAny;

use super::{Failure, output};

/// How long to wait for an answer. The command itself has failed already, or has shown its result.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);

/// The failure of a message to `target`. If the target is not registered, prints what helps.
pub(crate) async fn send_failure(client: &Client, target: &str, error: Error) -> Failure {
    let detail = error.problem().and_then(|problem| problem.detail.as_deref());
    if detail.is_some_and(|detail| detail.contains(&command::topics_create(target))) {
        return publication_failure(target, error);
    }

    let is_unknown = is_unknown_target(&error);
    let failure = Failure::Idempotent(error);
    if is_unknown {
        output::report_with_remedy(&failure, &remedy(target, service_names(client).await))
    } else {
        failure
    }
}

/// The same for a message that is known to be a publication. If its topic is unknown, it has been deleted.
pub(crate) fn publication_failure(topic: &str, error: Error) -> Failure {
    let is_unknown = is_unknown_target(&error);
    let failure = Failure::Idempotent(error);
    if !is_unknown {
        return failure;
    }

    let create = command::topics_create(topic);
    let remedy = format!("the topic was deleted. Create it, and subscribe to it: {create}");
    output::report_with_remedy(&failure, &remedy)
}

fn is_unknown_target(error: &Error) -> bool {
    error.problem().is_some_and(|problem| problem.code == code::UNKNOWN_TARGET.to_string())
}

/// Checks the service by which a list was filtered if the list is empty: the name may be misspelt.
pub(crate) async fn check_filter(client: &Client, list: &Answer, service: Option<&ServiceName>) {
    #[derive(Deserialize)]
    struct List {
        items: Vec<IgnoredAny>,
    }
    let is_empty = list.json().is_ok_and(|list: List| list.items.is_empty());
    if let Some(service) = service.filter(|_| is_empty) {
        check(client, service).await;
    }
}

/// Says so if no service has this name.
pub(crate) async fn check(client: &Client, service: &ServiceName) {
    let call = Call::get(format!("/api/v1/services/{}", segment(service.as_str())));
    let Err(Error::Refused(problem)) = client.within(LOOKUP_TIMEOUT).send(call).await else { return };
    if problem.code == code::NO_SERVICE.to_string() {
        output::note(&not_registered_notice(service.as_str(), service_names(client).await));
    }
}

fn not_registered_notice(service: &str, names: Vec<String>) -> String {
    let meant = closest_name(service, names).map(|name| format!("; did you mean {name}?"));
    format!("no service {service} is registered{}", meant.unwrap_or_default())
}

/// The names of the services; none if the hub does not show them to this token.
async fn service_names(client: &Client) -> Vec<String> {
    let listed = client.within(LOOKUP_TIMEOUT).send(Call::get("/api/v1/services?limit=1000")).await;
    let listed = listed.and_then(|response| response.json::<ServicePage>());
    listed.map(|listed| listed.items.into_iter().map(|service| service.name).collect()).unwrap_or_default()
}

fn remedy(target: &str, names: Vec<String>) -> String {
    let register = format!("message-hub services register {target} URL");
    match closest_name(target, names) {
        Some(name) => format!("did you mean {name}? If not, register {target}: {register}"),
        None => format!("register it: {register}"),
    }
}

/// The most similar name, if one is close. The parser of the command line finds it, as it does for a misspelt
/// option.
fn closest_name(typed: &str, names: Vec<String>) -> Option<String> {
    let names = PossibleValuesParser::new(names);
    let error = names.parse_ref(&Command::new("names"), None, OsStr::new(typed)).err()?;
    match error.get(ContextKind::SuggestedValue) {
        Some(ContextValue::String(name)) => Some(name.clone()),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_similar_name_is_suggested() {
        let cure = |target| remedy(target, ["story", "character"].map(str::to_owned).to_vec());
        assert!(cure("charakter").starts_with("did you mean character? "));
        assert!(cure("charakter").ends_with(": message-hub services register charakter URL"));
        assert_eq!(cure("billing"), "register it: message-hub services register billing URL");
        assert_eq!(
            not_registered_notice("charakter", vec!["character".to_owned()]),
            "no service charakter is registered; did you mean character?"
        );
        assert_eq!(not_registered_notice("billing", Vec::new()), "no service billing is registered");
    }
}
