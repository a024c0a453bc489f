//! The crypto library that signs and verifies tokens.

/// Chooses the one crypto library for tokens. Safe to call more than once.
pub fn install_crypto() {
    // An error only means that a provider is already installed, and this build has only one.
    let _already = jsonwebtoken::crypto::aws_lc::DEFAULT_PROVIDER.install_default();
}
