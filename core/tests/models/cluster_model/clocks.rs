//! The clocks of the machines, and the cluster's time, which the leader stamps into entries.

use std::time::Duration;

use hub_core::id::NodeId;
use hub_core::time::{ClockSample, LeaderClock, Moment, Timestamp};

use super::model::{TICK, World};

/// When the model begins.
const START_MS: i64 = 1_800_000_000_000;
/// How far clocks may be off without being wrong, in milliseconds.
const TOLERANCE_MS: i64 = 5_000;

/// The newest write whose time was checked.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LastWrite {
    cluster: u64,
    time: i64,
    /// The most that the cluster's time was ever ahead of the true time. If it is less ahead now, the time
    /// stood still for a while, which looks the same as a pause of all nodes.
    ahead: i64,
}

impl World {
    fn since_boot(&self) -> Duration {
        TICK * u32::try_from(self.tick).unwrap_or(u32::MAX)
    }

    fn true_time(&self) -> i64 {
        START_MS + i64::try_from(self.since_boot().as_millis()).unwrap_or(i64::MAX)
    }

    fn sample(&self, at: usize) -> ClockSample {
        let wall = Timestamp::from_millis(self.true_time() + self.machines[at].off);
        ClockSample::new(NodeId(u64::try_from(at).unwrap_or(0)), wall)
    }

    /// The clocks that this machine can ask, including its own.
    fn samples(&self, at: usize) -> Vec<ClockSample> {
        let voters = self.folder(at).map(|folder| folder.group().1).unwrap_or_default();
        let others = voters.iter().filter_map(|voter| self.reach(at, *voter)).filter(|other| *other != at);
        let ask = |other| ClockSample {
            moment: self.is_settled(other).then(|| Moment::without_offset(self.now(other))),
            ..self.sample(other)
        };
        others.map(ask).chain([self.sample(at)]).collect()
    }

    fn is_settled(&self, at: usize) -> bool {
        self.process(at).is_some_and(|process| process.settled)
    }

    /// The time on this node.
    pub(crate) fn now(&self, at: usize) -> Timestamp {
        let clock = self.process(at).and_then(|process| process.clock.as_ref());
        clock.map_or(Timestamp::EPOCH, |clock| clock.now(self.since_boot()))
    }

    /// Sets the clock of a node that starts or begins to lead. It is not behind the newest entry, nor behind
    /// the time that the node has already shown to others.
    pub(crate) fn init_clock(&mut self, at: usize) {
        let newest = self.folder(at).and_then(|folder| folder.log.last());
        let newest = newest.map_or(Timestamp::EPOCH, |entry| entry.time);
        let settled = self.is_settled(at);
        let floor = if settled { newest.max(self.now(at)) } else { newest };
        let samples = self.samples(at);

        // As in `HubClock::reset`, only a majority of clocks moves a settled one.
        let counted = if settled && !LeaderClock::has_majority(&samples) { &[] } else { samples.as_slice() };
        let clock = LeaderClock::start(counted, floor, self.since_boot());
        if let Some(process) = self.machines[at].process.as_mut() {
            process.clock = Some(clock);
            process.settled |= process.leads || samples.len() > 1;
        }
    }

    /// Every node follows the time in the log, and the leader's clock is slewed towards the others.
    pub(crate) fn sync_clock(&mut self, at: usize) {
        if self.process(at).is_some_and(|process| !process.settled) {
            self.init_clock(at);
        }
        let newest = self.folder(at).and_then(|folder| folder.log.last()).map(|entry| entry.time);
        let samples = self.samples(at);
        let since_boot = self.since_boot();
        if let Some(process) = self.machines[at].process.as_mut()
            && let Some(clock) = process.clock.take()
        {
            let mut clock =
                newest.into_iter().fold(clock, |clock, newest| clock.advanced_to(newest, since_boot));
            if process.leads {
                clock.adjust(&samples, since_boot);
            }
            process.clock = Some(clock);
        }
    }

    /// Durations must be correct: the cluster's time never goes back, and never gets further ahead of the
    /// true time than it was when the cluster was founded, whatever single clocks show.
    pub(crate) fn check_time(&mut self, cluster: u64, time: Timestamp) -> Result<(), String> {
        let (time, ahead) = (time.as_millis(), time.as_millis() - self.true_time());
        let last =
            self.seen.filter(|last| last.cluster == cluster).unwrap_or(LastWrite { cluster, time, ahead });
        self.seen = Some(LastWrite { cluster, time, ahead: last.ahead.max(ahead) });
        if time < last.time {
            return Err(format!("the cluster's time went back by {} ms", last.time - time));
        }
        if ahead > last.ahead + TOLERANCE_MS {
            return Err(format!("the cluster's time is {ahead} ms ahead, and was {}", last.ahead));
        }
        Ok(())
    }
}
