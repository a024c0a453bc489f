//! What the claims of a verified token say: who calls, and what they may do. The cluster's own tokens have
//! one form; identity providers name the same things in their own ways.

use std::collections::{BTreeMap, BTreeSet};

use hub_core::access::{Identity, Principal, Scope};
use hub_core::id::ServiceName;
use serde::Deserialize;
use serde_json::Value;

use super::NamedIssuer;
use super::address::UnverifiedAddress;

/// The longest subject, in characters.
const MAX_SUBJECT_LEN: usize = 255;
/// A person's name is cut after this many characters.
const MAX_NAME_CHARS: usize = 80;

/// The claims that mean the same everywhere. Times are seconds since the epoch, possibly with a fraction.
#[derive(Debug, Default, Deserialize)]
pub(super) struct RegisteredClaims {
    pub(super) exp: Option<f64>,
    pub(super) nbf: Option<f64>,
    pub(super) aud: Option<OneOrMany>,
    pub(super) iss: Option<String>,
}

impl RegisteredClaims {
    pub(super) fn audiences(&self) -> &[String] {
        match &self.aud {
            Some(OneOrMany::One(one)) => std::slice::from_ref(one),
            Some(OneOrMany::Many(many)) => many,
            None => &[],
        }
    }
}

/// One audience or several.
#[derive(Debug, Deserialize)]
#[serde(untagged)]
pub(super) enum OneOrMany {
    One(String),
    Many(Vec<String>),
}

/// Which claims of a token name the caller's service and scopes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClaimNames {
    /// The claims that hold scopes, as words in one text or as a list. Dots lead into objects:
    /// `realm_access.roles`.
    pub scopes: Vec<String>,
    /// The claim that names the caller's service.
    pub service: String,
    /// Maps values of that claim to services, for callers that it does not name by their service's name.
    pub services: BTreeMap<String, ServiceName>,
    /// Whether an address in that claim counts if the token does not say that it is verified.
    pub trust_email: bool,
}

impl Default for ClaimNames {
    /// As in the cluster's own tokens.
    fn default() -> Self {
        Self {
            scopes: vec!["scope".to_owned()],
            service: "sub".to_owned(),
            services: BTreeMap::new(),
            trust_email: false,
        }
    }
}

impl ClaimNames {
    /// The caller; `None` if the claims do not say who it is.
    pub(super) fn principal(&self, claims: &Value) -> Option<Principal> {
        let text = |name| find_claim(claims, name).and_then(Value::as_str).filter(|text| !text.is_empty());
        let named = text(&self.service).filter(|_| self.unverified_address(claims).is_none());
        let subject = text("sub").or(named).filter(|subject| subject.chars().count() <= MAX_SUBJECT_LEN)?;
        let service = named.and_then(|name| self.services.get(name).cloned().or_else(|| name.parse().ok()));
        Some(Principal {
            subject: subject.to_owned(),
            service,
            scopes: self.scopes(claims),
            ..Principal::default()
        })
    }

    /// Why the claims name no service, and where an operator can enter it.
    pub(super) fn missing_service_hint(&self, claims: &Value) -> String {
        let claim = &self.service;
        if let Some(unverified) = self.unverified_address(claims) {
            return unverified.explain(claim, "auth.trust_email");
        }

        match find_claim(claims, claim).and_then(Value::as_str).filter(|value| !value.is_empty()) {
            Some(value) => {
                format!("its claim {claim} is {value:?}: add \"{value}=SERVICE\" to auth.services")
            }
            None => format!("it has no text in the claim {claim}, which auth.service_claim names"),
        }
    }

    fn unverified_address(&self, claims: &Value) -> Option<UnverifiedAddress> {
        UnverifiedAddress::find(claims, &self.service, self.trust_email)
    }

    /// The scopes known here; a token may carry others for other services.
    fn scopes(&self, claims: &Value) -> BTreeSet<Scope> {
        let words = self.scopes.iter().flat_map(|name| texts(claims, name)).flat_map(str::split_whitespace);
        words.filter_map(|word| word.parse().ok()).collect()
    }
}

/// The caller of a named issuer; `None` if the claims do not say who it is.
pub(super) fn identity(claims: &Value, issuer_name: &str, issuer: &NamedIssuer) -> Option<Identity> {
    let text = |name: &str| claims.get(name)?.as_str().filter(|text| !text.is_empty());
    let name = ["email", "preferred_username", "name"].into_iter().find_map(text);
    let groups_count = issuer.unverified_address(claims).is_none();

    let identity = Identity {
        issuer: issuer_name.to_owned(),
        subject: text("sub")?.to_owned(),
        name: name.map(|name| name.chars().take(MAX_NAME_CHARS).collect()),
        is_person: name.is_some() && !is_from_client_credentials(claims),
        groups: texts(claims, &issuer.groups_claim).filter(|_| groups_count).map(str::to_owned).collect(),
    };
    (identity.qualified_subject().chars().count() <= MAX_SUBJECT_LEN).then_some(identity)
}

