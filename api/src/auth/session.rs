//! Session tokens: a provider's token, shortened to fit into a cookie, and signed with a key that all nodes
//! derive.
//!
//! For a named issuer, a session holds who the caller is, and not what it may do. So a change of the grants
//! reaches it.
//!
//! The command line gets its session through the browser, as a login code. Only whoever knows the secret
//! behind the code's challenge can exchange it for the session, as with PKCE (RFC 7636).

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use aws_lc_rs::{digest, hmac};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use hub_core::access::{Identity, Principal, TokenInfo};
use hub_core::id::ServiceName;
use hub_core::time::Timestamp;
use jsonwebtoken::{Algorithm, DecodingKey, EncodingKey, Header};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::keys::VerificationKey;
use super::trust::{Trust, VerifiedToken};
use super::{Mismatch, TokenError, no_grant};

pub(super) const SESSION_KID: &str = "message-hub-session";
const LOGIN_KID: &str = "message-hub-login";
/// Over 200 groups fit into a cookie so.
const GROUP_HASH_BYTES: usize = 9;
/// Up to this size, a session has the names of all groups, so that people can see what their provider sent.
const MAX_GROUP_NAME_BYTES: usize = 600;
/// How long a person may take to hand a login code to the command line.
const LOGIN_CODE_TTL: Duration = Duration::from_secs(300);

/// A login of the command line.
#[derive(Clone, Copy, Debug)]
pub struct LoginRequest<'a> {
    /// The hub's origin. The command line exchanges a code only there.
    pub origin: &'a str,
    /// The SHA-256 of its secret, in base64 for URLs.
    pub challenge: &'a str,
}

/// Why a login code gives no session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LoginCodeError {
    /// This hub has not signed it.
    #[error("the code is incomplete, or from another hub")]
    Invalid,
    /// It is too old.
    #[error("the code has expired")]
    Expired,
    /// The secret does not fit its challenge.
    #[error("the code belongs to another login")]
    OtherLogin,
}

#[derive(Serialize, Deserialize)]
struct LoginCode {
    iss: String,
    challenge: String,
    until_ms: i64,
    session: Session,
}

#[derive(Serialize, Deserialize)]
struct Session {
    sub: String,
    /// These two are those of the provider's token, so that its revocation ends the session.
    jti: Option<String>,
    iat: Option<i64>,
    until_ms: i64,
    rights: Rights,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Rights {
    /// `groups` has the hashes of those that had a grant at the sign-in, in base64.
    Granted {
        issuer: String,
        iss: String,
        name: Option<String>,
        groups: String,
        /// All groups, unless there are too many.
        #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
        group_names: BTreeSet<String>,
    },
    /// What the token itself has carried.
    Claimed { service: Option<ServiceName>, scopes: Vec<String>, manages: BTreeSet<String> },
}

impl Session {
    /// `None` if the caller has no token, or its issuer is gone.
    fn new(caller: &Principal, until: Timestamp, trust: &Trust) -> Option<Self> {
        let rights = match caller.identity.as_deref() {
            Some(Identity { issuer, name, groups, .. }) => {
                let granted: BTreeSet<_> =
                    caller.grants.iter().filter_map(|grant| grant.group.as_deref()).collect();
                let hashes: Vec<_> = granted.into_iter().flat_map(group_hash).collect();
                // JSON adds two quotes and a comma to each.
                let fits = groups.iter().map(|group| group.len() + 3).sum::<usize>() <= MAX_GROUP_NAME_BYTES;

                Rights::Granted {
                    issuer: issuer.clone(),
                    iss: trust.issuers.get(issuer)?.issuer.clone(),
                    name: name.clone(),
                    groups: URL_SAFE_NO_PAD.encode(hashes),
                    group_names: if fits { groups.clone() } else { BTreeSet::new() },
                }
            }
            None => Rights::Claimed {
                service: caller.service.clone(),
                scopes: caller.scopes.iter().map(|scope| scope.into_str().to_owned()).collect(),
                manages: caller.manages.clone(),
            },
        };

        let token = caller.token.as_ref()?;
        let sub = caller.identity.as_ref().map_or(&caller.subject, |identity| &identity.subject).clone();
        Some(Self { sub, jti: token.id.clone(), iat: token.issued_at, until_ms: until.as_millis(), rights })
    }
}

#[derive(Clone, Default)]
pub(super) struct SessionKeys(Vec<hmac::Tag>);

impl fmt::Debug for SessionKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SessionKeys(..)")
    }
}

