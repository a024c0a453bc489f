//! Commands about services and instances.

use std::sync::Arc;
use std::time::Duration;

use super::requests::CachedReply;
use super::{
    ExpiredInstance, HealthChange, Refusal, ResolvedUpdate, State, backfills, breakers, decisions, pauses,
    recovery, subscriptions, topics,
};
use crate::error::FieldError;
use crate::formats::Formats;
use crate::id::{InstanceId, ServiceName};
use crate::registry::{
    CheckKind, DeliveryMode, DeliverySettings, Health, HealthCheck, Instance, MAX_INSTANCES, MAX_SERVICES,
    OwnedSettings, Registration, Secret, Service, TargetUrl, check_registration, check_secret,
};
use crate::time::Timestamp;
use crate::transaction;

/// How long a replaced secret goes on signing.
const SECRET_OVERLAP: Duration = Duration::from_secs(24 * 3600);
/// Most secrets that sign at a time: each makes the signature header longer.
const MAX_SECRETS: usize = 5;
/// Most changes in one command.
const MAX_HEALTH_CHANGES: usize = 10_000;

pub(super) fn invalid(error: FieldError) -> Refusal {
    Refusal::Invalid { field: error.pointer.into(), problem: error.detail.into() }
}

/// Refuses a command that needs later formats than the cluster writes.
pub(super) fn check_formats(state: &State, formats: Formats) -> Result<(), Refusal> {
    if state.formats < formats {
        return Err(invalid(FieldError::invalid("", formats.upgrade_required_message())));
    }
    Ok(())
}

pub(super) fn find(state: &State, name: &ServiceName) -> Result<Arc<Service>, Refusal> {
    state.services.get(name).cloned().ok_or(Refusal::NoService)
}

/// Stores `new` in place of `old`. If they do not differ, the service keeps its revision.
pub(super) fn put(state: &mut State, index: u64, old: &Service, mut new: Service) {
    if *old != new {
        new.revision = index;
        new.updated_at = state.clock;
        state.services.insert(new.name.clone(), Arc::new(new));
    }
}

pub(super) const fn service_reply(name: ServiceName, created: bool, secret: Option<Arc<str>>) -> CachedReply {
    CachedReply::Service { name, created, secret }
}

impl State {
    /// Whether an operator or a restore has stopped the deliveries to this service.
    pub fn withholds_messages(&self, name: &ServiceName) -> bool {
        self.restore_hold.is_some() || self.services.get(name).is_some_and(|service| service.paused)
    }

    /// The `max_concurrency` of a registration that names none. `configured` is the node's setting. Without
    /// it, an upgraded cluster keeps its default, which its services may rely on.
    #[must_use]
    pub fn default_max_concurrency(&self, configured: Option<u16>) -> u16 {
        let at_founding = match self.founded_with {
            Some(formats) if formats >= Formats::V0_5 => DeliverySettings::MAX_CONCURRENCY,
            _ => DeliverySettings::MAX_CONCURRENCY_V0_4,
        };
        configured.unwrap_or(at_founding)
    }

    /// The service as this update would leave it at `now`. Changes nothing.
    ///
    /// # Errors
    /// The update would be refused.
    pub fn preview_update(&self, update: ResolvedUpdate, now: Timestamp) -> Result<Arc<Service>, Refusal> {
        let ResolvedUpdate { registration, owners } = update;
        let mut state = Self { clock: self.clock.max(now), ..self.clone() };
        let revision = self.services.get(&registration.name).map_or(0, |service| service.revision);
        register(&mut state, revision, &registration, owners)?;
        find(&state, &registration.name)
    }
}

