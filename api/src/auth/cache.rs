//! The tokens that were verified, by their hashes.

use std::collections::HashMap;

use aws_lc_rs::digest;
use parking_lot::Mutex;

use super::trust::VerifiedToken;

/// The hash of a token: the cache holds no token.
type TokenHash = [u8; 32];

/// Maximum number of tokens in the cache.
const CACHE_CAPACITY: usize = 4_096;

/// A bounded map of verified tokens: a caller sends the same one thousands of times.
#[derive(Debug, Default)]
pub(super) struct TokenCache {
    tokens: Mutex<HashMap<TokenHash, VerifiedToken>>,
}

pub(super) fn hash(token: &str) -> TokenHash {
    let mut out = TokenHash::default();
    let digest = digest::digest(&digest::SHA256, token.as_bytes());
    out.iter_mut().zip(digest.as_ref()).for_each(|(to, from)| *to = *from);
    out
}

impl TokenCache {
    pub(super) fn get(&self, token: &TokenHash) -> Option<VerifiedToken> {
        self.tokens.lock().get(token).cloned()
    }

    pub(super) fn put(&self, token: TokenHash, verified: VerifiedToken, now_ms: i64) {
        let mut tokens = self.tokens.lock();
        if tokens.len() >= CACHE_CAPACITY {
            tokens.retain(|_, kept| kept.until_ms > now_ms);
            if tokens.len() >= CACHE_CAPACITY {
                tokens.clear();
            }
        }
        tokens.insert(token, verified);
    }

    pub(super) fn clear(&self) {
        self.tokens.lock().clear();
    }
}
