//! The instances of one service that have had problems, and the choice of an instance for each call.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::tracker::{InstanceTracker, instance_config};
use super::{Availability, Cooldown, EjectionChange};
use crate::breaker::{CallSample, Config};
use crate::delivery::Evidence;
use crate::id::InstanceId;
use crate::registry::{Instance, Service};
use crate::time::Timestamp;

/// It is unknown when a trial that is under way will end: check again after this time.
const TRIAL_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// An instance counts as busy when it has its part of this many calls, however high the service's ceiling is.
const SPILLOVER_CONCURRENCY: u16 = 200;

/// What one node remembers about the instances of a service: only those that have had problems. For the only
/// instance of a service, it remembers just the cooldown, and leaves the rest to the circuit breaker.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OutlierDetector {
    trackers: BTreeMap<InstanceId, InstanceTracker>,
    /// The newest revision of the service that [`Self::sync`] has seen.
    revision: u64,
}

/// A call to an instance. End it with [`OutlierDetector::finish`], or with [`OutlierDetector::cancel`] if
/// nothing was sent.
#[must_use = "a trial that is neither finished nor given back keeps its instance out"]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InstanceCall {
    instance: InstanceId,
    url: Arc<str>,
    started_at: Timestamp,
    trial: bool,
}

impl InstanceCall {
    /// The instance that is called.
    #[must_use]
    pub const fn instance(&self) -> &InstanceId {
        &self.instance
    }
}

/// Whether the instance's health check fails while that of another instance passes.
pub(super) fn is_suspect(service: &Service, instance: &Instance) -> bool {
    suspects(service)(instance)
}

/// The same for many instances of a service, which it searches only once.
fn suspects(service: &Service) -> impl Fn(&Instance) -> bool {
    let any_passes = service.instances.values().any(Instance::is_available);
    move |instance| any_passes && !instance.is_available()
}

impl OutlierDetector {
    /// How many instances are remembered.
    #[must_use]
    pub fn len(&self) -> usize {
        self.trackers.len()
    }

