//! The hash by which the hub recognises a repeated start of a saga or a transaction.

use hub_core::canonical_json::canonical;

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

    /// The one to store with a new key. Versions before 0.6 stored that of the bytes.
    pub(super) fn to_store(self) -> T {
        self.of_value
    }

    /// Whether an earlier request, of any version, has stored this key for the same body.
    pub(super) fn matches<K>(self, stored: Option<&(K, T)>) -> bool {
        stored.is_some_and(|(_, hash)| [self.of_bytes, self.of_value].contains(hash))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_from_before_version_0_6_matches_the_same_bytes_only() {
        let hash = |body: &str| RequestHash::new(body.as_bytes(), crate::extract::fingerprint);
        let (body, reordered) = (r#"{"b": 1, "a": 2}"#, r#"{"a": 2, "b": 1}"#);
        let stored = ("key", hash(body).of_bytes);

        assert!(hash(body).matches(Some(&stored)));
        assert!(!hash(reordered).matches(Some(&stored)));
    }
}
