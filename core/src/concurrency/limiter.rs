//! The adaptive limit on concurrent deliveries from one node to one service.

use std::time::Duration;

use super::baseline::{Baseline, NOISE, Queue};
use super::round::{Measurement, Round};
use super::{Bounds, LoadSignal};
use crate::time::Timestamp;

/// The first limit of a service, for all nodes together. A single worker that needs nearly half the timeout
/// for a call works these off before its silence would open the breaker.
const INITIAL_LIMIT: u16 = 4;
/// Up to this many calls, and up to half the limit, are taken to form no queue.
const QUIET_LOAD: f64 = 9.0;
/// In each round of a drain, the limit falls to this part of itself.
const DRAIN_GAIN: f64 = 0.4;
/// A drain continues while this part of the throughput remains.
const STILL_BUSY: f64 = 0.8;
/// A drain has found no queue if this part of the latency remains.
const NO_QUEUE: f64 = 0.95;
/// Periodic drains are this many latencies apart, or up to twice as many.
const DRAIN_INTERVAL: f64 = 48.0;
/// What remains of the peak latency and of the variation after each round.
const DECAY: f64 = 0.95;
/// A smaller sample may have missed the slow calls.
const LARGE_SAMPLE: f64 = 50.0;
/// After rejections, the limit first grows by this part in a round, and then by twice as much in each further
/// round.
const GROWTH_AFTER_REJECTION: f64 = 1.0 / 256.0;
/// Each throttled call pauses the service, so the limit does not grow for this long after one.
const THROTTLE_HOLD: Duration = Duration::from_secs(30);
/// A limit that was not needed for this long may be out of date, and slow start begins again.
const IDLE_RESTART: Duration = Duration::from_secs(60);

/// A call in flight. Pass it to [`Limiter::finish`].
#[must_use = "a round waits for its calls"]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ticket {
    sequence: u64,
    round: u64,
    load: u16,
    is_sampled: bool,
}

/// A measurement of the baseline: the limit falls in each round, until the latency stops falling.
#[derive(Clone, Copy, Debug)]
struct Drain {
    /// The last round before it.
    before: Measurement,
    /// The highest throughput since then.
    throughput: f64,
    /// Whether the clock began it, and not a rise in latency.
    is_periodic: bool,
}

/// Finds how many calls at a time a service can take. See the [module](super) for the algorithm.
#[derive(Clone, Debug)]
pub struct Limiter {
    /// Not rounded, so that small steps add up.
    limit: f64,
    bounds: Bounds,
    round: Round,
    /// What the last round measured.
    last: Option<Measurement>,
    baseline: Baseline,
    is_in_slow_start: bool,
    /// After timeouts: half of the load that had them. Up to here, slow start doubles even close to the
    /// timeout.
    recovery_limit: f64,
    /// Whether the service may still be working on calls that have timed out.
    has_abandoned_calls: bool,
    drain: Option<Drain>,
    /// When the next periodic drain begins; `None` while calls do not queue.
    drain_at: Option<Timestamp>,
    /// The largest part by which the limit may grow in a round.
    max_growth: f64,
    no_growth_until: Timestamp,
    /// The round that rejections have ended. Its other rejections lower the limit further.
    rejected_round: Option<u64>,
    /// When a quarter of the limit was last in use.
    needed_at: Option<Timestamp>,
    in_flight: u16,
    /// The sequence numbers of the newest call, and of the newest that has completed.
    newest: u64,
    newest_completed: u64,
    /// The highest latency of recent calls.
    peak_latency: Option<Duration>,
    /// The highest coefficient of variation of recent rounds. A small sample may have missed the slow calls.
    variation: f64,
}

impl Limiter {
    /// A limiter that knows nothing about its service yet.
    #[must_use]
    pub fn new(bounds: Bounds) -> Self {
        let mut limiter = Self {
            limit: 1.0,
            bounds,
            round: Round::default(),
            last: None,
            baseline: Baseline::default(),
            is_in_slow_start: true,
            recovery_limit: 0.0,
            has_abandoned_calls: false,
            drain: None,
            drain_at: None,
            max_growth: 1.0,
            no_growth_until: Timestamp::EPOCH,
            rejected_round: None,
            needed_at: None,
            in_flight: 0,
            newest: 0,
            newest_completed: 0,
            peak_latency: None,
            variation: 0.0,
        };
        limiter.begin_round(INITIAL_LIMIT.div_ceil(bounds.nodes.max(1)).into());
        limiter
    }

