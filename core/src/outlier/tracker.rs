//! One node's view of one instance: its failures, how long it is ejected, and how it comes back.

use std::sync::Arc;
use std::time::Duration;

use strum::{IntoStaticStr, VariantNames};

use crate::backoff::Backoff;
use crate::breaker::{CallSample, Cause, Config, Window};
use crate::delivery::Evidence;
use crate::registry::Instance;
use crate::time::Timestamp;

/// Failures in a row after which an instance is ejected, even if the service's breaker tolerates more, since
/// other instances can take its calls.
const MAX_CONSECUTIVE_FAILURES: u32 = 5;
/// How long an instance is ejected the first time. Each trial that fails doubles it.
const BASE_EJECTION_TIME: Duration = Duration::from_secs(5);
/// The longest that an instance is ejected between two trials.
const MAX_EJECTION_TIME: Duration = Duration::from_secs(300);
/// How long an instance that came back takes to reach its full share.
const WARM_UP: Duration = Duration::from_secs(10);
/// The share that it comes back with, in thousandths.
const INITIAL_SHARE: u32 = 100;

/// Whether an instance may receive calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Availability {
    /// It works, as far as is known.
    Healthy {
        /// The part of its weight that counts, in thousandths: less than 1,000 while it warms up.
        share: u32,
        /// Its failures since its last success.
        failures: u32,
    },
    TrialDue,
    /// It gets no calls while another instance works.
    Ejected,
}

impl Availability {
    /// An instance without known problems.
    pub(super) const FULL: Self = Self::Healthy { share: 1_000, failures: 0 };
}

/// Why an instance gets no calls for a while, though it may work.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, IntoStaticStr, VariantNames)]
#[strum(serialize_all = "snake_case", const_into_str)]
pub enum CooldownCause {
    /// It asked for a pause: 429, or 503 with `Retry-After`.
    #[strum(serialize = "retry_after")]
    Throttled,
    /// This node could not call it, through a fault of its own.
    HubFault,
}

/// A time in which an instance gets no calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Cooldown {
    /// When it ends.
    pub until: Timestamp,
    /// Why the instance gets no calls.
    pub cause: CooldownCause,
}

/// A change in whether an instance is ejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EjectionChange {
    Ejected,
    /// It works again.
    Restored,
}

/// What is remembered about an instance that has had problems.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct InstanceTracker {
    /// Its address. An instance that moves to another address counts as a new one.
    pub(super) url: Arc<str>,
    window: Window,
    ejection: Option<Ejection>,
    /// A trial is under way.
    trial_in_flight: bool,
    /// How often it was ejected without working long enough in between. Decides how long it stays ejected.
    ejection_count: u32,
    /// When a trial brought it back.
    restored_at: Option<Timestamp>,
    /// Of all its cooldowns, the one that ends last.
    cooldown: Option<Cooldown>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Ejection {
    since: Timestamp,
    until: Timestamp,
}

/// How long an instance stays ejected after being ejected `times` times.
fn ejection_time(times: u32) -> Duration {
    Backoff::new(BASE_EJECTION_TIME, MAX_EJECTION_TIME).delay(times.saturating_sub(1))
}

/// The breaker's settings as they apply to one instance among others.
pub(super) fn instance_config(config: &Config) -> Config {
    Config { failure_threshold: config.failure_threshold.min(MAX_CONSECUTIVE_FAILURES), ..*config }
}

impl InstanceTracker {
    pub(super) fn new(url: Arc<str>) -> Self {
        let window = Window::default();
        Self {
            url,
            window,
            ejection: None,
            trial_in_flight: false,
            ejection_count: 0,
            restored_at: None,
            cooldown: None,
        }
    }

    /// `suspect` means that its health check fails while others pass: it then needs a successful trial before
    /// it counts as working.
    pub(super) fn availability(&self, instance: &Instance, suspect: bool, now: Timestamp) -> Availability {
        if self.trial_in_flight || self.cooldown(now).is_some() {
            return Availability::Ejected;
        }
        let proven = self.restored_at.is_some_and(|back| back >= instance.health_since);
        match self.ejection {
            Some(ejection) if ejection.until > now && !self.recovered(instance) => Availability::Ejected,
            Some(_) => Availability::TrialDue,
            None if suspect && !proven => Availability::TrialDue,
            None => Availability::Healthy { share: self.share(now), failures: self.window.consecutive() },
        }
    }

    /// Whether its health check has passed again since its last failure.
    pub(super) fn recovered(&self, instance: &Instance) -> bool {
        let failed = self.window.last_failure();
        instance.is_available() && failed.is_some_and(|failed| instance.health_since > failed)
    }

