//! Tracks whether messages can be written, and if not, why. The last real writes show that, or a small trial write if there are
//! none. Writes that would hang are refused at once until a trial succeeds.

use std::pin::pin;
use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard};

use super::claim::GRACE;
use super::fault::Fault;
use super::hindrance;
use super::inner::Inner;

/// Interval between checks of the writes.
const LOOK: Duration = Duration::from_millis(250);
/// If a write takes longer, the server is asked what blocks it.
const SLOW: Duration = Duration::from_millis(500);
/// If there is no real write for this long, the hub makes a trial write.
const IDLE: Duration = Duration::from_secs(5);
/// The interval between trial writes while writes are refused.
const AGAIN: Duration = Duration::from_secs(1);
/// Time limit for the server to report what blocks writes.
const ANSWER: Duration = Duration::from_secs(1);
/// If the server reports no obstacle this many times in a row, the write hangs on a dead connection.
const UNKNOWN: u32 = 4;
/// A write that waits for a standby cannot be undone, so there is no limit on waiting for it.
const FOR_EVER: Duration = Duration::from_secs(365 * 24 * 3600);

/// The outcomes of the latest writes.
#[derive(Default)]
pub(super) struct Writes(Mutex<State>);

#[derive(Default)]
struct State {
    /// The start times of writes in progress.
    under_way: Vec<(u64, Instant)>,
    begun: u64,
    /// When a write last succeeded.
    succeeded: Option<Instant>,
    /// When the hub last made a trial write.
    tried: Option<Instant>,
    trouble: Option<Trouble>,
    /// Writes are held back, because they would hang.
    held: bool,
    outage: Outage,
    /// The tables for the coming days cannot be created.
    runs_out: bool,
}

struct Trouble {
    /// When a write was last refused.
    at: Instant,
    reason: String,
    /// The server lacks disk space or another resource.
    short: bool,
}

/// A time during which no node could write, although the server answered.
#[derive(Default)]
struct Outage {
    /// When it began, if it is not over.
    since: Option<Instant>,
    /// Until when the nodes may need to write what has waited.
    catching_up: Option<Instant>,
}

impl Outage {
    fn note(&mut self, stopped: bool, now: Instant) {
        if stopped {
            self.since.get_or_insert(now);
        } else if let Some(since) = self.since.take() {
            // With a slow standby, short outages are frequent. If each brought the full grace, no lease would ever end.
            let grace = now.saturating_duration_since(since).min(GRACE);
            self.catching_up = self.catching_up.max(Some(now + grace));
        }
    }

    fn is_over(&self, now: Instant) -> bool {
        self.since.is_none() && self.catching_up.is_none_or(|until| until <= now)
    }
}

impl State {
    /// Records whether the server can write anything at all. If it refuses only some writes, leases must still end.
    fn note_outage(&mut self, now: Instant) {
        let is_full = |trouble: &Trouble| trouble.short && self.succeeded.is_none_or(|at| at <= trouble.at);
        let stopped = self.held || self.trouble.as_ref().is_some_and(is_full);
        self.outage.note(stopped, now);
    }
}

/// A write in progress until this is dropped.
pub(super) struct UnderWay<'a> {
    writes: &'a Writes,
    number: u64,
}

impl Drop for UnderWay<'_> {
    fn drop(&mut self) {
        self.writes.state().under_way.retain(|(number, _)| *number != self.number);
    }
}

impl Writes {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }

    /// Records the start of a write.
    pub(super) fn begin(&self, now: Instant) -> UnderWay<'_> {
        let mut state = self.state();
        state.begun += 1;
        let number = state.begun;
        state.under_way.push((number, now));
        UnderWay { writes: self, number }
    }

    /// Records the end of a write.
    pub(super) fn ended(&self, how: &Result<(), Fault>, now: Instant) {
        let mut state = self.state();
        match how {
            Ok(()) => {
                state.succeeded = Some(now);
                // If a write was refused a moment ago, only some of them succeed, and the trouble persists.
                let is_old = |trouble: &Trouble| now.saturating_duration_since(trouble.at) >= AGAIN;
                if state.trouble.as_ref().is_some_and(is_old) {
                    state.trouble = None;
                }
            }
            Err(fault) if fault.is_trouble() => {
                let short = fault.code().is_some_and(|code| code.starts_with("53"));
                state.trouble = Some(Trouble { at: now, reason: fault.to_string(), short });
            }
            Err(_) => {}
        }
        state.note_outage(now);
    }

    /// Records whether writes are held back.
    fn hold(&self, held: bool, now: Instant) {
        let mut state = self.state();
        state.held = held;
        state.note_outage(now);
    }

    /// Whether the nodes have had time to write what had to wait while the server could write nothing.
    pub(super) fn have_caught_up(&self, now: Instant) -> bool {
        self.state().outage.is_over(now)
    }

    /// Why the latest writes were refused.
    pub(super) fn trouble(&self) -> Option<String> {
        self.state().trouble.as_ref().map(|trouble| trouble.reason.clone())
    }

    /// Records whether the tables for the coming days can be created, if that is known.
    pub(super) fn may_make(&self, found: Option<bool>) {
        if let Some(may) = found {
            self.state().runs_out = !may;
        }
    }

    /// Whether tables for messages will run out after the days that already have one.
    pub(super) fn runs_out(&self) -> bool {
        self.state().runs_out
    }

    fn is_slow(&self, now: Instant) -> bool {
        self.state().under_way.iter().any(|(_, since)| now.saturating_duration_since(*since) >= SLOW)
    }

    /// Returns whether the trial write must be large; `None` if none is due.
    fn next_trial(&self, now: Instant) -> Option<bool> {
        let mut state = self.state();
        let rest = if state.trouble.is_some() { AGAIN } else { IDLE };
        let last = state.tried.max(state.succeeded.filter(|_| state.trouble.is_none()));
        if last.is_some_and(|last| now.saturating_duration_since(last) < rest) {
            return None;
        }
        state.tried = Some(now);
        Some(state.trouble.as_ref().is_some_and(|trouble| trouble.short))
    }
}

