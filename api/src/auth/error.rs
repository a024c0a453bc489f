//! Why a token is refused.

/// Why a token was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    /// It is not a JWT, or its header or claims cannot be read.
    #[error("token cannot be read")]
    Malformed,
    /// No key fits its `alg` and `kid`.
    #[error("no key for the token's alg and kid")]
    NoKey,
    /// The same, but the keys of the identity provider could not be fetched.
    #[error("the keys of the identity provider could not be fetched, so the token cannot be checked")]
    NoProviderKeys,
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
    #[error("token is for another audience")]
    Audience,
    /// `iss` is not what the cluster requires.
    #[error("token is from another issuer")]
    Issuer,
    /// `exp` has passed.
    #[error("token has expired")]
    Expired,
    /// `nbf` is in the future.
    #[error("token is not valid yet")]
    NotYetValid,
}

impl TokenError {
    /// What is wrong with `token`, as a sentence. If the key is missing that the token was signed with, it is
    /// named.
    pub(crate) fn describe(self, token: &str) -> String {
        match (self, jsonwebtoken::decode_header(token)) {
            (Self::NoKey, Ok(header)) => {
                let kid = header.kid.map_or_else(|| "no kid".to_owned(), |kid| format!("kid {kid:?}"));
                format!("no key fits the token, which has alg {:?} and {kid}", header.alg)
            }
            _ => self.to_string(),
        }
    }
}
