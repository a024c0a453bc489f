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
use hub_core::message::{Message, Record};

use super::cookie::session_token;
use super::trace::Asker;
use crate::auth::{Access, TokenError};
use crate::hub::Hub;
use crate::problem::Problem;

/// After this time, a node has asked again for the keys of an identity provider that did not answer.
const KEYS_AGAIN: Duration = Duration::from_secs(5);

/// A verified caller.
#[derive(Clone, Debug)]
pub(crate) struct Caller(pub(crate) Arc<Principal>);

impl FromRequestParts<Arc<Hub>> for Caller {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, hub: &Arc<Hub>) -> Result<Self, Problem> {
        Self::of(parts, hub)
    }
}

impl Caller {
    /// Reads and verifies the token.
    pub(crate) fn of(parts: &Parts, hub: &Hub) -> Result<Self, Problem> {
        let verifier = match &hub.access {
            Access::Open(everyone) => return Ok(Self(Arc::clone(everyone))),
            Access::Tokens(verifier) => verifier,
        };
        let token = if parts.headers.contains_key(AUTHORIZATION) {
            bearer(&parts.headers)
        } else {
            session_token(parts)
        };
        let token = token.ok_or_else(no_token)?;
        let verified = verifier.verify(token, hub.clock.wall());
        let principal = verified.map_err(|error| refused(error, token))?;
        if let Some(asker) = parts.extensions.get::<Asker>() {
            asker.note(&principal);
        }
        Ok(Self(principal))
    }

    /// Requires at least one of `scopes`.
    pub(crate) fn require_any(&self, scopes: &[Scope]) -> Result<(), Problem> {
        if scopes.iter().any(|scope| self.0.has(*scope)) {
            return Ok(());
        }
        let names: Vec<&str> = scopes.iter().map(|scope| scope.as_str()).collect();
        let problem = Problem::new(code::SCOPE, format!("the token needs the scope {}", names.join(" or ")));
        // The first scope is the weakest one that is enough.
        Err(match scopes.first() {
            Some(scope) => problem.needs(*scope),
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
        Err(foreign(&self.0, "registers and changes", service, Scope::ClusterAdmin))
    }

    /// Requires the right to send as `service`.
    pub(crate) fn require_sender(&self, service: &ServiceName) -> Result<(), Problem> {
        if self.0.may_send_as(service) {
            return Ok(());
        }
        Err(foreign(&self.0, "sends", service, Scope::MessagesAdmin))
    }

    /// Whether the caller may see the state of every message.
    pub(crate) fn sees_all(&self) -> bool {
        self.0.has(Scope::MessagesAdmin) || self.0.has(Scope::MessagesTrack)
    }

    /// Whether the message exists for the caller: it sees all, or is its sender or target.
    pub(crate) fn sees(&self, message: &Message) -> bool {
        self.sees_all() || self.0.is(&message.sender) || self.0.is(&message.target)
    }

    /// Whether the caller may see what the message says, too. Its target may only once it is released.
    pub(crate) fn reads(&self, record: &Record) -> bool {
        let message = &record.message;
        let is_party =
            self.0.is(&message.sender) || (self.0.is(&message.target) && !record.may_be_unreleased());
        self.0.has(Scope::MessagesAdmin) || (self.0.has(Scope::MessagesRead) && is_party)
    }
}

/// The token in `Authorization`.
pub(crate) fn bearer(headers: &HeaderMap) -> Option<&str> {
    let (scheme, token) = headers.get(AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| token.trim())
}

/// The problem for a caller that acts in the name of another service, which only the scope `beyond` allows.
fn foreign(caller: &Principal, does: &str, service: &ServiceName, beyond: Scope) -> Problem {
    let who = match (&caller.service, &caller.unnamed) {
        (Some(own), _) => format!("the token speaks for {own}, which {does} only as itself"),
        (None, Some(why)) => format!("the token speaks for no service: {why}"),
        (None, None) => {
            format!("the token speaks for no service: {:?} is not the name of a service", caller.subject)
        }
    };
    let detail = format!("{who}; for {service} it needs the scope {}", beyond.as_str());
    Problem::new(code::FOREIGN_SERVICE, detail).needs(beyond)
}

fn no_token() -> Problem {
    Problem::new(code::NO_TOKEN, "the call needs `Authorization: Bearer TOKEN`")
}

fn refused(error: TokenError, token: &str) -> Problem {
    match error {
        TokenError::Expired | TokenError::NotYet => Problem::new(code::EXPIRED_TOKEN, error.to_string()),
        TokenError::NoProviderKeys => {
            Problem::new(code::NO_PROVIDER_KEYS, error.to_string()).retry_after(KEYS_AGAIN)
        }
        _ => Problem::new(code::BAD_TOKEN, error.about(token)),
    }
}
