//! The tokens that an operator has revoked.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use super::{Identity, Principal};
use crate::id::ServiceName;
use crate::time::Timestamp;

/// What is revoked.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum RevocationKey {
    /// All earlier tokens of a subject.
    Subject {
        /// Their `sub`, the service that they speak for, or the address or name of their person.
        name: Arc<str>,
    },
    Token {
        /// Its `jti`.
        id: Arc<str>,
    },
}

impl fmt::Display for RevocationKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Subject { name } => write!(f, "subject:{name}"),
            Self::Token { id } => write!(f, "token:{id}"),
        }
    }
}

impl FromStr for RevocationKey {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text.split_once(':') {
            Some(("subject", name)) => Ok(Self::Subject { name: name.into() }),
            Some(("token", id)) => Ok(Self::Token { id: id.into() }),
            _ => Err("names neither a subject nor a token"),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Revocation {
    /// What is revoked.
    pub key: RevocationKey,
    /// For a subject: the newest `iat` that is revoked. Like `iat`, it goes by the wall clock.
    pub issued_until: i64,
    /// When it was made.
    pub at: Timestamp,
    /// Who made it.
    pub by: Arc<str>,
    /// The operator's reason for the revocation.
    pub reason: Option<Arc<str>>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Revocations(pub OrdMap<RevocationKey, Arc<Revocation>>);

impl Revocations {
    /// Whether the caller's token is revoked.
    #[must_use]
    pub fn covers(&self, caller: &Principal) -> bool {
        let Some(token) = caller.token.as_ref().filter(|_| !self.0.is_empty()) else { return false };

        // A provider's `sub` is often an id that no operator knows.
        let service = caller.service.as_ref().map(ServiceName::as_str).filter(|name| *name != caller.subject);
        let is_older = |name: &str| {
            let found = self.0.get(&RevocationKey::Subject { name: name.into() });
            found.is_some_and(|found| token.issued_at.is_none_or(|at| at <= found.issued_until))
        };

        // Providers keep the capitals of an address, and operators do not type them.
        let is_named = |identity: &Identity| {
            is_older(&identity.qualified_subject())
                || identity.name.as_ref().is_some_and(|name| is_older(name) || is_older(&name.to_lowercase()))
        };

        is_older(&caller.subject)
            || service.is_some_and(is_older)
            || caller.identity.as_deref().is_some_and(is_named)
            || token
                .id
                .as_deref()
                .is_some_and(|id| self.0.contains_key(&RevocationKey::Token { id: id.into() }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::TokenInfo;

    fn is_revoked(key: &str, id: Option<&str>, issued_at: Option<i64>) -> bool {
        let key: RevocationKey = key.parse().unwrap();
        let revocation = Revocation {
            key: key.clone(),
            issued_until: 100,
            at: Timestamp::EPOCH,
            by: "ops".into(),
            reason: None,
        };
        let caller = Principal {
            subject: "0oa1@clients".to_owned(),
            service: Some("shop".parse().unwrap()),
            token: Some(TokenInfo { id: id.map(str::to_owned), issued_at, ..TokenInfo::default() }),
            ..Principal::default()
        };

        Revocations(OrdMap::unit(key, Arc::new(revocation))).covers(&caller)
    }

    #[test]
    fn a_subject_loses_its_earlier_tokens_and_those_without_a_time_under_either_name() {
        for key in ["subject:shop", "subject:0oa1@clients"] {
            assert_eq!([None, Some(100), Some(101)].map(|at| is_revoked(key, None, at)), [true, true, false]);
        }
        assert!(!is_revoked("subject:mail", Some("mail"), None));
    }

    #[test]
    fn an_id_revokes_only_its_token_whenever_that_was_issued() {
        assert_eq!(
            [Some("a"), Some("b"), None].map(|id| is_revoked("token:a", id, Some(101))),
            [true, false, false]
        );
    }
}
