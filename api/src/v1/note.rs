//! The note that an operator gives when resolving a transaction's branch or a saga by hand.

use hub_core::transaction::MAX_TEXT_BYTES;

use crate::json::Reader;

/// Reads what an operator has done by hand.
pub(super) fn read_note(reader: &mut Reader<'_, '_, '_>) -> String {
    let Some(note) = reader.required_text("note") else { return String::new() };
    if note.trim().is_empty() || note.len() > MAX_TEXT_BYTES || note.chars().any(char::is_control) {
        reader.invalid("note", format!("must be 1 to {MAX_TEXT_BYTES} bytes without control characters"));
    }
    note.into_owned()
}