    /// Whether no instance is remembered.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.trackers.is_empty()
    }

    /// Takes over changes of the service: forgets instances that are gone or have moved. The others keep
    /// their cooldowns, whatever else changes, because a service may register again every few seconds.
    pub fn sync(&mut self, service: &Service) {
        if service.revision <= self.revision {
            return;
        }
        self.revision = service.revision;
        let is_alone = service.instances.len() < 2;
        let is_there = |id: &InstanceId, tracker: &InstanceTracker| {
            service.instances.get(id).is_some_and(|instance| instance.url == tracker.url)
        };
        self.trackers.retain(|id, tracker| (!is_alone || tracker.is_cooling_down()) && is_there(id, tracker));
    }

    pub(super) fn tracker(&self, instance: &Instance) -> Option<&InstanceTracker> {
        self.trackers.get(&instance.id).filter(|tracker| tracker.url == instance.url)
    }

    /// Whether this instance may get calls.
    #[must_use]
    pub fn availability(&self, service: &Service, instance: &Instance, now: Timestamp) -> Availability {
        self.availability_of(instance, is_suspect(service, instance), now)
    }

    pub(super) fn availability_of(&self, instance: &Instance, suspect: bool, now: Timestamp) -> Availability {
        match self.tracker(instance) {
            Some(tracker) => tracker.availability(instance, suspect, now),
            None if suspect => Availability::TrialDue,
            None => Availability::FULL,
        }
    }

    /// How many instances may get any call, and not only a trial.
    #[must_use]
    pub fn usable(&self, service: &Service, now: Timestamp) -> usize {
        let suspect = suspects(service);
        let is_usable = |instance: &&Instance| {
            matches!(self.availability_of(instance, suspect(instance), now), Availability::Healthy { .. })
        };
        service.deliverable().filter(is_usable).count()
    }

    /// Begins a call to this instance. If the instance is due for a trial, this call is the trial.
    pub fn begin(&mut self, service: &Service, instance: &Instance, now: Timestamp) -> InstanceCall {
        let trial = self.availability(service, instance, now) == Availability::TrialDue;
        if trial {
            self.entry(instance).begin_trial();
        }
        InstanceCall { instance: instance.id.clone(), url: instance.url.clone(), started_at: now, trial }
    }

    /// Ends a call that did not take place.
    pub fn cancel(&mut self, instance_call: &InstanceCall) {
        let tracker = self.trackers.get_mut(&instance_call.instance);
        if let Some(tracker) =
            tracker.filter(|tracker| instance_call.trial && tracker.url == instance_call.url)
        {
            tracker.cancel_trial();
        }
    }

    /// Ends a call. Returns whether the instance is now ejected or back, if that has changed.
    pub fn finish(
        &mut self,
        service: &Service,
        instance_call: &InstanceCall,
        call: &CallSample,
        config: &Config,
        now: Timestamp,
    ) -> Option<EjectionChange> {
        let instance = service
            .instances
            .get(&instance_call.instance)
            .filter(|instance| instance.url == instance_call.url)?;
        if service.instances.len() < 2 {
            self.trackers.retain(|_, tracker| tracker.cooldown(now).is_some());
            return None;
        }
        let slow = config.is_slow(call.took);
        let is_good = call.evidence == Evidence::NotCounted || (call.evidence == Evidence::Success && !slow);
        if is_good && self.tracker(instance).is_none() {
            return None;
        }
        let config = instance_config(config);
        let suspect = is_suspect(service, instance);
        let tracker = self.entry(instance);
        let change =
            tracker.finish((instance_call.started_at, instance_call.trial), suspect, call, &config, now);
        if instance.is_available() && tracker.is_fully_recovered(&config, now) {
            self.trackers.remove(&instance_call.instance);
        }
        change
    }

    fn entry(&mut self, instance: &Instance) -> &mut InstanceTracker {
        let fresh = || InstanceTracker::new(instance.url.clone());
        let tracker = self.trackers.entry(instance.id.clone()).or_insert_with(fresh);
        if tracker.url != instance.url {
            *tracker = fresh();
        }
        tracker
    }

    /// Ejects an instance that is sure to fail, until a trial succeeds. Returns false if the instance was
    /// ejected already, or if the service has no other.
    pub fn eject(&mut self, service: &Service, instance: &Instance, now: Timestamp) -> bool {
        if service.instances.len() < 2 || self.tracker(instance).is_some_and(InstanceTracker::is_ejected) {
            return false;
        }
        self.entry(instance).eject(now);
        true
    }

    /// Sends the instance no calls until the cooldown ends.
    pub fn cool_down(&mut self, instance: &Instance, cooldown: Cooldown) {
        self.entry(instance).cool_down(cooldown);
    }

    /// Ends the cooldowns of all instances.
    pub fn end_cooldowns(&mut self) {
        self.trackers.values_mut().for_each(InstanceTracker::end_cooldown);
    }

    /// The instances that are cooling down.
    pub fn cooldowns(&self, now: Timestamp) -> impl Iterator<Item = (&InstanceId, Cooldown)> {
        self.trackers.iter().filter_map(move |(id, tracker)| Some((id, tracker.cooldown(now)?)))
    }

    /// The cooldown of the whole service, if some instances are cooling down and none of the others may be
    /// called. It ends when the first instance may be called again.
    #[must_use]
    pub fn cooldown(&self, service: &Service, now: Timestamp) -> Option<Cooldown> {
        let mut first = self.cooldowns(now).map(|(_, cooldown)| cooldown).min()?;
        for instance in service.deliverable() {
            if self.availability(service, instance, now) != Availability::Ejected {
                return None;
            }
            let free_at =
                self.tracker(instance).and_then(InstanceTracker::available_at).filter(|at| *at > now);
            first.until = first.until.min(free_at.unwrap_or_else(|| now.plus(TRIAL_POLL_INTERVAL)));
        }
        Some(first)
    }

    /// Makes each instance that is ejected due for its trial at once. Call this when the service works again
    /// after an outage.
    pub fn expedite_trials(&mut self, now: Timestamp) {
        self.trackers.values_mut().for_each(|tracker| tracker.expedite_trial(now));
    }

    /// Whether one of several instances works, so that the service as a whole does not fail. None works once
    /// each is ejected or keeps failing. An instance is ejected after a number of failures in a row. Those
    /// that are not ejected yet share this number: each needs only its part of it to count as failing.
    #[must_use]
    pub fn any_healthy(&self, service: &Service, config: &Config) -> bool {
        if service.instances.len() < 2 {
            return false;
        }
        if self.is_empty() || self.trackers.len() < service.deliverable().count() {
            return true;
        }
        let failures = |instance: &Instance| match self.tracker(instance) {
            Some(tracker) if tracker.is_ejected() => None,
            Some(tracker) => Some(tracker.window().consecutive()),
            None => Some(0),
        };
        let left = service.deliverable().filter_map(failures).count();
        let left = u32::try_from(left).unwrap_or(u32::MAX).max(1);
        let each = instance_config(config).failure_threshold.div_ceil(left);
        service.deliverable().filter_map(failures).any(|failures| failures < each)
    }

    /// Whether the instance of this call keeps failing: it is ejected, or has failed more than once in a row.
    #[must_use]
    pub fn is_failing(&self, instance_call: &InstanceCall) -> bool {
        let tracker = self.trackers.get(&instance_call.instance);
        tracker.is_some_and(|tracker| tracker.is_ejected() || tracker.window().consecutive() > 1)
    }
}

