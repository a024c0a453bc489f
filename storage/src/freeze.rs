//! Notices that this process did not run for a while, as in a paused container or virtual machine. No
//! consumer could extend its lease here in that time, but neither a new term nor a lost connection shows
//! that.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

const TICK_INTERVAL: Duration = Duration::from_millis(500);
const MIN_FREEZE: Duration = Duration::from_secs(3);

#[derive(Debug, Default)]
pub(crate) struct FreezeDetector(Mutex<DetectorState>);

#[derive(Debug, Default)]
struct DetectorState {
    /// `None` until the detector runs.
    last: Option<Instant>,
    was_frozen: bool,
}

impl DetectorState {
    #[expect(
        clippy::disallowed_methods,
        reason = "a freeze is a gap in real time, like the sleep that it delays"
    )]
    fn tick(&mut self) {
        let now = Instant::now();
        self.was_frozen |= self.last.replace(now).is_some_and(|last| now - last >= MIN_FREEZE);
    }
}

impl FreezeDetector {
    pub(crate) async fn run(&self) {
        loop {
            self.0.lock().tick();
            tokio::time::sleep(TICK_INTERVAL).await;
        }
    }

    /// Whether there was a freeze since the last call.
    pub(crate) fn take_freeze(&self) -> bool {
        let mut ticks = self.0.lock();
        // After a freeze, the caller may wake up before the detector.
        if ticks.last.is_some() {
            ticks.tick();
        }
        std::mem::take(&mut ticks.was_frozen)
    }
}