    /// How many calls may be in flight.
    #[must_use]
    pub fn limit(&self) -> u16 {
        self.limit as u16
    }

    /// Whether the limit is growing, with no sign yet of the service's capacity.
    #[must_use]
    pub const fn is_ramping_up(&self) -> bool {
        self.drain.is_none() && self.max_growth >= 1.0
    }

    /// The highest latency of recent calls; `None` until one has completed.
    #[must_use]
    pub const fn peak_latency(&self) -> Option<Duration> {
        self.peak_latency
    }

    /// The timeout of a call.
    #[must_use]
    pub const fn timeout(&self) -> Duration {
        self.bounds.timeout
    }

    /// Applies the service's current settings, and what is due by `now`. Call this before you read the limit.
    pub fn sync(&mut self, bounds: Bounds, now: Timestamp) {
        self.bounds = bounds;
        self.set_limit(self.limit);

        let unused_for = self.needed_at.map_or(Duration::ZERO, |at| now.since(at));
        if unused_for > IDLE_RESTART + bounds.timeout {
            self.needed_at = Some(now);
            self.restart(self.limit().min(INITIAL_LIMIT.max(self.in_flight.saturating_mul(2))));
        }

        // Without a backlog, a drain would only delay messages.
        if self.drain_at.take_if(|at| *at <= now).is_some()
            && self.drain.is_none()
            && let Some(last) = self.last
            && last.load >= 0.75 * self.limit.floor()
            && unused_for.as_secs_f64() <= 4.0 * last.latency
        {
            self.begin_drain(last, true);
        }
    }

    /// Begins slow start again, from this limit.
    pub fn restart(&mut self, limit: u16) {
        self.is_in_slow_start = true;
        self.drain = None;
        self.drain_at = None;
        self.max_growth = 1.0;
        self.no_growth_until = Timestamp::EPOCH;
        self.begin_round(limit.into());
    }

    /// Begins a call. `load` is how much of the limit is in use, including this call and those that are being
    /// prepared.
    pub fn begin(&mut self, load: u16, now: Timestamp) -> Ticket {
        let load = load.clamp(1, self.limit());
        if load > self.limit() / 4 {
            self.needed_at = Some(now);
        }

        // A burst gets a round of its own: a mean of its calls and the quiet ones before would describe
        // neither.
        if self.is_quiet(self.round.load) && !self.is_quiet(load) && self.round.measurement().is_some() {
            self.begin_round(self.limit);
        }

        self.in_flight = self.in_flight.saturating_add(1);
        self.newest += 1;
        let is_sampled = self.round.begin(load, now);
        Ticket { sequence: self.newest, round: self.round.number, load, is_sampled }
    }

    /// Ends a call.
    pub fn finish(&mut self, ticket: Ticket, signal: LoadSignal, now: Timestamp) {
        self.in_flight = self.in_flight.saturating_sub(1);
        match signal {
            LoadSignal::Completed(took) => {
                self.newest_completed = self.newest_completed.max(ticket.sequence);
                self.peak_latency = self.peak_latency.max(Some(took));
            }
            // A lower limit would not have helped a call that was alone.
            _ if ticket.load == 1 => {}
            LoadSignal::TimedOut => self.on_timeout(ticket),
            LoadSignal::Rejected | LoadSignal::Throttled => self.on_rejected(ticket, signal, now),
            LoadSignal::Failed => self.on_failed(ticket),
            LoadSignal::Unknown => {}
        }

        if ticket.round == self.round.number && ticket.is_sampled {
            self.round.finish(signal);
            if self.round.is_complete(now) {
                self.end_round(now);
            }
        }
    }

    fn on_timeout(&mut self, ticket: Ticket) {
        if ticket.sequence > self.newest_completed {
            // No later call has completed, so the cause is a queue and not the message. The service still
            // works on the calls that have timed out, and new ones would only wait behind them.
            let half = f64::from(ticket.load.div_ceil(2));
            self.recovery_limit = if self.limit() == 1 { self.recovery_limit.max(half) } else { half };
            self.has_abandoned_calls = true;
            self.restart(1);
        } else if self.peak_latency > Some(self.bounds.timeout / 2) {
            // Others come close to the timeout, too. They may wait in a queue that most calls bypass, which
            // the mean hides.
            self.set_limit(self.limit - 1.0);
            self.slow_growth();
        }
    }

