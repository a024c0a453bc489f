//! The adaptive limit on concurrent deliveries from one node to one service.

use std::time::Duration;

use super::baseline::{Baseline, NOISE, Queue};
use super::calls::{CallSequence, InFlightCalls};
use super::phase::{Drain, DrainTrigger, Phase, Restart};
use super::rise::LinearRamp;
use super::round::{Measurement, Round};
use super::throttles::ThrottleDetector;
use super::{Bottleneck, Bounds, LoadSignal};
use crate::time::Timestamp;

/// The first limit of a service, for all nodes together. A single worker that needs nearly half the timeout
/// for a call works these off before its silence would open the breaker.
const INITIAL_LIMIT: u16 = 4;
/// Up to this many calls, and up to half the limit, are taken to form no queue.
const QUIET_LOAD: f64 = 9.0;
/// What remains of the peak latency and of the variation after each round.
const DECAY: f64 = 0.95;

/// A step of growth lets a slow call take up to this part of the timeout.
const SAFE_PART_OF_TIMEOUT: f64 = 0.75;
/// A smaller sample may have missed the slow calls.
const LARGE_SAMPLE: f64 = 50.0;
/// The factor by which the limit may grow in a round even close to the timeout, in slow start and later.
const MIN_SLOW_START_GAIN: f64 = 1.25;
const MIN_STEADY_GAIN: f64 = 1.05;
/// A round of at most this many calls says little about their mean latency.
const SMALL_SAMPLE: f64 = 32.0;
/// After rejections, the limit first grows by this part in a round, and then by twice as much in each further
/// round.
const GROWTH_AFTER_REJECTION: f64 = 1.0 / 256.0;

/// In each round of a drain, the limit falls to this part of itself.
const DRAIN_GAIN: f64 = 0.4;
/// A drain continues while this part of the throughput remains.
const STILL_BUSY: f64 = 0.8;
/// A drain has found no queue if this part of the latency remains.
const NO_QUEUE: f64 = 0.95;
/// Periodic drains are this many latencies apart, or up to twice as many.
const DRAIN_INTERVAL: f64 = 48.0;
/// A periodic drain needs a backlog: this part of the limit was in use, at most this many latencies ago.
const BACKLOG_LOAD: f64 = 0.75;
const BACKLOG_LATENCIES: f64 = 4.0;

/// The limit is needed while more than one in this many of its calls is in flight.
const NEEDED_RATIO: u16 = 4;
/// A limit that was not needed for this long may be out of date, and slow start begins again.
const IDLE_RESTART: Duration = Duration::from_secs(60);
/// Slow start then begins as low as it can, and still be back at that limit within this time.
const RAMP_TIME: Duration = Duration::from_secs(10);

/// A call in flight. Pass it to [`Limiter::finish`].
#[must_use = "a round waits for its calls"]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ticket {
    position: CallSequence,
    round: u64,
    load: u16,
    is_sampled: bool,
}

/// Finds how many calls at a time a service can take. See the [module](super) for the algorithm.
#[derive(Clone, Debug)]
pub struct Limiter {
    /// Not rounded, so that small steps add up.
    limit: f64,
    bounds: Bounds,
    phase: Phase,
    /// Why the limit last changed, or stopped growing.
    cause: Bottleneck,
    /// The largest part by which the limit may grow in a round.
    max_growth: f64,
    /// When the next periodic drain begins; `None` while calls do not queue.
    drain_at: Option<Timestamp>,
    /// When the limit was last needed.
    needed_at: Option<Timestamp>,
    /// The limit before instances were lost. Their return raises it no further than this.
    limit_before_loss: f64,
    /// A rise of the limit within a round.
    rise: Option<LinearRamp>,

    calls: InFlightCalls,
    throttles: ThrottleDetector,
    round: Round,
    /// The round that rejections have ended. Its other rejections lower the limit further.
    rejected_round: Option<u64>,
    /// What the last round measured.
    last: Option<Measurement>,
    baseline: Baseline,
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
            phase: Phase::SlowStart,
            cause: Bottleneck::SlowStart,
            max_growth: 1.0,
            drain_at: None,
            needed_at: None,
            limit_before_loss: 0.0,
            rise: None,
            calls: InFlightCalls::default(),
            throttles: ThrottleDetector::default(),
            round: Round::default(),
            rejected_round: None,
            last: None,
            baseline: Baseline::default(),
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

