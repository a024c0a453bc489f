//! The leader's record of heartbeats, and the changes that follow from it. Pure: time is an argument.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use hub_core::control::{ExpiredInstance, HealthChange, State};
use hub_core::id::{InstanceId, ServiceName};
use hub_core::registry::{CheckKind, Health, Instance, Service};
use hub_core::time::Timestamp;

use super::outages::Outages;

/// One instance.
pub(super) type InstanceKey = (ServiceName, InstanceId);

/// The record of an instance that sends heartbeats.
#[derive(Debug)]
struct Timer {
    url: Arc<str>,
    /// If silent for this long, it is critical.
    ttl: Duration,
    /// When it was last heard from, or may have been.
    renewed_at: Instant,
    /// When it last sent this leader a heartbeat.
    heartbeat: Option<Timestamp>,
    /// As last replicated.
    health: Health,
}

impl Timer {
    fn new(instance: &Instance, ttl: Duration, now: Instant) -> Self {
        Self {
            url: Arc::clone(&instance.url),
            ttl,
            renewed_at: now,
            heartbeat: None,
            health: instance.health,
        }
    }

    fn expires_at(&self) -> Instant {
        self.renewed_at + self.ttl
    }

    /// The health that should be replicated.
    fn expected_health(&self, now: Instant) -> Health {
        match self.heartbeat {
            _ if now >= self.expires_at() => Health::Critical,
            Some(_) => Health::Passing,
            // The previous leader knew best.
            None => self.health,
        }
    }
}

/// The timers of one leader. At its start, all instances count as just heard from.
#[derive(Debug)]
pub(super) struct HeartbeatTable {
    created_at: Instant,
    timers: HashMap<InstanceKey, Timer>,
    outages: Outages,
}

impl HeartbeatTable {
    /// For a new leader.
    pub(super) fn new(now: Instant) -> Self {
        Self { created_at: now, timers: HashMap::new(), outages: Outages::default() }
    }

    /// How many instances send heartbeats.
    pub(super) fn len(&self) -> usize {
        self.timers.len()
    }

    /// Follows the registry.
    pub(super) fn sync(&mut self, state: &State, now: Instant) {
        let mut timers = HashMap::with_capacity(self.timers.len());
        for service in state.services.values().filter(|service| service.health_check.kind == CheckKind::Ttl) {
            for instance in service.instances.values() {
                let key = (service.name.clone(), instance.id.clone());
                let timer = self.take_timer(&key, service, instance, now);
                timers.insert(key, timer);
            }
        }
        self.timers = timers;
        self.outages.sync(state);
    }

    fn take_timer(
        &mut self,
        key: &InstanceKey,
        service: &Service,
        instance: &Instance,
        now: Instant,
    ) -> Timer {
        let ttl = service.health_check.ttl();
        let Some(mut timer) = self.timers.remove(key).filter(|timer| timer.url == instance.url) else {
            return Timer::new(instance, ttl, now);
        };
        // It registered again, which is as good as a heartbeat.
        if timer.health == Health::Critical && instance.health == Health::Passing {
            timer.renewed_at = now;
        }
        Timer { ttl, health: instance.health, ..timer }
    }

    /// Records a heartbeat. Returns whether the cluster should be told at once.
    pub(super) fn renew(
        &mut self,
        key: InstanceKey,
        service: &Service,
        instance: &Instance,
        now: Instant,
        at: Timestamp,
    ) -> bool {
        let mut timer = self.take_timer(&key, service, instance, now);
        timer.renewed_at = now;
        timer.heartbeat = Some(at);
        let has_changed = timer.health != Health::Passing;
        self.timers.insert(key, timer);
        has_changed
    }

    /// When the instance last sent this leader a heartbeat.
    pub(super) fn last_heartbeat(&self, key: &InstanceKey) -> Option<Timestamp> {
        self.timers.get(key)?.heartbeat
    }

    /// The changes of health that should be replicated; at most `max`.
    pub(super) fn changes(&self, now: Instant, max: usize) -> Vec<HealthChange> {
        let changed = self.timers.iter().filter(|(_, timer)| timer.expected_health(now) != timer.health);
        let change = |((service, instance), timer): (&InstanceKey, &Timer)| HealthChange {
            service: service.clone(),
            instance: instance.clone(),
            url: Arc::clone(&timer.url),
            health: timer.expected_health(now),
        };
        changed.take(max).map(change).collect()
    }

    /// Instances that have been critical for so long that they must be removed; at most `max`. A new leader
    /// first gives each instance time to send a heartbeat. If most instances look dead at once, all stay for
    /// a day: they may come back, and would not be registered again. After such an outage their time starts
    /// anew, and lasts for at least a round of checks.
    pub(super) fn expired(
        &self,
        state: &State,
        now: Instant,
        clock: Timestamp,
        max: usize,
    ) -> Vec<ExpiredInstance> {
        let critical = |service: &Service, instance: &Instance| {
            let key = (service.name.clone(), instance.id.clone());
            let is_renewed =
                self.timers.get(&key).is_some_and(|timer| timer.expected_health(now) != Health::Critical);
            instance.health == Health::Critical && !instance.maintenance && !is_renewed
        };
        let mut expired = Vec::new();
        for service in state.services.values() {
            let check = &service.health_check;
            let Some(after) = check.deregister_after_s else { continue };
            if now < self.created_at + check.ttl() {
                continue;
            }
            let after = Duration::from_secs(after.into());
            let grace = service.deregister_grace();
            let outage_ended = self.outages.ended(service, state.clock);
            if outage_ended.is_some_and(|ended| clock < ended.plus(after.max(check.ttl()))) {
                continue;
            }
            let overdue = service.instances.values().filter(|instance| {
                instance.health_since.plus(after) <= clock
                    && clock.since(instance.health_since) >= grace
                    && critical(service, instance)
            });
            expired.extend(overdue.map(|instance| ExpiredInstance {
                service: service.name.clone(),
                instance: instance.id.clone(),
                since: instance.health_since,
            }));
        }
        expired.truncate(max);
        expired
    }

    /// When the next timer of a non-critical instance ends.
    pub(super) fn next_expiry(&self) -> Option<Instant> {
        let active = self.timers.values().filter(|timer| timer.health != Health::Critical);
        active.map(Timer::expires_at).min()
    }

    /// Whether a critical instance will be removed unless it recovers.
    pub(super) fn may_remove(state: &State) -> bool {
        let removing = |service: &&Arc<Service>| {
            service.health_check.deregister_after_s.is_some() && !service.is_protected()
        };
        let mut services = state.services.values().filter(removing);
        services.any(|service| {
            let mut instances = service.instances.values();
            instances.any(|instance| instance.health == Health::Critical && !instance.maintenance)
        })
    }
}
