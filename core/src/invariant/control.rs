//! Invariants of the control state, at any time and from one entry to the next.

use imbl::ordmap::DiffItem;

use super::{breaker, breaker_step, ensure, transactions, transactions_step};
use crate::backfill::BackfillPhase;
use crate::control::{Machine, OperatorDecisions, State};
use crate::registry::{CheckKind, Health, MAX_INSTANCES, MAX_SERVICES, Service, TargetUrl};
use crate::topic::{MAX_SUBSCRIBERS, Subscription};

/// Checks the whole state and the request table. Goes through everything.
pub fn control(machine: &Machine) -> Result<(), String> {
    let state = machine.state();
    let (remembered, most) = machine.request_table_usage();
    ensure(remembered <= most, || format!("{remembered} requests are remembered, at most {most} may be"))?;
    ensure(machine.requests_consistent(), || "request table and its queue differ".into())?;
    for (id, member) in &state.members {
        ensure(*id == member.id && *id <= state.last_node, || format!("member {id} was never admitted"))?;
    }
    ensure(state.services.len() <= MAX_SERVICES, || "too many services".into())?;
    for (name, held) in &state.services {
        ensure(*name == held.name, || format!("{name} holds {}", held.name))?;
        let settings = held.breaker.is_none_or(|config| config.check().is_empty());
        ensure(settings, || format!("{name}: registered settings of its breaker are out of range"))?;
        service(state, held).map_err(|problem| format!("{name}: {problem}"))?;
    }
    ensure(state.breaker_defaults.check().is_empty(), || {
        "default settings of breakers are out of range".into()
    })?;
    for (name, record) in &state.breakers {
        ensure(state.services.contains_key(name), || format!("{name} has a breaker, but is not a service"))?;
        let own = record.config.is_none_or(|config| config.check().is_empty());
        ensure(own, || format!("{name}: settings are out of range"))?;
        breaker(record, state.clock).map_err(|problem| format!("{name}: {problem}"))?;
    }
    for (topic, subscribers) in &state.subscriptions {
        ensure(state.topic(topic).is_some(), || format!("{topic} has subscribers, but is not a topic"))?;
        ensure((1..=MAX_SUBSCRIBERS).contains(&subscribers.len()), || {
            format!("{topic} has {} subscribers", subscribers.len())
        })?;
        for name in subscribers.keys() {
            let is_service = state.services.get(name).is_some_and(|service| !service.is_topic());
            ensure(is_service, || format!("{name} subscribes to {topic}, but is not a service"))?;
        }
    }
    owners(state)?;
    for (topic, subscribers) in &state.backfills {
        for (name, backfill) in subscribers {
            let is_needed =
                backfill.phase != BackfillPhase::Done || state.subscription(topic, name).is_some();
            ensure(is_needed, || format!("{name} has left {topic}, but its finished backfill is kept"))?;
        }
    }
    for name in &state.publications_only {
        let is_topic = state.topic(name).is_some() || state.deleted_topics.contains_key(name);
        ensure(is_topic, || format!("{name} takes only publications, but is not a topic"))?;
    }
    for (name, held) in &state.decisions {
        decisions(state.services.get(name).map(|service| &**service), held)
            .map_err(|problem| format!("{name}: {problem}"))?;
    }
    transactions(&state.transactions, |id| state.has_issued(id), state.clock)
}

/// What applies is what the owners have set.
fn owners(state: &State) -> Result<(), String> {
    for (service, topics) in &state.subscription_owners {
        for (topic, owned) in topics {
            let applied = Subscription::new(owned.values.applied(), owned.label.clone());
            let agrees = state.subscription(topic, service).is_none_or(|stored| **stored == applied);
            ensure(state.topic(topic).is_some() && agrees, || {
                format!("{topic}/{service} differs from its owners")
            })?;
        }
    }
    for (name, owned) in &state.schedule_owners {
        let applied = owned.values.applied().into_definition(owned.label.clone());
        let stored = state.schedules.get(name).map(|schedule| &*schedule.definition);
        ensure(stored == applied.as_ref(), || format!("the schedule {name} differs from its owners"))?;
    }
    for (name, owned) in &state.rule_owners {
        let applied = owned.values.applied().into_rule(owned.label.as_deref().map(str::to_owned));
        let agrees = state.access.0.get(name).is_some_and(|stored| **stored == applied);
        ensure(agrees, || format!("the rule of {name} differs from its owners"))?;
    }
    Ok(())
}

