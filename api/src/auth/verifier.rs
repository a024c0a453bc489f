//! Verifies tokens, identifies their callers, and caches the results.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use aws_lc_rs::digest;
use hub_core::access::{Principal, TokenInfo};
use hub_core::time::Timestamp;
use jsonwebtoken::Algorithm;
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::Value;

use super::claims::{ClaimNames, RegisteredClaims};
use super::keys::{KeySet, VerificationKey};

/// How far clocks may differ.
const LEEWAY: Duration = Duration::from_secs(5);

/// The longest accepted token, in bytes.
const MAX_TOKEN_BYTES: usize = 8_192;

/// Why a token was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    /// It is not a JWT, or its header or claims cannot be read.
    #[error("token cannot be read")]
    Malformed,
    /// No key fits its `alg` and `kid`.
    #[error("no key for the token's alg and kid")]
    NoKey,
    /// The same, but the keys of the identity provider could not be fetched yet.
    #[error("the keys of the identity provider could not be fetched yet, so the token cannot be checked")]
    NoProviderKeys,
    /// The signature is wrong.
    #[error("signature does not fit")]
    Signature,
    /// The claim that names the caller is missing, empty or too long.
    #[error("token does not say who calls: it has no usable sub")]
    Subject,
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
    /// What is wrong with `token`, as a sentence. If the key is missing that the token was signed with, it is named.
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

/// Further claims that every token must have.
#[derive(Clone, Debug, Default)]
pub struct Requirements {
    /// Its `aud`.
    pub audience: Option<String>,
    /// Its `iss`.
    pub issuer: Option<String>,
    /// Where tokens of an identity provider say who calls, and what they may do.
    pub claims: ClaimNames,
}

/// Verifies tokens. The keys can be changed at any time.
#[derive(Debug)]
pub struct Verifier {
    keys: Mutex<Arc<KeySet>>,
    requirements: Requirements,
    cache: TokenCache,
    key_miss: AtomicBool,
}

impl Verifier {
    /// A verifier with its first keys.
    #[must_use]
    pub fn new(keys: KeySet, requirements: Requirements) -> Self {
        super::install_crypto();
        Self {
            keys: Mutex::new(Arc::new(keys)),
            requirements,
            cache: TokenCache::default(),
            key_miss: AtomicBool::new(false),
        }
    }

    /// Replaces the keys: from now on, only tokens signed with these are valid.
    pub fn set_keys(&self, keys: KeySet) {
        let mut current = self.keys.lock();
        *current = Arc::new(keys);
        self.cache.clear();
    }

    /// Whether a token of an identity provider has matched no key since the last call. The provider may then have a new key,
    /// perhaps under an old name.
    pub fn take_key_miss(&self) -> bool {
        self.key_miss.swap(false, Ordering::Relaxed)
    }

    /// The principal of a token that is valid at `now`.
    ///
    /// # Errors
    /// Why it is refused.
    pub fn verify(&self, token: &str, now: Timestamp) -> Result<Arc<Principal>, TokenError> {
        let now_ms = now.as_millis();
        let hash = hash(token);
        if let Some(verified) = self.cache.get(&hash) {
            return check_validity_period(verified, now_ms);
        }
        let keys = Arc::clone(&self.keys.lock());
        let verified = self.verify_uncached(token, &keys)?;
        let principal = check_validity_period(verified.clone(), now_ms)?;
        let current = self.keys.lock();
        if Arc::ptr_eq(&current, &keys) {
            self.cache.put(hash, verified, now_ms);
        }
        Ok(principal)
    }