/// `Register`: adds or updates a service. Registering the same again changes nothing, not even the revision.
pub(super) fn register(
    state: &mut State,
    index: u64,
    registration: &Registration,
    owners: Option<Arc<OwnedSettings>>,
) -> Result<CachedReply, Refusal> {
    let first_error = check_registration(registration).into_iter().next();
    if let Some(error) = first_error.or_else(|| missing_formats(state, registration)) {
        return Err(invalid(error));
    }
    check_mode(state, registration)?;
    let name = &registration.name;
    let old = state.services.get(name).cloned();
    let current = old.as_ref().map_or(0, |service| service.revision);
    let fits = |expected| match (expected, &old) {
        (Registration::NEW, None) => state.formats >= Formats::V0_2,
        (expected, Some(_)) => expected == current,
        (_, None) => false,
    };
    if !registration.if_revision.is_none_or(fits) {
        return Err(Refusal::Revision { current });
    }
    if let Some(old) = old {
        let is_valid =
            |held: &Secret| held.is_valid_at(state.clock) && held.has_value(&registration.fresh_secret);
        if registration.is_own_secret && !old.secrets.iter().any(is_valid) {
            return Err(Refusal::SecretMismatch);
        }
        let mut new = updated_service(&old, registration, owners, state.clock)?;
        decisions::reapply(state, &mut new);
        if !new.is_pushed() {
            new.instances.clear();
            state.breakers.remove(name);
        }
        if new.message_types != old.message_types {
            backfills::forget_reach_of_service(state, name);
        }
        put(state, index, &old, new);
        recovery::recover(state, name);
        return Ok(service_reply(name.clone(), false, None));
    }
    if state.services.len() >= MAX_SERVICES {
        return Err(Refusal::RegistryFull);
    }
    let empty = Service::new(registration.clone(), state.clock);
    let mut service = updated_service(&empty, registration, owners, state.clock)?;
    service.revision = index;
    decisions::reapply(state, &mut service);
    let secret = (!registration.is_own_secret).then(|| registration.fresh_secret.clone());
    state.services.insert(name.clone(), Arc::new(service));
    topics::record_name_taken(state, registration);
    subscriptions::resume(state, name);
    recovery::recover(state, name);
    Ok(service_reply(name.clone(), true, secret))
}

/// The field of a registration that needs later formats than the cluster writes.
pub(super) fn missing_formats(state: &State, registration: &Registration) -> Option<FieldError> {
    let (formats, field) = registration.required_formats()?;
    (state.formats < formats).then(|| FieldError::invalid(field, formats.upgrade_required_message()))
}

/// Refuses a mode that the name cannot have now.
fn check_mode(state: &State, registration: &Registration) -> Result<(), Refusal> {
    let name = &registration.name;
    let mode = registration.delivery.mode;
    if let Some(old) = state.services.get(name)
        && old.is_topic() != (mode == DeliveryMode::Topic)
    {
        return Err(Refusal::WrongMode(old.delivery.mode));
    }
    if mode == DeliveryMode::Push {
        return Ok(());
    }
    if state.has_operator_breaker(name) {
        let detail =
            "must be \"push\" while an operator has set the mode or the settings of the circuit breaker";
        return Err(invalid(FieldError::invalid("/delivery/mode", detail)));
    }
    // Without instances, it could not learn the decisions.
    match state.transactions.open_branches(name) {
        0 => Ok(()),
        open => Err(Refusal::Transaction(transaction::Refused::BranchesOpen { open })),
    }
}

fn updated_service(
    old: &Service,
    registration: &Registration,
    owners: Option<Arc<OwnedSettings>>,
    clock: Timestamp,
) -> Result<Service, Refusal> {
    let mut service = Service {
        owners,
        label: registration.label.clone().or_else(|| old.label.clone()),
        instances: old.instances.clone(),
        paused: old.paused,
        pause: old.pause.clone(),
        secrets: old.secrets.clone(),
        revision: old.revision,
        created_at: old.created_at,
        updated_at: old.updated_at,
        ..Service::new(registration.clone(), clock)
    };
    pauses::resume_if_gone(&mut service);
    for (id, url, weight) in &registration.instances {
        let url = url
            .parse::<TargetUrl>()
            .map_err(|error| invalid(FieldError::invalid("/instances", error.to_string())))?
            .to_string();
        let old = service.instances.get(id);
        let instance = match old.filter(|old| *old.url == *url) {
            Some(old) => {
                Instance { weight: *weight, ..reregistered_instance(old, &service.health_check, clock) }
            }
            None => new_instance(old, id, url.into(), *weight, clock),
        };
        if service.instances.get(id) != Some(&instance) {
            service.instances.insert(id.clone(), instance);
        }
    }
    if service.instances.len() > MAX_INSTANCES {
        return Err(Refusal::RegistryFull);
    }
    apply_weights(&mut service, old);
    if service.health_check.kind == CheckKind::None {
        // Without checks, no instance could ever recover.
        reset_health(&mut service, clock);
    }
    Ok(service)
}

