//! What people look for after an incident: circuit breakers that open and close, and services that lose their
//! last instance.

use std::sync::Arc;

use imbl::ordmap::DiffItem;

use super::State;
use crate::breaker::{Initiator, Record, State as BreakerState};
use crate::id::ServiceName;
use crate::registry::Service;

/// What happened to a service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Incident {
    /// Its circuit breaker opened.
    Opened {
        /// Failures that the nodes had counted.
        failures: u32,
        /// The operator who opened it, if one did.
        by: Option<Arc<str>>,
        reason: Option<Arc<str>>,
    },
    /// Its circuit breaker closed.
    Closed,
    /// No instance can take deliveries any more.
    LostInstances {
        /// Instances that are registered.
        registered: usize,
    },
    /// An instance can take deliveries again.
    HasInstances,
}

/// What changed between two states, service by service.
#[must_use]
pub fn incidents<'a>(before: &'a State, now: &'a State) -> Vec<(&'a ServiceName, Incident)> {
    let breakers = before.breakers.diff(&now.breakers).filter_map(|change| match change {
        DiffItem::Add(name, record) => Some((name, breaker_incident(None, record)?)),
        DiffItem::Update { old: (_, old), new: (name, record) } => {
            Some((name, breaker_incident(Some(old), record)?))
        }
        DiffItem::Remove(..) => None,
    });
    let services = before.services.diff(&now.services).filter_map(|change| match change {
        DiffItem::Update { old: (_, old), new: (name, service) } => {
            Some((name, service_incident(old, service)?))
        }
        DiffItem::Add(..) | DiffItem::Remove(..) => None,
    });
    breakers.chain(services).collect()
}

fn breaker_incident(before: Option<&Arc<Record>>, now: &Record) -> Option<Incident> {
    let was_closed = before.is_none_or(|record| record.state() == BreakerState::Closed);
    match (was_closed, now.state()) {
        (true, BreakerState::Open | BreakerState::HalfOpen) => {
            // The record itself names whoever set its mode, perhaps long ago.
            let opened = now.transitions.iter().rev().find(|step| step.from == BreakerState::Closed);
            let (by, reason) = match opened.map(|step| &step.initiator) {
                Some(Initiator::Operator { actor, reason }) => (Some(Arc::clone(actor)), reason.clone()),
                _ => (None, None),
            };
            Some(Incident::Opened { failures: now.failure_count, by, reason })
        }
        (false, BreakerState::Closed) => Some(Incident::Closed),
        _ => None,
    }
}

fn service_incident(before: &Service, now: &Service) -> Option<Incident> {
    let can_take = |service: &Service| service.deliverable().next().is_some();
    match (can_take(before), can_take(now)) {
        (true, false) => Some(Incident::LostInstances { registered: now.instances.len() }),
        (false, true) => Some(Incident::HasInstances),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::breaker::{Closed, Mode, Phase, Transition, TransitionReason};
    use crate::time::Timestamp;

    fn with_breaker(phase: Phase) -> State {
        let mut state = State::default();
        let record = Record { phase, failure_count: 7, ..Record::default() };
        state.breakers.insert("stock".parse().unwrap(), Arc::new(record));
        state
    }

    #[test]
    fn a_breaker_is_logged_when_it_opens_and_when_it_closes() {
        let at = Timestamp::from_millis(1);
        let retry_after_until = None;
        let none = State::default();
        let open = with_breaker(Phase::Open { opened_at: at, retry_at: at, retry_after_until });
        let later = Timestamp::from_millis(2);
        let still_open = with_breaker(Phase::Open { opened_at: at, retry_at: later, retry_after_until });
        let closed = with_breaker(Phase::Closed(Closed::default()));
        let found = |before, now| {
            let mut found = incidents(before, now).into_iter();
            (found.next().map(|(_, incident)| incident), found.next().is_some())
        };
        let opened = Incident::Opened { failures: 7, by: None, reason: None };
        assert_eq!(found(&none, &open), (Some(opened), false));
        assert_eq!(found(&open, &still_open), (None, false));
        assert_eq!(found(&still_open, &closed), (Some(Incident::Closed), false));
        assert_eq!(found(&closed, &closed), (None, false));
    }

    #[test]
    fn an_operator_is_named_only_for_opening_the_breaker() {
        let at = Timestamp::from_millis(1);
        let ops: Option<Arc<str>> = Some("ops".into());
        let opened_by = |reason, initiator| {
            let from = BreakerState::Closed;
            let to = BreakerState::Open;
            // The same operator had reset it before.
            let record = Record {
                phase: Phase::Open { opened_at: at, retry_at: at, retry_after_until: None },
                actor: ops.clone(),
                transitions: std::iter::once(Transition { at, epoch: 2, from, to, reason, initiator })
                    .collect(),
                ..Record::default()
            };
            match breaker_incident(None, &record) {
                Some(Incident::Opened { by, .. }) => by,
                other => panic!("{other:?}"),
            }
        };
        assert_eq!(
            opened_by(TransitionReason::Votes { unhealthy: 2, objections: 0 }, Initiator::Cluster),
            None
        );
        let operator = Initiator::Operator { actor: "ops".into(), reason: None };
        assert_eq!(opened_by(TransitionReason::ModeSet { mode: Mode::ForcedOpen }, operator), ops);
    }
}
