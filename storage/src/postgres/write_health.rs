//! Tracks whether messages can be written, and if not, why. The last real writes show that, or a small probe
//! write if there are none. Writes that would hang are refused at once until a probe succeeds.

use std::pin::pin;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::claim::OUTAGE_GRACE_PERIOD;
use super::error::PgError;
use super::inner::Inner;
use super::write_blockers;

/// Interval between checks of the writes.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// If a write takes longer, the server is asked what blocks it.
const SLOW_WRITE_THRESHOLD: Duration = Duration::from_millis(500);
/// If there is no real write for this long, the hub makes a probe write.
const IDLE_PROBE_INTERVAL: Duration = Duration::from_secs(5);
/// The interval between probe writes while writes are refused.
const FAILING_PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// Time limit for the server to report what blocks writes.
const BLOCKER_QUERY_TIMEOUT: Duration = Duration::from_secs(1);
/// If the server reports no obstacle this many times in a row, the write hangs on a dead connection.
const MAX_INCONCLUSIVE_CHECKS: u32 = 4;
/// A write that waits for a standby cannot be undone, so there is no limit on waiting for it.
const NO_TIMEOUT: Duration = Duration::from_secs(365 * 24 * 3600);

/// The outcomes of the latest writes.
#[derive(Default)]
pub(super) struct WriteHealth(Mutex<State>);

#[derive(Default)]
struct State {
    /// The start times of writes in progress.
    in_flight: Vec<(u64, Instant)>,
    started: u64,
    /// When a write last succeeded.
    last_success: Option<Instant>,
    /// When the hub last made a probe write.
    last_probe: Option<Instant>,
    failure: Option<WriteFailure>,
    /// Writes are blocked, because they would hang.
    blocked: bool,
    outage: Outage,
    /// The tables for the coming days cannot be created.
    partitions_run_out: bool,
}

struct WriteFailure {
    /// When a write was last refused.
    at: Instant,
    reason: String,
    /// The server lacks disk space or another resource.
    out_of_resources: bool,
}

/// A time during which no node could write, although the server answered.
#[derive(Default)]
struct Outage {
    /// When it began, if it is not over.
    since: Option<Instant>,
    /// Until when the nodes may need to write what has waited.
    grace_until: Option<Instant>,
}

impl Outage {
    fn update(&mut self, stopped: bool, now: Instant) {
        if stopped {
            self.since.get_or_insert(now);
        } else if let Some(since) = self.since.take() {
            // With a slow standby, short outages are frequent. If each brought the full grace, no claim would
            // ever end.
            let grace = now.saturating_duration_since(since).min(OUTAGE_GRACE_PERIOD);
            self.grace_until = self.grace_until.max(Some(now + grace));
        }
    }

    fn is_over(&self, now: Instant) -> bool {
        self.since.is_none() && self.grace_until.is_none_or(|until| until <= now)
    }
}

impl State {
    /// Records whether the server can write anything at all. If it refuses only some writes, claims must
    /// still end.
    fn update_outage(&mut self, now: Instant) {
        let is_full = |failure: &WriteFailure| {
            failure.out_of_resources && self.last_success.is_none_or(|at| at <= failure.at)
        };
        let stopped = self.blocked || self.failure.as_ref().is_some_and(is_full);
        self.outage.update(stopped, now);
    }
}

/// A write in progress until this is dropped.
pub(super) struct InFlightWrite<'a> {
    health: &'a WriteHealth,
    number: u64,
}

impl Drop for InFlightWrite<'_> {
    fn drop(&mut self) {
        self.health.0.lock().in_flight.retain(|(number, _)| *number != self.number);
    }
}

impl WriteHealth {
    /// Records the start of a write.
    pub(super) fn begin(&self, now: Instant) -> InFlightWrite<'_> {
        let mut state = self.0.lock();
        state.started += 1;
        let number = state.started;
        state.in_flight.push((number, now));
        InFlightWrite { health: self, number }
    }

    /// Records the end of a write.
    pub(super) fn record_result(&self, result: &Result<(), PgError>, now: Instant) {
        let mut state = self.0.lock();
        match result {
            Ok(()) => {
                state.last_success = Some(now);
                // If a write was refused a moment ago, only some of them succeed, and the trouble persists.
                let is_old = |failure: &WriteFailure| {
                    now.saturating_duration_since(failure.at) >= FAILING_PROBE_INTERVAL
                };
                if state.failure.as_ref().is_some_and(is_old) {
                    state.failure = None;
                }
            }
            Err(error) if error.affects_all_writes() => {
                let out_of_resources = error.code().is_some_and(|code| code.starts_with("53"));
                state.failure = Some(WriteFailure { at: now, reason: error.to_string(), out_of_resources });
            }
            Err(_) => {}
        }
        state.update_outage(now);
    }

    /// Records whether writes are blocked.
    fn set_blocked(&self, blocked: bool, now: Instant) {
        let mut state = self.0.lock();
        state.blocked = blocked;
        state.update_outage(now);
    }

    /// Whether the nodes have had time to write what had to wait while the server could write nothing.
    pub(super) fn is_past_grace_period(&self, now: Instant) -> bool {
        self.0.lock().outage.is_over(now)
    }

    /// Why the latest writes were refused.
    pub(super) fn failure_reason(&self) -> Option<String> {
        self.0.lock().failure.as_ref().map(|failure| failure.reason.clone())
    }

    /// Records whether the tables for the coming days can be created, if that is known.
    pub(super) fn set_can_create_partitions(&self, found: Option<bool>) {
        if let Some(may) = found {
            self.0.lock().partitions_run_out = !may;
        }
    }

    /// Whether tables for messages will run out after the days that already have one.
    pub(super) fn partitions_run_out(&self) -> bool {
        self.0.lock().partitions_run_out
    }

    fn is_slow(&self, now: Instant) -> bool {
        self.0
            .lock()
            .in_flight
            .iter()
            .any(|(_, since)| now.saturating_duration_since(*since) >= SLOW_WRITE_THRESHOLD)
    }

    /// Returns whether the probe write must be large; `None` if none is due.
    fn next_probe(&self, now: Instant) -> Option<bool> {
        let mut state = self.0.lock();
        let rest = if state.failure.is_some() { FAILING_PROBE_INTERVAL } else { IDLE_PROBE_INTERVAL };
        let last = state.last_probe.max(state.last_success.filter(|_| state.failure.is_none()));
        if last.is_some_and(|last| now.saturating_duration_since(last) < rest) {
            return None;
        }
        state.last_probe = Some(now);
        Some(state.failure.as_ref().is_some_and(|failure| failure.out_of_resources))
    }
}

