//! Callers and their permissions.

use std::collections::BTreeSet;
use std::sync::Arc;

use hub_types::enums::UnknownWord;
use hub_types::pattern::matches_pattern;
use serde::{Deserialize, Deserializer};
use strum::{EnumString, IntoStaticStr, VariantNames};

use super::{Actor, Grant, Identity};
use crate::id::ServiceName;
use crate::time::Timestamp;

/// One permission.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, EnumString, IntoStaticStr, VariantNames,
)]
#[strum(serialize_all = "snake_case", const_into_str)]
#[strum(parse_err_ty = UnknownWord, parse_err_fn = UnknownWord::of::<Self>)]
pub enum Scope {
    /// Send messages as the caller's own service.
    #[strum(serialize = "messages:send")]
    MessagesSend,
    /// Read messages that the caller sent or is the target of.
    #[strum(serialize = "messages:read")]
    MessagesRead,
    /// See the state of every message, but not its content.
    #[strum(serialize = "messages:track")]
    MessagesTrack,
    /// Send as anyone, read and change every message.
    #[strum(serialize = "messages:admin")]
    MessagesAdmin,
    /// Receive and acknowledge the messages of the caller's own service.
    #[strum(serialize = "messages:receive")]
    MessagesReceive,
    /// Register and change the caller's own service.
    #[strum(serialize = "services:register")]
    ServicesRegister,
    /// Read the registry.
    #[strum(serialize = "services:read")]
    ServicesRead,
    /// Create topics, and delete those that the caller manages.
    #[strum(serialize = "topics:manage")]
    TopicsManage,
    /// Subscribe the caller's own service to topics.
    #[strum(serialize = "topics:subscribe")]
    TopicsSubscribe,
    /// Begin and join transactions.
    Transactions,
    /// Operate circuit breakers.
    #[strum(serialize = "breakers:admin")]
    BreakersAdmin,
    /// Operate the cluster; register and change any service.
    #[strum(serialize = "cluster:admin")]
    ClusterAdmin,
}

impl Scope {
    pub const ALL: [Self; 12] = [
        Self::MessagesSend,
        Self::MessagesRead,
        Self::MessagesTrack,
        Self::MessagesAdmin,
        Self::MessagesReceive,
        Self::ServicesRegister,
        Self::ServicesRead,
        Self::TopicsManage,
        Self::TopicsSubscribe,
        Self::Transactions,
        Self::BreakersAdmin,
        Self::ClusterAdmin,
    ];
}

impl<'de> Deserialize<'de> for Scope {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let word = String::deserialize(deserializer)?;
        word.parse().map_err(|_| {
            serde::de::Error::custom(format!(
                "{word:?} is not a scope; there are {}",
                Self::VARIANTS.join(", ")
            ))
        })
    }
}

/// What tells a token from others of the same subject.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TokenInfo {
    /// Its `jti`.
    pub id: Option<String>,
    /// Its `iat`, in whole seconds.
    pub issued_at: Option<i64>,
    /// From when on it is refused.
    pub expires_at: Option<Timestamp>,
    /// Whether it is signed with `OTHER_SECRET_KEY`.
    pub uses_other_key: bool,
}

/// A verified caller.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Principal {
    /// The token's subject, verbatim. For a named issuer, see [`Identity::into_principal`].
    pub subject: String,
    /// The service that the subject names; `None` if the subject is not a valid service name.
    pub service: Option<ServiceName>,
    /// Why an identity provider's token names no service, and what helps.
    pub no_service_reason: Option<String>,
    /// Why no grant applies to a named issuer's token, and what helps.
    pub no_grant_reason: Option<String>,
    pub scopes: BTreeSet<Scope>,
    /// Patterns of the services and topics that it manages.
    pub manages: BTreeSet<String>,
    /// Set if its token is from a named issuer.
    pub identity: Option<Arc<Identity>>,
    /// Where the rights of such a token come from.
    pub grants: Vec<Grant>,
    /// Its token; `None` if calls need none.
    pub token: Option<TokenInfo>,
    /// Set if a topic has or had the name of its service: see
    /// [`State::publications_until`](crate::control::State::publications_until).
    pub publications_until: Option<Timestamp>,
}

impl Principal {
    /// Whether the caller has this scope.
    #[must_use]
    pub fn has_scope(&self, scope: Scope) -> bool {
        self.scopes.contains(&scope)
    }

    /// Whether the caller may do anything. Any pod or employee can get a token without rights from an
    /// identity provider.
    pub fn has_any_right(&self) -> bool {
        !self.scopes.is_empty() || !self.manages.is_empty()
    }

    /// Whether the caller manages this service or topic.
    pub fn manages(&self, name: &ServiceName) -> bool {
        self.manages.iter().any(|pattern| matches_pattern(pattern, name.as_str()))
    }

    /// Who the audit log names: the person or the workload, even if a grant lets it speak for a service.
    pub fn actor(&self) -> String {
        match &self.identity {
            Some(identity) => {
                Actor { id: &identity.qualified_subject(), name: identity.name.as_deref() }.to_string()
            }
            None => self.subject.clone(),
        }
    }

    /// Whether a named issuer says that the caller is a person. A grant may still let it speak for a service.
    pub fn is_person(&self) -> bool {
        self.identity.as_ref().is_some_and(|identity| identity.is_person)
    }

    /// Whether the caller is this service.
    #[must_use]
    pub fn is_service(&self, service: &ServiceName) -> bool {
        self.service.as_ref() == Some(service)
    }

    /// Whether a message that was sent to `target` at this time is for the caller, and not for a topic of the
    /// same name.
    #[must_use]
    pub fn is_target(&self, target: &ServiceName, sent_at: Timestamp) -> bool {
        self.is_service(target) && self.publications_until.is_none_or(|until| sent_at > until)
    }

    /// Whether the caller may send messages as `service`.
    #[must_use]
    pub fn may_send_as(&self, service: &ServiceName) -> bool {
        self.has_scope(Scope::MessagesAdmin)
            || (self.has_scope(Scope::MessagesSend) && self.is_service(service))
    }

    /// Whether the caller may receive and acknowledge the messages of `service`.
    #[must_use]
    pub fn may_consume(&self, service: &ServiceName) -> bool {
        self.has_scope(Scope::MessagesAdmin)
            || (self.has_scope(Scope::MessagesReceive) && self.is_service(service))
    }

    /// Whether the caller may change the subscriptions of `service`.
    #[must_use]
    pub fn may_subscribe(&self, service: &ServiceName) -> bool {
        self.has_scope(Scope::ClusterAdmin)
            || (self.has_scope(Scope::TopicsSubscribe) && self.is_service(service))
    }

    /// Whether the caller may register and change `service`.
    #[must_use]
    pub fn may_register(&self, service: &ServiceName) -> bool {
        self.has_scope(Scope::ClusterAdmin)
            || (self.has_scope(Scope::ServicesRegister) && self.is_service(service))
    }
}
