//! The caller, from the bearer token.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::FromRequestParts;
use axum::http::HeaderMap;
use axum::http::header::AUTHORIZATION;
use axum::http::request::Parts;
use hub_core::access::{Principal, Scope};
use hub_core::error::code;
use hub_core::id::ServiceName;

use super::cookie::session_token;
use crate::auth::{Access, TokenError};
use crate::hub::Hub;
use crate::problem::Problem;
use crate::trace::CallerSlot;

/// After this time, a node has asked again for the keys of an identity provider that did not answer.
const JWKS_RETRY_AFTER: Duration = Duration::from_secs(5);

const VALIDITY_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// A verified caller.
#[derive(Clone, Debug)]
pub(crate) struct Caller(pub(crate) Arc<Principal>);

impl FromRequestParts<Arc<Hub>> for Caller {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, hub: &Arc<Hub>) -> Result<Self, Problem> {
        Self::authenticate(parts, hub).await
    }
}

impl Caller {
    /// Reads and verifies the token.
    pub(crate) async fn authenticate(parts: &Parts, hub: &Hub) -> Result<Self, Problem> {
        let verifier = match &hub.access {
            Access::Open(everyone) => {
                note_caller(parts, Arc::clone(everyone));
                return Ok(Self(Arc::clone(everyone)));
            }
            Access::Tokens(verifier) => verifier,
        };
        let token = presented_token(parts).ok_or_else(no_token)?;
        let verified = verifier.verify_with_fresh_keys(token, hub.clock.wall()).await;

        // The log and the overview name the holder of an expired token, too.
        let holder = match &verified {
            Ok(principal) => Some(Arc::clone(principal)),
            Err(TokenError::Expired | TokenError::NotYetValid) => verifier.holder_of(token),
            Err(_) => None,
        };
        if let Some(holder) = holder {
            note_caller(parts, holder);
        }

        let mut principal = verified.map_err(|error| token_problem(&error, token))?;
        if hub.view.with(|state| state.revocations.covers(&principal)) {
            return Err(Problem::new(code::REVOKED_TOKEN, "the token is revoked"));
        }
        if principal.token.as_ref().is_some_and(|token| token.uses_other_key) {
            hub.metrics.other_key_requests.inc();
        }

        if let Some(until) = hub.view.with(|state| state.publications_until(principal.service.as_ref()?)) {
            Arc::make_mut(&mut principal).publications_until = Some(until);
        }
        Ok(Self(principal))
    }

    /// Whether the token has not expired, been revoked, or lost a grant since it was verified.
    pub(crate) fn is_still_valid(&self, hub: &Hub) -> bool {
        let expires_at = self.0.token.as_ref().and_then(|token| token.expires_at);

        let has_lost_grant =
            matches!(&hub.access, Access::Tokens(verifier) if !verifier.still_grants(&self.0));

        !has_lost_grant
            && expires_at.is_none_or(|end| hub.clock.wall() < end)
            && !hub.view.with(|state| state.revocations.covers(&self.0))
    }

    /// Completes when the token is no longer valid. It polls: a subscription would wake each waiting call for
    /// every change of the state.
    pub(crate) async fn invalidated(&self, hub: &Hub) {
        while self.is_still_valid(hub) {
            tokio::time::sleep(VALIDITY_POLL_INTERVAL).await;
        }
    }

    /// Refuses a caller of a named issuer that no grant names. Any pod of a cluster, or any employee, can get
    /// such a token.
    pub(crate) fn require_grant(&self) -> Result<(), Problem> {
        self.0
            .no_grant_reason
            .as_ref()
            .map_or(Ok(()), |reason| Err(Problem::new(code::SCOPE, reason.clone())))
    }

    /// Requires at least one of `scopes`.
    pub(crate) fn require_any(&self, scopes: &[Scope]) -> Result<(), Problem> {
        if scopes.iter().any(|scope| self.0.has_scope(*scope)) {
            return Ok(());
        }
        self.require_grant()?;

        let names: Vec<&str> = scopes.iter().map(|scope| scope.into_str()).collect();
        let problem = Problem::new(code::SCOPE, format!("the token needs the scope {}", names.join(" or ")));
        // The first scope is the weakest one that is enough.
        Err(match scopes.first() {
            Some(scope) => problem.required_scope(*scope),
            None => problem,
        })
    }