    fn verify_uncached(&self, token: &str, keys: &KeySet) -> Result<VerifiedToken, TokenError> {
        if token.len() > MAX_TOKEN_BYTES {
            return Err(TokenError::Malformed);
        }
        let header = jsonwebtoken::decode_header(token).map_err(|_| TokenError::Malformed)?;
        let mut found = Err(TokenError::NoKey);
        for key in keys.find(header.alg, header.kid.as_deref()) {
            found = decode_claims(token, key).map(|claims| (claims, key));
            if !matches!(found, Err(TokenError::Signature)) {
                break;
            }
        }
        if matches!(found, Err(TokenError::NoKey | TokenError::Signature)) && !is_symmetric(header.alg) {
            self.key_miss.store(true, Ordering::Relaxed);
            if keys.lacks_provider() {
                return Err(TokenError::NoProviderKeys);
            }
        }
        let (claims, key) = found?;
        let is_own = key.is_cluster_key();
        let registered = RegisteredClaims::deserialize(&claims).map_err(|_| TokenError::Malformed)?;
        let audience = self.requirements.audience.as_deref();
        if audience.is_some_and(|wanted| !registered.aud.as_ref().is_some_and(|aud| aud.contains(wanted))) {
            return Err(TokenError::Audience);
        }
        if self.requirements.issuer.is_some() && registered.iss != self.requirements.issuer {
            return Err(TokenError::Issuer);
        }
        let own = ClaimNames::default();
        let names = if is_own { &own } else { &self.requirements.claims };
        let mut principal = names.principal(&claims).ok_or(TokenError::Subject)?;
        if !is_own && principal.service.is_none() {
            principal.no_service_reason = Some(names.missing_service_hint(&claims));
        }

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
}

const fn is_symmetric(algorithm: Algorithm) -> bool {
    matches!(algorithm, Algorithm::HS256 | Algorithm::HS384 | Algorithm::HS512)
}

fn decode_claims(token: &str, key: &VerificationKey) -> Result<Value, TokenError> {
    let decoded = jsonwebtoken::decode(token, &key.decoding, &key.validation);
    decoded.map(|token| token.claims).map_err(|error| match error.kind() {
        jsonwebtoken::errors::ErrorKind::InvalidSignature => TokenError::Signature,
        _ => TokenError::Malformed,
    })
}

fn check_validity_period(verified: VerifiedToken, now_ms: i64) -> Result<Arc<Principal>, TokenError> {
    if now_ms >= verified.until_ms {
        Err(TokenError::Expired)
    } else if now_ms < verified.from_ms {
        Err(TokenError::NotYetValid)
    } else {
        Ok(verified.principal)
    }
}

/// `as` saturates, and turns NaN into 0: both are safe here.
fn seconds_to_ms(seconds: f64) -> i64 {
    (seconds * 1_000.0) as i64
}

/// The hash of a token: the cache holds no token.
type TokenHash = [u8; 32];

/// Maximum number of tokens in the cache.
const CACHE_CAPACITY: usize = 4_096;

/// A verified token.
#[derive(Clone, Debug)]
struct VerifiedToken {
    /// The token's principal.
    principal: Arc<Principal>,
    /// Valid from this moment, in milliseconds since the epoch; leeway included.
    from_ms: i64,
    /// Valid before this moment, in milliseconds since the epoch; leeway included.
    until_ms: i64,
}

/// A bounded map of verified tokens: a caller sends the same one thousands of times.
#[derive(Debug, Default)]
struct TokenCache {
    tokens: Mutex<HashMap<TokenHash, VerifiedToken>>,
}

fn hash(token: &str) -> TokenHash {
    let mut out = TokenHash::default();
    let digest = digest::digest(&digest::SHA256, token.as_bytes());
    out.iter_mut().zip(digest.as_ref()).for_each(|(to, from)| *to = *from);
    out
}

impl TokenCache {
    fn get(&self, token: &TokenHash) -> Option<VerifiedToken> {
        self.tokens.lock().get(token).cloned()
    }

    fn put(&self, token: TokenHash, verified: VerifiedToken, now_ms: i64) {
        let mut tokens = self.tokens.lock();
        if tokens.len() >= CACHE_CAPACITY {
            tokens.retain(|_, kept| kept.until_ms > now_ms);
            if tokens.len() >= CACHE_CAPACITY {
                tokens.clear();
            }
        }
        tokens.insert(token, verified);
    }

    fn clear(&self) {
        self.tokens.lock().clear();
    }
}
