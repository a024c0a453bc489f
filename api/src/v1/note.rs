//! The note that an operator gives when resolving a transaction's branch or a saga by hand.

use hub_core::transaction::MAX_TEXT_BYTES;

use crate::extract::bad_field;
use crate::problem::Problem;

pub(super) fn check_note(note: &str) -> Result<(), Problem> {
    if note.trim().is_empty() || note.len() > MAX_TEXT_BYTES || note.chars().any(char::is_control) {
        let detail = format!("must be 1 to {MAX_TEXT_BYTES} bytes without control characters");
        return Err(bad_field("/note", detail));
    }
    Ok(())
}
