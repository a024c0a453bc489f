//! Circuit breakers as tables.

use bytes::Bytes;
use hub_types::breaker::{BreakerDetail, BreakerEvent, BreakerView, VoteView, WindowView};
use serde_json::json;

use crate::output::{self, Column, optional};
use crate::{Failure, Output};

pub(super) const LIST: &[Column<BreakerView>] = &[
    ("SERVICE", |breaker| breaker.service.clone()),
    ("STATE", |breaker| breaker.effective_state.clone()),
    ("RETRY AT", |breaker| optional(breaker.retry_at)),
    ("MODE", |breaker| breaker.mode.clone()),
    ("UNTIL", |breaker| optional(breaker.mode_until)),
    ("TRIPS", |breaker| breaker.trip_count.to_string()),
    ("LAST FAILURE", |breaker| optional(breaker.last_failure_time)),
    ("REASON", |breaker| optional(breaker.reason.as_ref())),
    ("EPOCH", |breaker| breaker.epoch.to_string()),
];

pub(super) const ITEM: &[Column<BreakerDetail>] = &[
    ("service", |detail| detail.breaker.service.clone()),
    ("state", |detail| detail.breaker.state.clone()),
    ("effective state", |detail| detail.breaker.effective_state.clone()),
    ("retry at", |detail| optional(detail.breaker.retry_at)),
    ("opened at", |detail| optional(detail.breaker.opened_at)),
    ("mode", |detail| detail.breaker.mode.clone()),
    ("mode until", |detail| optional(detail.breaker.mode_until)),
    ("by", |detail| optional(detail.breaker.actor.as_ref())),
    ("reason", |detail| optional(detail.breaker.reason.as_ref())),
    ("failures", |detail| detail.breaker.failure_count.to_string()),
    ("trips", |detail| detail.breaker.trip_count.to_string()),
    ("last failure", |detail| optional(detail.breaker.last_failure_time)),
    ("last success", |detail| optional(detail.breaker.last_success_time)),
    ("votes counted at", |detail| optional(detail.decide_at)),
    ("probe by node", |detail| optional(detail.probe.as_ref().map(|probe| probe.node_id))),
    ("probe until", |detail| optional(detail.probe.as_ref().map(|probe| probe.lease_until))),
    ("live failures", |detail| detail.live_failure_count.to_string()),
    ("waiting", |detail| optional(detail.backlog.as_ref().map(|backlog| backlog.waiting))),
    ("in flight", |detail| optional(detail.backlog.as_ref().map(|backlog| backlog.in_flight))),
    ("oldest", |detail| optional(detail.backlog.as_ref().and_then(|backlog| backlog.oldest))),
    ("epoch", |detail| detail.breaker.epoch.to_string()),
    ("own settings", |detail| detail.config.own.to_string()),
    ("failure threshold", |detail| detail.config.settings.failure_threshold.to_string()),
    ("window (s)", |detail| detail.config.settings.window_s.to_string()),
    ("min calls", |detail| detail.config.settings.min_calls.to_string()),
    ("failure rate", |detail| json!(detail.config.settings.failure_rate).to_string()),
    ("slow (ms)", |detail| optional(detail.config.settings.slow_ms)),
    ("slow rate", |detail| json!(detail.config.settings.slow_rate).to_string()),
    ("success threshold", |detail| detail.config.settings.success_threshold.to_string()),
    ("reset timeout (s)", |detail| detail.config.settings.reset_timeout_s.to_string()),
    ("max open (s)", |detail| detail.config.settings.max_open_s.to_string()),
];

/// What a script gets after a change of the state or the mode.
pub(super) const CHANGED: &[Column<BreakerView>] = &[
    ("service", |breaker| breaker.service.clone()),
    ("state", |breaker| breaker.state.clone()),
    ("effective state", |breaker| breaker.effective_state.clone()),
    ("mode", |breaker| breaker.mode.clone()),
    ("mode until", |breaker| optional(breaker.mode_until)),
    ("epoch", |breaker| breaker.epoch.to_string()),
];

