//! Whose tokens a node accepts at one moment, and the caller that each token stands for.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use hub_core::access::{Grant, ISSUER_SEPARATOR, Principal, TokenInfo};
use hub_core::time::Timestamp;
use jsonwebtoken::{Algorithm, Header};
use serde::Deserialize as _;
use serde_json::Value;

use super::address::UnverifiedAddress;
use super::claims::{self, ClaimNames, RegisteredClaims};
use super::keys::{KeySet, VerificationKey};
use super::session::{SESSION_KID, SessionKeys};
use super::{Mismatch, TokenError, header, no_grant};

/// How far clocks may differ.
const LEEWAY: Duration = Duration::from_secs(5);
/// The longest accepted token, in bytes. That holds about 900 groups.
const MAX_TOKEN_BYTES: usize = 48 << 10;
/// The member of the claim `events` that makes a token a logout token, also without a `typ`.
const LOGOUT_EVENT: &str = "http://schemas.openid.net/event/backchannel-logout";

/// Further claims that every token must have, unless it is from a named issuer.
#[derive(Clone, Debug, Default)]
pub struct Requirements {
    /// Its `aud`. A token that the cluster's key has signed may have none.
    pub audience: Option<String>,
    /// Its `iss`.
    pub issuer: Option<String>,
    /// Where tokens of an identity provider say who calls, and what they may do.
    pub claims: ClaimNames,
}

/// An issuer whose tokens have only what grants give them.
#[derive(Clone, Debug)]
pub struct NamedIssuer {
    /// The `iss` of its tokens.
    pub issuer: String,
    /// Their `aud`.
    pub audience: String,
    /// The claim with the caller's groups.
    pub groups_claim: String,
    /// Whether an address in that claim counts if the token does not say that it is verified.
    pub trust_email: bool,
    /// Its keys.
    pub keys: Arc<KeySet>,
}

impl NamedIssuer {
    pub(super) fn unverified_address(&self, claims: &Value) -> Option<UnverifiedAddress> {
        UnverifiedAddress::find(claims, &self.groups_claim, self.trust_email)
    }
}

/// A verified token.
#[derive(Clone, Debug)]
pub(super) struct VerifiedToken {
    /// The token's principal.
    pub(super) principal: Arc<Principal>,
    /// Valid from this moment, in milliseconds since the epoch; leeway included.
    pub(super) from_ms: i64,
    /// Valid before this moment, in milliseconds since the epoch; leeway included.
    pub(super) until_ms: i64,
}

impl VerifiedToken {
    pub(super) fn principal_at(self, now: Timestamp) -> Result<Arc<Principal>, TokenError> {
        if now.as_millis() >= self.until_ms {
            Err(TokenError::Expired)
        } else if now.as_millis() < self.from_ms {
            Err(TokenError::NotYetValid)
        } else {
            Ok(self.principal)
        }
    }
}

#[derive(Clone, Debug, Default)]
pub(super) struct Trust {
    /// The cluster's own keys, and those of the provider whose tokens carry their scopes.
    pub(super) keys: Arc<KeySet>,
    pub(super) requirements: Requirements,
    pub(super) issuers: BTreeMap<String, NamedIssuer>,
    pub(super) grants: Arc<[Grant]>,
    pub(super) sessions: SessionKeys,
}

/// What a token says before its signature is checked. It only selects the keys.
struct Unverified {
    header: Header,
    registered: RegisteredClaims,
}

impl Unverified {
    fn parse(token: &str) -> Result<Self, TokenError> {
        if token.len() > MAX_TOKEN_BYTES {
            return Err(TokenError::Malformed);
        }
        let header = header::parse(token)?;
        let claims = jsonwebtoken::dangerous::insecure_decode(token).map(|token| token.claims);

        // Claims that cannot be read are refused after the signature.
        Ok(Self { header, registered: claims.unwrap_or_default() })
    }

    /// Only the cluster itself signs so.
    const fn is_symmetric(&self) -> bool {
        matches!(self.header.alg, Algorithm::HS256 | Algorithm::HS384 | Algorithm::HS512)
    }

    fn is_from(&self, issuer: &NamedIssuer) -> bool {
        !self.is_symmetric() && self.registered.iss.as_ref() == Some(&issuer.issuer)
    }

    /// The claims, and the key that has signed them.
    fn check_signature<'a>(
        &'a self,
        token: &str,
        keys: &'a KeySet,
    ) -> Result<(Value, &'a VerificationKey), TokenError> {
        let mut failure = TokenError::NoKey;
        for key in keys.find(self.header.alg, self.header.kid.as_deref()) {
            match key.decode(token) {
                Err(TokenError::Signature) => failure = TokenError::Signature,
                result => return result.map(|claims| (claims, key)),
            }
        }
        Err(if keys.lacks_provider() && !self.is_symmetric() { keys.unavailable() } else { failure })
    }
}

impl Trust {
    pub(super) fn verify(&self, token: &str) -> Result<VerifiedToken, TokenError> {
        let unverified = Unverified::parse(token)?;
        if unverified.header.kid.as_deref() == Some(SESSION_KID) {
            return self.sessions.verify(token, self);
        }

        if let Some((name, issuer)) = self.named_issuer(&unverified) {
            let (claims, key) = unverified.check_signature(token, &issuer.keys)?;
            return with_validity(self.principal_from_grants(name, &claims)?, &claims, key);
        }

        let checked = unverified.check_signature(token, &self.keys);
        let (claims, key) = checked.map_err(|error| self.true_cause(&unverified, error))?;
        with_validity(self.principal_from_claims(&claims, key)?, &claims, key)
    }

