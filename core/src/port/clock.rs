//! Sources of time and randomness.

use std::time::{Duration, Instant};

use crate::id::{MessageId, RequestId};
use crate::time::{ClockSample, Moment, Timestamp};

/// The clocks of this process. Simulations have their own.
pub trait Clock: Send + Sync + 'static {
    /// The time used in entries, messages and claims: close to the cluster's time, and never goes back.
    fn now(&self) -> Timestamp;
    /// The same moment with its true date, for other programs: see [`Moment`].
    fn moment(&self) -> Moment {
        Moment::without_offset(self.now())
    }
    /// The wall clock of this machine, as is: for comparing nodes, never for state.
    fn wall(&self) -> Timestamp;
    /// A clock that only goes forward, for deadlines within this process.
    fn instant(&self) -> Instant;
    /// Time since the machine booted, suspended time included.
    fn since_boot(&self) -> Duration;
    /// Whether [`Self::now`] may be stored or signed. Until then, it rests on this machine's wall clock
    /// alone, and may be set back.
    fn is_settled(&self) -> bool {
        true
    }
    /// Sets the time by the wall clocks of the voters, this node's included. From then on, other nodes rely
    /// on it.
    fn settle(&self, _samples: &[ClockSample]) {}
}

/// Ids and randomness.
pub trait IdSource: Send + Sync + 'static {
    /// A new UUIDv7 whose time part is `now`; the ids of one source are strictly increasing.
    fn message_id(&self, now: Timestamp) -> MessageId;
    fn request_id(&self) -> RequestId;
    /// Uniform in `0..bound` (0 when `bound` is 0): for jitter and choices.
    fn random_below(&self, bound: u64) -> u64;
    /// Fills `bytes` with randomness fit for secrets.
    fn fill_secret(&self, bytes: &mut [u8]);
}
