//! Warns of a revocation that may match no token. The hub keeps no list of callers, so it cannot refuse one.

use std::time::Duration;

use hub_core::access::{Actor, ISSUER_SEPARATOR};
use hub_core::audit;
use hub_core::port::StoreError;

use crate::auth::Access;
use crate::hub::Hub;

/// The revocation is in force already, so its response does not wait long for the store.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) async fn about_subject(hub: &Hub, subject: &str) -> Option<String> {
    let Access::Tokens(verifier) = &hub.access else {
        return Some("this hub needs no token, so a revocation refuses no call".to_owned());
    };
    let state = hub.view.current();
    if state.services.keys().any(|name| name.as_str() == subject) || verifier.has_grant_for(subject) {
        return None;
    }

    let deadline = hub.clock.instant() + LOOKUP_TIMEOUT;
    match hub.store_call(deadline, find_caller(hub, subject)).await {
        Ok(Match::Exact) => None,
        Ok(Match::OtherCase { name }) => {
            Some(format!("the person's tokens have the name {name:?}, with other capitals: also revoke that"))
        }
        Ok(Match::None) => Some(format!(
            "this may revoke nothing: no service, sender, grant or entry of the audit log has the name {subject:?}. \
             Check the spelling; a person is known by address, or as ISSUER{ISSUER_SEPARATOR}SUB"
        )),
        Err(error) => Some(format!("the hub could not check whether it knows {subject:?}: {error}")),
    }
}

/// How a subject names a caller that the store has seen.
enum Match {
    Exact,
    OtherCase { name: String },
    None,
}

async fn find_caller(hub: &Hub, subject: &str) -> Result<Match, StoreError> {
    if hub.store.senders().await?.iter().any(|sender| sender.as_str() == subject) {
        return Ok(Match::Exact);
    }

    let filter = audit::Filter { actor: Some(subject.into()), ..audit::Filter::default() };
    let newest = hub.audit.page(&filter, None, 1).await?.items.pop();
    Ok(match newest.as_ref().map(|record| Actor::parse(&record.actor)) {
        Some(Actor { id, .. }) if id == subject => Match::Exact,
        Some(Actor { name: Some(name), .. }) if name == subject || name.to_lowercase() == subject => {
            Match::Exact
        }
        Some(Actor { name: Some(name), .. }) => Match::OtherCase { name: name.to_owned() },
        _ => Match::None,
    })
}