    /// Does not wait for the end of the round: calls that fail at once would run through the backlog
    /// meanwhile.
    fn on_failed(&mut self, ticket: Ticket) {
        self.round.failed += u32::from(ticket.round == self.round.number);
        if self.round.has_many_failures() {
            self.restart(ticket.load / 2);
        }
    }

    /// Lowers the limit to the number of calls that the service has accepted, but at most by half.
    fn on_rejected(&mut self, ticket: Ticket, signal: LoadSignal, now: Timestamp) {
        let floor = f64::from(self.in_flight.clamp(ticket.load / 2, ticket.load - 1)).min(self.limit);
        if self.rejected_round == Some(ticket.round) {
            self.set_limit((self.limit - 1.0).max(floor));
            return;
        }

        self.round.rejected += u32::from(ticket.round == self.round.number);
        if signal == LoadSignal::Throttled {
            self.no_growth_until = now.plus(THROTTLE_HOLD);
        } else if !self.round.has_many_rejections() {
            return;
        }

        let accepted = f64::from(ticket.load).min(self.limit) - f64::from(self.round.rejected.max(1));
        self.rejected_round = Some(ticket.round);
        self.max_growth = GROWTH_AFTER_REJECTION;
        self.is_in_slow_start = false;
        self.drain = None;
        self.begin_round(accepted.max(floor));
    }

    fn end_round(&mut self, now: Timestamp) {
        if self.round.has_many_timeouts() && self.round.load > 1 {
            return self.restart(self.round.load / 2);
        }
        let Some(measured) = self.round.measurement() else { return self.begin_round(self.limit) };

        // This round has waited behind them. As a baseline, its latency would hide the next queue.
        if std::mem::take(&mut self.has_abandoned_calls) {
            return self.begin_round(self.limit);
        }

        let previous = self.last.replace(measured).unwrap_or(measured);
        self.peak_latency = self.peak_latency.map(|peak| peak.mul_f64(DECAY));
        self.variation = (DECAY * self.variation).max(measured.deviation / measured.latency);

        if let Some(drain) = self.drain.take() {
            self.continue_drain(drain, measured, previous);
        } else if self.is_quiet(self.round.load) {
            self.end_quiet_round(measured);
        } else if self.limit() == 1 && self.is_recovering() {
            // What was measured before the timeouts says nothing about the service as it is now.
            self.baseline.replace(measured);
            self.variation = 0.0;
            self.grow(measured, now);
        } else if self.is_in_slow_start && measured.has_scaled_from(previous) {
            self.grow(measured, now);
        } else {
            self.follow_latency(measured, now);
        }
    }

    fn is_recovering(&self) -> bool {
        self.is_in_slow_start && 2.0 * self.limit <= self.recovery_limit
    }

    /// Whether so few calls are in flight that their latency is the service's own.
    fn is_quiet(&self, load: u16) -> bool {
        f64::from(load) <= (self.limit / 2.0).min(QUIET_LOAD)
    }

    fn end_quiet_round(&mut self, measured: Measurement) {
        if self.is_in_slow_start {
            // The next burst may consist of slower messages, which must not pass for a queue.
            self.last = None;
            self.baseline = Baseline::default();
        } else {
            self.baseline.replace(measured);
        }
        self.begin_round(self.limit);
    }

    fn follow_latency(&mut self, measured: Measurement, now: Timestamp) {
        self.baseline.lower(measured, self.variation);
        let queue = self.baseline.queue(measured, self.bounds);
        if queue != Queue::Empty {
            let next = next_drain(measured.latency, now);
            self.drain_at = Some(self.drain_at.map_or(next, |at| at.min(next)));
        }

        match queue {
            Queue::Empty => self.grow(measured, now),
            Queue::Short => {
                self.slow_growth();
                self.grow(measured, now);
            }
            Queue::Full if !self.is_in_slow_start => self.begin_round(self.limit),
            // Either the service has too many calls, or its handlers have become slower. Only a drain tells
            // which.
            Queue::Full | Queue::Excessive => self.begin_drain(measured, false),
        }
    }

