//! The hash by which the hub recognises a repeated start of a saga or a transaction.

use hub_core::canonical_json::canonical;
use hub_core::control::Formats;

/// The hashes of a body's bytes, and of its JSON value.
#[derive(Clone, Copy)]
pub(super) struct RequestHash<T> {
    of_bytes: T,
    of_value: T,
}

impl<T: Copy + PartialEq> RequestHash<T> {
    pub(super) fn new(body: &[u8], hash: impl Fn(&[u8]) -> T) -> Self {
        Self { of_bytes: hash(body), of_value: hash(canonical(&String::from_utf8_lossy(body)).as_bytes()) }
    }

    /// The one to store with a new key. A node of version 0.5 compares only that of the bytes.
    pub(super) fn to_store(self, formats: Formats) -> T {
        if formats >= Formats::V0_6 { self.of_value } else { self.of_bytes }
    }

    /// Whether an earlier request, of any version, has stored this key for the same body.
    pub(super) fn matches<K>(self, stored: Option<&(K, T)>) -> bool {
        stored.is_some_and(|(_, hash)| [self.of_bytes, self.of_value].contains(hash))
    }
}
