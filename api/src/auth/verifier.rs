//! Verifies tokens with keys, issuers and grants that can change at any time.

use std::collections::BTreeMap;
use std::sync::Arc;

use hub_core::access::{Grant, Principal};
use hub_core::time::Timestamp;
use parking_lot::Mutex;

use super::cache::{TokenCache, hash};
use super::session::SessionKeys;
use super::trust::Trust;
use super::{KeySet, NamedIssuer, Requirements, TokenError};

/// Verifies tokens, and caches the results until anything changes that they rest on.
#[derive(Debug)]
pub struct Verifier {
    trust: Mutex<Arc<Trust>>,
    cache: TokenCache,
}

impl Verifier {
    /// A verifier with its first keys, and without named issuers.
    pub fn new(keys: KeySet, requirements: Requirements) -> Self {
        super::crypto::install_crypto();
        let trust = Trust { keys: Arc::new(keys), requirements, ..Trust::default() };
        Self { trust: Mutex::new(Arc::new(trust)), cache: TokenCache::default() }
    }

    /// Replaces all keys but those of the named issuers.
    pub fn set_keys(&self, keys: KeySet) {
        self.update(|trust| trust.keys = Arc::new(keys));
    }

    /// Replaces the named issuers and the grants together. An issuer with the same name and `iss` as before
    /// keeps its keys.
    pub fn set_issuers(&self, mut issuers: BTreeMap<String, NamedIssuer>, grants: &[Grant]) {
        self.update(|trust| {
            for (name, new) in &mut issuers {
                if let Some(old) = trust.issuers.get(name).filter(|old| old.issuer == new.issuer) {
                    new.keys = Arc::clone(&old.keys);
                }
            }
            trust.issuers = issuers;
            trust.grants = grants.into();
        });
    }

    /// Replaces the keys of a named issuer, unless the name now stands for another `iss`.
    pub fn set_issuer_keys(&self, name: &str, iss: &str, keys: KeySet) {
        self.update(|trust| {
            if let Some(issuer) = trust.issuers.get_mut(name).filter(|issuer| issuer.issuer == iss) {
                issuer.keys = Arc::new(keys);
            }
        });
    }

    /// Sets the secrets that all nodes share. The first signs sessions, and each verifies them.
    pub fn set_session_secrets(&self, secrets: &[&[u8]]) {
        self.update(|trust| trust.sessions = SessionKeys::derive(secrets));
    }

    /// The principal of a token that is valid at `now`.
    ///
    /// # Errors
    /// Why it is refused.
    pub fn verify(&self, token: &str, now: Timestamp) -> Result<Arc<Principal>, TokenError> {
        let hash = hash(token);
        if let Some(verified) = self.cache.get(&hash) {
            return verified.principal_at(now);
        }

        let trust = self.current();
        let verified = trust.verify(token)?;
        let principal = verified.clone().principal_at(now)?;

        let current = self.trust.lock();
        if Arc::ptr_eq(&current, &trust) {
            self.cache.put(hash, verified, now.as_millis());
        }
        Ok(principal)
    }

    /// Like [`Self::verify`]. If no key fits, the provider may have a new one, perhaps under an old name, so
    /// it is asked first.
    ///
    /// # Errors
    /// Why the token is refused.
    pub async fn verify_with_fresh_keys(
        &self,
        token: &str,
        now: Timestamp,
    ) -> Result<Arc<Principal>, TokenError> {
        let result = self.verify(token, now);
        if !matches!(result, Err(TokenError::NoKey | TokenError::Signature | TokenError::NoProviderKeys)) {
            return result;
        }

        let trust = self.current();
        let Some(keys) = trust.provider_keys(token) else { return result };
        let Some(refresher) = keys.refresher() else { return result };
        let is_fresh = refresher.refresh().await;

        match self.verify(token, now) {
            Err(TokenError::NoKey) if !is_fresh && !keys.had_key_of(token) => Err(TokenError::NoProviderKeys),
            result => result,
        }
    }

    /// Whom a token with a valid signature names, even outside its lifetime. Only for reports: this
    /// authorises nothing.
    pub(crate) fn holder_of(&self, token: &str) -> Option<Arc<Principal>> {
        let verified = self.cache.get(&hash(token)).or_else(|| self.current().verify(token).ok())?;
        Some(verified.principal)
    }

    /// A token for the same caller that fits into a cookie. `None` if there is no secret, or the caller's
    /// issuer is gone.
    pub fn issue_session(&self, caller: &Principal, until: Timestamp) -> Option<String> {
        let trust = self.current();
        trust.sessions.issue(caller, until, &trust)
    }

    /// Whether none of the caller's grants was withdrawn or changed since its token was verified.
    pub fn still_grants(&self, caller: &Principal) -> bool {
        let trust = self.current();
        caller.grants.iter().all(|grant| trust.grants.contains(grant))
    }

    /// The settings of the providers whose keys this node has never had.
    pub fn providers_without_keys(&self) -> Vec<String> {
        let trust = self.current();
        let named = trust.issuers.iter().filter(|(_, issuer)| issuer.keys.lacks_provider());
        let main = trust.keys.lacks_provider().then(|| "[auth]".to_owned());
        main.into_iter().chain(named.map(|(name, _)| format!("[auth.issuers.{name}]"))).collect()
    }

    fn current(&self) -> Arc<Trust> {
        Arc::clone(&self.trust.lock())
    }

    fn update(&self, change: impl FnOnce(&mut Trust)) {
        let mut current = self.trust.lock();
        let mut next = Trust::clone(&current);
        change(&mut next);

        *current = Arc::new(next);
        self.cache.clear();
    }
}
