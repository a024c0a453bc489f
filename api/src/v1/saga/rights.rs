//! Who may read, signal and abort a saga.

use hub_core::access::Scope;
use hub_core::id::ServiceName;
use hub_core::saga::{Saga, Step};

use crate::extract::Caller;
use crate::v1::transaction_lookup::SCOPES;

/// Unless the caller is a manager, a signal needs one of these.
pub(super) const SIGNAL_SCOPES: [Scope; 3] = [Scope::MessagesSend, Scope::Transactions, Scope::ClusterAdmin];

/// Whether the caller has started the saga, or speaks for the sender of a saga with a key.
pub(super) fn owns(caller: &Caller, saga: &Saga) -> bool {
    let definition = &saga.definition;
    let is_sender = || definition.sender().is_some_and(|sender| caller.0.is_service(sender));
    *definition.owner == *caller.0.subject || (definition.key.is_some() && is_sender())
}

/// The managers of its participants see a saga, too, because it may be stuck at their service.
pub(crate) fn is_visible(caller: &Caller, saga: &Saga) -> bool {
    may_abort(caller, saga) || saga.definition.steps.iter().any(|step| caller.0.manages(&step.target))
}

/// As with messages, a manager does not read what its services send to other teams.
pub(super) fn sees_contents(caller: &Caller, saga: &Saga) -> bool {
    let reads_all = caller.0.has_scope(Scope::MessagesAdmin) && is_visible(caller, saga);
    let manages_all = manages_sender(caller, saga)
        && saga.definition.steps.iter().all(|step| caller.0.manages(&step.target));
    reads_all || owns(caller, saga) || manages_all
}

pub(super) fn may_abort(caller: &Caller, saga: &Saga) -> bool {
    (owns(caller, saga) && has_any(caller, &SCOPES))
        || manages_sender(caller, saga)
        || caller.0.has_scope(Scope::ClusterAdmin)
}

pub(super) fn may_signal(caller: &Caller, saga: &Saga, step: &Step) -> bool {
    let is_party = owns(caller, saga) || is_signalling_service(caller, saga, step);
    (is_party && has_any(caller, &SIGNAL_SCOPES)) || caller.0.manages(&step.target) || may_abort(caller, saga)
}

/// Whether the caller may learn that the saga exists, and which steps it has.
pub(super) fn may_signal_any_step(caller: &Caller, saga: &Saga) -> bool {
    saga.definition.steps.iter().any(|step| may_signal(caller, saga, step))
}

/// Whether the caller is the saga's sender or the step's target, and so not a person.
pub(super) fn is_signalling_service(caller: &Caller, saga: &Saga, step: &Step) -> bool {
    let is_caller = |service: &ServiceName| caller.0.is_service(service);
    is_caller(&step.target) || saga.definition.sender().is_some_and(is_caller)
}

fn manages_sender(caller: &Caller, saga: &Saga) -> bool {
    saga.definition.sender().is_some_and(|sender| caller.0.manages(sender))
}

fn has_any(caller: &Caller, scopes: &[Scope]) -> bool {
    scopes.iter().any(|scope| caller.0.has_scope(*scope))
}
