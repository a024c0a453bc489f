//! Projections of breakers as JSON, for clients that read them outside the hub. Values and field names match
//! the API.

use hub_core::breaker::{
    BreakerVote, Cause, Config, Counts, Initiator, Mode, Phase, Probe, Transition, TransitionReason, Vote,
};
use hub_core::id::{NodeId, ServiceName};
use hub_core::port::BreakerSnapshot;
use serde_json::{Map, Value, json};

/// The settings by name.
pub(crate) fn settings(config: &Config) -> Map<String, Value> {
    object(json!({
        "reset_timeout_s": config.reset_timeout_s,
        "failure_threshold": config.failure_threshold,
        "window_s": config.window_s,
        "min_calls": config.min_calls,
        "failure_rate": f64::from(config.failure_permille) / 1_000.0,
        "slow_ms": config.slow_ms,
        "slow_rate": f64::from(config.slow_permille) / 1_000.0,
        "success_threshold": config.success_threshold,
        "max_open_s": config.max_open_s,
    }))
}

/// The replicated state of the breaker. It does not depend on when it is read.
pub(crate) fn record(snapshot: &BreakerSnapshot) -> Map<String, Value> {
    let record = &*snapshot.record;
    let (opened_at, votes, decide_at, probe) = match &record.phase {
        Phase::Closed(closed) => {
            let votes = closed.votes.iter().map(|(node, voted)| vote(*node, voted)).collect();
            (None, votes, closed.decide_at, None)
        }
        Phase::Open { opened_at, .. } => (Some(*opened_at), Vec::new(), None, None),
        Phase::HalfOpen { opened_at, probe } => (Some(*opened_at), Vec::new(), None, Some(*probe)),
    };
    let mut config = settings(&snapshot.config);
    config.insert("own".to_owned(), record.config.is_some().into());
    without_nulls(json!({
        "service": snapshot.service,
        "state": record.state().into_str(),
        "retry_at": record.retry_at(),
        "opened_at": opened_at,
        "mode": record.mode.into_str(),
        "mode_until": record.mode_until,
        "actor": record.actor.as_deref(),
        "reason": record.reason.as_deref(),
        "failure_count": record.failure_count,
        "trip_count": record.trip_count,
        "last_failure_time": record.last_failure,
        "last_success_time": record.last_success,
        "epoch": record.epoch,
        "config": config,
        "votes": Value::Array(votes),
        "decide_at": decide_at,
        "probe": probe.as_ref().map(self::probe),
        "successes": record.successes,
    }))
}

/// The single trial delivery.
pub(crate) fn probe(probe: &Probe) -> Value {
    json!({"node_id": probe.node.0, "granted_at": probe.granted_at, "lease_until": probe.lease_until})
}

/// One state transition of a breaker.
pub(crate) fn transition(service: &ServiceName, transition: &Transition) -> Map<String, Value> {
    let (why, mode, votes) = reason_fields(transition.reason);
    let (by, node, actor, reason) = match &transition.initiator {
        Initiator::Cluster => ("cluster", None, None, None),
        Initiator::Node { node } => ("node", Some(node.0), None, None),
        Initiator::Operator { actor, reason } => ("operator", None, Some(&**actor), reason.as_deref()),
    };
    without_nulls(json!({
        "service": service,
        "at": transition.at,
        "epoch": transition.epoch,
        "from": transition.from.into_str(),
        "to": transition.to.into_str(),
        "why": why,
        "mode": mode.map(<&str>::from),
        "unhealthy": votes.map(|(unhealthy, _)| unhealthy),
        "objections": votes.map(|(_, objections)| objections),
        "by": by,
        "node_id": node,
        "actor": actor,
        "reason": reason,
    }))
}

/// The name of a reason, with its mode or votes.
const fn reason_fields(why: TransitionReason) -> (&'static str, Option<Mode>, Option<(u32, u32)>) {
    match why {
        TransitionReason::Votes { unhealthy, objections } => ("votes", None, Some((unhealthy, objections))),
        TransitionReason::WouldOpen { unhealthy, objections } => {
            ("would_open", None, Some((unhealthy, objections)))
        }
        TransitionReason::ProbeGranted => ("probe_granted", None, None),
        TransitionReason::ProbesSucceeded => ("probes_succeeded", None, None),
        TransitionReason::ProbeFailed => ("probe_failed", None, None),
        TransitionReason::ProbeThrottled => ("probe_throttled", None, None),
        TransitionReason::LeaseEnded => ("lease_ended", None, None),
        TransitionReason::ModeSet { mode } => ("mode_set", Some(mode), None),
        TransitionReason::ModeEnded { mode } => ("mode_ended", Some(mode), None),
        TransitionReason::Reset => ("reset", None, None),
        TransitionReason::Configured => ("configured", None, None),
    }
}

fn vote(node: NodeId, vote: &Vote) -> Value {
    let (verdict, cause, since) = match vote.verdict {
        BreakerVote::Unhealthy { cause, since } => ("unhealthy", Some(cause_name(cause)), Some(since)),
        BreakerVote::Healthy { success } => ("healthy", None, success),
    };
    let Counts { calls, failures, slow, consecutive } = vote.counts;
    let counts = json!({"calls": calls, "failures": failures, "slow": slow, "consecutive": consecutive});
    let fields = json!({
        "node_id": node.0, "stand": verdict, "cause": cause, "at": vote.at, "since": since, "counts": counts,
    });
    without_nulls(fields).into()
}

const fn cause_name(cause: Cause) -> &'static str {
    match cause {
        Cause::Consecutive => "consecutive",
        Cause::FailureRate => "failure_rate",
        Cause::SlowRate => "slow_rate",
    }
}

fn object(value: Value) -> Map<String, Value> {
    match value {
        Value::Object(fields) => fields,
        _ => Map::new(),
    }
}

fn without_nulls(value: Value) -> Map<String, Value> {
    object(value).into_iter().filter(|(_, field)| !field.is_null()).collect()
}