/// Gives each instance the weight of its highest owner, or the default if the last one has given it back.
fn apply_weights(service: &mut Service, old: &Service) {
    let applied = |service: &Service| service.owners.as_ref().map(|owned| owned.weights.applied());
    let mut weights = applied(old).unwrap_or_default();
    weights.values_mut().for_each(|weight| *weight = Instance::DEFAULT_WEIGHT);
    weights.extend(applied(service).unwrap_or_default());

    for (id, weight) in weights {
        if let Some(instance) = service.instances.get_mut(&id) {
            instance.weight = weight;
        }
    }
}

/// A new instance, or one that moved, starts as passing, even if it has checks: a wrong guess costs a retry,
/// while waiting for the first good checks would hold back every message of a service that has just started.
/// Maintenance stays, because an operator set it.
fn new_instance(
    old: Option<&Instance>,
    id: &InstanceId,
    url: Arc<str>,
    weight: u16,
    clock: Timestamp,
) -> Instance {
    match old {
        Some(old) => Instance { url, weight, health: Health::Passing, health_since: clock, ..old.clone() },
        None => Instance {
            id: id.clone(),
            url,
            weight,
            health: Health::Passing,
            maintenance: false,
            health_since: clock,
            registered_at: clock,
        },
    }
}

/// The same instance registers again. If it is critical, this counts as a heartbeat, and restarts the time
/// after which it is removed.
fn reregistered_instance(old: &Instance, check: &HealthCheck, clock: Timestamp) -> Instance {
    let mut instance = old.clone();
    if instance.health != Health::Critical {
        return instance;
    }
    if check.kind == CheckKind::Ttl {
        instance.health = Health::Passing;
        instance.health_since = clock;
    } else if check.deregister_after_s.is_some() {
        instance.health_since = clock;
    }
    instance
}

fn reset_health(service: &mut Service, clock: Timestamp) {
    let unwell: Vec<InstanceId> = service
        .instances
        .values()
        .filter(|instance| instance.health != Health::Passing)
        .map(|instance| instance.id.clone())
        .collect();
    for id in unwell {
        if let Some(instance) = service.instances.get_mut(&id) {
            instance.health = Health::Passing;
            instance.health_since = clock;
        }
    }
}

/// Removes a service with its breaker and its subscriptions.
pub(super) fn deregister(state: &mut State, name: &ServiceName, force: bool) -> Result<CachedReply, Refusal> {
    let open = if force { 0 } else { state.transactions.open_branches(name) };
    if open > 0 && state.services.contains_key(name) {
        return Err(Refusal::Transaction(transaction::Refused::BranchesOpen { open }));
    }
    state.breakers.remove(name);
    state.recoveries.remove(name);
    topics::remove_subscriptions(state, name);
    if state.services.remove(name).ok_or(Refusal::NoService)?.is_topic() {
        topics::record_deleted(state, name);
    }
    Ok(CachedReply::Done)
}

/// `ChangeAt`: refuses the change if the service is at another revision.
pub(super) fn check_revision(state: &State, name: &ServiceName, revisions: &[u64]) -> Result<(), Refusal> {
    let current = find(state, name)?.revision;
    if revisions.contains(&current) { Ok(()) } else { Err(Refusal::Revision { current }) }
}

