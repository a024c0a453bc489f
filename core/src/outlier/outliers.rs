//! The instances of one service that have had problems, and the choice of an instance for each call.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::track::{Track, of_one};
use super::{Cooldown, Standing, Turn};
use crate::breaker::{Call, Config};
use crate::delivery::Evidence;
use crate::id::InstanceId;
use crate::registry::{Instance, Service};
use crate::time::Timestamp;

/// It is unknown when a trial that is under way will end: check again after this time.
const TRIAL: Duration = Duration::from_secs(1);

/// What one node remembers about the instances of a service: only those that have had problems. For the only instance of a
/// service, it remembers just the cooldown, and leaves the rest to the circuit breaker.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Outliers {
    tracks: BTreeMap<InstanceId, Track>,
    /// The newest revision of the service that [`Self::follow`] has seen.
    revision: u64,
}

/// A call to an instance. End it with [`Outliers::finish`], or with [`Outliers::give_back`] if nothing was sent.
#[must_use = "a trial that is neither finished nor given back keeps its instance out"]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Visit {
    instance: InstanceId,
    url: Arc<str>,
    began: Timestamp,
    trial: bool,
}

impl Visit {
    /// The instance that is called.
    #[must_use]
    pub const fn instance(&self) -> &InstanceId {
        &self.instance
    }
}

/// Whether the instance's health check fails while that of another instance passes.
pub(super) fn is_doubted(service: &Service, instance: &Instance) -> bool {
    !instance.is_available() && service.instances.values().any(Instance::is_available)
}

impl Outliers {
    /// How many instances are remembered.
    #[must_use]
    pub fn len(&self) -> usize {
        self.tracks.len()
    }

