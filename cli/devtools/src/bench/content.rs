//! The content of the messages that the clients send.

use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

/// Text that needs no escapes in JSON, and that the hub stores at its full size. A repeated letter would
/// measure nothing.
#[must_use]
pub fn incompressible_text(bytes: usize) -> String {
    let ascii = SmallRng::seed_from_u64(0).random_iter::<u8>().map(|byte| char::from(byte >> 1));
    ascii.filter(|symbol| symbol.is_ascii_graphic() && !matches!(symbol, '"' | '\\')).take(bytes).collect()
}
