//! Reads text and single values, in all the forms in which editors, shells, Docker and Windows leave them.
//! `hub_core::parse` adds numbers, durations, addresses and JSON.

mod text;
mod value;

pub use text::{EncodingError, secret, text, utf8};
pub use value::{MIN_KEY_BYTES, is_invisible, keys, list, path, token, value};