    /// Whether no instance is remembered.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.tracks.is_empty()
    }

    /// Takes over changes of the service: forgets instances that are gone or have moved. The others keep their cooldowns,
    /// whatever else changes, because a service may register again every few seconds.
    pub fn follow(&mut self, service: &Service) {
        if service.revision <= self.revision {
            return;
        }
        self.revision = service.revision;
        let is_alone = service.instances.len() < 2;
        let is_there = |id: &InstanceId, track: &Track| {
            service.instances.get(id).is_some_and(|instance| instance.url == track.url)
        };
        self.tracks.retain(|id, track| (!is_alone || track.is_cooling_down()) && is_there(id, track));
    }

    pub(super) fn track(&self, instance: &Instance) -> Option<&Track> {
        self.tracks.get(&instance.id).filter(|track| track.url == instance.url)
    }

    /// Whether this instance may get calls.
    #[must_use]
    pub fn standing(&self, service: &Service, instance: &Instance, now: Timestamp) -> Standing {
        self.standing_of(instance, is_doubted(service, instance), now)
    }

    pub(super) fn standing_of(&self, instance: &Instance, doubted: bool, now: Timestamp) -> Standing {
        match self.track(instance) {
            Some(track) => track.standing(instance, doubted, now),
            None if doubted => Standing::Due,
            None => Standing::WELL,
        }
    }

    /// Begins a call to this instance. If the instance is due for a trial, this call is the trial.
    pub fn begin(&mut self, service: &Service, instance: &Instance, now: Timestamp) -> Visit {
        let trial = self.standing(service, instance, now) == Standing::Due;
        if trial {
            self.entry(instance).try_it();
        }
        Visit { instance: instance.id.clone(), url: instance.url.clone(), began: now, trial }
    }

    /// Ends a call that did not take place.
    pub fn give_back(&mut self, visit: &Visit) {
        let track = self.tracks.get_mut(&visit.instance);
        if let Some(track) = track.filter(|track| visit.trial && track.url == visit.url) {
            track.give_back();
        }
    }

    /// Ends a call. Returns whether the instance is now left out or back, if that has changed.
    pub fn finish(
        &mut self,
        service: &Service,
        visit: &Visit,
        call: &Call,
        config: &Config,
        now: Timestamp,
    ) -> Option<Turn> {
        let instance = service.instances.get(&visit.instance).filter(|instance| instance.url == visit.url)?;
        if service.instances.len() < 2 {
            self.tracks.retain(|_, track| track.cooldown(now).is_some());
            return None;
        }
        let slow = config.is_slow(call.took);
        let is_good = call.evidence == Evidence::NotCounted || (call.evidence == Evidence::Success && !slow);
        if is_good && self.track(instance).is_none() {
            return None;
        }
        let config = of_one(config);
        let doubted = is_doubted(service, instance);
        let track = self.entry(instance);
        let turn = track.finish((visit.began, visit.trial), doubted, call, &config, now);
        if instance.is_available() && track.is_over(&config, now) {
            self.tracks.remove(&visit.instance);
        }
        turn
    }

    fn entry(&mut self, instance: &Instance) -> &mut Track {
        let fresh = || Track::new(instance.url.clone());
        let track = self.tracks.entry(instance.id.clone()).or_insert_with(fresh);
        if track.url != instance.url {
            *track = fresh();
        }
        track
    }

    /// Leaves out an instance that is sure to fail, until a trial succeeds. Returns false if the instance was left out already,
    /// or if the service has no other.
    pub fn leave_out(&mut self, service: &Service, instance: &Instance, now: Timestamp) -> bool {
        if service.instances.len() < 2 || self.track(instance).is_some_and(Track::is_out) {
            return false;
        }
        self.entry(instance).leave_out(now);
        true
    }

    /// Sends the instance no calls until the cooldown ends.
    pub fn leave_alone(&mut self, instance: &Instance, cooldown: Cooldown) {
        self.entry(instance).leave_alone(cooldown);
    }

    /// Ends the cooldowns of all instances.
    pub fn end_cooldowns(&mut self) {
        self.tracks.values_mut().for_each(Track::end_cooldown);
    }

    /// The instances that are cooling down.
    pub fn cooldowns(&self, now: Timestamp) -> impl Iterator<Item = (&InstanceId, Cooldown)> {
        self.tracks.iter().filter_map(move |(id, track)| Some((id, track.cooldown(now)?)))
    }

    /// The cooldown of the whole service, if some instances are cooling down and none of the others may be called. It ends when
    /// the first instance may be called again.
    #[must_use]
    pub fn cooldown(&self, service: &Service, now: Timestamp) -> Option<Cooldown> {
        let mut first = self.cooldowns(now).map(|(_, cooldown)| cooldown).min()?;
        for instance in service.deliverable() {
            if self.standing(service, instance, now) != Standing::Out {
                return None;
            }
            let free_at = self.track(instance).and_then(Track::free_at).filter(|at| *at > now);
            first.until = first.until.min(free_at.unwrap_or_else(|| now.plus(TRIAL)));
        }
        Some(first)
    }

    /// Makes each instance that is left out due for its trial at once. Call this when the service works again after an outage.
    pub fn hurry(&mut self, now: Timestamp) {
        self.tracks.values_mut().for_each(|track| track.hurry(now));
    }

    /// Whether one of several instances works, so that the service as a whole does not fail. None works once each is left out or
    /// keeps failing. An instance is left out after a number of failures in a row. Those that are not left out yet share this
    /// number: each needs only its part of it to count as failing.
    #[must_use]
    pub fn any_works(&self, service: &Service, config: &Config) -> bool {
        if service.instances.len() < 2 {
            return false;
        }
        if self.is_empty() || self.tracks.len() < service.deliverable().count() {
            return true;
        }
        let failures = |instance: &Instance| match self.track(instance) {
            Some(track) if track.is_out() => None,
            Some(track) => Some(track.window().consecutive()),
            None => Some(0),
        };
        let left = service.deliverable().filter_map(failures).count();
        let left = u32::try_from(left).unwrap_or(u32::MAX).max(1);
        let each = of_one(config).failure_threshold.div_ceil(left);
        service.deliverable().filter_map(failures).any(|failures| failures < each)
    }

    /// Whether the instance of this call keeps failing: it is left out, or has failed more than once in a row.
    #[must_use]
    pub fn fails(&self, visit: &Visit) -> bool {
        let track = self.tracks.get(&visit.instance);
        track.is_some_and(|track| track.is_out() || track.window().consecutive() > 1)
    }
}

/// How a call chooses its instance.
#[derive(Clone, Copy, Debug)]
pub struct Seek<'a> {
    /// The instance that failed this message before. It gets the message again only if no other instance works.
    pub failed: Option<&'a InstanceId>,
    /// Whether the call may be a trial.
    pub may_try: bool,
    /// Whether the service seems to fail as a whole, or the message has failed repeatedly. The instances with the fewest failures
    /// then go first, to see whether one works.
    pub troubled: bool,
    /// The time.
    pub now: Timestamp,
}

/// A node's current calls to an instance.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Load {
    /// Calls that have not ended.
    pub calls: u32,
    /// It has answered none of them, although other instances would have by now. It gets no more calls while another one answers.
    pub quiet: bool,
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