/// Watches the writes for as long as the store runs.
pub(super) async fn monitor(inner: &Inner) {
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let now = inner.ports.clock.instant();
        let hangs = inner.write_health.is_slow(now) && check_blocked(inner).await;
        if hangs || inner.work.blocked_error().is_some() {
            run_probe(inner, false).await;
        } else if let Some(large) = inner.write_health.next_probe(now) {
            run_probe(inner, large).await;
        }
    }
}

/// Blocks all statements for this reason. `None` lets them through again.
fn set_blocked(inner: &Inner, reason: Option<String>) {
    inner.write_health.set_blocked(reason.is_some(), inner.ports.clock.instant());
    inner.work.set_blocked(reason);
}

/// Whether the server reports that something blocks writes. If so, further writes are blocked.
async fn check_blocked(inner: &Inner) -> bool {
    let deadline = inner.ports.clock.instant() + BLOCKER_QUERY_TIMEOUT;
    let blocker = async {
        let mut guard = inner.reads.acquire(deadline).await?;
        let found = write_blockers::find_blocker(guard.connection(), deadline).await;
        guard.finish(found).await
    };
    match blocker.await {
        Ok(Some(reason)) => {
            set_blocked(inner, Some(reason));
            true
        }
        Ok(None) => false,
        Err(error) => {
            tracing::debug!(%error, "the server did not report what blocks writes");
            false
        }
    }
}

/// Makes a probe write and acts on the outcome.
async fn run_probe(inner: &Inner, large: bool) {
    let mut probe = pin!(async {
        let deadline = inner.ports.clock.instant() + NO_TIMEOUT;
        let mut guard = inner.probes.acquire(deadline).await?;
        let done = write_blockers::probe_write(guard.connection(), large, deadline).await;
        guard.finish(done).await
    });
    let mut unknown = 0;
    while unknown < MAX_INCONCLUSIVE_CHECKS {
        tokio::select! {
            done = &mut probe => return handle_probe_result(inner, done),
            () = tokio::time::sleep(SLOW_WRITE_THRESHOLD) => {}
        }
        unknown = if check_blocked(inner).await { 0 } else { unknown + 1 };
    }
    set_blocked(inner, None);
}

fn handle_probe_result(inner: &Inner, done: Result<(), PgError>) {
    let now = inner.ports.clock.instant();
    match done {
        // Another session has locked the tables. If a reason is known, keep it: it may say more.
        Err(error) if error.is_lock_timeout() => {
            if inner.work.blocked_error().is_none() {
                set_blocked(inner, Some(error.to_string()));
            }
        }
        done => {
            inner.write_health.record_result(&done, now);
            set_blocked(inner, None);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_nodes_can_catch_up_after_writes_were_impossible() {
        #[expect(clippy::disallowed_methods, reason = "any moment will do")]
        let start = Instant::now();
        let at = |millis| start + Duration::from_millis(millis);
        let health = WriteHealth::default();
        assert!(health.is_past_grace_period(at(0)));
        health.set_blocked(true, at(0));
        assert!(!health.is_past_grace_period(at(60_000)));
        health.set_blocked(false, at(60_000));
        assert!(!health.is_past_grace_period(at(64_999)));
        health.set_blocked(true, at(61_000));
        health.set_blocked(false, at(61_500));
        assert!(!health.is_past_grace_period(at(64_999)), "another short outage does not cut the time short");
        assert!(health.is_past_grace_period(at(65_000)));
        health.set_blocked(true, at(70_000));
        health.set_blocked(false, at(70_500));
        assert!(health.is_past_grace_period(at(71_000)), "a short outage needs little time");

        let full = || {
            let code = "53100".to_owned();
            let reason = "No space left".to_owned();
            Err(PgError::Rejected { during: "writing messages", code, reason })
        };
        health.record_result(&full(), at(80_000));
        assert!(!health.is_past_grace_period(at(90_000)));
        health.record_result(&Ok(()), at(90_000));
        assert!(!health.is_past_grace_period(at(94_999)) && health.is_past_grace_period(at(95_000)));
        for refused in [100_000, 100_200, 100_400] {
            health.record_result(&full(), at(refused));
            health.record_result(&Ok(()), at(refused + 100));
        }
        assert!(health.is_past_grace_period(at(100_600)), "only some writes are refused");
    }
}