/// How a call chooses its instance.
#[derive(Clone, Copy, Debug)]
pub struct PickOptions<'a> {
    /// The instances that have failed this message, the latest last. They get it again only if no other
    /// instance works.
    pub failed: &'a [InstanceId],
    /// Whether the call may be a trial.
    pub allow_trial: bool,
    /// Whether the service seems to fail as a whole, or the message has failed repeatedly. The instances with
    /// the fewest failures then go first, to see whether one works.
    pub prefer_fewest_failures: bool,
    /// The time of the choice.
    pub now: Timestamp,
}

/// A node's current calls to an instance.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct InstanceLoad {
    /// Calls that have not ended.
    pub in_flight: u32,
    /// It has answered none of them, although other instances would have by now. It gets no more calls while
    /// another one answers.
    pub stalled: bool,
}

/// An instance that works, and its current weight.
struct Candidate<'a> {
    instance: &'a Instance,
    weight: u64,
    failures: u32,
}

/// Keeps only the `wanted` candidates, if there are any.
fn prefer(candidates: &mut Vec<Candidate<'_>>, wanted: impl Fn(&Candidate<'_>) -> bool) {
    if candidates.iter().any(&wanted) {
        candidates.retain(wanted);
    }
}

/// Draws a candidate at random, by weight, and returns its position. `below` returns a random number below
/// its argument.
fn pick_weighted(candidates: &[Candidate<'_>], random_below: impl Fn(u64) -> u64) -> Option<usize> {
    let mut at = random_below(candidates.iter().map(|candidate| candidate.weight).sum());
    candidates.iter().position(|candidate| {
        let here = at < candidate.weight;
        at = at.saturating_sub(candidate.weight);
        here
    })
}

/// Draws an instance at random, by weight, whatever is known about it. Use this for calls whose results are
/// not recorded here: they could otherwise go to the same dead instance for ever.
pub fn random_instance<'a>(service: &'a Service, random_below: impl Fn(u64) -> u64) -> Option<&'a Instance> {
    let candidate = |instance: &'a Instance| Candidate {
        instance,
        weight: u64::from(instance.weight.max(1)),
        failures: 0,
    };
    let all: Vec<Candidate<'_>> = service.deliverable().map(candidate).collect();
    if all.len() < 2 {
        return all.first().map(|only| only.instance);
    }
    all.get(pick_weighted(&all, random_below)?).map(|drawn| drawn.instance)
}