/// Watches the writes for as long as the store runs.
pub(super) async fn watch(inner: &Inner) {
    loop {
        tokio::time::sleep(LOOK).await;
        let now = inner.ports.clock.instant();
        let hangs = inner.writes.is_slow(now) && is_hindered(inner).await;
        if hangs || inner.work.held().is_some() {
            try_to_write(inner, false).await;
        } else if let Some(large) = inner.writes.next_trial(now) {
            try_to_write(inner, large).await;
        }
    }
}

/// Holds back all statements for this reason. `None` lets them through again.
fn hold(inner: &Inner, reason: Option<String>) {
    inner.writes.hold(reason.is_some(), inner.ports.clock.instant());
    inner.work.hold(reason);
}

/// Whether the server reports that something blocks writes. If so, further writes are held back.
async fn is_hindered(inner: &Inner) -> bool {
    let deadline = inner.ports.clock.instant() + ANSWER;
    let asked = async {
        let mut lease = inner.reads.acquire(deadline).await?;
        let found = hindrance::ask(lease.connection(), deadline).await;
        lease.close(found)
    };
    match asked.await {
        Ok(Some(reason)) => {
            hold(inner, Some(reason));
            true
        }
        Ok(None) => false,
        Err(error) => {
            tracing::debug!(%error, "the server did not report what blocks writes");
            false
        }
    }
}

/// Makes a trial write and acts on the outcome.
async fn try_to_write(inner: &Inner, large: bool) {
    let mut trial = pin!(async {
        let deadline = inner.ports.clock.instant() + FOR_EVER;
        let mut lease = inner.own.acquire(deadline).await?;
        let done = hindrance::trial(lease.connection(), large, deadline).await;
        lease.close(done)
    });
    let mut unknown = 0;
    while unknown < UNKNOWN {
        tokio::select! {
            done = &mut trial => return conclude(inner, done),
            () = tokio::time::sleep(SLOW) => {}
        }
        unknown = if is_hindered(inner).await { 0 } else { unknown + 1 };
    }
    hold(inner, None);
}

fn conclude(inner: &Inner, done: Result<(), Fault>) {
    let now = inner.ports.clock.instant();
    match done {
        // Another session has locked the tables. If a reason is known, keep it: it may say more.
        Err(fault) if fault.is_locked_out() => {
            if inner.work.held().is_none() {
                hold(inner, Some(fault.to_string()));
            }
        }
        done => {
            inner.writes.ended(&done, now);
            hold(inner, None);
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
        let writes = Writes::default();
        assert!(writes.have_caught_up(at(0)));
        writes.hold(true, at(0));
        assert!(!writes.have_caught_up(at(60_000)));
        writes.hold(false, at(60_000));
        assert!(!writes.have_caught_up(at(64_999)));
        writes.hold(true, at(61_000));
        writes.hold(false, at(61_500));
        assert!(!writes.have_caught_up(at(64_999)), "another short outage does not cut the time short");
        assert!(writes.have_caught_up(at(65_000)));
        writes.hold(true, at(70_000));
        writes.hold(false, at(70_500));
        assert!(writes.have_caught_up(at(71_000)), "a short outage needs little time");

        let full = || {
            let code = "53100".to_owned();
            let reason = "No space left".to_owned();
            Err(Fault::Refused { during: "writing messages", code, reason })
        };
        writes.ended(&full(), at(80_000));
        assert!(!writes.have_caught_up(at(90_000)));
        writes.ended(&Ok(()), at(90_000));
        assert!(!writes.have_caught_up(at(94_999)) && writes.have_caught_up(at(95_000)));
        for refused in [100_000, 100_200, 100_400] {
            writes.ended(&full(), at(refused));
            writes.ended(&Ok(()), at(refused + 100));
        }
        assert!(writes.have_caught_up(at(100_600)), "only some writes are refused");
    }
}
