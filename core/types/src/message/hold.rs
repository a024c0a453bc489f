//! The `error_message` of a held message that has ended without being released.

/// Its transaction was rolled back.
pub const ROLLED_BACK: &str = "rolled_back";
/// It never joined its transaction.
pub const NOT_ATTACHED: &str = "not_attached";
/// Its sender discarded it.
pub const DISCARDED: &str = "discarded";
/// It expired before anybody decided.
pub const NEVER_RELEASED: &str = "never_released";
/// It expired while it was held, but the store has lost writes since its acceptance: it may have been
/// released and delivered.
pub const RELEASE_UNKNOWN: &str = "release_unknown";

/// Whether a message with this error was held, and is not known to have been released. The work that it
/// announces may not have happened.
#[must_use]
pub fn is_unreleased(error_message: Option<&str>) -> bool {
    matches!(error_message, Some(ROLLED_BACK | NOT_ATTACHED | DISCARDED | NEVER_RELEASED | RELEASE_UNKNOWN))
}
