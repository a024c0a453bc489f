//! Explains why no grant applies to a valid token: what it has brought, and what is missing. It names a grant
//! only if the caller nearly has it, because any employee can get such a token.

use hub_core::access::{Grant, Identity};
use serde_json::Value;

use super::NamedIssuer;
use super::claims::find_claim;
use super::error::quote;

/// How many groups or claims an explanation lists.
const MAX_LISTED: usize = 20;

/// `claims` are those of the provider.
pub(super) fn explain(identity: &Identity, claims: &Value, issuer: &NamedIssuer, grants: &[Grant]) -> String {
    let groups_claim = issuer.groups_claim.as_str();
    let cause = if !identity.groups.is_empty() {
        let hint = near_miss(identity, grants).unwrap_or_default();
        format!("its claim {groups_claim} has {}{hint}", list(identity.groups.iter()))
    } else if let Some(unverified) = issuer.unverified_address(claims) {
        unverified.explain(groups_claim, &format!("auth.issuers.{}.trust_email", identity.issuer))
    } else if claims["_claim_names"].get(groups_claim).is_some() || claims.get("hasgroups").is_some() {
        "the provider has left out its groups because there are too many: have it send only the groups that are \
         assigned to the application"
            .to_owned()
    } else if find_claim(claims, groups_claim).is_some() {
        format!("its claim {groups_claim} has no group")
    } else {
        let names = list(claims.as_object().into_iter().flat_map(|claims| claims.keys()));
        format!(
            "it has no claim {groups_claim}, only {names}: have the provider send the groups, which may need a scope in \
             ui.sso.scopes, or name another claim in groups_claim"
        )
    };
    format!("{}; {cause}", no_entry(identity))
}

/// A session may have lost the groups that had no grant.
pub(super) fn explain_session(identity: &Identity) -> String {
    format!("{}; once a group has one, sign in again", no_entry(identity))
}

fn no_entry(Identity { issuer, subject, .. }: &Identity) -> String {
    format!(
        "the token is valid, but auth.grants has no grant of the issuer {issuer} for the subject {subject:?} or one of its \
         groups"
    )
}

/// Keycloak sends the path of a group, and people mistype capitals.
fn near_miss(identity: &Identity, grants: &[Grant]) -> Option<String> {
    let plain = |group: &str| group.rsplit('/').next().unwrap_or(group).to_lowercase();
    let mut granted = grants
        .iter()
        .filter(|grant| grant.issuer == identity.issuer)
        .filter_map(|grant| grant.group.as_ref());

    granted.find_map(|granted| {
        let own = identity.groups.iter().find(|own| plain(own) == plain(granted))?;
        Some(format!(". There is a grant for {granted:?}, but a grant needs the exact text {own:?}"))
    })
}

fn list<'a>(texts: impl Iterator<Item = &'a String>) -> String {
    let texts: Vec<_> = texts.collect();
    let listed = quote(texts.iter().copied().take(MAX_LISTED), ", ");
    match texts.len().saturating_sub(MAX_LISTED) {
        0 => listed,
        more => format!("{listed} and {more} more"),
    }
}