impl SessionKeys {
    /// With keys of their own, sessions never pass as the cluster's tokens, not even at a node of an earlier
    /// version.
    pub(super) fn derive(secrets: &[&[u8]]) -> Self {
        let derive =
            |secret: &&[u8]| hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, secret), SESSION_KID.as_bytes());
        Self(secrets.iter().map(derive).collect())
    }

    pub(super) fn issue(&self, caller: &Principal, until: Timestamp, trust: &Trust) -> Option<String> {
        self.sign(SESSION_KID, &Session::new(caller, until, trust)?)
    }

    /// A code for a session that ends at `until`.
    pub(super) fn issue_login_code(
        &self,
        caller: &Principal,
        login: LoginRequest<'_>,
        (now, until): (Timestamp, Timestamp),
        trust: &Trust,
    ) -> Option<String> {
        let code = LoginCode {
            iss: login.origin.to_owned(),
            challenge: login.challenge.to_owned(),
            until_ms: now.plus(LOGIN_CODE_TTL).as_millis(),
            session: Session::new(caller, until, trust)?,
        };
        self.sign(LOGIN_KID, &code)
    }

    /// The token of the code's session.
    pub(super) fn redeem(&self, code: &str, secret: &str, now: Timestamp) -> Result<String, LoginCodeError> {
        let code: LoginCode = self.decode(code).ok_or(LoginCodeError::Invalid)?;
        if now.as_millis() >= code.until_ms {
            return Err(LoginCodeError::Expired);
        }
        if code.challenge != URL_SAFE_NO_PAD.encode(digest::digest(&digest::SHA256, secret.as_bytes())) {
            return Err(LoginCodeError::OtherLogin);
        }
        self.sign(SESSION_KID, &code.session).ok_or(LoginCodeError::Invalid)
    }

    fn sign(&self, kid: &str, claims: &impl Serialize) -> Option<String> {
        let header = Header { kid: Some(kid.to_owned()), ..Header::new(Algorithm::HS256) };
        let signed = EncodingKey::from_secret(self.0.first()?.as_ref())
            .and_then(|key| jsonwebtoken::encode(&header, claims, &key));
        signed.inspect_err(|error| tracing::error!(%error, "cannot sign a session")).ok()
    }

    fn decode<T: DeserializeOwned>(&self, token: &str) -> Option<T> {
        self.0.iter().find_map(|key| {
            let decoding = DecodingKey::from_secret(key.as_ref()).ok()?;
            VerificationKey::new(None, Algorithm::HS256, decoding).decode(token).ok()
        })
    }

    pub(super) fn verify(&self, token: &str, trust: &Trust) -> Result<VerifiedToken, TokenError> {
        let Session { sub, jti, iat, until_ms, rights } = self.decode(token).ok_or(TokenError::Signature)?;

        let mut principal = match rights {
            Rights::Granted { issuer, iss, name, groups: hashes, group_names: mut groups } => {
                if trust.issuers.get(&issuer).is_none_or(|named| named.issuer != iss) {
                    let expected = trust.issuers.values().map(|named| &named.issuer);
                    return Err(TokenError::Issuer(Mismatch::new([&iss], expected)));
                }
                groups.extend(find_groups(&hashes, trust)?);

                // Only people use a browser.
                let identity = Identity { issuer, subject: sub, name, is_person: true, groups };
                let reason = no_grant::explain_session(&identity);
                let principal = identity.into_principal(&trust.grants);
                Principal { no_grant_reason: principal.grants.is_empty().then_some(reason), ..principal }
            }
            Rights::Claimed { service, scopes, manages } => {
                let scopes = scopes.iter().filter_map(|scope| scope.parse().ok()).collect();
                Principal { subject: sub, service, scopes, manages, ..Principal::default() }
            }
        };

        let expires_at = Some(Timestamp::from_millis(until_ms));
        principal.token = Some(TokenInfo { id: jti, issued_at: iat, expires_at, uses_other_key: false });
        Ok(VerifiedToken { principal: Arc::new(principal), from_ms: i64::MIN, until_ms })
    }
}

/// The groups of the present grants that have one of these hashes.
fn find_groups(hashes: &str, trust: &Trust) -> Result<BTreeSet<String>, TokenError> {
    let hashes = URL_SAFE_NO_PAD.decode(hashes).map_err(|_| TokenError::Malformed)?;
    let hashes: BTreeSet<_> = hashes.chunks(GROUP_HASH_BYTES).collect();

    let granted = trust.grants.iter().filter_map(|grant| grant.group.as_ref());
    Ok(granted.filter(|group| hashes.contains(group_hash(group).as_slice())).cloned().collect())
}

fn group_hash(group: &str) -> Vec<u8> {
    digest::digest(&digest::SHA256, group.as_bytes())
        .as_ref()
        .iter()
        .copied()
        .take(GROUP_HASH_BYTES)
        .collect()
}
