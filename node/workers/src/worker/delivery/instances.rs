//! Counts the attempts in progress at each instance of a target, and tells which instances have stopped answering. Pure: the
//! caller passes the time.

use std::time::{Duration, Instant};

use hub_core::id::InstanceId;
use hub_core::outlier::Load;

/// Minimum time without an answer before an instance counts as quiet. If another one has answered since, several calls that wait
/// at the same time share it: an instance that has just begun to hang must not collect calls for a second.
const PATIENCE: Duration = Duration::from_secs(1);
/// It must also exceed the usual answer time by this factor.
const TIMES: u32 = 4;

/// An instance with attempts in progress.
#[derive(Debug)]
struct Busy {
    id: InstanceId,
    calls: u32,
    /// When it got the first of them, or last answered.
    heard: Instant,
}

/// The attempts in progress at each instance of a target. Shows which instances have gone quiet: they accept calls but do not
/// answer, although others would have answered by now.
#[derive(Debug, Default)]
pub(super) struct Instances {
    busy: Vec<Busy>,
    /// A moving average of the answer times.
    usual: Duration,
    /// When any of them last answered.
    answered: Option<Instant>,
}

impl Instances {
    pub(super) fn start(&mut self, instance: &InstanceId, now: Instant) {
        match self.busy.iter_mut().find(|busy| busy.id == *instance) {
            Some(busy) => busy.calls += 1,
            None => self.busy.push(Busy { id: instance.clone(), calls: 1, heard: now }),
        }
    }

    /// Records the end of an attempt. `answered`: how long the answer took, if there was one.
    pub(super) fn end(&mut self, instance: &InstanceId, now: Instant, answered: Option<Duration>) {
        if let Some(took) = answered {
            self.usual = (self.usual * 7 + took) / 8;
            self.answered = Some(now);
        }
        for busy in self.busy.iter_mut().filter(|busy| busy.id == *instance) {
            busy.calls = busy.calls.saturating_sub(1);
            if answered.is_some() {
                busy.heard = now;
            }
        }
        self.busy.retain(|busy| busy.calls > 0);
    }

    /// The load of this instance.
    pub(super) fn load(&self, instance: &InstanceId, now: Instant) -> Load {
        let busy = self.busy.iter().find(|busy| busy.id == *instance);
        busy.map_or_else(Load::default, |busy| Load { calls: busy.calls, quiet: self.is_quiet(busy, now) })
    }

    /// The number of attempts at quiet instances. Zero if all `count` instances are quiet, because then the target is just slow.
    pub(super) fn lost(&self, count: usize, now: Instant) -> u32 {
        let quiet = || self.busy.iter().filter(|busy| self.is_quiet(busy, now));
        if quiet().count() < count { quiet().map(|busy| busy.calls).sum() } else { 0 }
    }

    /// Whether this instance, one of `count`, has been silent for so long that it will probably never answer. If all are silent,
    /// another one must have answered in the second half of that time. Otherwise the whole target may be slow.
    pub(super) fn is_lost(&self, instance: &InstanceId, count: usize, now: Instant) -> bool {
        let silence = |busy: &Busy| now.saturating_duration_since(busy.heard);
        let Some(busy) = self.busy.iter().find(|busy| busy.id == *instance) else { return false };
        let silent = self.busy.iter().filter(|busy| silence(busy) >= self.patience()).count();
        let answered = self.answered.map(|answered| now.saturating_duration_since(answered));
        silence(busy) >= self.patience()
            && (silent < count || answered.is_some_and(|ago| ago <= silence(busy) / 2))
    }

    fn is_quiet(&self, busy: &Busy, now: Instant) -> bool {
        let silence = now.saturating_duration_since(busy.heard);
        let shared = (PATIENCE / busy.calls.max(1)).max(self.usual * TIMES);
        silence >= self.patience() || (silence >= shared && self.answered > Some(busy.heard))
    }

    /// How long an instance may take to answer before it counts as quiet in any case.
    pub(super) fn patience(&self) -> Duration {
        PATIENCE.max(self.usual * TIMES)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn several_calls_without_an_answer_share_the_patience_if_others_have_answered_since() {
        #[expect(clippy::disallowed_methods, reason = "any moment will do")]
        let begin = Instant::now();
        let at = |millis| begin + Duration::from_millis(millis);
        let [hangs, quick]: [InstanceId; 2] = ["hangs", "quick"].map(|id| id.parse().unwrap());
        let mut instances = Instances::default();
        for _ in 0..4 {
            instances.start(&hangs, at(0));
        }
        assert!(!instances.load(&hangs, at(999)).quiet, "nobody answers");
        instances.start(&quick, at(0));
        instances.end(&quick, at(8), Some(Duration::from_millis(8)));
        assert_eq!(instances.load(&hangs, at(249)), Load { calls: 4, quiet: false });
        assert_eq!(instances.load(&hangs, at(250)), Load { calls: 4, quiet: true });
        // It is left out only after a whole second.
        assert!(!instances.is_lost(&hangs, 2, at(999)) && instances.is_lost(&hangs, 2, at(1_000)));
        // The one that answered last gets the whole time, however many calls it has.
        for _ in 0..50 {
            instances.start(&quick, at(8));
        }
        assert!(!instances.load(&quick, at(1_007)).quiet && instances.load(&quick, at(1_008)).quiet);
        // If both are silent, only the one that has been silent for much longer is lost.
        assert!(!instances.is_lost(&hangs, 2, at(2_000)));
        instances.end(&quick, at(2_000), Some(Duration::from_millis(100)));
        assert!(instances.load(&quick, at(3_500)).quiet);
        assert!(instances.is_lost(&hangs, 2, at(4_000)) && !instances.is_lost(&quick, 2, at(3_500)));
    }

    #[test]
    fn an_instance_counts_as_quiet_later_if_all_are_slow() {
        #[expect(clippy::disallowed_methods, reason = "any moment will do")]
        let begin = Instant::now();
        let at = |millis| begin + Duration::from_millis(millis);
        let [slow, quick]: [InstanceId; 2] = ["slow", "quick"].map(|id| id.parse().unwrap());
        let mut instances = Instances::default();
        instances.start(&slow, at(0));
        instances.start(&slow, at(900));
        assert_eq!(instances.load(&slow, at(999)), Load { calls: 2, quiet: false });
        assert_eq!(instances.load(&slow, at(1_000)), Load { calls: 2, quiet: true });
        assert_eq!((instances.lost(2, at(1_000)), instances.lost(1, at(1_000))), (2, 0));
        // If all instances are slow, it takes longer until one counts as quiet.
        for _ in 0..20 {
            instances.start(&quick, at(1_000));
            instances.end(&quick, at(1_000), Some(Duration::from_millis(800)));
        }
        assert!(!instances.load(&slow, at(2_000)).quiet && instances.load(&slow, at(3_500)).quiet);
        instances.start(&slow, at(3_500));
        instances.end(&slow, at(3_500), None);
        assert_eq!(instances.load(&slow, at(3_600)), Load { calls: 2, quiet: true });
        instances.end(&slow, at(3_600), Some(Duration::from_millis(800)));
        assert_eq!(instances.load(&slow, at(3_600)), Load { calls: 1, quiet: false });
        instances.end(&slow, at(3_700), None);
        assert_eq!(instances.load(&slow, at(9_000)), Load::default());
    }
}
