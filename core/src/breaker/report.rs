//! Decides which reports a node sends to the cluster, and when.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{Cause, Closed, Config, Counts, LocalBreaker, Mode, Phase, Record, Vote};
use crate::id::{NodeId, ServiceName};
use crate::time::Timestamp;

/// For or against opening. `T` is an age in milliseconds in a report, since nodes' clocks may differ, and a
/// moment in a vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum BreakerVote<T> {
    Unhealthy {
        /// The threshold that the target's calls have crossed.
        cause: Cause,
        /// First failure of the streak; for rates the oldest bad call of the window.
        since: T,
    },
    /// The target is healthy: it succeeded after others saw it fail.
    Healthy {
        /// The newest success; `None` if the node only withdraws its earlier report.
        success: Option<T>,
    },
}

/// A node's changed opinion on a target.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Report {
    pub service: ServiceName,
    /// The record's epoch that the node knows.
    pub epoch: u64,
    /// Its opinion, with ages in milliseconds.
    pub verdict: BreakerVote<u64>,
    /// The calls it rests on.
    pub counts: Counts,
    /// Age of the newest success, in milliseconds.
    pub success_age_ms: Option<u64>,
    /// Age of the newest failure, in milliseconds.
    pub failure_age_ms: Option<u64>,
    /// How much longer the target asked callers to wait, in milliseconds.
    pub retry_after_ms: Option<u64>,
}

/// The next report of a node.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum NextReport {
    /// Nothing to report until the node sees more calls or the record changes.
    Nothing,
    /// Nothing yet: ask again at this time.
    At(Timestamp),
    /// Send this at once, then call [`LocalBreaker::on_reported`].
    Due(Report),
}

/// Shortest time between two reports on one service.
const MIN_REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// An objection is held back until this long before the votes are counted. By then, a node that is about to
/// see the same failures has seen them and reports them instead.
const OBJECTION_LEAD_TIME: Duration = Duration::from_millis(125);

impl LocalBreaker {
    /// The next report of this node about `service`, if it would change the record. The record shows which
    /// reports have arrived, so none is repeated, and a lost one is sent again.
    #[must_use]
    pub fn report(
        &self,
        service: &ServiceName,
        record: Option<&Record>,
        me: NodeId,
        defaults: &Config,
        now: Timestamp,
    ) -> NextReport {
        let blank = Record::default();
        let record = record.unwrap_or(&blank);
        let Phase::Closed(closed) = &record.phase else { return NextReport::Nothing };
        if record.mode.is_forced() || is_mode_expired(record, now) {
            return NextReport::Nothing;
        }
        let config = record.settings(defaults);
        let Some((verdict, not_before)) = self.pending_vote(record, closed, me, &config, now) else {
            return NextReport::Nothing;
        };
        let has_objected =
            self.objected_to.is_some() && self.objected_to == self.failure_report.map(|reported| reported.at);
        let objects = matches!(verdict, BreakerVote::Healthy { .. }) && !closed.has_failure_report_from(me);
        // An objection answers a failure report and would be too late a second later, so each failure report
        // gets one at once.
        let spaced = self.reported_at.filter(|_| !objects || has_objected);
        let soonest = spaced.map_or(not_before, |last| not_before.max(last.plus(MIN_REPORT_INTERVAL)));
        if soonest > now {
            return NextReport::At(soonest);
        }
        NextReport::Due(self.build_report(service, record, verdict, &config, now))
    }

    /// Notes that a report was sent.
    pub fn on_reported(&mut self, now: Timestamp) {
        self.reported_at = Some(now);
        self.objected_to = self.failure_report.map(|reported| reported.at);
    }

