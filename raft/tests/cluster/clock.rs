//! Real time, for the unit tests of this crate, too.

use std::time::{Duration, Instant};

use hub_core::port::Clock;
use hub_core::time::Timestamp;

/// The clocks of this machine.
pub(crate) struct SystemClock;

#[expect(clippy::disallowed_methods, reason = "the tests run on real clocks")]
impl Clock for SystemClock {
    fn now(&self) -> Timestamp {
        self.wall()
    }

    fn wall(&self) -> Timestamp {
        let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
        Timestamp::EPOCH.plus(since)
    }

    fn instant(&self) -> Instant {
        Instant::now()
    }

    fn since_boot(&self) -> Duration {
        self.wall().since(Timestamp::EPOCH)
    }
}