    /// The key set that would hold a new key for this token.
    pub(super) fn provider_keys(&self, token: &str) -> Option<&KeySet> {
        let unverified = Unverified::parse(token).ok().filter(|unverified| !unverified.is_symmetric())?;
        Some(self.named_issuer(&unverified).map_or(&self.keys, |(_, issuer)| &issuer.keys))
    }

    fn named_issuer(&self, token: &Unverified) -> Option<(&String, &NamedIssuer)> {
        self.issuers.iter().find(|(_, issuer)| {
            token.is_from(issuer) && token.registered.audiences().contains(&issuer.audience)
        })
    }

    /// A token that was meant for a named issuer lacks no key: it has missed that issuer.
    fn true_cause(&self, token: &Unverified, error: TokenError) -> TokenError {
        if token.is_symmetric() || self.issuers.is_empty() || self.keys.has_provider() {
            return error;
        }

        let same_issuer = self.issuers.values().filter(|issuer| token.is_from(issuer));
        let audiences: Vec<_> = same_issuer.map(|issuer| &issuer.audience).collect();
        if audiences.is_empty() {
            let issuers: BTreeSet<_> = self.issuers.values().map(|issuer| &issuer.issuer).collect();
            TokenError::Issuer(Mismatch::new(&token.registered.iss, issuers))
        } else {
            TokenError::Audience(Mismatch::new(token.registered.audiences(), audiences))
        }
    }

    /// The caller of the named issuer `name`, with the rights of its grants.
    pub(super) fn principal_from_grants(&self, name: &str, claims: &Value) -> Result<Principal, TokenError> {
        let issuer = self.issuers.get(name).ok_or(TokenError::NoKey)?;
        let identity = claims::identity(claims, name, issuer).ok_or(TokenError::Subject)?;

        let mut principal = identity.into_principal(&self.grants);
        if let Some(identity) = principal.identity.as_ref().filter(|_| principal.grants.is_empty()) {
            principal.no_grant_reason = Some(no_grant::explain(identity, claims, issuer, &self.grants));
        }
        Ok(principal)
    }

    /// The caller of a token that carries its own rights.
    fn principal_from_claims(&self, claims: &Value, key: &VerificationKey) -> Result<Principal, TokenError> {
        let Requirements { audience, issuer, claims: provider_names } = &self.requirements;
        let registered = RegisteredClaims::deserialize(claims).map_err(|_| TokenError::Malformed)?;
        let needs_audience = !key.is_cluster_key() || registered.aud.is_some();
        if needs_audience && audience.as_ref().is_some_and(|wanted| !registered.audiences().contains(wanted))
        {
            return Err(TokenError::Audience(Mismatch::new(registered.audiences(), audience)));
        }
        if issuer.is_some() && registered.iss != *issuer {
            return Err(TokenError::Issuer(Mismatch::new(&registered.iss, issuer)));
        }

        let names = if key.is_cluster_key() { &ClaimNames::default() } else { provider_names };
        let mut principal = names.principal(claims).ok_or(TokenError::Subject)?;
        if principal
            .subject
            .split_once(ISSUER_SEPARATOR)
            .is_some_and(|(name, _)| self.issuers.contains_key(name))
        {
            return Err(TokenError::ReservedSubject);
        }

        if key.is_cluster_key() {
            principal.manages = claims::texts(claims, "manages").map(str::to_owned).collect();
        } else if principal.service.is_none() {
            principal.no_service_reason = Some(names.missing_service_hint(claims));
        }
        Ok(principal)
    }
}

fn with_validity(
    mut principal: Principal,
    claims: &Value,
    key: &VerificationKey,
) -> Result<VerifiedToken, TokenError> {
    if claims["events"].get(LOGOUT_EVENT).is_some() {
        return Err(TokenError::Type(header::LOGOUT_TYPE));
    }

    let registered = RegisteredClaims::deserialize(claims).map_err(|_| TokenError::Malformed)?;
    let leeway = LEEWAY.as_millis() as i64;
    let until_ms = seconds_to_ms(registered.exp.ok_or(TokenError::NoExpiry)?).saturating_add(leeway);
    let from_ms = registered.nbf.map_or(i64::MIN, |nbf| seconds_to_ms(nbf).saturating_sub(leeway));

    principal.token = Some(TokenInfo {
        id: claims.get("jti").map(|id| id.as_str().map_or_else(|| id.to_string(), str::to_owned)),
        issued_at: claims.get("iat").and_then(Value::as_f64).map(|seconds| seconds as i64),
        expires_at: Some(Timestamp::from_millis(until_ms)),
        uses_other_key: key.is_other_secret,
    });
    Ok(VerifiedToken { principal: Arc::new(principal), from_ms, until_ms })
}

/// `as` saturates, and turns NaN into 0: both are safe here.
fn seconds_to_ms(seconds: f64) -> i64 {
    (seconds * 1_000.0) as i64
}
