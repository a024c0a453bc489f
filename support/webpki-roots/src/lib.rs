//! An empty trust store in place of the published `webpki-roots`.
//!
//! sqlx adds `sslrootcert` to this list, so with the published one, `sslmode=verify-ca` accepts any publicly
//! issued certificate. Now a client trusts only the authorities that the hub gives it; `hub-tls` has the
//! public ones. Remove this crate once sqlx can leave out its built-in roots.

use rustls_pki_types::TrustAnchor;

/// No authority.
pub const TLS_SERVER_ROOTS: &[TrustAnchor<'static>] = &[];
