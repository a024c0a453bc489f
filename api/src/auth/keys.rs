//! The keys that tokens are verified with. A key decides which algorithms it is for; the token's own claim
//! only selects among these.

use std::collections::BTreeSet;

use jsonwebtoken::jwk::{AlgorithmParameters, EllipticCurve, Jwk, PublicKeyUse};
use jsonwebtoken::{Algorithm, DecodingKey, Validation};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

use super::token::MIN_SECRET_BYTES;
use super::{KeyRefresher, TokenError};

/// The algorithms of identity providers, for people.
pub(super) const ALGORITHMS: &str = "RS256, RS384, RS512, PS256, PS384, PS512, ES256, ES384 and EdDSA";

/// Why keys were refused.
#[derive(Debug, thiserror::Error)]
pub enum KeyError {
    /// `SECRET_KEY` is too short to be safe.
    #[error(
        "secret key has {0} bytes, but at least {MIN_SECRET_BYTES} are needed; make one with `openssl rand -base64 48`"
    )]
    ShortSecret(usize),
    /// The JWKS is not valid.
    #[error("key set cannot be read")]
    Jwks(#[source] serde_json::Error),
    /// The JWKS holds no usable key. Says for each key in it why it cannot be used.
    #[error("key set holds no key that can be used{}", join_reasons(.0))]
    Empty(Vec<String>),
}

fn join_reasons(reasons: &[String]) -> String {
    if reasons.is_empty() { String::new() } else { format!(": {}", reasons.join("; ")) }
}

/// A key with one of its algorithms.
pub(super) struct VerificationKey {
    pub(super) kid: Option<String>,
    pub(super) algorithm: Algorithm,
    pub(super) decoding: DecodingKey,
    pub(super) validation: Validation,
    /// Whether it is `OTHER_SECRET_KEY`.
    pub(super) is_other_secret: bool,
}

impl VerificationKey {
    /// Whether it is the cluster's own key, and not one of an identity provider.
    pub(super) fn is_cluster_key(&self) -> bool {
        self.algorithm == Algorithm::HS256
    }

    /// The claims of a token that this key has signed.
    pub(super) fn decode<T: DeserializeOwned>(&self, token: &str) -> Result<T, TokenError> {
        let decoded = jsonwebtoken::decode(token, &self.decoding, &self.validation);
        decoded.map(|token| token.claims).map_err(|error| match error.kind() {
            jsonwebtoken::errors::ErrorKind::InvalidSignature => TokenError::Signature,
            _ => TokenError::Malformed,
        })
    }

    pub(super) fn new(kid: Option<String>, algorithm: Algorithm, decoding: DecodingKey) -> Self {
        // The library checks the signature; time and audience are checked here, by our clock.
        let mut validation = Validation::new(algorithm);
        validation.required_spec_claims.clear();
        validation.validate_exp = false;
        validation.validate_nbf = false;
        validation.validate_aud = false;
        Self { kid, algorithm, decoding, validation, is_other_secret: false }
    }
}

/// All keys of a cluster: its own secret, the keys of an identity provider, or both.
#[derive(Default)]
pub struct KeySet {
    keys: Vec<VerificationKey>,
    former_kids: BTreeSet<String>,
    lacks_provider: bool,
    /// Why the provider's keys could not be fetched the last time.
    fetch_error: Option<String>,
    refresher: Option<KeyRefresher>,
}

impl std::fmt::Debug for KeySet {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list().entries(self.keys.iter().map(|key| (&key.kid, key.algorithm))).finish()
    }
}

impl KeySet {
    /// Adds `SECRET_KEY`, for HS256.
    ///
    /// # Errors
    /// `ShortSecret` below 32 bytes.
    pub fn with_secret(self, secret: &[u8]) -> Result<Self, KeyError> {
        self.with_symmetric_key(secret, false)
    }

    /// Adds `OTHER_SECRET_KEY`. A metric counts the requests that use it.
    ///
    /// # Errors
    /// `ShortSecret` below 32 bytes.
    pub fn with_other_secret(self, secret: &[u8]) -> Result<Self, KeyError> {
        self.with_symmetric_key(secret, true)
    }

    fn with_symmetric_key(mut self, secret: &[u8], is_other_secret: bool) -> Result<Self, KeyError> {
        if secret.len() < MIN_SECRET_BYTES {
            return Err(KeyError::ShortSecret(secret.len()));
        }

        let decoding = DecodingKey::from_secret(secret).map_err(|_| KeyError::ShortSecret(secret.len()))?;
        let key = VerificationKey::new(None, Algorithm::HS256, decoding);
        self.keys.push(VerificationKey { is_other_secret, ..key });
        Ok(self)
    }

    /// Adds the signing keys of a JWKS document (RFC 7517), or of a single JWK: RSA, P-256, P-384 and
    /// Ed25519. Others are ignored, as the RFC demands: a provider may have them for other clients.
    ///
    /// # Errors
    /// When the document cannot be read, or none of its keys can be used.
    pub fn with_jwks(mut self, document: &str) -> Result<Self, KeyError> {
        let listed = match serde_json::from_str(document).map_err(KeyError::Jwks)? {
            JwksDocument::Set { keys } => keys,
            JwksDocument::Single(key) => vec![Value::Object(key)],
        };
        let before = self.keys.len();
        let mut ignored = Vec::new();
        for (at, key) in listed.iter().enumerate() {
            match parse_jwk(key) {
                Ok(keys) => self.keys.extend(keys),
                Err(reason) => {
                    let kid = key.get("kid").and_then(Value::as_str);
                    let name = kid.map_or_else(|| format!("number {}", at + 1), str::to_owned);
                    ignored.push(format!("key {name} {reason}"));
                }
            }
        }
        if self.keys.len() == before {
            return Err(KeyError::Empty(ignored));
        }
        if !ignored.is_empty() {
            tracing::debug!(?ignored, "some keys of a key set cannot be used");
        }
        Ok(self)
    }

