//! Ids that every node computes alike, so that a step which is repeated after a crash stores its message only
//! once.

use std::time::Duration;

use crate::digest::hash_parts;
use crate::id::MessageId;
use crate::time::Timestamp;

/// A UUIDv7 of `time` whose other bits come from the SHA-256 of `parts`. The message's `created_at` must be
/// `time`, because partitions, pruning and lists go by the id.
#[must_use]
pub fn derived_id(time: Timestamp, parts: &[&[u8]]) -> MessageId {
    let millis = u64::try_from(time.as_millis()).unwrap_or(0);
    MessageId(uuid::Builder::from_unix_timestamp_millis(millis, &hash_parts(parts)).into_uuid())
}

/// The `deliver_at` of a message with a derived id that is stored `now`. One that comes more than a second
/// after its time is due from now on. Otherwise, it would look as if it had waited in its target's backlog.
#[must_use]
pub fn late_due_time(created_at: Timestamp, now: Timestamp) -> Option<Timestamp> {
    (now.since(created_at) > Duration::from_secs(1)).then_some(now)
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