/// Removes an instance.
pub(super) fn deregister_instance(
    state: &mut State,
    index: u64,
    name: &ServiceName,
    instance: &InstanceId,
) -> Result<CachedReply, Refusal> {
    let old = find(state, name)?;
    let mut new = (*old).clone();
    new.instances.remove(instance).ok_or(Refusal::NoInstance)?;
    put(state, index, &old, new);
    Ok(CachedReply::Done)
}

/// Puts an instance into maintenance, or takes it out.
pub(super) fn set_maintenance(
    state: &mut State,
    index: u64,
    name: &ServiceName,
    id: &InstanceId,
    maintenance: bool,
) -> Result<CachedReply, Refusal> {
    let old = find(state, name)?;
    let mut new = (*old).clone();
    let instance = new.instances.get_mut(id).ok_or(Refusal::NoInstance)?;
    let is_back = std::mem::replace(&mut instance.maintenance, maintenance) && !maintenance;
    put(state, index, &old, new);
    if is_back {
        recovery::recover(state, name);
    }
    Ok(service_reply(name.clone(), false, None))
}

/// `SetHealth`: a change counts only if the instance still has the URL that was checked, and still has a
/// health check.
pub(super) fn set_health(
    state: &mut State,
    index: u64,
    changes: &[HealthChange],
) -> Result<CachedReply, Refusal> {
    if changes.len() > MAX_HEALTH_CHANGES {
        let detail = format!("must have at most {MAX_HEALTH_CHANGES} entries");
        return Err(invalid(FieldError::invalid("/changes", detail)));
    }
    let mut count: u32 = 0;
    for change in changes {
        let clock = state.clock;
        let Some(service) = state.services.get_mut(&change.service) else { continue };
        let applies = service.health_check.kind != CheckKind::None
            && service
                .instances
                .get(&change.instance)
                .is_some_and(|instance| instance.url == change.url && instance.health != change.health);
        if !applies {
            continue;
        }
        let service = Arc::make_mut(service);
        if let Some(instance) = service.instances.get_mut(&change.instance) {
            instance.health = change.health;
            instance.health_since = clock;
            service.revision = index;
            count = count.saturating_add(1);
        }
        if change.health == Health::Passing {
            breakers::expedite_probe(state, &change.service);
            recovery::record_recovery(state, &change.service);
        }
    }
    Ok(CachedReply::Changed(count))
}

/// `RemoveExpired`: removes only instances that have been critical for long enough, since the given moment,
/// and that [`Service::deregister_grace`] does not protect. Versions before 0.2 protect none, so this begins
/// once all nodes can do it.
pub(super) fn remove_expired(
    state: &mut State,
    index: u64,
    expired: &[ExpiredInstance],
) -> Result<CachedReply, Refusal> {
    if expired.len() > MAX_HEALTH_CHANGES {
        let detail = format!("must have at most {MAX_HEALTH_CHANGES} entries");
        return Err(invalid(FieldError::invalid("/expired", detail)));
    }
    let spares = state.formats >= Formats::V0_2;
    let mut count: u32 = 0;
    for ExpiredInstance { service, instance, since } in expired {
        let Some(old) = state.services.get(service).cloned() else { continue };
        let Some(after) = old.health_check.deregister_after_s else { continue };
        let due = since.plus(Duration::from_secs(after.into())) <= state.clock;
        let applies = due
            && (!spares || state.clock.since(*since) >= old.deregister_grace())
            && old.instances.get(instance).is_some_and(|found| {
                found.health == Health::Critical && found.health_since == *since && !found.maintenance
            });
        if applies {
            let mut new = (*old).clone();
            new.instances.remove(instance);
            put(state, index, &old, new);
            count = count.saturating_add(1);
        }
    }
    Ok(CachedReply::Changed(count))
}

