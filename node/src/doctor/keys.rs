//! The keys that authenticate callers and other nodes.

use super::Finding;
use crate::auth::{check_token_key, required_key};
use crate::config::Config;

const PART: &str = "keys";

/// Whether there is every key that this configuration needs.
pub(super) fn diagnose(config: &Config) -> Finding {
    if let Err(error) = check_token_key(config).and_then(|()| required_key(config).map(drop)) {
        return Finding::failing(PART, error.code, error.detail);
    }
    if !config.auth.enabled {
        let found = "calls need no token: everybody who reaches this node may do everything";
        let cure = "for more than a test, set SECRET_KEY, and leave out --no-auth (auth.enabled = false)";
        return Finding::degraded(PART, found, cure);
    }
    Finding::ok(PART, "there is a key that checks tokens")
}
