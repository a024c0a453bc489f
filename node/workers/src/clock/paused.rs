//! For tests: clocks that follow tokio's, so that all of them stand still and advance together while its time
//! is paused.

use std::sync::LazyLock;
use std::time::{Duration, Instant};

use hub_core::time::Timestamp;

use super::{HubClock, SystemTimeSource, TimeSource};

/// Shared, so that all clocks of a test agree. It lies before the moment at which any runtime has paused its
/// time.
static BOOT: LazyLock<Instant> = LazyLock::new(|| SystemTimeSource.instant() - Duration::from_secs(3_600));

struct TokioTimeSource;

impl TimeSource for TokioTimeSource {
    fn wall(&self) -> Timestamp {
        Timestamp::EARLIEST_NOW.plus(self.since_boot())
    }

    fn since_boot(&self) -> Duration {
        self.instant() - *BOOT
    }

    #[expect(clippy::disallowed_methods, reason = "this is an adapter of the Clock port")]
    fn instant(&self) -> Instant {
        tokio::time::Instant::now().into_std()
    }
}

impl HubClock {
    /// The clock for `#[tokio::test(start_paused = true)]`.
    pub(crate) fn paused() -> Self {
        Self::new(TokioTimeSource)
    }
}
