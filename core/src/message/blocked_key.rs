//! Ordering keys that make no progress.

use std::time::Duration;

use hub_types::enums::UnknownWord;
use strum::{EnumString, IntoStaticStr, VariantNames};

use crate::id::{MessageId, ServiceName};
use crate::time::Timestamp;

/// A key whose head is a dead letter, or has kept the next message waiting for [`Self::MIN_WAIT`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BlockedKey {
    pub key: String,
    /// The message that blocks it.
    pub head: MessageId,
    /// What the head waits for.
    pub cause: BlockCause,
    /// The number of the head's last attempt; `None` for a dead letter.
    pub attempt: Option<u32>,
    /// For how long it has been blocked.
    pub blocked_for: Duration,
    /// When the lease ends, the retry is due, or the dead letter expires.
    pub until: Option<Timestamp>,
    /// How many messages wait behind the head, up to [`Self::MAX_COUNTED`].
    pub waiting: u64,
}

impl BlockedKey {
    /// A shorter wait behind a lease or a retry is normal.
    pub const MIN_WAIT: Duration = Duration::from_secs(60);
    /// Counting the messages of a key stops here.
    pub const MAX_COUNTED: u32 = 10_000;
}

/// What the head of a blocked key waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, EnumString, IntoStaticStr, VariantNames)]
#[strum(serialize_all = "snake_case", const_into_str)]
#[strum(parse_err_ty = UnknownWord, parse_err_fn = UnknownWord::of::<Self>)]
pub enum BlockCause {
    /// It is a strict dead letter.
    DeadLetter,
    /// A consumer holds it.
    Lease,
    /// Its attempts fail.
    Retry,
    /// An earlier attempt has acknowledged it, but the holder of the last one may still work on it.
    LateAck,
}

/// The blocked keys of one target, together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BlockedKeyCount {
    pub target: ServiceName,
    /// How many keys are blocked.
    pub keys: u64,
    /// How many of them by a dead letter.
    pub dead_letters: u64,
    /// The longest time for which one has been blocked.
    pub longest: Duration,
}
