//! Hub time on a real node: it starts at the wall clock, advances with the boot-time clock, and is adjusted
//! gradually towards the median of the nodes. A jump of the wall clock has no effect.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use hub_core::id::NodeId;
use hub_core::port::Clock;
use hub_core::time::{CalendarOffset, ClockSample, LeaderClock, Moment, SkewedClock, Timestamp};
use parking_lot::Mutex;
use tokio::sync::SetOnce;

use super::source::{SystemTimeSource, TimeSource};

/// The clocks of this node.
pub struct HubClock {
    source: Box<dyn TimeSource>,
    time: ArcSwap<ClockState>,
    /// Serialises changes of `time`.
    write_lock: Mutex<()>,
    /// Whether this node has asked the others for their clocks.
    has_sampled: AtomicBool,
    /// Set once this node has compared its clock with another node's or the database's, or has found that it
    /// is the only voter.
    settled: SetOnce<()>,
    ahead: Mutex<CalendarOffset>,
    /// The newest time of a log, in milliseconds.
    newest_log_time: AtomicI64,
}

/// How hub time currently runs.
#[derive(Clone)]
struct ClockState {
    clock: LeaderClock,
    /// The newest time returned, in milliseconds: hub time never steps back.
    last_returned: Arc<AtomicI64>,
}

impl ClockState {
    fn new(clock: LeaderClock) -> Self {
        Self { clock, last_returned: Arc::new(AtomicI64::new(i64::MIN)) }
    }
}

impl Default for HubClock {
    fn default() -> Self {
        Self::new(SystemTimeSource)
    }
}

impl HubClock {
    /// Starts hub time at the machine's wall clock.
    #[must_use]
    pub fn new(machine: impl TimeSource) -> Self {
        let own = ClockSample::new(NodeId(0), machine.wall());
        let time = LeaderClock::start(&[own], Timestamp::EPOCH, machine.since_boot());
        // The first comparison is believed: a clock that jumps later has to prove itself. A clock that cannot
        // be right shows no date, so the first one that can be is believed instead.
        let mut ahead = CalendarOffset::default();
        if own.wall >= Timestamp::EARLIEST_NOW {
            ahead.observe(own.wall, own.wall);
        }
        Self {
            source: Box::new(machine),
            time: ArcSwap::from_pointee(ClockState::new(time)),
            write_lock: Mutex::new(()),
            has_sampled: AtomicBool::new(false),
            settled: SetOnce::new(),
            ahead: Mutex::new(ahead),
            newest_log_time: AtomicI64::new(i64::MIN),
        }
    }

    /// Restarts at the median of the samples, but not before `floor` (the newest time in the state) or the
    /// newest time of a log. Once settled, it also never goes back before a time already returned; until
    /// then, a clock that was wrong at the start may be set back.
    pub fn reset(&self, samples: &[ClockSample], floor: Timestamp) -> Vec<SkewedClock> {
        // A wall clock that no other confirms may have jumped. If a leader followed it, all nodes would, for
        // good.
        if self.is_settled() && !LeaderClock::has_majority(samples) {
            self.advance_to(floor);
            return self.adjust(samples);
        }

        let _guard = self.write_lock.lock();
        let since_boot = self.source.since_boot();
        let before = self.is_settled().then(|| ClockState::clone(&self.time.load()));
        let last_returned =
            before.as_ref().map_or(i64::MIN, |before| before.last_returned.load(Ordering::Acquire));
        let floor = floor
            .max(Timestamp::from_millis(last_returned.max(self.newest_log_time.load(Ordering::Acquire))));
        let mut clock = LeaderClock::start(samples, floor, since_boot);
        let off = clock.adjust(samples, since_boot);

        // So far, the date has rested on this node's clock alone.
        if before.is_none() && plausible_date(&clock, samples, since_boot).is_some() {
            *self.ahead.lock() = CalendarOffset::default();
        }
        self.measure_lead(&clock, samples, since_boot);

        let restarted = before.map_or_else(
            || ClockState::new(clock.clone()),
            |before| ClockState { clock: clock.clone(), ..before },
        );
        self.time.store(Arc::new(restarted));

        if samples.len() > 1 {
            self.mark_settled();
        }
        self.has_sampled.store(true, Ordering::Release);
        off
    }