    /// Marks that the keys of the identity provider could not be fetched yet: tokens that no key here fits
    /// may be valid.
    #[must_use]
    pub fn without_provider(self) -> Self {
        Self { lacks_provider: true, ..self }
    }

    /// Says why the provider's keys could not be fetched the last time, for the callers who need them.
    #[must_use]
    pub fn with_fetch_error(self, fetch_error: Option<String>) -> Self {
        Self { fetch_error, ..self }
    }

    /// Says whom to ask if a token fits none of these keys.
    #[must_use]
    pub fn refreshed_by(self, refresher: KeyRefresher) -> Self {
        Self { refresher: Some(refresher), ..self }
    }

    /// The ids of its keys.
    pub fn kids(&self) -> impl Iterator<Item = &str> {
        self.keys.iter().filter_map(|key| key.kid.as_deref())
    }

    /// Sets the ids that earlier versions of this set had. A token that names one of them has no new key of
    /// the provider.
    #[must_use]
    pub fn with_former_kids(self, former_kids: BTreeSet<String>) -> Self {
        Self { former_kids, ..self }
    }

    pub(super) fn had_key_of(&self, token: &str) -> bool {
        let kid = jsonwebtoken::decode_header(token).ok().and_then(|header| header.kid);
        kid.is_some_and(|kid| self.former_kids.contains(&kid))
    }

    pub(super) const fn refresher(&self) -> Option<&KeyRefresher> {
        self.refresher.as_ref()
    }

    /// Whether it has, or is to get, keys besides the cluster's own.
    pub(super) fn has_provider(&self) -> bool {
        self.lacks_provider || self.keys.iter().any(|key| !key.is_cluster_key())
    }

    /// Whether the keys of the identity provider could not be fetched yet.
    pub(super) const fn lacks_provider(&self) -> bool {
        self.lacks_provider
    }

    /// The refusal of a token whose key the provider may have.
    pub(super) fn unavailable(&self) -> TokenError {
        TokenError::NoProviderKeys(self.fetch_error.clone())
    }

    /// The keys that a token with this header may have been signed with. A token or a key without a `kid`
    /// fits every other.
    pub(super) fn find<'a>(
        &'a self,
        algorithm: Algorithm,
        kid: Option<&'a str>,
    ) -> impl Iterator<Item = &'a VerificationKey> {
        let named = move |key: &&VerificationKey| {
            key.kid.as_deref().is_none_or(|own| kid.is_none_or(|kid| kid == own))
        };
        self.keys.iter().filter(move |key| key.algorithm == algorithm).filter(named)
    }
}

/// What a key set may look like.
#[derive(Deserialize)]
#[serde(untagged)]
enum JwksDocument {
    Set { keys: Vec<Value> },
    Single(Map<String, Value>),
}

/// The key for each of its algorithms, or the reason why no token can be verified with it.
fn parse_jwk(key: &Value) -> Result<Vec<VerificationKey>, String> {
    let jwk = Jwk::deserialize(key).map_err(|error| format!("cannot be read: {error}"))?;
    if jwk.common.public_key_use == Some(PublicKeyUse::Encryption) {
        return Err("is for encryption".to_owned());
    }

    // Many providers leave `alg` out. All algorithms of one type of key are then safe to allow.
    let mut algorithms = algorithms_of_type(&jwk)?.to_vec();
    if let Some(named) = key["alg"].as_str() {
        algorithms.retain(|algorithm| named.parse().ok() == Some(*algorithm));
        if algorithms.is_empty() {
            return Err(format!("is for {named}, which the hub does not verify with such a key"));
        }
    }

    let decoding = DecodingKey::from_jwk(&jwk).map_err(|error| format!("is damaged: {error}"))?;
    let for_algorithm =
        |algorithm| VerificationKey::new(jwk.common.key_id.clone(), algorithm, decoding.clone());
    Ok(algorithms.into_iter().map(for_algorithm).collect())
}

fn algorithms_of_type(jwk: &Jwk) -> Result<&'static [Algorithm], &'static str> {
    use Algorithm::{ES256, ES384, EdDSA, PS256, PS384, PS512, RS256, RS384, RS512};

    match &jwk.algorithm {
        AlgorithmParameters::RSA(_) => Ok(&[RS256, RS384, RS512, PS256, PS384, PS512]),
        AlgorithmParameters::EllipticCurve(key) if key.curve == EllipticCurve::P256 => Ok(&[ES256]),
        AlgorithmParameters::EllipticCurve(key) if key.curve == EllipticCurve::P384 => Ok(&[ES384]),
        AlgorithmParameters::OctetKeyPair(key) if key.curve == EllipticCurve::Ed25519 => Ok(&[EdDSA]),
        AlgorithmParameters::OctetKey(_) => Err("is symmetric: use SECRET_KEY for that"),
        _ => Err("is none of RSA, P-256, P-384 and Ed25519"),
    }
}
