//! Access tokens (HS256), signed with the cluster's key.

use std::time::Duration;

use hub_core::access::Scope;
use hub_core::error::code;
use hub_core::id::ServiceName;
use jsonwebtoken::{Algorithm, EncodingKey, Header};
use message_hub_client::source;
use secrecy::{ExposeSecret, SecretString};
use serde::Serialize;

/// Shortest key, in bytes. `serve` refuses shorter ones, too.
const MIN_KEY_BYTES: usize = 32;

/// The claims of a token.
#[derive(Clone, Debug, Serialize)]
pub struct Claims {
    /// The service.
    sub: String,
    /// Scopes, separated by spaces.
    scope: String,
    iat: u64,
    exp: u64,
    /// The audience. Without one, every cluster with this key accepts the token.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub aud: Option<String>,
    /// The issuer, if the cluster requires one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub iss: Option<String>,
    /// Patterns of the services and topics that its holder manages.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub manages: Vec<String>,
}

/// Each signed token gets an id of its own, by which it can be revoked.
#[derive(Serialize)]
struct ClaimsWithId<'a> {
    #[serde(flatten)]
    claims: &'a Claims,
    jti: String,
}

/// Why a token cannot be signed.
#[derive(Debug, thiserror::Error)]
pub enum TokenError {
    /// The key is too short; the cluster would refuse it, too.
    #[error(
        "{}: the key has {bytes} bytes but needs at least {MIN_KEY_BYTES}; create one: openssl rand -base64 48",
        code::NO_KEY
    )]
    ShortKey {
        /// Its length.
        bytes: usize,
    },
    /// No id could be made.
    #[error(transparent)]
    Randomness(#[from] source::NoRandomness),
    /// Signing failed.
    #[error(transparent)]
    Signing(#[from] jsonwebtoken::errors::Error),
}

impl Claims {
    /// Creates claims that are valid from now on.
    #[must_use]
    pub fn new(service: &ServiceName, scopes: &[Scope], ttl: Duration) -> Self {
        let now = source::unix_seconds();
        let mut words: Vec<&str> = scopes.iter().copied().map(<&str>::from).collect();
        words.dedup();
        Self {
            sub: service.to_string(),
            scope: words.join(" "),
            iat: now,
            exp: now.saturating_add(ttl.as_secs()),
            aud: None,
            iss: None,
            manages: Vec::new(),
        }
    }

    /// Signs the token.
    ///
    /// # Errors
    /// The key is too short, or signing failed.
    pub fn sign(&self, key: &SecretString) -> Result<SecretString, TokenError> {
        let key = key.expose_secret().as_bytes();
        if key.len() < MIN_KEY_BYTES {
            return Err(TokenError::ShortKey { bytes: key.len() });
        }

        let claims = ClaimsWithId { claims: self, jti: source::request_key()? };
        let token =
            jsonwebtoken::encode(&Header::new(Algorithm::HS256), &claims, &EncodingKey::from_secret(key)?)?;
        Ok(SecretString::from(token))
    }
}

#[cfg(test)]
mod tests {
    use jsonwebtoken::{DecodingKey, Validation};

    use super::*;

    #[test]
    fn tokens_can_be_checked() {
        let key = "0123456789abcdef0123456789abcdef";
        let service = "character".parse().unwrap();
        let scopes = [Scope::MessagesSend, Scope::ServicesRead];
        let token = Claims::new(&service, &scopes, Duration::from_secs(60)).sign(&key.into()).unwrap();
        let read = jsonwebtoken::decode::<serde_json::Value>(
            token.expose_secret(),
            &DecodingKey::from_secret(key.as_bytes()).unwrap(),
            &Validation::new(Algorithm::HS256),
        )
        .unwrap();
        assert_eq!(read.claims["sub"], "character");
        assert_eq!(read.claims["scope"], "messages:send services:read");
        let lifetime = read.claims["exp"].as_u64().unwrap() - read.claims["iat"].as_u64().unwrap();
        assert_eq!(lifetime, 60);
    }
}