    /// Raises the limit, as far as the round has used it. Each step may be twice as large as the one before.
    fn grow(&mut self, measured: Measurement, now: Timestamp) {
        if now < self.no_growth_until {
            return self.begin_round(self.limit);
        }

        // If the service is at its capacity already, its latency grows with the limit, and must stay below
        // the timeout. But handlers that always take nearly that long must not stop the growth.
        let peak = self.peak_latency.filter(|_| measured.count < LARGE_SAMPLE).unwrap_or_default();
        let slow_call = peak.as_secs_f64().max(measured.high_latency());
        let smallest = if self.is_recovering() {
            2.0
        } else if self.is_in_slow_start {
            1.25
        } else {
            1.05
        };
        let safe = (0.75 * self.bounds.timeout.as_secs_f64() / slow_call).max(smallest);

        let factor = (1.0 + self.max_growth).min(safe);
        self.max_growth = (self.max_growth * 2.0).min(1.0);
        self.begin_round(self.limit.max((measured.load + self.limit.fract()) * factor));
    }

    /// Close to the capacity, one step must not fill the allowed queue.
    fn slow_growth(&mut self) {
        self.max_growth = self.max_growth.min(self.bounds.queue_ratio() / 2.0);
    }

    fn begin_drain(&mut self, before: Measurement, is_periodic: bool) {
        self.drain = Some(Drain { before, throughput: before.throughput(), is_periodic });
        self.begin_round(before.load * DRAIN_GAIN);
    }

    fn continue_drain(&mut self, drain: Drain, measured: Measurement, previous: Measurement) {
        let throughput = drain.throughput.max(measured.throughput());
        let is_still_busy = measured.load / measured.upper_mean() > STILL_BUSY * previous.throughput();
        if is_still_busy && measured.load > 1.0 && measured.latency > NOISE / 2.0 {
            self.drain = Some(Drain { throughput, ..drain });
            return self.begin_round(measured.load * DRAIN_GAIN);
        }

        // Other nodes may have ended their drains a round earlier.
        let drained = measured.upper_mean().min(previous.upper_mean());
        self.baseline.record_drain(drained, drain.is_periodic);

        // If the latency has not fallen at all, the handlers have become slower, and need more calls for the
        // same throughput. But one of several nodes may have too small a share to see a fall.
        let had_no_queue = measured.lower_mean() > NO_QUEUE * drain.before.latency && measured.load > 1.0;
        self.is_in_slow_start =
            had_no_queue && !drain.is_periodic && (self.is_in_slow_start || self.bounds.nodes <= 1);
        if self.is_in_slow_start {
            self.max_growth = 1.0;
        } else {
            self.slow_growth();
        }

        // Little's law gives the calls that this throughput needs.
        let needed = throughput * self.baseline.target_latency(measured, self.bounds);
        self.begin_round(needed.min(drain.before.load).max(self.limit));
    }

    fn begin_round(&mut self, limit: f64) {
        self.set_limit(limit);

        // The more the latencies vary, the more calls it takes to know their mean within a tenth.
        let precise = self.last.map_or(self.limit, |_| (10.0 * self.variation).powi(2));
        let sample_size = if self.drain.is_some() {
            precise.clamp(2.0 * self.limit, 4.0 * self.limit)
        } else if self.is_recovering() {
            self.limit
        } else if self.is_in_slow_start {
            precise.clamp(self.limit / 2.0, self.limit).max(4.0)
        } else {
            precise.clamp(self.limit / 2.0, 4.0 * self.limit).max(4.0)
        };
        self.round = Round::new(self.round.number + 1, sample_size as u32);
    }

    fn set_limit(&mut self, limit: f64) {
        self.limit = limit.min(self.bounds.ceiling.into()).max(1.0);
    }
}

/// When the next periodic drain begins. A node that drains alone would take the queue of the others for the
/// service's own latency. So the time is a multiple of a power of two, on which nodes with similar latencies
/// agree without exchanging anything.
fn next_drain(latency: f64, now: Timestamp) -> Timestamp {
    let period_ms = ((DRAIN_INTERVAL * (latency + NOISE) * 1e3) as u64).next_power_of_two();
    let now_ms = now.as_millis().unsigned_abs();
    now.plus(Duration::from_millis(period_ms - now_ms % period_ms))
}
