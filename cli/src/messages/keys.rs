//! Derives the idempotency keys of a file's messages. A key depends on the message and on the number of equal
//! messages before it, not on its line. So you can repair or remove other lines, and send the file again.

use std::collections::HashMap;

use aws_lc_rs::digest::{Digest, SHA256, digest};
use hub_core::canonical_json::canonical_with_unix_line_ends;

/// Rows and columns of the counters of version 0.2.
const SKETCH_ROWS: usize = 4;
const SKETCH_COLUMNS: usize = 1 << 20;

#[derive(Debug, PartialEq, Eq)]
pub(super) struct DerivedKeys {
    pub(super) current: String,
    /// The key with which version 0.2 has sent the same bytes.
    pub(super) legacy: String,
}

pub(super) struct KeyDeriver {
    salt: String,
    seen: HashMap<[u8; 16], u32>,
    /// The count-min sketch in which version 0.2 counted equal messages.
    legacy_seen: Vec<u32>,
}

impl KeyDeriver {
    /// A new `salt` gives the same messages new keys.
    pub(super) fn new(salt: &str) -> Self {
        Self {
            salt: salt.to_owned(),
            seen: HashMap::new(),
            legacy_seen: vec![0; SKETCH_ROWS * SKETCH_COLUMNS],
        }
    }

    pub(super) fn derive(&mut self, message: &str) -> DerivedKeys {
        let hash = prefix(&self.hash(&canonical_with_unix_line_ends(message)));
        let before = *self.seen.entry(hash).and_modify(|count| *count = count.saturating_add(1)).or_default();
        DerivedKeys {
            current: format!("{:032x}.{before}", u128::from_be_bytes(hash)),
            legacy: self.legacy_key(message),
        }
    }

    fn legacy_key(&mut self, message: &str) -> String {
        let hash = self.hash(message);
        let mut before = u32::MAX;
        for (row, bytes) in self.legacy_seen.chunks_mut(SKETCH_COLUMNS).zip(hash.as_ref().as_chunks().0) {
            let count = &mut row[u64::from_be_bytes(*bytes) as usize % SKETCH_COLUMNS];
            before = before.min(*count);
            *count = count.saturating_add(1);
        }
        format!("{:032x}-{before}", u128::from_be_bytes(prefix(&hash)))
    }

    fn hash(&self, text: &str) -> Digest {
        digest(&SHA256, format!("{}\n{text}", self.salt).as_bytes())
    }
}

fn prefix(hash: &Digest) -> [u8; 16] {
    hash.as_ref().first_chunk().copied().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keys(lines: &[&str], salt: &str) -> Vec<String> {
        let mut deriver = KeyDeriver::new(salt);
        lines.iter().map(|line| deriver.derive(line).current).collect()
    }

    #[test]
    fn keys_outlast_a_repair_of_other_lines_and_tell_equal_messages_apart() {
        let all = keys(&[r#"{"a":1,"b":2}"#, r#"{"a":2}"#, r#"{"a":1,"b":2}"#], "");
        assert_ne!(all[0], all[2]);
        assert_eq!(keys(&[r#"{"b": 2, "a": 1}"#, r#"{"a":1.0,"b":2}"#], ""), [all[0].as_str(), &all[2]]);
        assert_ne!(keys(&[r#"{"a":2}"#], "again")[0], all[1]);
    }

    #[test]
    fn no_key_of_a_large_file_depends_on_other_messages() {
        let mut deriver = KeyDeriver::new("");
        assert!((0..200_000).all(|number| deriver.derive(&number.to_string()).current.ends_with(".0")));
    }
}
