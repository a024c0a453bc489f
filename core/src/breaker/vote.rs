//! Votes: what nodes report about a target, and when that opens the cluster's breaker.

use std::time::Duration;

use super::{
    BreakerVote, Cause, Closed, Config, Context, Initiator, Mode, Phase, Record, Refused, Report,
    TransitionReason, Vote,
};
use crate::id::NodeId;
use crate::time::Timestamp;

/// How long other nodes may object to a failure report.
const OBJECTION_WINDOW: Duration = Duration::from_millis(250);
/// The longest that votes are gathered: each further failure report allows time for objections, up to this
/// limit.
const MAX_VOTING_WINDOW: Duration = Duration::from_millis(500);

impl Vote {
    /// Whether it is for opening.
    #[must_use]
    pub const fn is_unhealthy(&self) -> bool {
        matches!(self.verdict, BreakerVote::Unhealthy { .. })
    }
}

impl Record {
    /// Takes a node's report. Returns whether it changed anything: a repeated report does not.
    ///
    /// # Errors
    /// [`Refused`] if it was made at another epoch, if votes do not count at the moment, or if its own
    /// numbers do not support it. A refused report applies only the changes that depend on time.
    pub fn report(&mut self, cx: &Context<'_>, node: NodeId, report: &Report) -> Result<bool, Refused> {
        self.check_epoch(report.epoch)?;
        self.tick(cx);
        self.check_epoch(report.epoch)?;
        if self.mode.is_forced() {
            return Err(Refused::Mode { mode: self.mode });
        }
        let config = self.settings(cx.defaults);
        let Phase::Closed(closed) = &mut self.phase else { return Err(Refused::NotClosed) };
        let vote = vote_from_report(report, &config, cx.clock)?;
        let changed = match (closed.votes.get(&node).map(Vote::is_unhealthy), vote.is_unhealthy()) {
            (Some(true), true) => false,
            (_, true) => {
                closed.votes.insert(node, vote);
                closed.extend_voting(cx.clock);
                true
            }
            (before, false) => closed.record_objection(node, vote, before == Some(true), &config, cx.clock),
        };
        if !changed {
            return Ok(false);
        }
        closed.sync_timers(cx.clock);
        let aged = |age: Option<u64>| age.map(|age| cx.clock.minus(Duration::from_millis(age)));
        self.last_failure = self.last_failure.max(aged(report.failure_age_ms));
        self.last_success = self.last_success.max(aged(report.success_age_ms));
        let enough = if self.yields_to_one_objection(cx) { cx.nodes } else { cx.nodes / 2 + 1 };
        if self.unhealthy_votes() >= enough {
            self.decide(cx);
        }
        Ok(true)
    }

    /// Applies everything that is due, when the leader's timer fires. Returns whether anything changed; at
    /// another epoch nothing does.
    pub fn advance(&mut self, cx: &Context<'_>, epoch: u64) -> bool {
        if self.check_epoch(epoch).is_err() || self.due_at().is_none_or(|due| due > cx.clock) {
            return false;
        }
        self.tick(cx);
        if matches!(&self.phase, Phase::Closed(Closed { decide_at: Some(at), .. }) if *at <= cx.clock) {
            self.decide(cx);
        }
        true
    }

    /// Drops the vote of a removed node. A grant that it holds ends by itself.
    pub fn remove_vote(&mut self, clock: Timestamp, node: NodeId) {
        if let Phase::Closed(closed) = &mut self.phase
            && closed.votes.remove(&node).is_some()
        {
            closed.sync_timers(clock);
        }
    }

    /// Whether this node has a vote.
    #[must_use]
    pub fn has_vote_of(&self, node: NodeId) -> bool {
        matches!(&self.phase, Phase::Closed(closed) if closed.votes.contains_key(&node))
    }

    fn unhealthy_votes(&self) -> usize {
        match &self.phase {
            Phase::Closed(closed) => closed.votes.values().filter(|vote| vote.is_unhealthy()).count(),
            _ => 0,
        }
    }

    /// Whether bad messages can explain every failure report. A success on any node then shows that the
    /// service works.
    fn yields_to_one_objection(&self, cx: &Context<'_>) -> bool {
        let Phase::Closed(closed) = &self.phase else { return false };
        let is_ambiguous = |vote: &Vote| match vote.verdict {
            BreakerVote::Unhealthy { cause, .. } => cause.is_ambiguous(&vote.counts),
            BreakerVote::Healthy { .. } => true,
        };
        cx.discounts_ambiguous && closed.votes.values().all(is_ambiguous)
    }

