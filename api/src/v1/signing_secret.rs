//! The secrets that sign deliveries: making one, and reading the caller's own.

use std::ops::RangeInclusive;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use hub_core::parse;

use crate::hub::Hub;
use crate::json::Reader;

const PREFIX: &str = "whsec_";
/// The lengths of a key that Standard Webhooks allows.
const KEY_BYTES: RangeInclusive<usize> = 24..=64;

/// A signing secret of 32 random bytes.
pub(super) fn generate_secret(hub: &Hub) -> Arc<str> {
    let mut key = [0; 32];
    hub.ids.fill_secret(&mut key);
    encode(&key).into()
}

fn encode(key: &[u8]) -> String {
    format!("{PREFIX}{}", STANDARD.encode(key))
}

/// Reads the field `signing_secret`. Prefix and padding are optional, and the result has both.
pub(super) fn read_signing_secret(reader: &mut Reader<'_, '_, '_>) -> Option<String> {
    let text = reader.text("signing_secret")?;
    let text = parse::value(&text);
    // `base64` and `openssl` wrap long lines.
    let encoded: String = text.strip_prefix(PREFIX).unwrap_or(text).split_ascii_whitespace().collect();
    let key = STANDARD_NO_PAD
        .decode(encoded.trim_end_matches('='))
        .ok()
        .filter(|key| KEY_BYTES.contains(&key.len()));
    if key.is_none() {
        reader.invalid(
            "signing_secret",
            "must be base64 of 24 to 64 bytes: `openssl rand -base64 32` makes one",
        );
    }
    key.as_deref().map(encode)
}