    /// Why the limit is not higher.
    #[must_use]
    pub const fn bottleneck(&self) -> Bottleneck {
        self.cause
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

    /// Whether a call that has just been rejected was one of a few, among many that the service took.
    #[must_use]
    pub fn is_stray_rejection(&self, ticket: Ticket) -> bool {
        ticket.load > 1 && self.rejected_round != Some(ticket.round)
    }

    /// Applies the service's current settings, and what is due by `now`. Call this before you read the limit.
    pub fn sync(&mut self, bounds: Bounds, now: Timestamp) {
        // Without any instance, nothing is called, and the limit waits for the first to return.
        let before = self.bounds.instances;
        self.bounds =
            Bounds { instances: if bounds.instances == 0 { before } else { bounds.instances }, ..bounds };
        if self.bounds.instances != before {
            self.follow_instances(before);
        }
        self.set_limit(self.limit);
        if let Some(rise) = self.rise.take().filter(|_| self.is_ramping_up()) {
            self.set_limit(self.limit.max(rise.limit_at(now)));
            self.rise = (!rise.has_ended(now)).then_some(rise);
        }

        let unused_for = self.needed_at.map_or(Duration::ZERO, |at| now.since(at));
        let idle_periods = unused_for.div_duration_f64(IDLE_RESTART + bounds.timeout);
        if idle_periods > 1.0 {
            self.needed_at = Some(now);
            self.restart_after_idle(idle_periods.floor());
        }

        // Without a backlog, a drain would only delay messages.
        if self.drain_at.take_if(|at| *at <= now).is_some()
            && !matches!(self.phase, Phase::Drain(_))
            && let Some(last) = self.last
            && last.load >= BACKLOG_LOAD * self.limit.floor()
            && unused_for.as_secs_f64() <= BACKLOG_LATENCIES * last.latency
        {
            self.begin_drain(last, DrainTrigger::Clock);
        }
    }

    /// Begins again at the lowest limit, because the service works again after an outage.
    pub fn restart(&mut self) {
        let phase = match self.phase {
            Phase::Restart(_) => self.phase,
            Phase::Recovery { target } => Phase::Restart(Restart { target, ..Restart::default() }),
            Phase::SlowStart | Phase::Drain(_) | Phase::Steady => Phase::SlowStart,
        };
        self.begin_again(phase, 1.0, Bottleneck::SlowStart);
    }

    /// Begins a call. `load` is how much of the limit is in use, including this call and those that are being
    /// prepared.
    pub fn begin(&mut self, load: u16, now: Timestamp) -> Ticket {
        let load = load.clamp(1, self.limit());
        if load > self.limit() / NEEDED_RATIO {
            self.needed_at = Some(now);
        }

        // A burst gets a round of its own: a mean of its calls and the quiet ones before would describe
        // neither.
        if self.is_quiet(self.round.load) && !self.is_quiet(load) && self.round.measurement().is_some() {
            self.begin_round(self.limit);
        }

        let is_sampled = self.round.begin(load, now);
        Ticket { position: self.calls.begin(), round: self.round.number, load, is_sampled }
    }

    /// Ends a call.
    pub fn finish(&mut self, ticket: Ticket, signal: LoadSignal, now: Timestamp) {
        self.calls.end();
        match signal {
            LoadSignal::Completed(took) => self.on_completed(ticket, took, now),
            // A lower limit would not have helped a call that was alone.
            _ if ticket.load == 1 => {}
            LoadSignal::TimedOut => self.on_timeout(ticket, now),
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

    /// A service takes calls from its queue in order, so it was already working on the earlier calls that
    /// this one has overtaken. Slow start therefore need not wait for the slowest of them.
    fn on_completed(&mut self, ticket: Ticket, took: Duration, now: Timestamp) {
        self.calls.complete(ticket.position, now);
        let peak = self.peak_latency.map_or(took, |peak| peak.max(took));
        self.peak_latency = Some(peak);

        let concurrent = self.calls.overtaken_by(ticket.position).saturating_add(1).min(ticket.load);
        self.round.concurrent = self.round.concurrent.max(concurrent);

        if let Some(gain) = LinearRamp::gain(took, peak, self.bounds.timeout).filter(|_| self.is_ramping_up())
        {
            let highest = if let Phase::Recovery { target } = self.phase { target } else { f64::INFINITY };
            let to = (f64::from(concurrent) * gain).min(highest);
            if to > self.rise.map_or(self.limit, |rise| rise.to) {
                self.rise = Some(LinearRamp { from: self.limit, to, since: now });
            }
        }
    }

    /// Whether slow start has met no sign of the service's capacity yet.
    fn is_ramping_up(&self) -> bool {
        self.phase.is_slow_start() && self.max_growth >= 1.0
    }

    fn on_timeout(&mut self, ticket: Ticket, now: Timestamp) {
        if !self.calls.is_overtaken(ticket.position) {
            // No later call has completed, so the cause is a queue and not the message. The service still
            // works on the calls that have timed out, and new ones would only wait behind them.
            let restart = self.plan_restart(ticket, now);
            self.begin_again(Phase::Restart(restart), 1.0, Bottleneck::Timeouts);
        } else if self.peak_latency > Some(self.bounds.timeout / 2)
            && !matches!(self.phase, Phase::Restart(_))
        {
            // Others come close to the timeout, too. They may wait in a queue that most calls bypass, which
            // the mean hides.
            self.cause = Bottleneck::Timeouts;
            self.set_limit(self.limit - 1.0);
            self.slow_growth();
        }
    }

    fn plan_restart(&self, timed_out: Ticket, now: Timestamp) -> Restart {
        let target = f64::from(timed_out.load.div_ceil(2));
        if let Phase::Restart(restart) = self.phase {
            return Restart { target: restart.target.max(target), has_abandoned_calls: true, ..restart };
        }

        // An overloaded service completes calls up to the first timeout. One that has completed none for a
        // long time has frozen, and its capacity is probably what it was.
        let has_frozen =
            self.calls.last_completed_at().is_some_and(|at| now.since(at) > self.bounds.timeout / 2);
        let is_first_try = !matches!(self.phase, Phase::Recovery { target } if target > 0.0);
        let resume_at =
            (has_frozen && is_first_try).then(|| self.ramp_start(timed_out.load.into(), 1.0).min(target));
        Restart { target, resume_at, has_abandoned_calls: true }
    }

    /// Does not wait for the end of the round: calls that fail at once would run through the backlog
    /// meanwhile.
    fn on_failed(&mut self, ticket: Ticket) {
        self.round.failed += u32::from(ticket.round == self.round.number);
        if self.round.has_many_failures() {
            self.begin_again(Phase::SlowStart, (ticket.load / 2).into(), Bottleneck::Errors);
        }
    }

    /// Lowers the limit to the number of calls that the service has accepted, but at most by half.
    fn on_rejected(&mut self, ticket: Ticket, signal: LoadSignal, now: Timestamp) {
        let floor = f64::from(self.calls.in_flight().clamp(ticket.load / 2, ticket.load - 1)).min(self.limit);
        if self.rejected_round == Some(ticket.round) {
            self.set_limit((self.limit - 1.0).max(floor));
            return;
        }

        self.round.rejected += u32::from(ticket.round == self.round.number);
        let are_many = self.round.has_many_rejections();
        if are_many {
            self.throttles.confirm();
        }

        let is_judged = signal == LoadSignal::Throttled && !self.throttles.are_stray();
        if is_judged {
            self.throttles.record(ticket.load, self.bounds.nodes, now);
            if self.throttles.are_stray() {
                self.max_growth = 1.0;
                self.cause = Bottleneck::SlowStart;
                return;
            }
        } else if !are_many {
            return;
        }

        let accepted = f64::from(ticket.load).min(self.limit) - f64::from(self.round.rejected.max(1));
        self.rejected_round = Some(ticket.round);
        self.max_growth = GROWTH_AFTER_REJECTION;
        self.phase = Phase::Steady;
        self.cause = Bottleneck::Rejections;
        self.begin_round(accepted.max(floor));
    }

    /// Keeps the load of each instance. New instances raise the limit only by what lost ones took from it,
    /// because they may all share one database.
    fn follow_instances(&mut self, before: u16) {
        let mut ratio = f64::from(self.bounds.instances) / f64::from(before.max(1));
        if ratio < 1.0 {
            self.limit_before_loss = self.limit_before_loss.max(self.limit);
            self.cause = Bottleneck::Instances;
        } else {
            ratio = ratio.min(self.limit_before_loss / self.limit).max(1.0);
            if self.cause == Bottleneck::Instances {
                self.cause = Bottleneck::SlowStart;
            }
        }
        self.rise = None;

        // Otherwise, the end of the round would derive the next limit from the old load.
        self.round.load = (f64::from(self.round.load) * ratio).ceil() as u16;
        if let Some(last) = &mut self.last {
            last.load *= ratio;
        }
        if let Phase::Drain(drain) = &mut self.phase {
            drain.before.load *= ratio;
            drain.throughput *= ratio;
        }
        self.set_limit(self.limit * ratio);
    }

    /// The service may have been scaled down meanwhile, the more likely the longer it was idle.
    fn restart_after_idle(&mut self, idle_periods: f64) {
        let in_use = INITIAL_LIMIT.max(self.calls.in_flight().saturating_mul(2));
        let limit = self.ramp_start(self.limit, idle_periods).max(in_use.into()).min(self.limit.floor());

        self.begin_again(Phase::SlowStart, limit, Bottleneck::SlowStart);
    }

    /// The limit from which slow start reaches `limit` within so many [`RAMP_TIME`]s. A round takes about as
    /// long as its slowest call, so a service with long calls keeps nearly all of its limit.
    fn ramp_start(&self, limit: f64, ramp_times: f64) -> f64 {
        let rounds = self.peak_latency.map_or(f64::INFINITY, |peak| RAMP_TIME.div_duration_f64(peak));
        limit / (ramp_times * rounds).exp2()
    }

    fn begin_again(&mut self, phase: Phase, limit: f64, cause: Bottleneck) {
        self.phase = phase;
        self.cause = cause;
        self.drain_at = None;
        self.rise = None;
        self.max_growth = 1.0;
        self.limit_before_loss = 0.0;
        self.throttles = ThrottleDetector::default();
        self.begin_round(limit);
    }

    fn end_round(&mut self, now: Timestamp) {
        if self.round.has_many_timeouts() && self.round.load > 1 {
            let half = f64::from(self.round.load / 2);
            return self.begin_again(Phase::Recovery { target: 0.0 }, half, Bottleneck::Timeouts);
        }
        let Some(measured) = self.round.measurement() else { return self.begin_round(self.limit) };

        // This round has waited behind them. As a baseline, its latency would hide the next queue.
        if let Phase::Restart(restart) = &mut self.phase
            && std::mem::take(&mut restart.has_abandoned_calls)
        {
            return self.begin_round(self.limit);
        }

        let previous = self.last.replace(measured).unwrap_or(measured);
        self.peak_latency = self.peak_latency.map(|peak| peak.mul_f64(DECAY));
        self.variation = (DECAY * self.variation).max(measured.deviation / measured.latency);

        match self.phase {
            Phase::Drain(drain) => self.continue_drain(drain, measured, previous),
            Phase::Restart(restart) => self.begin_recovery(restart, measured, now),
            _ if self.is_quiet(self.round.load) => self.end_quiet_round(measured),
            _ if self.shows_no_queue(measured) => {
                self.baseline.add(measured);
                self.grow(measured, now);
            }
            phase if phase.is_slow_start() && measured.has_scaled_from(previous) => self.grow(measured, now),
            _ => self.follow_latency(measured, now),
        }
    }

    fn begin_recovery(&mut self, restart: Restart, measured: Measurement, now: Timestamp) {
        if let Some(limit) = restart.resume_at {
            self.baseline.add(measured);
            self.set_limit(limit);
        } else {
            // What was measured before says nothing about the service as it is now.
            self.baseline.replace(measured);
        }

        self.phase = Phase::Recovery { target: restart.target };
        self.grow(measured, now);
    }

    /// Whether the order in which the round's calls ended rules out a queue. That is better evidence than the
    /// mean of a few uneven calls.
    fn shows_no_queue(&self, measured: Measurement) -> bool {
        // A call may also have waited behind those of other nodes.
        let is_alone = self.bounds.nodes <= 1 || self.phase.is_slow_start();
        let is_close_to_timeout = self.peak_latency > Some(self.bounds.timeout.mul_f64(SAFE_PART_OF_TIMEOUT));

        is_alone && !is_close_to_timeout && measured.count <= SMALL_SAMPLE && self.round.ran_concurrently()
    }

    /// Whether so few calls are in flight that their latency is the service's own.
    fn is_quiet(&self, load: u16) -> bool {
        f64::from(load) <= (self.limit / 2.0).min(QUIET_LOAD)
    }

    fn end_quiet_round(&mut self, measured: Measurement) {
        if self.phase.is_slow_start() {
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
            self.cause = Bottleneck::Capacity;
        }

        match queue {
            Queue::Empty => self.grow(measured, now),
            Queue::Short => {
                self.slow_growth();
                self.grow(measured, now);
            }
            // Either the service has too many calls, or its handlers have become slower. Only a drain tells
            // which.
            Queue::Full | Queue::Excessive if self.phase.is_slow_start() => {
                self.begin_drain(measured, DrainTrigger::EndOfSlowStart);
            }
            Queue::Excessive => self.begin_drain(measured, DrainTrigger::SharpRise),
            Queue::Full => self.begin_round(self.limit),
        }
    }

    /// Raises the limit, as far as the round has used it. Each step may be twice as large as the one before.
    fn grow(&mut self, measured: Measurement, now: Timestamp) {
        if self.throttles.holds(now) {
            return self.begin_round(self.limit);
        }
        if self.max_growth >= 1.0 {
            self.cause = Bottleneck::SlowStart;
        }

        let peak = self.peak_latency.filter(|_| measured.count < LARGE_SAMPLE).unwrap_or_default();
        let slow_call = peak.as_secs_f64().max(measured.high_latency());
        let gain = (1.0 + self.max_growth).min(self.safe_gain(slow_call));

        self.max_growth = (self.max_growth * 2.0).min(1.0);
        self.begin_round(self.limit.max((measured.load + self.limit.fract()) * gain));
    }

    /// If the service is at its capacity already, its latency grows with the limit, and must stay below the
    /// timeout. But handlers that always take nearly that long must not stop the growth.
    fn safe_gain(&self, slow_call: f64) -> f64 {
        let smallest = match self.phase {
            phase if phase.is_below_target(self.limit) => 2.0,
            phase if phase.is_slow_start() => MIN_SLOW_START_GAIN,
            _ => MIN_STEADY_GAIN,
        };
        (SAFE_PART_OF_TIMEOUT * self.bounds.timeout.as_secs_f64() / slow_call).max(smallest)
    }

    /// Close to the capacity, one step must not fill the allowed queue.
    fn slow_growth(&mut self) {
        self.max_growth = self.max_growth.min(self.bounds.queue_ratio() / 2.0);
    }

    fn begin_drain(&mut self, before: Measurement, trigger: DrainTrigger) {
        self.phase = Phase::Drain(Drain { before, throughput: before.throughput(), trigger });
        self.begin_round(before.load * DRAIN_GAIN);
    }

    fn continue_drain(&mut self, drain: Drain, measured: Measurement, previous: Measurement) {
        let throughput = drain.throughput.max(measured.throughput());
        let is_above_floor = measured.load > self.bounds.lowest();
        let is_still_busy = measured.load / measured.upper_mean() > STILL_BUSY * previous.throughput();
        if is_still_busy && is_above_floor && measured.latency > NOISE / 2.0 {
            self.phase = Phase::Drain(Drain { throughput, ..drain });
            return self.begin_round(measured.load * DRAIN_GAIN);
        }

        // Other nodes may have ended their drains a round earlier.
        let drained = measured.upper_mean().min(previous.upper_mean());
        self.baseline.record_drain(drained, measured.count, drain.trigger == DrainTrigger::Clock);

        // If the latency has not fallen at all, the handlers have become slower, and need more calls for the
        // same throughput. But one of several nodes may have too small a share to see a fall.
        let has_fallen = if !is_above_floor {
            true
        } else if drain.trigger == DrainTrigger::EndOfSlowStart && measured.count <= SMALL_SAMPLE {
            // Chance has probably begun this drain, unless the fall is beyond doubt.
            measured.is_clearly_below(drain.before, self.variation)
        } else {
            measured.lower_mean() <= NO_QUEUE * drain.before.latency
        };
        let may_start_again = match drain.trigger {
            DrainTrigger::EndOfSlowStart => true,
            DrainTrigger::SharpRise => self.bounds.nodes <= 1,
            DrainTrigger::Clock => false,
        };
        if !has_fallen && may_start_again {
            self.phase = Phase::SlowStart;
            self.cause = Bottleneck::SlowStart;
            self.max_growth = 1.0;
        } else {
            self.phase = Phase::Steady;
            self.slow_growth();
        }

        // Little's law gives the calls that this throughput needs.
        let needed = throughput * self.baseline.target_latency(measured, self.bounds);
        self.begin_round(needed.min(drain.before.load).max(self.limit));
    }

    fn begin_round(&mut self, limit: f64) {
        self.set_limit(limit);

        let variation = self.last.map(|_| self.variation);
        self.round = Round::new(self.round.number + 1, self.phase.sample_size(self.limit, variation));
    }

    fn set_limit(&mut self, limit: f64) {
        self.limit = limit.min(self.bounds.ceiling.into()).max(self.bounds.lowest());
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