    /// Requires the scope.
    pub(crate) fn require(&self, scope: Scope) -> Result<(), Problem> {
        self.require_any(&[scope])
    }

    /// Requires the right to register and change `service`.
    pub(crate) fn require_owner(&self, service: &ServiceName) -> Result<(), Problem> {
        self.require_any(&[Scope::ServicesRegister, Scope::ClusterAdmin])?;
        if self.0.may_register(service) {
            return Ok(());
        }
        Err(foreign_service_problem(&self.0, "registers and changes", service, Scope::ClusterAdmin))
    }

    /// Requires the right to send as `service`.
    pub(crate) fn require_sender(&self, service: &ServiceName) -> Result<(), Problem> {
        if self.0.may_send_as(service) {
            return Ok(());
        }
        Err(foreign_service_problem(&self.0, "sends", service, Scope::MessagesAdmin))
    }

    /// Requires the right to receive the messages of `service`.
    pub(crate) fn require_consumer(&self, service: &ServiceName) -> Result<(), Problem> {
        if self.0.may_consume(service) {
            return Ok(());
        }
        Err(foreign_service_problem(&self.0, "receives", service, Scope::MessagesAdmin))
    }

    /// Requires the right to change the subscriptions of `service`.
    pub(crate) fn require_subscriber(&self, service: &ServiceName) -> Result<(), Problem> {
        if self.0.may_subscribe(service) {
            return Ok(());
        }
        Err(foreign_service_problem(&self.0, "subscribes", service, Scope::ClusterAdmin))
    }

    /// Requires the right to make `service` both strict and a subscriber.
    pub(crate) fn require_strict_subscriber(&self, service: &ServiceName) -> Result<(), Problem> {
        if self.0.has_scope(Scope::TopicsManage) || self.0.has_scope(Scope::ClusterAdmin) {
            return Ok(());
        }
        let detail = format!(
            "the token needs the scope topics:manage: as a strict subscriber, {service} can hold up publishers"
        );
        Err(Problem::new(code::SCOPE, detail).required_scope(Scope::TopicsManage))
    }
}

fn note_caller(parts: &Parts, principal: Arc<Principal>) {
    if let Some(slot) = parts.extensions.get::<CallerSlot>() {
        slot.set(principal);
    }
}

/// The token of a request: the one in `Authorization`, or without that header the one of a browser's session.
pub(crate) fn presented_token(parts: &Parts) -> Option<&str> {
    if parts.headers.contains_key(AUTHORIZATION) {
        bearer_token(&parts.headers)
    } else {
        session_token(parts)
    }
}

/// The token in `Authorization`.
pub(crate) fn bearer_token(headers: &HeaderMap) -> Option<&str> {
    hub_types::browser::bearer_token(headers.get(AUTHORIZATION)?.to_str().ok()?)
}

/// The problem for a caller that acts in the name of another service, which only the scope `beyond` allows.
fn foreign_service_problem(
    caller: &Principal,
    does: &str,
    service: &ServiceName,
    required_scope: Scope,
) -> Problem {
    let who = match (&caller.service, &caller.no_service_reason) {
        (Some(own), _) => format!("the token speaks for {own}, which {does} only as itself"),
        (None, Some(why)) => format!("the token speaks for no service: {why}"),
        (None, None) => {
            format!("the token speaks for no service: {:?} is not the name of a service", caller.subject)
        }
    };
    let detail = format!("{who}; for {service} it needs the scope {}", required_scope.into_str());
    Problem::new(code::FOREIGN_SERVICE, detail).required_scope(required_scope)
}

fn no_token() -> Problem {
    Problem::new(code::NO_TOKEN, "the call needs `Authorization: Bearer TOKEN`")
}

fn token_problem(error: &TokenError, token: &str) -> Problem {
    match error {
        TokenError::Expired | TokenError::NotYetValid => Problem::new(code::EXPIRED_TOKEN, error.to_string()),
        TokenError::NoProviderKeys(_) => {
            Problem::new(code::NO_PROVIDER_KEYS, error.to_string()).retry_after(JWKS_RETRY_AFTER)
        }
        _ => Problem::new(code::BAD_TOKEN, error.describe(token)),
    }
}