/// `RotateSecret`: the new one signs from now on, the ones before it for another day.
pub(super) fn rotate_secret(
    state: &mut State,
    index: u64,
    name: &ServiceName,
    secret: &Arc<str>,
) -> Result<CachedReply, Refusal> {
    if let Some(error) = check_secret(secret) {
        return Err(invalid(error));
    }
    let old = find(state, name)?;
    let mut new = (*old).clone();
    let until = state.clock.plus(SECRET_OVERLAP);
    new.secrets.retain(|held| held.is_valid_at(state.clock) && !held.has_value(secret));
    for held in &mut new.secrets {
        held.valid_until = Some(held.valid_until.map_or(until, |end| end.min(until)));
    }
    if new.secrets.len() >= MAX_SECRETS {
        let detail =
            format!("was rotated too often: {MAX_SECRETS} secrets are valid; the oldest ends within a day");
        return Err(invalid(FieldError::invalid("/secret", detail)));
    }
    new.secrets.insert(0, Secret { value: secret.clone(), created_at: state.clock, valid_until: None });
    put(state, index, &old, new);
    Ok(service_reply(name.clone(), false, Some(secret.clone())))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::control::machine::Machine;
    use crate::control::{Command, ServiceChange};
    use crate::id::RequestId;
    use crate::port::{Entry, MemoryMachine, Submitted};

    const T: i64 = 1_800_000_000_000;

    struct Fixture {
        machine: Machine,
        index: u64,
    }

    impl Fixture {
        fn new(kind: CheckKind) -> Self {
            let mut fixture = Self { machine: Machine::default(), index: 0 };
            fixture.register(0, kind);
            fixture
        }

        fn apply(&mut self, second: i64, command: Command) -> crate::control::Reply {
            self.request(0, second, command)
        }

        fn request(&mut self, request: u128, second: i64, command: Command) -> crate::control::Reply {
            self.index += 1;
            let now = Timestamp::from_millis(T + second * 1_000);
            let request = RequestId(uuid::Uuid::from_u128(request));
            let commands = vec![Submitted { request, command }];
            self.machine.apply(&Entry { index: self.index, term: 1, now, commands }).pop().unwrap()
        }

        fn register(&mut self, second: i64, kind: CheckKind) {
            let check = HealthCheck { kind, deregister_after_s: Some(60), ..HealthCheck::default() };
            let registration = Registration {
                instances: vec![("i".parse().unwrap(), "http://10.0.0.1".into(), 1)],
                health_check: check,
                ..Registration::named("combat")
            };
            self.apply(second, Command::Register(Box::new(registration)));
        }

        fn critical(&mut self, second: i64) {
            let change = HealthChange {
                service: "combat".parse().unwrap(),
                instance: "i".parse().unwrap(),
                url: "http://10.0.0.1".into(),
                health: Health::Critical,
            };
            self.apply(second, Command::SetHealth(vec![change]));
        }

        /// Proposes to remove the instance because it has been critical since then. Returns how many
        /// instances were removed.
        fn expire(&mut self, second: i64, since: i64) -> u32 {
            let since = Timestamp::from_millis(T + since * 1_000);
            let expired =
                ExpiredInstance { service: "combat".parse().unwrap(), instance: "i".parse().unwrap(), since };
            match self.apply(second, Command::RemoveExpired(vec![expired])) {
                crate::control::Reply::Changed(count) => count,
                other => panic!("{other:?}"),
            }
        }

        fn instance(&self) -> Option<&Instance> {
            self.machine.state().services.values().next().unwrap().instances.values().next()
        }
    }

    #[test]
    fn what_is_critical_long_enough_is_removed() {
        for kind in [CheckKind::Http, CheckKind::Tcp, CheckKind::Ttl] {
            let mut fixture = Fixture::new(kind);
            assert_eq!(fixture.expire(100, 0), 0, "it passes");
            fixture.critical(100);
            assert_eq!(fixture.expire(159, 100), 0, "too soon");
            assert_eq!(fixture.expire(161, 99), 0, "critical since another time");
            assert_eq!(fixture.expire(161, 100), 1);
            assert_eq!(fixture.instance(), None);
            assert_eq!(fixture.expire(162, 100), 0, "gone");
        }
    }

    #[test]
    fn an_outage_of_all_instances_removes_none_once_every_node_spares_them() {
        let mut fixture = Fixture::new(CheckKind::Http);
        fixture.apply(0, Command::FinishUpgrade(Formats::V0_2));
        fixture.critical(100);
        assert_eq!(fixture.expire(161, 100), 0);
        assert!(fixture.instance().is_some());
    }

    #[test]
    fn an_instance_that_registers_again_is_not_removed() {
        for (kind, health) in [(CheckKind::Ttl, Health::Passing), (CheckKind::Http, Health::Critical)] {
            let mut fixture = Fixture::new(kind);
            fixture.critical(100);
            fixture.register(170, kind);
            assert_eq!(fixture.instance().map(|instance| instance.health), Some(health));
            // This removal was proposed before the instance registered again.
            assert_eq!(fixture.expire(171, 100), 0);
            assert!(fixture.instance().is_some());
        }
    }

    #[test]
    fn a_guarded_removal_spares_what_has_changed() {
        let mut fixture = Fixture::new(CheckKind::Http);
        let service: ServiceName = "combat".parse().unwrap();
        let remove = |revision| Command::DeregisterAt { service: service.clone(), force: false, revision };
        let refused = crate::control::Reply::Refused(Refusal::Revision { current: 1 });
        assert_eq!(fixture.apply(1, remove(7)), refused);
        assert_eq!(fixture.apply(1, remove(1)), crate::control::Reply::Done);
        assert_eq!(fixture.apply(1, remove(1)), crate::control::Reply::Refused(Refusal::NoService));
    }

    #[test]
    fn a_change_for_one_revision_is_made_once_and_answers_each_repeat() {
        use crate::control::Reply;
        let mut fixture = Fixture::new(CheckKind::Http);
        let rotate = |secret: u8| Command::ChangeAt {
            service: "combat".parse().unwrap(),
            revisions: vec![77, 1],
            change: ServiceChange::RotateSecret { secret: format!("whsec_{secret:032}").into() },
        };
        let made = fixture.request(1, 1, rotate(2));
        let shown = matches!(&made, Reply::Service { secret: Some(secret), .. } if secret.ends_with('2'));
        assert!(shown, "{made:?}");
        // Each node that a request reaches makes a secret of its own.
        assert_eq!(fixture.request(1, 2, rotate(3)), made);
        assert_eq!(fixture.request(2, 2, rotate(4)), Reply::Refused(Refusal::Revision { current: 2 }));
    }

    #[test]
    fn every_change_can_be_tied_to_a_revision() {
        use crate::control::Reply;
        let service: ServiceName = "combat".parse().unwrap();
        let instance: InstanceId = "i".parse().unwrap();
        for change in [
            ServiceChange::SetPaused { paused: true },
            ServiceChange::Pause { by: "ops".into(), comment: None },
            ServiceChange::SetMaintenance { instance: instance.clone(), maintenance: true },
            ServiceChange::DeregisterInstance { instance },
            ServiceChange::RotateSecret { secret: format!("whsec_{:032}", 2).into() },
        ] {
            let mut fixture = Fixture::new(CheckKind::Http);
            let mut at = |revision| {
                let service = service.clone();
                let change = change.clone();
                fixture.apply(1, Command::ChangeAt { service, revisions: vec![revision], change })
            };
            assert_eq!(at(7), Reply::Refused(Refusal::Revision { current: 1 }));
            let done = at(1);
            assert!(matches!(done, Reply::Done | Reply::Service { .. }), "{done:?}");
            assert_eq!(at(1), Reply::Refused(Refusal::Revision { current: 3 }), "{change:?}");
        }
    }

    #[test]
    fn an_instance_under_maintenance_is_not_removed() {
        let mut fixture = Fixture::new(CheckKind::Http);
        fixture.critical(100);
        let service = "combat".parse().unwrap();
        let instance = "i".parse().unwrap();
        fixture.apply(101, Command::SetMaintenance { service, instance, maintenance: true });
        assert_eq!(fixture.expire(200, 100), 0);
    }
}