    /// Whether the time has not settled because no other node has answered.
    #[must_use]
    pub fn is_isolated(&self) -> bool {
        self.has_sampled.load(Ordering::Acquire) && !self.is_settled()
    }

    /// Settles the time as it is.
    pub fn mark_settled(&self) {
        let _already_settled = self.settled.set(());
    }

    /// Waits until the time [has settled](Clock::is_settled).
    pub async fn settled(&self) {
        self.settled.wait().await;
    }

    /// Adjusts hub time towards the median of a round of samples. Returns the nodes whose clocks are too far
    /// off.
    pub fn adjust(&self, samples: &[ClockSample]) -> Vec<SkewedClock> {
        let _guard = self.write_lock.lock();
        let mut time = ClockState::clone(&self.time.load());
        let since_boot = self.source.since_boot();
        // While no clock can be right, hub time goes on from the last time in the state. With the first one
        // that can be, it catches up at once: the next start or leader would do that anyway, and cut short
        // all deadlines set until then.
        let date = plausible_date(&time.clock, samples, since_boot);
        if let Some(date) = date.filter(|_| !self.ahead.lock().is_measured()) {
            time.clock = time.clock.advanced_to(date, since_boot);
        }
        let off = time.clock.adjust(samples, since_boot);
        self.measure_lead(&time.clock, samples, since_boot);
        self.time.store(Arc::new(time));
        off
    }

    /// Measures how far `time` is ahead of the true date. Clocks that cannot be right do not show it.
    fn measure_lead(&self, time: &LeaderClock, samples: &[ClockSample], since_boot: Duration) {
        if let Some(date) = plausible_date(time, samples, since_boot) {
            self.ahead.lock().observe(time.now(since_boot), date);
        }
    }

    /// Advances to at least `time`, the cluster's time according to a log entry: all nodes must measure
    /// durations by the same time, whatever their wall clocks show.
    pub fn advance_to(&self, time: Timestamp) {
        self.newest_log_time.fetch_max(time.as_millis(), Ordering::AcqRel);
        if self.time.load().clock.now(self.source.since_boot()) >= time {
            return;
        }
        let _guard = self.write_lock.lock();
        let before = ClockState::clone(&self.time.load());
        let since_boot = self.source.since_boot();
        // Until a clock has shown the date, the cluster's time is the best date known.
        if self.ahead.lock().is_measured() {
            self.ahead.lock().on_jump(time.since(before.clock.now(since_boot)));
        }
        let clock = before.clock.advanced_to(time, since_boot);
        self.time.store(Arc::new(ClockState { clock, last_returned: before.last_returned }));
    }

    /// How far this machine's wall clock is from the date on which the cluster agrees. Hub time is no measure
    /// for it: after a bootstrap with a wrong clock, it stays ahead of the true date.
    #[must_use]
    pub fn wall_offset(&self) -> Duration {
        let wall = self.source.wall();
        let date = self.moment().date;
        wall.since(date).max(date.since(wall))
    }
}

/// The median of the clocks, if it can be right.
fn plausible_date(time: &LeaderClock, samples: &[ClockSample], since_boot: Duration) -> Option<Timestamp> {
    time.median(samples, since_boot).filter(|median| *median >= Timestamp::EARLIEST_NOW)
}

impl Clock for HubClock {
    fn now(&self) -> Timestamp {
        let time = self.time.load();
        let now = time.clock.now(self.source.since_boot()).as_millis();
        Timestamp::from_millis(time.last_returned.fetch_max(now, Ordering::AcqRel).max(now))
    }

    fn moment(&self) -> Moment {
        let time = self.now();
        let ahead = self.ahead.lock().millis();
        Moment { time, date: Timestamp::from_millis(time.as_millis().saturating_sub(ahead)) }
    }

