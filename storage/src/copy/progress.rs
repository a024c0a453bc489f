//! The source, size and progress of a copy.

/// The source of a copy: the messages in this node's database after this log entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Origin {
    pub cluster: u128,
    pub node: u64,
    /// The last entry that its database has applied.
    pub entry: u64,
}

/// The progress of a copy, with counts of what has been written.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CopyProgress {
    /// The last message copied, in the order of the source.
    pub(crate) seq: i64,
    /// Idempotency keys read.
    pub(crate) keys_read: u64,
    pub messages: u64,
    /// Of these, those still to be delivered.
    pub open: u64,
    /// Of these, dead letters.
    pub dead_letters: u64,
    pub attempts: u64,
    /// Idempotency keys that are still valid.
    pub keys: u64,
}

/// The size of the source.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SourceTotals {
    pub messages: u64,
    /// Of these, those still to be delivered.
    pub open: u64,
    /// Of these, dead letters.
    pub dead_letters: u64,
    /// Idempotency keys, including expired ones.
    pub keys: u64,
}
