//! How the cluster's own tokens are made.

use std::time::Duration;

use hub_core::access::Scope;
use hub_core::time::Timestamp;
use jsonwebtoken::{Algorithm, EncodingKey, Header};
use serde::Serialize;

/// The shortest `SECRET_KEY`, in bytes.
pub const MIN_SECRET_BYTES: usize = 32;

/// The content of a new token.
#[derive(Clone, Debug)]
pub struct Grant<'a> {
    /// The service, or another subject.
    pub subject: &'a str,
    /// What it may do.
    pub scopes: &'a [Scope],
    /// Start of its validity.
    pub issued_at: Timestamp,
    /// How long it is valid.
    pub lifetime: Duration,
    /// The audience, if the cluster requires one.
    pub audience: Option<&'a str>,
    /// The issuer, if the cluster requires one.
    pub issuer: Option<&'a str>,
}

#[derive(Serialize)]
struct IssuedClaims<'a> {
    sub: &'a str,
    scope: String,
    iat: i64,
    exp: i64,
    #[serde(skip_serializing_if = "Option::is_none")]
    aud: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    iss: Option<&'a str>,
}

/// Creates an HS256 token.
///
/// # Errors
/// When signing fails.
pub fn issue(secret: &[u8], grant: &Grant<'_>) -> Result<String, jsonwebtoken::errors::Error> {
    super::crypto::install_crypto();
    let words: Vec<&str> = grant.scopes.iter().map(|scope| scope.into_str()).collect();
    let claims = IssuedClaims {
        sub: grant.subject,
        scope: words.join(" "),
        iat: grant.issued_at.as_millis().div_euclid(1_000),
        exp: grant.issued_at.plus(grant.lifetime).as_millis().div_euclid(1_000),
        aud: grant.audience,
        iss: grant.issuer,
    };
    jsonwebtoken::encode(&Header::new(Algorithm::HS256), &claims, &EncodingKey::from_secret(secret)?)
}