impl OutlierDetector {
    /// Chooses an instance for a call. One that is due for a trial goes first. Otherwise, draws two working
    /// instances at random, by weight, and takes the one with fewer calls under way for its weight. If none
    /// works, takes the one that has most likely recovered. `below` returns a random number below its
    /// argument. `None` if no instance may get deliveries.
    pub fn choose<'a>(
        &self,
        service: &'a Service,
        options: &PickOptions<'_>,
        load: impl Fn(&InstanceId) -> InstanceLoad,
        random_below: impl Fn(u64) -> u64,
    ) -> Option<&'a Instance> {
        let in_flight = |id: &InstanceId| load(id).in_flight;
        let all: Vec<&Instance> = service.deliverable().collect();
        if all.len() < 2 {
            return all.first().copied();
        }
        let suspect = suspects(service);
        let mut working = Vec::with_capacity(all.len());
        for instance in all.iter().copied() {
            match self.availability_of(instance, suspect(instance), options.now) {
                Availability::Healthy { share, failures } => {
                    let weight = u64::from(instance.weight.max(1)) * u64::from(share);
                    working.push(Candidate { instance, weight, failures });
                }
                Availability::TrialDue if options.allow_trial => return Some(instance),
                Availability::TrialDue | Availability::Ejected => {}
            }
        }
        if working.is_empty() {
            return self.best_of_failing(all, options.now, in_flight);
        }
        if working.iter().any(|candidate| suspect(candidate.instance)) {
            // Instances with failing checks get only the calls that the others cannot take.
            let whole: u64 = all.iter().map(|instance| u64::from(instance.weight)).sum();
            let most = u64::from(service.delivery.max_concurrency.min(SPILLOVER_CONCURRENCY));
            let has_capacity = |instance: &Instance| {
                let part = (most * u64::from(instance.weight)).div_ceil(whole.max(1));
                u64::from(in_flight(&instance.id)) < part
            };
            prefer(&mut working, |candidate| {
                !suspect(candidate.instance) && has_capacity(candidate.instance)
            });
        }
        prefer(&mut working, |candidate| !load(&candidate.instance.id).stalled);
        prefer(&mut working, |candidate| !options.failed.contains(&candidate.instance.id));
        prefer(&mut working, |candidate| Some(&candidate.instance.id) != options.failed.last());
        if options.prefer_fewest_failures {
            let least = working.iter().map(|candidate| candidate.failures).min();
            working.retain(|candidate| Some(candidate.failures) == least);
        }
        power_of_two_choices(working, in_flight, random_below)
    }

    /// Chooses among instances that all fail. First comes one whose health check has passed again since it
    /// failed, then the one whose last failure is the longest ago, so that each gets its turn. Instances that
    /// are cooling down come last.
    fn best_of_failing<'a>(
        &self,
        all: Vec<&'a Instance>,
        now: Timestamp,
        in_flight: impl Fn(&InstanceId) -> u32,
    ) -> Option<&'a Instance> {
        all.into_iter().min_by_key(|instance| {
            let tracker = self.tracker(instance);
            let cools_down = tracker.is_some_and(|tracker| tracker.cooldown(now).is_some());
            let recovered = tracker.is_some_and(|tracker| tracker.recovered(instance));
            let failed = tracker.and_then(|tracker| tracker.window().last_failure());
            (cools_down, !recovered, failed, in_flight(&instance.id))
        })
    }
}

/// Draws two candidates, and returns the one with fewer calls under way for its weight. An instance that
/// fails fast also has few calls under way, so the second candidate is never preferred if it has failed.
fn power_of_two_choices<'a>(
    mut working: Vec<Candidate<'a>>,
    in_flight: impl Fn(&InstanceId) -> u32,
    random_below: impl Fn(u64) -> u64,
) -> Option<&'a Instance> {
    if working.len() < 2 {
        return working.first().map(|only| only.instance);
    }
    let first = working.remove(pick_weighted(&working, &random_below)?);
    let second = working.get(pick_weighted(&working, &random_below)?)?;
    let load =
        |one: &Candidate<'_>, other: &Candidate<'_>| u64::from(in_flight(&one.instance.id)) * other.weight;
    let is_better = second.failures == 0 && load(second, &first) < load(&first, second);
    Some(if is_better { second.instance } else { first.instance })
}