fn decisions(service: Option<&Service>, decisions: &OperatorDecisions) -> Result<(), String> {
    ensure(*decisions != OperatorDecisions::default(), || "has an entry without a decision".into())?;
    let Some(service) = service else { return Ok(()) };
    ensure(decisions.pause.is_none() && decisions.breaker.is_none() && decisions.settings.is_none(), || {
        "is registered, but a decision waits for its registration".into()
    })?;
    let mut instances = decisions.maintenance.iter().filter_map(|id| service.instances.get(id));
    ensure(instances.all(|instance| instance.maintenance), || "has left an operator's maintenance".into())
}

fn service(state: &State, service: &Service) -> Result<(), String> {
    ensure((1..=state.revision).contains(&service.revision), || {
        format!("revision {} is out of range", service.revision)
    })?;
    let in_order = service.created_at <= service.updated_at && service.updated_at <= state.clock;
    ensure(in_order, || "was changed before it was created, or in the future".into())?;
    ensure(service.instances.len() <= MAX_INSTANCES, || "too many instances".into())?;
    let is_called = !service.instances.is_empty() || state.breakers.contains_key(&service.name);
    ensure(service.is_pushed() || !is_called, || "has instances or a breaker, but is not pushed to".into())?;
    for (id, instance) in &service.instances {
        let normal = instance.url.parse::<TargetUrl>().is_ok_and(|url| url.to_string() == *instance.url);
        ensure(*id == instance.id && normal, || format!("instance {id} is misplaced"))?;
        ensure((1..=1_000).contains(&instance.weight), || format!("weight of {id}"))?;
        ensure(service.health_check.kind != CheckKind::None || instance.health == Health::Passing, || {
            format!("{id} is not checked, and not passing")
        })?;
    }
    ensure(service.pause.is_none() || service.paused, || {
        "has the details of a pause, but is not paused".into()
    })?;
    let mut secrets = service.secrets.iter();
    let newest = secrets.next().is_some_and(|secret| secret.valid_until.is_none());
    ensure(newest && secrets.all(|secret| secret.valid_until.is_some()), || {
        "must have one secret without an end, the newest".into()
    })
}

/// Checks that time and revision never go back, that no node id is assigned twice, and that breakers and
/// transactions change in order. Cheap: compares a few numbers, and the breakers and transactions that
/// changed.
pub fn control_step(before: &State, after: &State) -> Result<(), String> {
    ensure(before.clock <= after.clock, || {
        format!("clock went back from {} to {}", before.clock, after.clock)
    })?;
    ensure(before.revision <= after.revision, || {
        format!("revision went back from {} to {}", before.revision, after.revision)
    })?;
    ensure(before.last_node <= after.last_node, || "last node id went back".into())?;
    ensure(before.cluster.is_none() || before.cluster == after.cluster, || "cluster was renamed".into())?;
    for change in before.breakers.diff(&after.breakers) {
        match change {
            DiffItem::Add(name, record) => {
                breaker(record, after.clock).map_err(|problem| format!("{name}: {problem}"))?
            }
            DiffItem::Update { old, new } => {
                let step = breaker_step(old.1, new.1, after.clock).and_then(|()| breaker(new.1, after.clock));
                step.map_err(|problem| format!("{}: {problem}", new.0))?;
            }
            DiffItem::Remove(..) => {}
        }
    }
    transactions_step(&before.transactions, &after.transactions, after.clock)
}
