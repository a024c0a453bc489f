//! Counts the attempts in progress at each instance of a target, and tells which instances have stopped
//! answering. Pure: the caller passes the time.

use std::time::{Duration, Instant};

use hub_core::id::InstanceId;
use hub_core::outlier::InstanceLoad;

use super::stalls::StallTracker;

/// Minimum time without a response before an instance counts as quiet. If another one has answered since,
/// several calls that wait at the same time share it: an instance that has just begun to hang must not
/// collect calls for a second.
const MIN_QUIET_TIME: Duration = Duration::from_secs(1);
/// It must also exceed the mean latency by this factor.
const QUIET_LATENCY_FACTOR: u32 = 4;

/// The response that ended an attempt.
#[derive(Clone, Copy, Debug)]
pub(super) struct ResponseSummary {
    pub(super) took: Duration,
    /// Whether its status is 2xx.
    pub(super) is_success: bool,
}

/// An instance with attempts in progress.
#[derive(Debug)]
struct ActiveInstance {
    id: InstanceId,
    attempts: StallTracker,
    /// When it got the first of them, or last answered.
    last_activity: Instant,
}

/// The attempts in progress at each instance of a target. Shows which instances have gone quiet: they accept
/// calls but do not answer, although others would have answered by now.
#[derive(Debug, Default)]
pub(super) struct InstanceTracker {
    active: Vec<ActiveInstance>,
    /// A moving average of the latencies of successes. Errors are often immediate, and a few of them would
    /// make every ordinary call look stuck.
    mean_latency: Duration,
    /// When any of them last answered.
    last_response: Option<Instant>,
}

impl InstanceTracker {
    pub(super) fn start(&mut self, instance: &InstanceId, now: Instant) {
        match self.active.iter_mut().find(|active| active.id == *instance) {
            Some(active) => active.attempts.start(now),
            None => {
                let mut attempts = StallTracker::default();
                attempts.start(now);
                self.active.push(ActiveInstance { id: instance.clone(), attempts, last_activity: now });
            }
        }
    }

    /// Records the end of the attempt that began at `started`.
    pub(super) fn end(
        &mut self,
        instance: &InstanceId,
        started: Instant,
        now: Instant,
        response: Option<ResponseSummary>,
    ) {
        if let Some(response) = response {
            self.last_response = Some(now);
            if response.is_success {
                self.mean_latency = (self.mean_latency * 7 + response.took) / 8;
            }
        }

        for active in self.active.iter_mut().filter(|active| active.id == *instance) {
            active.attempts.remove(started);
            if response.is_some() {
                active.last_activity = now;
            }
        }
        self.active.retain(|active| active.attempts.in_flight() > 0);
    }

    pub(super) fn load(&self, instance: &InstanceId, now: Instant) -> InstanceLoad {
        let active = self.active.iter().find(|active| active.id == *instance);
        active.map_or_else(InstanceLoad::default, |active| InstanceLoad {
            in_flight: active.attempts.in_flight(),
            stalled: self.is_quiet(active, now),
        })
    }

    /// See [`StallTracker::has_earlier`].
    pub(super) fn has_earlier(
        &self,
        instance: &InstanceId,
        started: Instant,
        stall_after: Duration,
        now: Instant,
    ) -> bool {
        let active = self.active.iter().find(|active| active.id == *instance);
        active.is_some_and(|active| active.attempts.has_earlier(started, stall_after, now))
    }

    /// The number of attempts at quiet instances. Zero if all `count` instances are quiet, because then the
    /// target is just slow.
    pub(super) fn stuck_attempts(&self, count: usize, now: Instant) -> u32 {
        let quiet = || self.active.iter().filter(|active| self.is_quiet(active, now));
        if quiet().count() < count { quiet().map(|active| active.attempts.in_flight()).sum() } else { 0 }
    }

    /// Whether this instance, one of `count`, has been silent for so long that it will probably never answer.
    /// If all are silent, another one must have answered in the second half of that time. Otherwise the whole
    /// target may be slow.
    pub(super) fn is_unresponsive(&self, instance: &InstanceId, count: usize, now: Instant) -> bool {
        let silence = |active: &ActiveInstance| now.saturating_duration_since(active.last_activity);
        let Some(active) = self.active.iter().find(|active| active.id == *instance) else { return false };
        let silent = self.active.iter().filter(|active| silence(active) >= self.quiet_threshold()).count();
        let since_response = self.last_response.map(|at| now.saturating_duration_since(at));
        silence(active) >= self.quiet_threshold()
            && (silent < count || since_response.is_some_and(|ago| ago <= silence(active) / 2))
    }

    fn is_quiet(&self, active: &ActiveInstance, now: Instant) -> bool {
        let silence = now.saturating_duration_since(active.last_activity);
        let shared = (MIN_QUIET_TIME / active.attempts.in_flight().max(1))
            .max(self.mean_latency * QUIET_LATENCY_FACTOR);
        silence >= self.quiet_threshold()
            || (silence >= shared && self.last_response > Some(active.last_activity))
    }