    /// Counts the votes. The breaker opens if more votes are for opening than against; otherwise only the
    /// nodes that reported failures stop sending.
    fn decide(&mut self, cx: &Context<'_>) {
        let yields = self.yields_to_one_objection(cx);
        let config = self.settings(cx.defaults);
        let Phase::Closed(closed) = &mut self.phase else { return };
        closed.decide_at = None;
        let failure_reports = || closed.votes.values().filter(|vote| vote.is_unhealthy());
        let unhealthy = u32::try_from(failure_reports().count()).unwrap_or(u32::MAX);
        let objections = u32::try_from(closed.objections(&config, cx.clock)).unwrap_or(u32::MAX);
        if unhealthy <= objections || (yields && objections > 0) {
            return;
        }
        let failures = failure_reports().fold(0, |sum: u32, vote| {
            sum.saturating_add(vote.counts.failures.max(vote.counts.consecutive).max(vote.counts.slow))
        });
        let retry_after_until = failure_reports().filter_map(|vote| vote.retry_after_until).max();
        self.failure_count = failures;
        if self.mode == Mode::Observe {
            // Takes a new epoch, because watchers detect changes by epoch.
            self.transition_to(
                cx,
                self.phase.clone(),
                TransitionReason::WouldOpen { unhealthy, objections },
                Initiator::Cluster,
            );
            return;
        }
        self.trip_count = self.trip_count.saturating_add(1);
        self.successes = 0;
        self.open(
            cx,
            retry_after_until,
            TransitionReason::Votes { unhealthy, objections },
            Initiator::Cluster,
        );
    }
}

impl Closed {
    /// Takes a vote against opening. It withdraws the node's earlier failure report. While votes are being
    /// gathered, it also counts as an objection if it is fresher than the failures they rest on.
    fn record_objection(
        &mut self,
        node: NodeId,
        vote: Vote,
        withdraws: bool,
        config: &Config,
        clock: Timestamp,
    ) -> bool {
        if withdraws {
            self.votes.remove(&node);
        }
        if self.decide_at.is_none() || !self.is_objection(&vote, config, clock) {
            return withdraws;
        }
        let newer = self.votes.get(&node).is_none_or(|before| before.verdict != vote.verdict);
        if newer {
            self.votes.insert(node, vote);
        }
        newer
    }

    /// Allows time for objections to a new failure report.
    fn extend_voting(&mut self, clock: Timestamp) {
        let Some(before) = self.decide_at else {
            self.decide_at = Some(clock.plus(OBJECTION_WINDOW));
            return;
        };
        let earliest = before.minus(MAX_VOTING_WINDOW);
        let gathered = self.votes.values().filter(|vote| vote.is_unhealthy() && vote.at >= earliest);
        let first = gathered.map(|vote| vote.at).min().unwrap_or(clock);
        let latest = first.plus(MAX_VOTING_WINDOW);
        self.decide_at = Some(clock.plus(OBJECTION_WINDOW).min(latest).max(before));
    }

    /// Votes against opening that are fresher than every failure report.
    fn objections(&self, config: &Config, now: Timestamp) -> usize {
        let fresh = self.votes.values().filter(|vote| !vote.is_expired(config, now));
        fresh.filter(|vote| self.is_objection(vote, config, now)).count()
    }

    /// Whether the vote rests on a success within its window that is no older than the failures that others
    /// saw, and its counts contradict those failures.
    fn is_objection(&self, vote: &Vote, config: &Config, now: Timestamp) -> bool {
        let BreakerVote::Healthy { success: Some(saw) } = vote.verdict else { return false };
        let failure_reports = self.failure_reports(&vote.counts, config, |vote| vote.is_expired(config, now));
        vote.at.since(saw) <= config.window()
            && failure_reports.is_some_and(|(newest, all)| all && saw >= newest)
    }
}

/// Converts a report to a vote: turns ages into times, and checks the numbers.
fn vote_from_report(report: &Report, config: &Config, clock: Timestamp) -> Result<Vote, Refused> {
    let ago = |age: u64| clock.minus(Duration::from_millis(age));
    let counts = report.counts;
    let verdict = match report.verdict {
        BreakerVote::Unhealthy { cause, since } => {
            if Cause::from_counts(&counts, config) != Some(cause) {
                return Err(Refused::NoEvidence);
            }
            BreakerVote::Unhealthy { cause, since: ago(since) }
        }
        BreakerVote::Healthy { success } => BreakerVote::Healthy { success: success.map(ago) },
    };
    let retry_after_until = report.retry_after_ms.map(|wait| clock.plus(Duration::from_millis(wait)));
    Ok(Vote { at: clock, verdict, counts, retry_after_until })
}