const WINDOWS: &[Column<WindowView>] = &[
    ("NODE", |window| window.node_id.to_string()),
    ("WINDOW", |window| window.status.clone()),
    ("CALLS", |window| optional(window.counts.as_ref().map(|counts| counts.calls))),
    ("FAILURES", |window| optional(window.counts.as_ref().map(|counts| counts.failures))),
    ("SLOW", |window| optional(window.counts.as_ref().map(|counts| counts.slow))),
    ("IN A ROW", |window| optional(window.counts.as_ref().map(|counts| counts.consecutive))),
    ("UNHEALTHY", |window| optional(window.unhealthy.as_ref())),
    ("SINCE", |window| optional(window.since)),
    ("LAST SUCCESS", |window| optional(window.last_success_time)),
    ("LAST FAILURE", |window| optional(window.last_failure_time)),
    ("AT A TIME", |window| optional(window.limit)),
    ("LEAVES ALONE", |window| optional(window.resting.first().map(|rest| &rest.instance))),
    ("UNTIL", |window| optional(window.resting.first().map(|rest| rest.until))),
];

const VOTES: &[Column<VoteView>] = &[
    ("NODE", |vote| vote.node_id.to_string()),
    ("SAYS", |vote| vote.stand.clone()),
    ("CAUSE", |vote| optional(vote.cause.as_ref())),
    ("SINCE", |vote| optional(vote.since)),
    ("SAID AT", |vote| vote.at.to_string()),
    ("CALLS", |vote| vote.counts.calls.to_string()),
    ("FAILURES", |vote| vote.counts.failures.to_string()),
    ("SLOW", |vote| vote.counts.slow.to_string()),
    ("IN A ROW", |vote| vote.counts.consecutive.to_string()),
];

pub(super) const EVENTS: &[Column<BreakerEvent>] = &[
    ("AT", |event| event.at.to_string()),
    ("FROM", |event| event.from.clone()),
    ("TO", |event| event.to.clone()),
    ("WHY", |event| event.why.clone()),
    ("MODE", |event| optional(event.mode.as_ref())),
    ("BY", |event| event.by.clone()),
    ("NODE", |event| optional(event.node_id)),
    ("ACTOR", |event| optional(event.actor.as_ref())),
    ("REASON", |event| optional(event.reason.as_ref())),
    ("EPOCH", |event| event.epoch.to_string()),
];

/// Shows a breaker with the windows and the votes of the nodes.
pub(super) fn show_one(output: Output, body: &Bytes) -> Result<(), Failure> {
    if !output.is_table() {
        return output.raw(body);
    }

    let detail: BreakerDetail = output::deserialize(body)?;
    output::print_item(&detail, ITEM)?;
    output::print_list(&detail.windows, WINDOWS)?;
    output::print_list(&detail.votes, VOTES)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn assert_plain<T>(view: &T, columns: &[Column<T>]) {
        for (title, cell) in columns {
            let text = cell(view);
            assert!(!text.is_empty() && !text.starts_with(['{', '[']), "{title}: {text:?}");
        }
    }

    #[test]
    fn each_column_of_a_full_response_has_a_plain_value() {
        let at = "2026-11-23T08:00:00Z";
        let counts = json!({"calls": 9, "failures": 2, "slow": 1, "consecutive": 0});
        let times =
            ["retry_at", "opened_at", "mode_until", "last_failure_time", "last_success_time", "decide_at"];
        let mut shown = json!({
            "service": "a", "state": "half_open", "effective_state": "half_open", "mode": "observe", "actor": "ops",
            "reason": "x", "failure_count": 5, "trip_count": 1, "epoch": 7, "successes": 1, "live_failure_count": 2,
            "probe": {"node_id": 1, "granted_at": at, "lease_until": at},
            "backlog": {"waiting": 1, "in_flight": 1, "oldest": at},
            "config": {"own": true, "registered": false, "reset_timeout_s": 60, "failure_threshold": 5, "window_s": 30, "min_calls": 20,
                "failure_rate": 0.5, "slow_ms": 100, "slow_rate": 0.8, "success_threshold": 2, "max_open_s": 900},
            "votes": [{"node_id": 1, "stand": "unhealthy", "cause": "slow_rate", "at": at, "since": at, "counts": counts}],
            "windows": [{"node_id": 1, "status": "seen", "unhealthy": "slow_rate", "since": at, "counts": counts,
                "last_success_time": at, "last_failure_time": at, "limit": 5,
                "resting": [{"instance": "i", "until": at, "reason": "retry_after"}]}],
        });
        for time in times {
            shown[time] = at.into();
        }

        let detail: BreakerDetail = output::deserialize(shown.to_string().as_bytes()).unwrap();
        assert_plain(&detail, ITEM);
        assert_plain(&detail.windows[0], WINDOWS);
        assert_plain(&detail.votes[0], VOTES);
    }
}
