//! Waits until the machine knows the date. Without a battery, it starts in 1970, and learns the date a little
//! later.

use std::time::Duration;

use hub_core::id::NodeId;
use hub_core::port::Clock;
use hub_core::time::ClockSample;

use super::{HubClock, implausible_clock};

/// How often the clock is read.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The longest wait. A machine without a network may never learn the date, and its services need the hub all
/// the same.
pub const DATE_WAIT_TIMEOUT: Duration = Duration::from_secs(120);

/// While this node `is_alone`, waits for a clock that can be right, and reports the reason to `report`. A
/// message accepted earlier would expire too soon, because hub time jumps once the clock is set. A node with
/// others does not wait: they may need it.
pub async fn wait_for_date(
    clock: &HubClock,
    node: NodeId,
    timeout: Duration,
    is_alone: impl Fn() -> bool,
    report: impl Fn(&str),
) {
    let set = async {
        while let Some(reason) = implausible_clock(clock.wall()).filter(|_| is_alone()) {
            report(&reason);
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    if tokio::time::timeout(timeout, set).await.is_err() {
        tracing::warn!(
            "[HUB-2011] this machine still does not know the date; hub time goes on from the last message"
        );
    }
    // Hub time may have begun before the clock was set.
    clock.adjust(&[ClockSample::new(node, clock.wall())]);
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicI64, Ordering};
    use std::time::Instant;

    use hub_core::time::{Moment, Timestamp};
    use parking_lot::Mutex;

    use super::super::TimeSource;
    use super::*;

    const ME: NodeId = NodeId(1);
    const DAY: Duration = Duration::from_secs(86_400);

    /// A machine that starts in 1970, and on which no time passes.
    #[derive(Clone, Default)]
    struct UnsetClock(Arc<AtomicI64>);

    impl TimeSource for UnsetClock {
        fn wall(&self) -> Timestamp {
            Timestamp::from_millis(self.0.load(Ordering::SeqCst))
        }

        fn since_boot(&self) -> Duration {
            Duration::ZERO
        }

        fn instant(&self) -> Instant {
            HubClock::paused().instant()
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_that_is_alone_waits_until_its_clock_is_set() {
        let today = Timestamp::EARLIEST_NOW.plus(2 * DAY);
        // The last time in the state; after a founding with a wrong clock, that may be later than today.
        for last in [today.minus(DAY), today.plus(DAY)] {
            let machine = UnsetClock::default();
            let reasons = Mutex::new(Vec::new());
            let clock = HubClock::new(machine.clone());
            clock.advance_to(last);
            let report = |reason: &str| {
                reasons.lock().push(reason.to_owned());
                machine.0.store(today.as_millis(), Ordering::SeqCst);
            };
            wait_for_date(&clock, ME, DATE_WAIT_TIMEOUT, || true, report).await;
            let reasons = reasons.into_inner();
            assert!(reasons.len() == 1 && reasons[0].contains("shows 1970-01-01"), "{reasons:?}");
            assert_eq!(clock.moment(), Moment { time: today.max(last), date: today });
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_machine_that_never_learns_the_date_goes_on_with_the_last_time() {
        let clock = HubClock::new(UnsetClock::default());
        clock.advance_to(Timestamp::EARLIEST_NOW);
        let waits = AtomicI64::default();
        let report = |_: &str| {
            waits.fetch_add(1, Ordering::SeqCst);
        };
        wait_for_date(&clock, ME, Duration::from_millis(1), || true, report).await;
        assert!(waits.into_inner() > 0);
        assert_eq!(clock.now(), Timestamp::EARLIEST_NOW);
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_with_others_goes_on_with_the_last_time() {
        let clock = HubClock::new(UnsetClock::default());
        clock.advance_to(Timestamp::EARLIEST_NOW);
        wait_for_date(&clock, ME, DATE_WAIT_TIMEOUT, || false, |reason| panic!("{reason}")).await;
        assert_eq!(clock.now(), Timestamp::EARLIEST_NOW);
    }
}