    pub(super) const fn is_ejected(&self) -> bool {
        self.ejection.is_some()
    }

    /// The current cooldown, if there is one.
    pub(super) fn cooldown(&self, now: Timestamp) -> Option<Cooldown> {
        self.cooldown.filter(|cooldown| cooldown.until > now)
    }

    pub(super) const fn window(&self) -> &Window {
        &self.window
    }

    /// When both its cooldown and the time for which it is ejected are over. `None` if it has neither.
    pub(super) fn available_at(&self) -> Option<Timestamp> {
        self.cooldown.map(|cooldown| cooldown.until).max(self.ejection.map(|ejection| ejection.until))
    }

    fn share(&self, now: Timestamp) -> u32 {
        let Some(back) = self.restored_at else { return 1_000 };
        let passed = u32::try_from(now.since(back).as_millis()).unwrap_or(u32::MAX);
        let whole = u32::try_from(WARM_UP.as_millis()).unwrap_or(u32::MAX);
        INITIAL_SHARE + (1_000 - INITIAL_SHARE) * passed.min(whole) / whole
    }

    pub(super) const fn begin_trial(&mut self) {
        self.trial_in_flight = true;
    }

    /// Gives back a trial that did not take place.
    pub(super) const fn cancel_trial(&mut self) {
        self.trial_in_flight = false;
    }

    pub(super) fn cool_down(&mut self, cooldown: Cooldown) {
        self.cooldown = self.cooldown.max(Some(cooldown));
    }

    pub(super) const fn is_cooling_down(&self) -> bool {
        self.cooldown.is_some()
    }

    pub(super) const fn end_cooldown(&mut self) {
        self.cooldown = None;
    }

    /// Allows its next trial at once.
    pub(super) fn expedite_trial(&mut self, now: Timestamp) {
        if let Some(ejection) = &mut self.ejection {
            ejection.until = ejection.until.min(now);
        }
    }

    /// Ends a call that began at `began`.
    pub(super) fn finish(
        &mut self,
        (began, trial): (Timestamp, bool),
        suspect: bool,
        call: &CallSample,
        config: &Config,
        now: Timestamp,
    ) -> Option<EjectionChange> {
        self.trial_in_flight &= !trial;
        let well = call.evidence == Evidence::Success;
        // A call that began before the instance failed or came back says nothing about it now: an instance
        // that takes no new calls may still finish its old ones.
        let failing_since =
            self.ejection.map(|ejection| ejection.since).or_else(|| self.window.streak_began());
        let is_old = Some(began) < self.restored_at || (well && Some(began) < failing_since);
        if is_old || call.evidence == Evidence::NotCounted {
            return None;
        }
        if well && (trial || self.ejection.is_some()) {
            (self.window, self.ejection, self.restored_at) = (Window::default(), None, Some(now));
            return Some(EjectionChange::Restored);
        }
        self.window.record(call, config, now);
        let was_out = self.ejection.is_some();
        let failed = call.evidence == Evidence::Failure;
        let at_once = failed && (trial || (suspect && !was_out));
        let fails = || Cause::from_counts(&self.window.snapshot(config, now).counts, config).is_some();
        if at_once || (!was_out && fails()) {
            self.eject(now);
            return (!was_out).then_some(EjectionChange::Ejected);
        }
        None
    }

    pub(super) fn eject(&mut self, now: Timestamp) {
        let times = if self.is_stable(now) { 0 } else { self.ejection_count };
        self.ejection_count = times.saturating_add(1);
        self.ejection = Some(Ejection { since: now, until: now.plus(ejection_time(self.ejection_count)) });
        self.restored_at = None;
    }

    /// Whether it has worked again for as long as it was ejected, and for at least the warm-up. Its history
    /// then no longer counts against it.
    fn is_stable(&self, now: Timestamp) -> bool {
        self.restored_at
            .is_some_and(|back| now.since(back) >= ejection_time(self.ejection_count).max(WARM_UP))
    }

    /// Whether the instance has fully recovered, so that it can be forgotten.
    pub(super) fn is_fully_recovered(&self, config: &Config, now: Timestamp) -> bool {
        let has_held = self.restored_at.is_none() || self.is_stable(now);
        if self.trial_in_flight || self.ejection.is_some() || self.cooldown(now).is_some() || !has_held {
            return false;
        }
        let snapshot = self.window.snapshot(config, now);
        snapshot.counts.consecutive == 0 && snapshot.bad_since.is_none()
    }
}
