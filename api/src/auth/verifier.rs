//! Verifies tokens with keys, issuers and grants that can change at any time.

use std::collections::BTreeMap;
use std::sync::Arc;

use hub_core::access::{Grant, ISSUER_SEPARATOR, Principal};
use hub_core::time::Timestamp;
use parking_lot::Mutex;
use serde_json::Value;

use super::cache::{TokenCache, hash};
use super::session::SessionKeys;
use super::trust::Trust;
use super::{KeySet, LoginCodeError, LoginRequest, NamedIssuer, Requirements, TokenError};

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
        if !matches!(result, Err(TokenError::NoKey | TokenError::Signature | TokenError::NoProviderKeys(_))) {
            return result;
        }

        let trust = self.current();
        let Some(keys) = trust.provider_keys(token) else { return result };
        let Some(refresher) = keys.refresher() else { return result };
        let is_fresh = refresher.refresh().await;

        match self.verify(token, now) {
            Err(TokenError::NoKey) if !is_fresh && !keys.had_key_of(token) => {
                Err(self.current().provider_keys(token).unwrap_or(keys).unavailable())
            }
            result => result,
        }
    }

    /// Whom a token with a valid signature names, even outside its lifetime. Only for reports: this
    /// authorises nothing.
    pub fn holder_of(&self, token: &str) -> Option<Arc<Principal>> {
        let verified = self.cache.get(&hash(token)).or_else(|| self.current().verify(token).ok())?;
        Some(verified.principal)
    }

    /// The claims of a verified token from an identity provider.
    pub(crate) fn provider_claims(&self, token: &str) -> Option<Value> {
        self.current().provider_keys(token)?;
        Some(jsonwebtoken::dangerous::insecure_decode(token).ok()?.claims)
    }

    /// A token for the same caller that fits into a cookie. `None` if there is no secret, or the caller's
    /// issuer is gone.
    pub fn issue_session(&self, caller: &Principal, until: Timestamp) -> Option<String> {
        let trust = self.current();
        trust.sessions.issue(caller, until, &trust)
    }

    /// The same as a login code, which the command line exchanges for such a token.
    pub fn issue_login_code(
        &self,
        caller: &Principal,
        login: LoginRequest<'_>,
        now: Timestamp,
        until: Timestamp,
    ) -> Option<String> {
        let trust = self.current();
        trust.sessions.issue_login_code(caller, login, (now, until), &trust)
    }

    /// The token for a login code.
    ///
    /// # Errors
    /// The code is not valid, or `secret` is not that of its login.
    pub fn redeem_login_code(
        &self,
        code: &str,
        secret: &str,
        now: Timestamp,
    ) -> Result<String, LoginCodeError> {
        self.current().sessions.redeem(code, secret, now)
    }

    /// The caller of a verified token, with the further claims that its named issuer has about it.
    ///
    /// # Errors
    /// The caller has no named issuer, or the claims name nobody.
    pub fn with_claims(&self, caller: &Principal, claims: &Value) -> Result<Principal, TokenError> {
        let identity = caller.identity.as_ref().ok_or(TokenError::Subject)?;
        let principal = self.current().principal_from_grants(&identity.issuer, claims)?;
        Ok(Principal { token: caller.token.clone(), ..principal })
    }

    /// Whether a grant names this service, or this `ISSUER#SUB`.
    pub(crate) fn has_grant_for(&self, name: &str) -> bool {
        self.current().grants.iter().any(|grant| {
            let subject = grant.subject.as_deref().map(|subject| (grant.issuer.as_str(), subject));
            grant.service.as_ref().is_some_and(|service| service.as_str() == name)
                || (subject.is_some() && subject == name.split_once(ISSUER_SEPARATOR))
        })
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
