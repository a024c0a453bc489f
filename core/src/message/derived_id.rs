//! Ids that every node computes alike, so that a step which is repeated after a crash stores its message only once.

use sha2::{Digest, Sha256};

use crate::id::MessageId;
use crate::time::Timestamp;

/// A UUIDv7 of `time` whose other bits come from the SHA-256 of `parts`. The message's `created_at` must be `time`, because
/// partitions, pruning and lists go by the id.
#[must_use]
pub fn derived_id(time: Timestamp, parts: &[&[u8]]) -> MessageId {
    let mut hash = Sha256::new();
    for part in parts {
        hash.update((part.len() as u64).to_le_bytes());
        hash.update(part);
    }
    let mut bits = [0; 10];
    bits.iter_mut().zip(hash.finalize()).for_each(|(to, from)| *to = from);
    let millis = u64::try_from(time.as_millis()).unwrap_or(0);
    MessageId(uuid::Builder::from_unix_timestamp_millis(millis, &bits).into_uuid())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_derived_id_never_changes_and_begins_with_its_time() {
        let id = derived_id(Timestamp::from_millis(1_800_000_000_000), &[b"a", b"bc"]);
        assert_eq!(id.to_string(), "01a3185c-5000-7a8a-8ca1-b6c6c0befd3f");
        assert_eq!(id.timestamp_ms(), 1_800_000_000_000);
        assert!(!id.is_test());
    }

    #[test]
    fn parts_do_not_run_into_each_other() {
        let time = Timestamp::EARLIEST_NOW;
        assert_ne!(derived_id(time, &[b"a", b"bc"]), derived_id(time, &[b"ab", b"c"]));
    }
}