/// Draws a candidate at random, by weight, and returns its position. `below` returns a random number below its argument.
fn draw(candidates: &[Candidate<'_>], below: impl Fn(u64) -> u64) -> Option<usize> {
    let mut at = below(candidates.iter().map(|candidate| candidate.weight).sum());
    candidates.iter().position(|candidate| {
        let here = at < candidate.weight;
        at = at.saturating_sub(candidate.weight);
        here
    })
}

/// Draws an instance at random, by weight, whatever is known about it. Use this for calls whose results are not recorded here:
/// they could otherwise go to the same dead instance for ever.
pub fn any_instance<'a>(service: &'a Service, below: impl Fn(u64) -> u64) -> Option<&'a Instance> {
    let candidate = |instance: &'a Instance| Candidate {
        instance,
        weight: u64::from(instance.weight.max(1)),
        failures: 0,
    };
    let all: Vec<Candidate<'_>> = service.deliverable().map(candidate).collect();
    if all.len() < 2 {
        return all.first().map(|only| only.instance);
    }
    all.get(draw(&all, below)?).map(|drawn| drawn.instance)
}

impl Outliers {
    /// Chooses an instance for a call. One that is due for a trial goes first. Otherwise, draws two working instances at random,
    /// by weight, and takes the one with fewer calls under way for its weight. If none works, takes the one that has most likely
    /// recovered. `below` returns a random number below its argument. `None` if no instance may get deliveries.
    pub fn choose<'a>(
        &self,
        service: &'a Service,
        seek: &Seek<'_>,
        load: impl Fn(&InstanceId) -> Load,
        below: impl Fn(u64) -> u64,
    ) -> Option<&'a Instance> {
        let in_flight = |id: &InstanceId| load(id).calls;
        let all: Vec<&Instance> = service.deliverable().collect();
        if all.len() < 2 {
            return all.first().copied();
        }
        let any_passes = all.iter().any(|instance| instance.is_available());
        let doubted = |instance: &Instance| any_passes && !instance.is_available();
        let mut working = Vec::with_capacity(all.len());
        for instance in all.iter().copied() {
            match self.standing_of(instance, doubted(instance), seek.now) {
                Standing::Works { share, failures } => {
                    let weight = u64::from(instance.weight.max(1)) * u64::from(share);
                    working.push(Candidate { instance, weight, failures });
                }
                Standing::Due if seek.may_try => return Some(instance),
                Standing::Due | Standing::Out => {}
            }
        }
        if working.is_empty() {
            return self.most_hopeful(all, seek.now, in_flight);
        }
        if working.iter().any(|candidate| doubted(candidate.instance)) {
            // Instances with failing checks get only the calls that the others cannot take.
            let whole: u64 = all.iter().map(|instance| u64::from(instance.weight)).sum();
            let most = u64::from(service.delivery.max_concurrency);
            let has_room = |instance: &Instance| {
                let part = (most * u64::from(instance.weight)).div_ceil(whole.max(1));
                u64::from(in_flight(&instance.id)) < part
            };
            prefer(&mut working, |candidate| !doubted(candidate.instance) && has_room(candidate.instance));
        }
        prefer(&mut working, |candidate| !load(&candidate.instance.id).quiet);
        prefer(&mut working, |candidate| Some(&candidate.instance.id) != seek.failed);
        if seek.troubled {
            let least = working.iter().map(|candidate| candidate.failures).min();
            working.retain(|candidate| Some(candidate.failures) == least);
        }
        less_busy(working, in_flight, below)
    }

    /// Chooses among instances that all fail. First comes one whose health check has passed again since it failed, then the one
    /// whose last failure is the longest ago, so that each gets its turn. Instances that are cooling down come last.
    fn most_hopeful<'a>(
        &self,
        all: Vec<&'a Instance>,
        now: Timestamp,
        in_flight: impl Fn(&InstanceId) -> u32,
    ) -> Option<&'a Instance> {
        all.into_iter().min_by_key(|instance| {
            let track = self.track(instance);
            let cools_down = track.is_some_and(|track| track.cooldown(now).is_some());
            let recovered = track.is_some_and(|track| track.recovered(instance));
            let failed = track.and_then(|track| track.window().last_failure());
            (cools_down, !recovered, failed, in_flight(&instance.id))
        })
    }
}

/// Draws two candidates, and returns the one with fewer calls under way for its weight. An instance that fails fast also has few
/// calls under way, so the second candidate is never preferred if it has failed.
fn less_busy<'a>(
    mut working: Vec<Candidate<'a>>,
    in_flight: impl Fn(&InstanceId) -> u32,
    below: impl Fn(u64) -> u64,
) -> Option<&'a Instance> {
    if working.len() < 2 {
        return working.first().map(|only| only.instance);
    }
    let first = working.remove(draw(&working, &below)?);
    let second = working.get(draw(&working, &below)?)?;
    let load =
        |one: &Candidate<'_>, other: &Candidate<'_>| u64::from(in_flight(&one.instance.id)) * other.weight;
    let is_better = second.failures == 0 && load(second, &first) < load(&first, second);
    Some(if is_better { second.instance } else { first.instance })
}
