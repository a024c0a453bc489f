//! Invariants of a breaker, at any time and from one entry to the next.

use std::time::Duration;

use super::ensure;
use crate::breaker::{BreakerVote, Closed, Mode, Phase, Record, State, TransitionReason, Vote};
use crate::time::Timestamp;

/// The longest that a breaker stays open on its own: a day plus a fifth.
const MAX_OPEN: Duration = Duration::from_secs(86_400 * 6 / 5);

/// Checks that a record is sound at the state's time `clock`.
pub fn breaker(record: &Record, clock: Timestamp) -> Result<(), String> {
    match &record.phase {
        Phase::Closed(closed) => check_closed(closed, clock)?,
        Phase::Open { opened_at, retry_at, .. } => {
            ensure(*opened_at <= clock, || "opened in the future".into())?;
            let latest = clock.plus(MAX_OPEN).max(record.mode_until.unwrap_or(clock));
            ensure(*retry_at <= latest, || format!("open, and not tried again before {retry_at}"))?;
        }
        Phase::HalfOpen { opened_at, probe } => {
            ensure(*opened_at <= probe.granted_at && probe.granted_at <= clock, || {
                "probed before it opened, or in the future".into()
            })?;
            let ends = probe.begin_before <= probe.lease_until && probe.lease_until < Timestamp::MAX;
            ensure(ends, || "a grant without an end".into())?;
        }
    }
    let fits = match record.mode {
        Mode::Auto => true,
        Mode::ForcedOpen => record.state() == State::Open,
        Mode::ForcedClosed | Mode::Observe => record.state() == State::Closed,
    };
    ensure(fits, || format!("{} in mode {}", record.state().into_str(), record.mode.into_str()))?;
    ensure((record.mode == Mode::Auto) == record.mode_until.is_none(), || {
        "a mode without an end, or an end without a mode".into()
    })?;
    let seen = record.last_failure.max(record.last_success);
    ensure(seen.is_none_or(|seen| seen <= clock), || "evidence from the future".into())?;
    ensure(record.closed_epoch <= record.epoch, || "closed at a future epoch".into())?;
    ensure(record.transitions.len() <= Record::MAX_TRANSITIONS, || "too many transitions".into())?;
    let mut last = 0;
    for transition in &record.transitions {
        ensure(last <= transition.epoch && transition.epoch <= record.epoch, || {
            "transitions are out of order".into()
        })?;
        last = transition.epoch;
    }
    Ok(())
}

fn check_closed(closed: &Closed, clock: Timestamp) -> Result<(), String> {
    let has_failure_report = closed.votes.values().any(Vote::is_unhealthy);
    ensure(closed.decide_at.is_none() || has_failure_report, || "a decision without an accusation".into())?;
    ensure(closed.healthy_since.is_none() || !has_failure_report, || "accused, and healthy".into())?;
    for (node, vote) in &closed.votes {
        let saw = match vote.verdict {
            BreakerVote::Unhealthy { since, .. } => Some(since),
            BreakerVote::Healthy { success } => success,
        };
        ensure(vote.at <= clock && saw.is_none_or(|saw| saw <= vote.at), || {
            format!("node {node} reported a time in the future")
        })?;
    }
    Ok(())
}

/// Checks the step from `before` to `after` at the state's time `clock`. The epoch never goes back, and each
/// change of the state, mode, settings or successes takes a new one. A running grant changes its holder only
/// by way of another state, and only enough probes or an operator close a breaker.
pub fn breaker_step(before: &Record, after: &Record, clock: Timestamp) -> Result<(), String> {
    ensure(before.epoch <= after.epoch, || {
        format!("epoch went back from {} to {}", before.epoch, after.epoch)
    })?;
    let moved = (before.state(), before.mode, before.config, before.successes)
        != (after.state(), after.mode, after.config, after.successes);
    ensure(!moved || before.epoch < after.epoch, || format!("moved within epoch {}", after.epoch))?;
    if let (Phase::HalfOpen { probe: held, .. }, Phase::HalfOpen { probe, .. }) =
        (&before.phase, &after.phase)
    {
        let passed_on = held.lease_until > clock && held.node != probe.node;
        ensure(!passed_on || before.epoch.saturating_add(2) <= after.epoch, || {
            format!("node {} got the probe that node {} has", probe.node, held.node)
        })?;
    }
    let new = after.transitions.iter().filter(|transition| transition.epoch > before.epoch);
    let mut closings = new.filter(|one| one.from != State::Closed && one.to == State::Closed);
    ensure(closings.all(|one| may_close(one.from, &one.reason)), || "closed without a delivery".into())
}

const fn may_close(from: State, why: &TransitionReason) -> bool {
    match why {
        TransitionReason::ProbesSucceeded => matches!(from, State::HalfOpen),
        TransitionReason::Reset => true,
        TransitionReason::ModeSet { mode } => matches!(mode, Mode::ForcedClosed | Mode::Observe),
        _ => false,
    }
}