    /// The opinion that would change the votes, and the earliest time to report it.
    fn pending_vote(
        &self,
        record: &Record,
        closed: &Closed,
        me: NodeId,
        config: &Config,
        now: Timestamp,
    ) -> Option<(BreakerVote<u64>, Timestamp)> {
        let age = |moment: Timestamp| u64::try_from(now.since(moment).as_millis()).unwrap_or(u64::MAX);
        let here =
            |moment: Timestamp| self.failure_report.map_or(moment, |reported| reported.to_local_time(moment));
        let is_over = |vote: &Vote| now.since(here(vote.at)) > config.window();
        let mine = closed.votes.get(&me).filter(|vote| !is_over(vote));
        let has_reported = mine.is_some_and(Vote::is_unhealthy);
        let success = self.window.snapshot(config, now).last_success;
        let objection = || {
            let decide_at = closed.decide_at?;
            let saw = success.filter(|saw| now.since(*saw) <= config.window())?;
            let (newest, all_contradicted) =
                closed.failure_reports(&self.confirmed_counts(config, now), config, is_over)?;
            let objected = mine.is_some_and(
                |vote| matches!(vote.verdict, BreakerVote::Healthy { success: Some(at) } if at >= newest),
            );
            let objects = !objected && all_contradicted && saw >= here(newest);
            objects.then(|| {
                (BreakerVote::Healthy { success: Some(age(saw)) }, here(decide_at).minus(OBJECTION_LEAD_TIME))
            })
        };

        let Some((cause, unhealthy)) = self.verdict(record, config) else {
            let withdrawal = (BreakerVote::Healthy { success: success.map(age) }, now);
            return if has_reported { Some(withdrawal) } else { objection() };
        };
        // In a burst of bad messages, the node that has just had a success is usually confirming its next
        // verdict already.
        if self.confirm_until > Some(now)
            && let Some(objection) = objection()
        {
            return Some(objection);
        }

        // Repeat a lapsed failure report only for recent failures: others may have had successes in the
        // meantime, and their votes lapse too.
        let is_fresh = self.window.last_failure().is_some_and(|seen| now.since(seen) <= config.window());
        let vote = BreakerVote::Unhealthy { cause, since: age(unhealthy.since) };
        (!has_reported && is_fresh).then(|| (vote, self.confirm_until.unwrap_or(now)))
    }

    /// The counts of the window, without failures in a row that trials may still refute.
    fn confirmed_counts(&self, config: &Config, now: Timestamp) -> Counts {
        let counts = self.window.snapshot(config, now).counts;
        if self.confirm_until > Some(now) { Counts { consecutive: 0, ..counts } } else { counts }
    }

    fn build_report(
        &self,
        service: &ServiceName,
        record: &Record,
        verdict: BreakerVote<u64>,
        config: &Config,
        now: Timestamp,
    ) -> Report {
        let age = |moment: Timestamp| u64::try_from(now.since(moment).as_millis()).unwrap_or(u64::MAX);
        let snapshot = self.window.snapshot(config, now);
        let retry_after_until = self.retry_after_until.filter(|until| *until > now);
        let counts = match (verdict, self.verdict(record, config)) {
            (BreakerVote::Unhealthy { .. }, Some((_, unhealthy))) => unhealthy.counts,
            _ => self.confirmed_counts(config, now),
        };
        Report {
            service: service.clone(),
            epoch: record.epoch,
            verdict,
            counts,
            success_age_ms: snapshot.last_success.map(age),
            failure_age_ms: snapshot.last_failure.map(age),
            retry_after_ms: retry_after_until
                .map(|until| u64::try_from(until.since(now).as_millis()).unwrap_or(u64::MAX)),
        }
    }
}

/// Whether the mode has ended, even if the log entry that ends it has not arrived yet.
fn is_mode_expired(record: &Record, now: Timestamp) -> bool {
    record.mode != Mode::Auto && record.mode_until.is_none_or(|until| until <= now)
}

impl Closed {
    /// The failure reports that have not lapsed: the latest time at which their failures began, and whether
    /// `counts` contradict all their causes. `None` if there are no such votes.
    pub(super) fn failure_reports(
        &self,
        counts: &Counts,
        config: &Config,
        is_over: impl Fn(&Vote) -> bool,
    ) -> Option<(Timestamp, bool)> {
        let reported =
            self.votes.values().filter(|vote| !is_over(vote)).filter_map(|vote| match vote.verdict {
                BreakerVote::Unhealthy { cause, since } => {
                    Some((since, cause.is_contradicted(counts, config)))
                }
                BreakerVote::Healthy { .. } => None,
            });
        reported.reduce(|one, other| (one.0.max(other.0), one.1 && other.1))
    }

    fn has_failure_report_from(&self, node: NodeId) -> bool {
        self.votes.get(&node).is_some_and(Vote::is_unhealthy)
    }
}
