//! Session tokens: a provider's token, shortened to fit into a cookie, and signed with a key that all nodes
//! derive.
//!
//! For a named issuer, a session holds who the caller is, and not what it may do. So a change of the grants
//! reaches it.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use aws_lc_rs::{digest, hmac};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use hub_core::access::{Identity, Principal, TokenInfo};
use hub_core::id::ServiceName;
use hub_core::time::Timestamp;
use jsonwebtoken::{Algorithm, DecodingKey, EncodingKey, Header};
use serde::{Deserialize, Serialize};

use super::TokenError;
use super::keys::VerificationKey;
use super::trust::{Trust, VerifiedToken};

pub(super) const SESSION_KID: &str = "message-hub-session";
/// Over 200 groups fit into a cookie so.
const GROUP_HASH_BYTES: usize = 9;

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
    Granted { issuer: String, iss: String, name: Option<String>, groups: String },
    /// What the token itself has carried.
    Claimed { service: Option<ServiceName>, scopes: Vec<String>, manages: BTreeSet<String> },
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
        let rights = match caller.identity.as_deref() {
            Some(Identity { issuer, name, .. }) => {
                let groups: BTreeSet<_> =
                    caller.grants.iter().filter_map(|grant| grant.group.as_deref()).collect();
                Rights::Granted {
                    issuer: issuer.clone(),
                    iss: trust.issuers.get(issuer)?.issuer.clone(),
                    name: name.clone(),
                    groups: URL_SAFE_NO_PAD
                        .encode(groups.into_iter().flat_map(group_hash).collect::<Vec<_>>()),
                }
            }
            None => Rights::Claimed {
                service: caller.service.clone(),
                scopes: caller.scopes.iter().map(|scope| scope.as_str().to_owned()).collect(),
                manages: caller.manages.clone(),
            },
        };
        let token = caller.token.as_ref()?;
        let sub = caller.identity.as_ref().map_or(&caller.subject, |identity| &identity.subject).clone();
        let session =
            Session { sub, jti: token.id.clone(), iat: token.issued_at, until_ms: until.as_millis(), rights };

        let header = Header { kid: Some(SESSION_KID.to_owned()), ..Header::new(Algorithm::HS256) };
        let signed =
            jsonwebtoken::encode(&header, &session, &EncodingKey::from_secret(self.0.first()?.as_ref()));
        signed.inspect_err(|error| tracing::error!(%error, "cannot sign a session")).ok()
    }

    pub(super) fn verify(&self, token: &str, trust: &Trust) -> Result<VerifiedToken, TokenError> {
        let decode = |key: &hmac::Tag| {
            VerificationKey::new(None, Algorithm::HS256, DecodingKey::from_secret(key.as_ref()))
                .decode(token)
                .ok()
        };
        let Session { sub, jti, iat, until_ms, rights } =
            self.0.iter().find_map(decode).ok_or(TokenError::Signature)?;

        let mut principal = match rights {
            Rights::Granted { issuer, iss, name, groups } => {
                trust.issuers.get(&issuer).filter(|named| named.issuer == iss).ok_or(TokenError::Issuer)?;
                Identity { issuer, subject: sub, name, groups: find_groups(&groups, trust)? }
                    .into_principal(&trust.grants)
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