    /// How long an instance may take to answer before it counts as quiet in any case.
    fn quiet_threshold(&self) -> Duration {
        MIN_QUIET_TIME.max(self.mean_latency * QUIET_LATENCY_FACTOR)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn success(millis: u64) -> Option<ResponseSummary> {
        Some(ResponseSummary { took: Duration::from_millis(millis), is_success: true })
    }

    #[test]
    fn immediate_errors_do_not_make_calls_of_the_usual_length_count_as_stuck() {
        #[expect(clippy::disallowed_methods, reason = "any moment will do")]
        let begin = Instant::now();
        let at = |millis| begin + Duration::from_millis(millis);
        let [working, failing]: [InstanceId; 2] = ["working", "failing"].map(|id| id.parse().unwrap());
        let mut instances = InstanceTracker::default();
        for _ in 0..20 {
            instances.start(&working, at(0));
            instances.end(&working, at(0), at(3_000), success(3_000));
        }

        instances.start(&working, at(3_000));
        let error = ResponseSummary { took: Duration::ZERO, is_success: false };
        for _ in 0..20 {
            instances.start(&failing, at(3_001));
            instances.end(&failing, at(3_001), at(3_001), Some(error));
        }

        assert_eq!(instances.stuck_attempts(2, at(6_000)), 0);
        assert!(!instances.is_unresponsive(&working, 2, at(6_000)));
        assert_eq!(instances.stuck_attempts(2, at(15_000)), 1);
    }

    #[test]
    fn several_calls_without_an_answer_share_the_patience_if_others_have_answered_since() {
        #[expect(clippy::disallowed_methods, reason = "any moment will do")]
        let begin = Instant::now();
        let at = |millis| begin + Duration::from_millis(millis);
        let [hangs, quick]: [InstanceId; 2] = ["hangs", "quick"].map(|id| id.parse().unwrap());
        let mut instances = InstanceTracker::default();
        for _ in 0..4 {
            instances.start(&hangs, at(0));
        }
        assert!(!instances.load(&hangs, at(999)).stalled, "nobody answers");
        instances.start(&quick, at(0));
        instances.end(&quick, at(0), at(8), success(8));
        assert_eq!(instances.load(&hangs, at(249)), InstanceLoad { in_flight: 4, stalled: false });
        assert_eq!(instances.load(&hangs, at(250)), InstanceLoad { in_flight: 4, stalled: true });
        // It is left out only after a whole second.
        assert!(
            !instances.is_unresponsive(&hangs, 2, at(999)) && instances.is_unresponsive(&hangs, 2, at(1_000))
        );
        // The one that answered last gets the whole time, however many calls it has.
        for _ in 0..50 {
            instances.start(&quick, at(8));
        }
        assert!(!instances.load(&quick, at(1_007)).stalled && instances.load(&quick, at(1_008)).stalled);
        // If both are silent, only the one that has been silent for much longer is lost.
        assert!(!instances.is_unresponsive(&hangs, 2, at(2_000)));
        instances.end(&quick, at(8), at(2_000), success(100));
        assert!(instances.load(&quick, at(3_500)).stalled);
        assert!(
            instances.is_unresponsive(&hangs, 2, at(4_000))
                && !instances.is_unresponsive(&quick, 2, at(3_500))
        );
    }

    #[test]
    fn an_instance_counts_as_quiet_later_if_all_are_slow() {
        #[expect(clippy::disallowed_methods, reason = "any moment will do")]
        let begin = Instant::now();
        let at = |millis| begin + Duration::from_millis(millis);
        let [slow, quick]: [InstanceId; 2] = ["slow", "quick"].map(|id| id.parse().unwrap());
        let mut instances = InstanceTracker::default();
        instances.start(&slow, at(0));
        instances.start(&slow, at(900));
        assert_eq!(instances.load(&slow, at(999)), InstanceLoad { in_flight: 2, stalled: false });
        assert_eq!(instances.load(&slow, at(1_000)), InstanceLoad { in_flight: 2, stalled: true });
        assert_eq!((instances.stuck_attempts(2, at(1_000)), instances.stuck_attempts(1, at(1_000))), (2, 0));
        // If all instances are slow, it takes longer until one counts as quiet.
        for _ in 0..20 {
            instances.start(&quick, at(1_000));
            instances.end(&quick, at(1_000), at(1_000), success(800));
        }
        assert!(!instances.load(&slow, at(2_000)).stalled && instances.load(&slow, at(3_500)).stalled);
        instances.start(&slow, at(3_500));
        instances.end(&slow, at(3_500), at(3_500), None);
        assert_eq!(instances.load(&slow, at(3_600)), InstanceLoad { in_flight: 2, stalled: true });
        instances.end(&slow, at(0), at(3_600), success(800));
        assert_eq!(instances.load(&slow, at(3_600)), InstanceLoad { in_flight: 1, stalled: false });
        instances.end(&slow, at(900), at(3_700), None);
        assert_eq!(instances.load(&slow, at(9_000)), InstanceLoad::default());
    }
}