/// Whether a program has got the token for itself. Most such tokens have no name. Those of Google have the
/// client as their subject, as RFC 9068 recommends, and Keycloak gives them a user with this prefix.
fn is_from_client_credentials(claims: &Value) -> bool {
    ["azp", "client_id"].iter().any(|client| claims.get(client) == claims.get("sub"))
        || claims["preferred_username"].as_str().is_some_and(|name| name.starts_with("service-account-"))
}

/// The texts of a claim that is one text, or a list.
pub(super) fn texts<'a>(claims: &'a Value, name: &str) -> impl Iterator<Item = &'a str> + use<'a> {
    let items = match find_claim(claims, name) {
        Some(Value::Array(items)) => items.as_slice(),
        Some(single) => std::slice::from_ref(single),
        None => &[],
    };
    items.iter().filter_map(Value::as_str)
}

/// The claim of this name, or the one that its dots lead to. Names may contain dots themselves:
/// `https://example.com/roles`.
pub(super) fn find_claim<'a>(claims: &'a Value, name: &str) -> Option<&'a Value> {
    claims.get(name).or_else(|| {
        let dots = name.match_indices('.');
        dots.filter_map(|(at, _)| Some((claims.get(name.get(..at)?)?, name.get(at + 1..)?)))
            .find_map(|(inner, rest)| find_claim(inner, rest))
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn names(scopes: &[&str], service: &str) -> ClaimNames {
        let scopes = scopes.iter().map(ToString::to_string).collect();
        ClaimNames { scopes, service: service.to_owned(), ..ClaimNames::default() }
    }

    #[test]
    fn scopes_are_found_in_every_form() {
        let wanted = BTreeSet::from([Scope::MessagesRead, Scope::MessagesSend]);
        for (name, claims) in [
            ("scope", json!({"scope": "openid messages:read messages:send"})),
            ("scp", json!({"scp": ["messages:send", "messages:read", 7, null]})),
            ("realm_access.roles", json!({"realm_access": {"roles": ["messages:send", "messages:read"]}})),
            ("a.b.c", json!({"a": {}, "a.b": {"c": "messages:send messages:read"}})),
            ("https://hub.test/roles", json!({"https://hub.test/roles": ["messages:send", "messages:read"]})),
        ] {
            assert_eq!(names(&[name], "sub").scopes(&claims), wanted, "{name}");
            assert!(names(&["roles"], "sub").scopes(&claims).is_empty(), "{name}");
        }
        let both = json!({"scp": "messages:read", "roles": ["messages:send"]});
        assert_eq!(names(&["scp", "roles"], "sub").scopes(&both), wanted);
        for odd in [json!({"scope": 7}), json!({"scope": null}), json!({"scope": {"a": "messages:send"}})] {
            assert!(ClaimNames::default().scopes(&odd).is_empty(), "{odd}");
        }
    }

    #[test]
    fn an_address_names_a_service_only_once_it_is_known_to_be_verified() {
        let mut names = names(&["scope"], "email");
        names.services.insert("shop@example.com".to_owned(), "shop".parse().unwrap());
        let claims = |flag| json!({"sub": "7f3a", "email": "shop@example.com", "email_verified": flag});

        for (flag, trust_email, is_named) in
            [(Some(true), false, true), (None, false, false), (None, true, true), (Some(false), true, false)]
        {
            names.trust_email = trust_email;
            let caller = names.principal(&claims(flag)).unwrap();
            assert_eq!(caller.service.is_some(), is_named, "{flag:?}, {trust_email}");
        }

        names.trust_email = false;
        assert!(names.missing_service_hint(&claims(None)).contains("auth.trust_email"));
    }

    #[test]
    fn a_service_is_known_by_its_claim() {
        let mut names = names(&["scope"], "azp");
        names.services.insert("0oa1B2".to_owned(), "shop".parse().unwrap());
        for (claims, subject, service) in [
            (json!({"sub": "7f3a", "azp": "stock"}), "7f3a", Some("stock")),
            (json!({"sub": "7f3a", "azp": "0oa1B2"}), "7f3a", Some("shop")),
            (json!({"azp": "stock"}), "stock", Some("stock")),
            (json!({"sub": "stock"}), "stock", None),
            (json!({"sub": "stock", "azp": "No Service"}), "stock", None),
        ] {
            let found = names.principal(&claims).unwrap();
            let name = found.service.as_ref().map(ServiceName::as_str);
            assert_eq!((found.subject.as_str(), name), (subject, service), "{claims}");
        }
        let why = names.missing_service_hint(&json!({"sub": "stock", "azp": "0oa3C4"}));
        assert_eq!(why, "its claim azp is \"0oa3C4\": add \"0oa3C4=SERVICE\" to auth.services");
        let why = names.missing_service_hint(&json!({"sub": "stock"}));
        assert!(why.contains("claim azp"), "{why}");
        for nobody in [json!({}), json!({"sub": ""}), json!({"sub": 7}), json!({"sub": "x".repeat(256)})] {
            assert_eq!(names.principal(&nobody), None, "{nobody}");
        }
    }
}
