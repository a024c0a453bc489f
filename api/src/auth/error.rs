//! Why a token is refused.

use std::fmt;

use super::keys::ALGORITHMS;

/// How much of an unverified value an error repeats, in characters.
const MAX_QUOTED_CHARS: usize = 200;

/// Why a token was refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    /// It is not a JWT, or its header or claims cannot be read.
    #[error("token cannot be read")]
    Malformed,
    /// Its `alg` is not one that the hub verifies.
    #[error("token is signed with {0}, but the hub verifies only {ALGORITHMS}")]
    Algorithm(String),
    /// Its header has `crit`, and the hub knows no extension (RFC 7515, section 4.1.11).
    #[error("token needs a header extension (crit) that the hub does not know")]
    Critical,
    /// The provider has signed it for another purpose, such as a logout.
    #[error("token has the type {0}, which does not authenticate a caller")]
    Type(&'static str),
    /// No key fits its `alg` and `kid`.
    #[error("no key for the token's alg and kid")]
    NoKey,
    /// The same, but the keys of the identity provider could not be fetched, for this reason if it is known.
    #[error(
        "the keys of the identity provider could not be fetched, so the token cannot be checked{}",
        .0.as_ref().map(|reason| format!(": {reason}")).unwrap_or_default()
    )]
    NoProviderKeys(Option<String>),
    /// The signature is wrong.
    #[error("signature does not fit")]
    Signature,
    /// The claim that names the caller is missing, empty or too long.
    #[error("token does not say who calls: it has no usable sub")]
    Subject,
    /// The subject has the form that only the callers of a named issuer have.
    #[error("token's sub begins with the name of one of auth.issuers and #, which is reserved")]
    ReservedSubject,
    /// `exp` is missing.
    #[error("token has no exp")]
    NoExpiry,
    /// `aud` is not what the cluster requires.
    #[error("token is for another audience: its aud is {0}")]
    Audience(Mismatch),
    /// `iss` is not what the cluster requires.
    #[error("token is from another issuer: its iss is {0}")]
    Issuer(Mismatch),
    /// `exp` has passed.
    #[error("token has expired")]
    Expired,
    /// `nbf` is in the future.
    #[error("token is not valid yet")]
    NotYetValid,
}

/// The values of a claim, and those that the hub accepts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mismatch {
    found: String,
    expected: String,
}

impl Mismatch {
    pub(super) fn new<'a>(
        found: impl IntoIterator<Item = &'a String>,
        expected: impl IntoIterator<Item = &'a String>,
    ) -> Self {
        Self { found: quote(found, " and "), expected: quote(expected, " or ") }
    }
}

impl fmt::Display for Mismatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.found.as_str() {
            "" => write!(f, "missing, and the hub expects {}", self.expected),
            found => write!(f, "{found:.MAX_QUOTED_CHARS$}, but the hub expects {}", self.expected),
        }
    }
}

/// Quotes show the blank or the last slash that makes two values differ.
pub(super) fn quote<'a>(values: impl IntoIterator<Item = &'a String>, separator: &str) -> String {
    values.into_iter().map(|value| format!("{value:?}")).collect::<Vec<_>>().join(separator)
}

impl TokenError {
    /// What is wrong with `token`, as a sentence. If the key is missing that the token was signed with, it is
    /// named.
    pub(crate) fn describe(&self, token: &str) -> String {
        match (self, jsonwebtoken::decode_header(token)) {
            (Self::NoKey, Ok(header)) => {
                let kid = header.kid.map_or_else(|| "no kid".to_owned(), |kid| format!("kid {kid:?}"));
                format!("no key fits the token, which has alg {:?} and {kid}", header.alg)
            }
            _ => self.to_string(),
        }
    }
}
