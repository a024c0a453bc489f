//! Authentication: bearer tokens (JWT), their keys, and the cache of verified tokens.

mod address;
mod cache;
mod claims;
mod crypto;
mod error;
mod header;
mod keys;
mod no_grant;
mod refresh;
mod session;
mod token;
mod trust;
mod verifier;

use std::collections::BTreeSet;
use std::sync::Arc;

pub use claims::ClaimNames;
pub use crypto::install_crypto;
pub use error::{Mismatch, TokenError};
use hub_core::access::{Principal, Scope};
pub use keys::{KeyError, KeySet};
pub use refresh::{KeyRefresher, RefreshRequest};
pub use session::{LoginCodeError, LoginRequest};
pub use token::{Grant, MIN_SECRET_BYTES, issue};
pub use trust::{NamedIssuer, Requirements};
pub use verifier::Verifier;

/// How callers are authenticated.
#[derive(Clone, Debug)]
pub enum Access {
    /// By their token.
    Tokens(Arc<Verifier>),
    /// Not at all: every caller may do everything.
    Open(Arc<Principal>),
}

impl Access {
    /// Everyone may do everything (`--no-auth`).
    #[must_use]
    pub fn open() -> Self {
        Self::Open(Arc::new(Principal {
            subject: "anonymous".to_owned(),
            scopes: BTreeSet::from(Scope::ALL),
            ..Principal::default()
        }))
    }
}