    fn wall(&self) -> Timestamp {
        self.source.wall()
    }

    fn instant(&self) -> Instant {
        self.source.instant()
    }

    fn since_boot(&self) -> Duration {
        self.source.since_boot()
    }

    fn is_settled(&self) -> bool {
        self.settled.initialized()
    }

    fn settle(&self, samples: &[ClockSample]) {
        self.reset(samples, Timestamp::EPOCH);
        self.mark_settled();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicU64;

    use super::*;

    const START: i64 = 1_795_424_100_000;
    const HOUR: i64 = 3_600_000;

    /// Clocks that a test sets.
    #[derive(Clone, Default)]
    struct Fake(Arc<(AtomicI64, AtomicU64)>);

    impl Fake {
        fn at(wall: i64) -> Self {
            let fake = Self::default();
            fake.0.0.store(wall, Ordering::SeqCst);
            fake
        }

        fn pass(&self, millis: u64) {
            self.0.0.fetch_add(millis.cast_signed(), Ordering::SeqCst);
            self.0.1.fetch_add(millis, Ordering::SeqCst);
        }

        fn jump(&self, millis: i64) {
            self.0.0.fetch_add(millis, Ordering::SeqCst);
        }
    }

    impl TimeSource for Fake {
        fn wall(&self) -> Timestamp {
            Timestamp::from_millis(self.0.0.load(Ordering::SeqCst))
        }

        fn since_boot(&self) -> Duration {
            Duration::from_millis(self.0.1.load(Ordering::SeqCst))
        }

        fn instant(&self) -> Instant {
            SystemTimeSource.instant()
        }
    }

    fn samples(walls: &[i64]) -> Vec<ClockSample> {
        let sample =
            |(node, wall): (u64, &i64)| ClockSample::new(NodeId(node), Timestamp::from_millis(*wall));
        (1..).zip(walls).map(sample).collect()
    }

    #[test]
    fn a_wall_clock_that_jumps_an_hour_changes_nothing() {
        let machine = Fake::at(START);
        let clock = HubClock::new(machine.clone());
        for jump in [HOUR, -2 * HOUR, HOUR] {
            let before = clock.now().as_millis();
            machine.jump(jump);
            machine.pass(10);
            assert_eq!(clock.now().as_millis(), before + 10);
            // A lone node does not follow its own wall clock.
            clock.adjust(&samples(&[clock.wall().as_millis()]));
            machine.pass(10);
            assert_eq!(clock.now().as_millis(), before + 20);
        }
        machine.jump(HOUR);
        assert_eq!(clock.wall_offset(), Duration::from_secs(3600));
    }

    #[test]
    fn a_leader_that_reaches_nobody_does_not_follow_a_jump_of_its_wall_clock() {
        let machine = Fake::at(START);
        let clock = HubClock::new(machine.clone());
        clock.reset(&samples(&[START, START, START]), Timestamp::EPOCH);

        machine.jump(HOUR);
        clock.reset(&samples(&[START + HOUR]), Timestamp::from_millis(START + 5));
        assert_eq!(clock.moment(), Moment::without_offset(Timestamp::from_millis(START + 5)));
    }

    #[test]
    fn one_clock_of_three_that_is_off_is_named_and_not_counted() {
        let machine = Fake::at(START + HOUR);
        let clock = HubClock::new(machine);
        let off = clock.reset(&samples(&[START + HOUR, START, START + 4]), Timestamp::EPOCH);
        assert_eq!(off.len(), 1);
        assert_eq!((off[0].node, off[0].millis > 0), (NodeId(1), true));
        assert!((clock.now().as_millis() - START).abs() < 10);
    }

    #[test]
    fn a_cluster_whose_time_runs_ahead_goes_on_at_normal_speed_on_every_node() {
        let machine = Fake::at(START);
        let clock = HubClock::new(machine.clone());
        clock.advance_to(Timestamp::from_millis(START + 24 * HOUR));
        for _ in 0..3 {
            let before = clock.now().as_millis();
            assert!(before >= START + 24 * HOUR);
            clock.adjust(&samples(&[START, START, START]));
            machine.pass(60_000);
            assert_eq!(clock.now().as_millis(), before + 60_000);
            clock.advance_to(Timestamp::from_millis(START));
            assert_eq!(clock.now().as_millis(), before + 60_000);
        }
    }

    #[test]
    fn other_programs_are_told_the_true_date() {
        let machine = Fake::at(START + 24 * HOUR);
        let clock = HubClock::new(machine.clone());
        assert_eq!(clock.moment().date.as_millis(), START + 24 * HOUR, "the node has no better time");
        machine.jump(-24 * HOUR);
        (0..3).for_each(|_| drop(clock.adjust(&samples(&[START]))));
        let now = clock.moment();
        assert_eq!((now.time.as_millis(), now.date.as_millis()), (START + 24 * HOUR, START));

        // Another node learns the cluster's time from its log.
        let clock = HubClock::new(machine);
        clock.advance_to(Timestamp::from_millis(START + 24 * HOUR));
        assert_eq!(clock.moment().date.as_millis(), START);
    }

    #[test]
    fn a_correct_clock_is_not_blamed_for_a_founding_with_a_wrong_one() {
        let machine = Fake::at(START + 24 * HOUR);
        let clock = HubClock::new(machine.clone());
        machine.jump(-24 * HOUR);
        assert_eq!(clock.wall_offset(), Duration::from_secs(24 * 3600), "it may be a jump of this clock");
        (0..3).for_each(|_| drop(clock.adjust(&samples(&[START]))));
        assert_eq!(clock.wall_offset(), Duration::ZERO);

        // After a restart, and on a node that joins later.
        let clock = HubClock::new(machine.clone());
        clock.advance_to(Timestamp::from_millis(START + 24 * HOUR));
        assert_eq!(clock.wall_offset(), Duration::ZERO);
        machine.jump(HOUR);
        assert_eq!(
            clock.wall_offset(),
            Duration::from_secs(3600),
            "a clock that is wrong now is still named"
        );
    }

    #[test]
    fn a_lone_node_whose_clock_falls_back_to_1970_keeps_the_date() {
        let machine = Fake::at(START);
        let clock = HubClock::new(machine.clone());
        machine.jump(-START);
        (0..3).for_each(|_| drop(clock.adjust(&samples(&[0]))));
        assert_eq!(clock.moment().date.as_millis(), START);
        assert_eq!(clock.wall_offset(), Duration::from_millis(START.unsigned_abs()), "it blames its clock");
    }

    #[test]
    fn a_node_that_starts_in_1970_goes_on_with_the_clusters_date() {
        let machine = Fake::at(0);
        let clock = HubClock::new(machine.clone());
        clock.reset(&samples(&[0]), Timestamp::EPOCH);
        clock.advance_to(Timestamp::from_millis(START));
        let now = clock.moment();
        assert_eq!((now.time.as_millis(), now.date.as_millis()), (START, START));
        assert_eq!(clock.wall_offset(), Duration::from_millis(START.unsigned_abs()), "it blames its clock");

        // The clock is set, an hour after the last time in the log.
        machine.jump(START + HOUR);
        clock.adjust(&samples(&[START + HOUR]));
        assert_eq!(clock.moment().date.as_millis(), START + HOUR);
        assert_eq!(clock.wall_offset(), Duration::ZERO);
    }

    #[test]
    fn a_cluster_that_starts_in_1970_catches_up_as_soon_as_a_clock_is_set() {
        let clock = HubClock::new(Fake::at(0));
        clock.advance_to(Timestamp::from_millis(START));
        clock.settle(&samples(&[0]));
        clock.adjust(&samples(&[0, 0, 0]));
        assert_eq!(clock.now().as_millis(), START);
        clock.adjust(&samples(&[0, START + HOUR, 0]));
        assert_eq!(clock.moment(), Moment::without_offset(Timestamp::from_millis(START + HOUR)));
        clock.adjust(&samples(&[0, START + 2 * HOUR, 0]));
        assert_eq!(clock.now().as_millis(), START + HOUR, "only the first date is taken at once");
    }

    #[test]
    fn a_node_in_1970_takes_the_time_of_another_that_answers() {
        let clock = HubClock::new(Fake::at(0));
        clock.reset(&samples(&[0, START]), Timestamp::EPOCH);
        assert_eq!(clock.moment(), Moment::without_offset(Timestamp::from_millis(START)));
    }

    #[test]
    fn a_wrong_clock_is_turned_back_when_the_node_meets_the_others() {
        let clock = HubClock::new(Fake::at(START + HOUR));
        clock.reset(&samples(&[START + HOUR]), Timestamp::EPOCH);
        assert_eq!(clock.now().as_millis(), START + HOUR, "there is no other node");
        assert!(!clock.is_settled());
        clock.reset(&samples(&[START + HOUR, START, START]), Timestamp::from_millis(START - 9));
        assert_eq!(clock.now().as_millis(), START);
        assert!(clock.is_settled());
    }

    #[test]
    fn a_slow_second_node_does_not_set_back_a_time_that_the_database_has_confirmed() {
        let clock = HubClock::new(Fake::at(START));
        assert!(!clock.is_isolated(), "the other nodes are asked first");
        clock.reset(&samples(&[START]), Timestamp::EPOCH);
        assert!(clock.is_isolated());
        clock.mark_settled();

        let off = clock.reset(&samples(&[START, START - HOUR]), Timestamp::EPOCH);

        assert_eq!(off, [SkewedClock { node: NodeId(2), millis: -HOUR }]);
        assert_eq!(clock.moment(), Moment::without_offset(Timestamp::from_millis(START)));
    }

    #[test]
    fn at_a_start_a_clock_that_is_behind_the_log_loses_against_the_only_other() {
        for own in [START - 24 * HOUR, START] {
            let clock = HubClock::new(Fake::at(own));
            clock.advance_to(Timestamp::from_millis(START - HOUR));

            let off = clock.reset(&samples(&[START - 24 * HOUR, START]), Timestamp::EPOCH);

            assert_eq!(off, [SkewedClock { node: NodeId(1), millis: -24 * HOUR }]);
            assert_eq!(clock.moment(), Moment::without_offset(Timestamp::from_millis(START)));
        }
    }

    #[test]
    fn a_new_leader_that_is_ahead_of_the_date_does_not_follow_the_faster_of_two_clocks() {
        let clock = HubClock::new(Fake::at(START));
        clock.advance_to(Timestamp::from_millis(START + HOUR));
        clock.settle(&samples(&[START, START]));

        clock.reset(&samples(&[START, START + 24 * HOUR]), Timestamp::EPOCH);

        assert_eq!(clock.now().as_millis(), START + HOUR);
    }

    #[test]
    fn a_new_leader_does_not_go_back_before_its_logs() {
        let clock = HubClock::new(Fake::at(START));
        clock.advance_to(Timestamp::from_millis(START + HOUR));
        clock.reset(&samples(&[START]), Timestamp::EPOCH);
        let now = clock.moment();
        assert_eq!((now.time.as_millis(), now.date.as_millis()), (START + HOUR, START));
    }

    #[test]
    fn hub_time_never_steps_back_once_it_was_given() {
        let machine = Fake::at(START);
        let clock = HubClock::new(machine);
        clock.settle(&samples(&[START]));
        let last_returned = clock.now();
        clock.reset(&samples(&[START - HOUR, START - HOUR]), Timestamp::EPOCH);
        assert!(clock.now() >= last_returned);
        clock.reset(&samples(&[START - HOUR, START - HOUR]), Timestamp::from_millis(START + 5_000));
        assert!(clock.now().as_millis() >= START + 5_000);
    }
}
