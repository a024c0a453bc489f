//! Whether a target may be called now. Nothing else decides this.

use super::RestoreHold;
use crate::registry::{DeliveryMode, Service};
use crate::time::Timestamp;

/// Whether a service may be called now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Admission {
    /// Call it.
    Allowed,
    /// The cluster was restored, and calls no target until an operator resumes it.
    RestoreHold,
    /// The service is not registered.
    NoTarget,
    /// An operator paused its deliveries.
    Paused,
    /// Nothing is pushed to it: its consumers pull, or it is a topic.
    NotPushed,
    /// No instance may receive deliveries.
    NoInstance,
    /// The target asked callers to wait until then.
    ThrottledUntil(Timestamp),
}

/// Decides from the replicated registry and the target's own requests to this node. Pure.
#[must_use]
pub fn may_call(
    restore_hold: Option<&RestoreHold>,
    service: Option<&Service>,
    throttled_until: Option<Timestamp>,
    now: Timestamp,
) -> Admission {
    if restore_hold.is_some() {
        return Admission::RestoreHold;
    }
    let Some(service) = service else { return Admission::NoTarget };
    if service.paused {
        return Admission::Paused;
    }
    if service.delivery.mode != DeliveryMode::Push {
        return Admission::NotPushed;
    }
    if service.deliverable().next().is_none() {
        return Admission::NoInstance;
    }
    match throttled_until {
        Some(until) if until > now => Admission::ThrottledUntil(until),
        _ => Admission::Allowed,
    }
}
