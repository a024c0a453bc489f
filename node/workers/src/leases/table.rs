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
struct Lease {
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

impl Lease {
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

/// The leases of one leader. At its start, all instances count as just heard from.
#[derive(Debug)]
pub(super) struct LeaseTable {
    created_at: Instant,
    leases: HashMap<InstanceKey, Lease>,
    outages: Outages,
}

impl LeaseTable {
    /// For a new leader.
    pub(super) fn new(now: Instant) -> Self {
        Self { created_at: now, leases: HashMap::new(), outages: Outages::default() }
    }

    /// How many instances send heartbeats.
    pub(super) fn len(&self) -> usize {
        self.leases.len()
    }

    /// Follows the registry.
    pub(super) fn sync(&mut self, state: &State, now: Instant) {
        let mut leases = HashMap::with_capacity(self.leases.len());
        for service in state.services.values().filter(|service| service.health_check.kind == CheckKind::Ttl) {
            for instance in service.instances.values() {
                let key = (service.name.clone(), instance.id.clone());
                let lease = self.take_lease(&key, service, instance, now);
                leases.insert(key, lease);
            }
        }
        self.leases = leases;
        self.outages.sync(state);
    }

    fn take_lease(
        &mut self,
        key: &InstanceKey,
        service: &Service,
        instance: &Instance,
        now: Instant,
    ) -> Lease {
        let ttl = service.health_check.lease();
        let Some(mut lease) = self.leases.remove(key).filter(|lease| lease.url == instance.url) else {
            return Lease::new(instance, ttl, now);
        };
        // It registered again, which is as good as a heartbeat.
        if lease.health == Health::Critical && instance.health == Health::Passing {
            lease.renewed_at = now;
        }
        Lease { ttl, health: instance.health, ..lease }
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
        let mut lease = self.take_lease(&key, service, instance, now);
        lease.renewed_at = now;
        lease.heartbeat = Some(at);
        let has_changed = lease.health != Health::Passing;
        self.leases.insert(key, lease);
        has_changed
    }

    /// When the instance last sent this leader a heartbeat.
    pub(super) fn last_heartbeat(&self, key: &InstanceKey) -> Option<Timestamp> {
        self.leases.get(key)?.heartbeat
    }

    /// The changes of health that should be replicated; at most `max`.
    pub(super) fn changes(&self, now: Instant, max: usize) -> Vec<HealthChange> {
        let changed = self.leases.iter().filter(|(_, lease)| lease.expected_health(now) != lease.health);
        let change = |((service, instance), lease): (&InstanceKey, &Lease)| HealthChange {
            service: service.clone(),
            instance: instance.clone(),
            url: Arc::clone(&lease.url),
            health: lease.expected_health(now),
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
                self.leases.get(&key).is_some_and(|lease| lease.expected_health(now) != Health::Critical);
            instance.health == Health::Critical && !instance.maintenance && !is_renewed
        };
        let mut expired = Vec::new();
        for service in state.services.values() {
            let check = &service.health_check;
            let Some(after) = check.deregister_after_s else { continue };
            if now < self.created_at + check.lease() {
                continue;
            }
            let after = Duration::from_secs(after.into());
            let grace = service.deregister_grace();
            let outage_ended = self.outages.ended(service, state.clock);
            if outage_ended.is_some_and(|ended| clock < ended.plus(after.max(check.lease()))) {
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

    /// When the next lease of a non-critical instance ends.
    pub(super) fn next_expiry(&self) -> Option<Instant> {
        let active = self.leases.values().filter(|lease| lease.health != Health::Critical);
        active.map(Lease::expires_at).min()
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
