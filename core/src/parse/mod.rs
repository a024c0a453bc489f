//! Reads text from files, environment variables and flags, in all the forms in which editors, shells,
//! spreadsheets, Docker and Windows leave it.
//!
//! All such text is read here, so that it means the same everywhere. Ambiguous text is refused with a message
//! that names the cause and the remedy; it never repeats a secret.

mod address;
mod amount;
mod duration;
mod json;
mod quotes;

pub use address::{base_url, server_url};
pub use amount::{boolean, number, size};
pub use duration::{duration, duration_or_seconds};
pub use hub_types::parse::{
    EncodingError, MIN_KEY_BYTES, keys, list, path, secret, text, token, utf8, value,
};
pub use json::json;
pub use quotes::quotes_hint;
