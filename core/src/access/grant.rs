//! Grants: what the callers of a named issuer may do. Their tokens only say who they are.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde::Deserialize;

use super::rule::is_name_pattern;
use super::{Principal, Scope};
use crate::id::ServiceName;

/// Stands between the name of an issuer and a `sub` in the subject of a caller.
pub const ISSUER_SEPARATOR: char = '#';

/// The scopes that allow something only for the caller's own service.
const OWN_SERVICE_SCOPES: [Scope; 5] = [
    Scope::MessagesSend,
    Scope::MessagesRead,
    Scope::MessagesReceive,
    Scope::ServicesRegister,
    Scope::TopicsSubscribe,
];

/// Rights for one subject or one group of an issuer.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a table")]
pub struct Grant {
    /// The issuer's name in the settings.
    pub issuer: String,
    /// The `sub` that gets the rights.
    pub subject: Option<String>,
    /// Or the group whose members do.
    pub group: Option<String>,
    /// The service that they speak for.
    pub service: Option<ServiceName>,
    #[serde(default)]
    pub scopes: BTreeSet<Scope>,
    /// Patterns of the services and topics that they manage.
    #[serde(default)]
    pub manages: Vec<String>,
}

impl Grant {
    /// Checks that it can take effect after the `earlier` ones.
    ///
    /// # Errors
    /// The field that cannot work, and why.
    pub fn check(&self, earlier: &[Self]) -> Result<(), (&'static str, String)> {
        let (field, name) = match (&self.subject, &self.group) {
            (Some(subject), None) => ("subject", subject),
            (None, Some(group)) => ("group", group),
            (None, None) => return Err(("subject", "is required, unless there is a group".to_owned())),
            (Some(_), Some(_)) => {
                return Err(("group", "cannot be combined with a subject: write two grants".to_owned()));
            }
        };
        if name.is_empty() || name.trim() != name || name.contains('*') {
            return Err((
                field,
                "must be the exact text of the claim, without * or blanks at its ends".to_owned(),
            ));
        }

        if self.scopes.is_empty() && self.manages.is_empty() {
            return Err(("scopes", "is required, unless the grant has `manages`".to_owned()));
        }
        if let Some(error) = self.manages.iter().find_map(|pattern| check_managed_pattern(pattern).err()) {
            return Err(("manages", error));
        }

        let Some(service) = &self.service else {
            return match OWN_SERVICE_SCOPES.iter().find(|scope| self.scopes.contains(scope)) {
                Some(scope) => Err((
                    "service",
                    format!("is required: {} is about the caller's own service", scope.into_str()),
                )),
                None => Ok(()),
            };
        };
        let has_same_callers = |other: &&Self| {
            (&other.issuer, &other.subject, &other.group) == (&self.issuer, &self.subject, &self.group)
        };
        match earlier
            .iter()
            .filter(has_same_callers)
            .filter_map(|other| other.service.as_ref())
            .find(|other| *other != service)
        {
            Some(other) => Err((
                "service",
                format!("must be {other}, as in an earlier grant for {name}: a token speaks for one service"),
            )),
            None => Ok(()),
        }
    }

    fn applies_to(&self, identity: &Identity) -> bool {
        self.issuer == identity.issuer
            && (self.subject.as_ref() == Some(&identity.subject)
                || self.group.as_ref().is_some_and(|group| identity.groups.contains(group)))
    }
}

/// Checks an entry of `manages`.
///
/// # Errors
/// It can match no name.
pub fn check_managed_pattern(pattern: &str) -> Result<(), String> {
    if is_name_pattern(pattern) {
        return Ok(());
    }
    Err(format!("{pattern:?} is not the name of a service or a topic, in which * stands for any characters"))
}

/// Who a named issuer says that a caller is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The issuer's name in the settings.
    pub issuer: String,
    /// The `sub`.
    pub subject: String,
    /// The caller's address or name. It gives no rights, but a revocation can name it.
    pub name: Option<String>,
    /// False for a workload.
    pub is_person: bool,
    pub groups: BTreeSet<String>,
}

impl Identity {
    /// The subject with its issuer, such as `company#00u1`.
    pub fn qualified_subject(&self) -> String {
        format!("{}{ISSUER_SEPARATOR}{}", self.issuer, self.subject)
    }

    /// The caller, with the rights of all grants that apply. The first one with a service decides which
    /// service it speaks for.
    pub fn into_principal(self, grants: &[Grant]) -> Principal {
        let mut grants: Vec<_> = grants.iter().filter(|grant| grant.applies_to(&self)).cloned().collect();
        let service = grants.iter().find_map(|grant| grant.service.clone());
        grants.retain(|grant| grant.service.is_none() || grant.service == service);

        Principal {
            // Idempotency keys and sagas belong to the subject, and must outlast a change from the hub's own
            // tokens.
            subject: service.as_ref().map_or_else(|| self.qualified_subject(), ToString::to_string),
            no_service_reason: service.is_none().then(|| "none of its grants has a `service`".to_owned()),
            service,
            scopes: grants.iter().flat_map(|grant| grant.scopes.iter().copied()).collect(),
            manages: grants.iter().flat_map(|grant| grant.manages.iter().cloned()).collect(),
            identity: Some(Arc::new(self)),
            grants,
            ..Principal::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn grant(mut fields: Value) -> Grant {
        fields["issuer"] = json!("company");
        serde_json::from_value(fields).unwrap()
    }

    #[test]
    fn a_grant_that_cannot_work_is_refused_with_its_field() {
        let earlier = [grant(json!({"subject": "a", "service": "orders", "scopes": ["messages:send"]}))];

        for (fields, field) in [
            (json!({"manages": ["a"]}), "subject"),
            (json!({"subject": "system:*", "manages": ["a"]}), "subject"),
            (json!({"subject": "a", "group": "b", "manages": ["a"]}), "group"),
            (json!({"group": "a"}), "scopes"),
            (json!({"group": "a", "manages": ["a, b"]}), "manages"),
            (json!({"group": "a", "scopes": ["messages:send"]}), "service"),
            (json!({"subject": "a", "service": "mail", "scopes": ["messages:send"]}), "service"),
        ] {
            assert_eq!(grant(fields).check(&earlier).unwrap_err().0, field);
        }
    }

    #[test]
    fn the_scopes_of_one_service_do_not_pass_to_another() {
        let grants = [
            grant(json!({"group": "a", "service": "orders", "scopes": ["messages:read"]})),
            grant(json!({"group": "b", "service": "mail", "scopes": ["messages:send"]})),
            grant(json!({"group": "b", "scopes": ["services:read"]})),
        ];
        let groups = ["a".to_owned(), "b".to_owned()].into();
        let (issuer, subject) = ("company".to_owned(), "ada".to_owned());

        let caller =
            Identity { issuer, subject, name: None, is_person: true, groups }.into_principal(&grants);

        assert_eq!(caller.subject, "orders");
        assert_eq!(caller.scopes, [Scope::MessagesRead, Scope::ServicesRead].into());
    }
}
