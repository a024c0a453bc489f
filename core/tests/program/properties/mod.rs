//! Property tests: compare the domain with reference models that share no code with it.

mod address;
mod breaker;
mod control;
mod delivery;
mod draft;
mod envelope;
mod instance_selection;
mod jobs;
mod json;
mod leader_clock;
mod limit;
mod outlier;
mod retry_budget;
mod transaction;

use hub_core::control::{Machine, RecordChange, State};
use hub_core::delivery::RetryPolicy;
use hub_core::id::ServiceName;
use hub_core::registry::{DeliverySettings, HealthCheck, Instance, Registration, Service};
use hub_core::time::Timestamp;

/// Panics unless the records of a state add up to it, in whatever order they are read.
fn assert_records_are_complete(state: &State) {
    let mut records = Vec::new();
    state.record_changes(&State::default(), |change| match change {
        RecordChange::Added(record) => records.push(record),
        RecordChange::Removed(_) => panic!("the default state has a record"),
    });

    let copy = Machine::from_records(state.root_record().into(), records.into_iter().rev()).unwrap();
    assert_eq!(copy.state(), state);
}

/// A registration that says nothing but the name.
fn registration(name: ServiceName) -> Registration {
    Registration {
        name,
        version: None,
        instances: Vec::new(),
        delivery: DeliverySettings::default(),
        retry: RetryPolicy::default(),
        health_check: HealthCheck::default(),
        transactions_path: None,
        breaker: None,
        message_types: Vec::new(),
        metadata: None,
        tags: Vec::new(),
        label: None,
        fresh_secret: "whsec_000000000000000000000000".into(),
        is_own_secret: false,
        publications_only: false,
        if_revision: None,
    }
}

/// A service with these instances, and nothing else.
fn service_of(instances: impl Iterator<Item = Instance>) -> Service {
    Service {
        name: "combat".parse().unwrap(),
        version: None,
        instances: instances.map(|instance| (instance.id.clone(), instance)).collect(),
        delivery: DeliverySettings::default(),
        retry: RetryPolicy::default(),
        health_check: HealthCheck::default(),
        transactions_path: None,
        breaker: None,
        message_types: Vec::new(),
        metadata: None,
        tags: Vec::new(),
        owners: None,
        label: None,
        paused: false,
        pause: None,
        secrets: Vec::new(),
        revision: 1,
        created_at: Timestamp::EPOCH,
        updated_at: Timestamp::EPOCH,
    }
}
