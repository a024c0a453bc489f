//! Derives the idempotency keys of a file's messages. A key depends on the message and on the number of equal
//! messages before it, not on its line. So you can repair or remove other lines, and send the file again.

use std::collections::HashMap;

use aws_lc_rs::digest::{SHA256, digest};
use hub_core::canonical_json::canonical_with_unix_line_ends;

pub(super) struct KeyDeriver {
    salt: String,
    seen: HashMap<[u8; 16], u32>,
}

impl KeyDeriver {
    /// A new `salt` gives the same messages new keys.
    pub(super) fn new(salt: &str) -> Self {
        Self { salt: salt.to_owned(), seen: HashMap::new() }
    }

    pub(super) fn derive(&mut self, message: &str) -> String {
        let text = format!("{}\n{}", self.salt, canonical_with_unix_line_ends(message));
        let hash = digest(&SHA256, text.as_bytes()).as_ref().first_chunk().copied().unwrap_or_default();
        let before = *self.seen.entry(hash).and_modify(|count| *count = count.saturating_add(1)).or_default();
        format!("{:032x}.{before}", u128::from_be_bytes(hash))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keys(lines: &[&str], salt: &str) -> Vec<String> {
        let mut deriver = KeyDeriver::new(salt);
        lines.iter().map(|line| deriver.derive(line)).collect()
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
        assert!((0..200_000).all(|number| deriver.derive(&number.to_string()).ends_with(".0")));
    }
}
