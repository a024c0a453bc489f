//! When services came back after an outage, for the node that then brings their planned retries forward.

use std::collections::BTreeMap;

use imbl::OrdMap;
use imbl::ordmap::DiffItem;

use super::requests::CachedReply;
use super::services::check_formats;
use super::{Refusal, State, breakers};
use crate::formats::Formats;
use crate::id::ServiceName;
use crate::port::RetryScope;
use crate::time::Timestamp;

/// The latest moment at which a service showed that it takes messages again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ServiceRecovery {
    /// Log index of the entry that shows it.
    pub revision: u64,
    /// The state's time then.
    pub at: Timestamp,
}

/// The recoveries of all services, by the retries that they bring forward.
///
/// Each node collects them from the entries that it applies. Snapshots do not keep them, so a node that
/// restores one may miss some; their messages then keep the times of their retries. Nothing that the cluster
/// stores depends on them, and so they do not count when two states are compared.
#[derive(Clone, Debug, Default)]
pub struct ServiceRecoveries(OrdMap<ServiceName, BTreeMap<RetryScope, ServiceRecovery>>);

impl PartialEq for ServiceRecoveries {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for ServiceRecoveries {}

impl ServiceRecoveries {
    /// When the service last came back after an outage.
    #[must_use]
    pub fn get(&self, service: &ServiceName) -> Option<ServiceRecovery> {
        self.in_scope(service, RetryScope::Planned)
    }

    /// The latest one that brings these retries forward.
    #[must_use]
    pub fn in_scope(&self, service: &ServiceName, retries: RetryScope) -> Option<ServiceRecovery> {
        self.0.get(service)?.get(&retries).copied()
    }

    pub(super) fn remove(&mut self, service: &ServiceName) {
        self.0.remove(service);
    }
}

impl State {
    /// The services whose recovery or breaker has changed since an earlier state. Cheap if few have changed.
    pub fn recovery_changes_since<'a>(&'a self, earlier: &'a Self) -> impl Iterator<Item = &'a ServiceName> {
        let recoveries = earlier.recoveries.0.diff(&self.recoveries.0).map(name_of);
        recoveries.chain(earlier.breakers.diff(&self.breakers).map(name_of))
    }
}

fn name_of<'a, V>(change: DiffItem<'a, 'a, ServiceName, V>) -> &'a ServiceName {
    match change {
        DiffItem::Add(name, _) | DiffItem::Update { new: (name, _), .. } | DiffItem::Remove(name, _) => name,
    }
}

/// Notes that a service takes messages again.
pub(super) fn record_recovery(state: &mut State, service: &ServiceName) {
    record(state, service, RetryScope::Planned);
}

fn record(state: &mut State, service: &ServiceName, retries: RetryScope) {
    let recovery = ServiceRecovery { revision: state.revision, at: state.clock };
    state.recoveries.0.entry(service.clone()).or_default().insert(retries, recovery);
}

pub(super) fn expedite_retries(
    state: &mut State,
    service: &ServiceName,
    retries: RetryScope,
) -> Result<CachedReply, Refusal> {
    check_formats(state, Formats::V0_5)?;
    if !state.services.contains_key(service) {
        return Err(Refusal::NoService);
    }

    record(state, service, retries);
    breakers::expedite_probe(state, service);
    Ok(CachedReply::Done)
}

/// Notes that a service takes messages again without a health check, and allows the next probe of its
/// breaker.
pub(super) fn recover(state: &mut State, service: &ServiceName) {
    record_recovery(state, service);
    // Versions before 0.2 do this after a health check only.
    if state.formats >= Formats::V0_2 {
        breakers::expedite_probe(state, service);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::breaker::{Initiator, Phase, Record, State as Standing, Transition, TransitionReason};

    #[test]
    fn the_next_probe_of_a_service_that_is_back_comes_soon_but_never_right_after_the_last() {
        let at = |second: i64| Timestamp::from_millis(second * 1_000);
        let service: ServiceName = "combat".parse().unwrap();
        let from = Standing::HalfOpen;
        let to = Standing::Open;
        let failed = Transition {
            at: at(100),
            epoch: 2,
            from,
            to,
            reason: TransitionReason::ProbeFailed,
            initiator: Initiator::Cluster,
        };
        let phase = Phase::Open { opened_at: at(1), retry_at: at(900), retry_after_until: None };
        let record =
            Record { epoch: 2, phase, transitions: std::iter::once(failed).collect(), ..Record::default() };
        for (formats, now, expected) in
            [(Formats::V0_1, 300, 900), (Formats::V0_2, 300, 300), (Formats::V0_2, 102, 105)]
        {
            let mut state = State { clock: at(now), formats, ..State::default() };
            state.breakers.insert(service.clone(), Arc::new(record.clone()));
            recover(&mut state, &service);
            let Phase::Open { retry_at, .. } = state.breakers[&service].phase else { panic!("it is open") };
            assert_eq!(retry_at, at(expected), "{formats:?} at {now}");
            assert_eq!(state.recoveries.get(&service).map(|recovery| recovery.at), Some(at(now)));
        }
    }
}
