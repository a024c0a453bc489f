//! Decides how many messages of a target may be claimed now, and which. Pure: the caller passes the time.

use std::time::Instant;

use hub_core::breaker::CallPermit;
use hub_core::registry::Service;

use super::slots::SlotTable;
use crate::breaker::ConcurrencyLimit;

/// How many deliveries a target gets beyond its adaptive limit while all its attempts are stalled.
const EXTRA_WHILE_STALLED: u16 = 2;

/// What may be claimed for a target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Allowance {
    /// Up to this many messages, in their order.
    InOrder(u32),
    /// One message that shows whether the target works: if possible, one that has not failed yet.
    Probe,
}

impl Allowance {
    const NONE: Self = Self::InOrder(0);

    /// The allowance of a service whose breaker lets deliveries through with this permit.
    pub(super) fn for_service(
        table: &mut SlotTable,
        service: &Service,
        permit: CallPermit,
        adaptive: ConcurrencyLimit,
        now: Instant,
    ) -> Self {
        let target = &service.name;
        table.reclaim(target, now);
        let max_concurrency = service.delivery.max_concurrency;
        match permit {
            // A message that times out again would not count.
            CallPermit::Normal if adaptive.is_silent => {
                Self::probe(table.free(target, table.limit(service, adaptive, now)))
            }
            CallPermit::Normal => {
                let limit = table.limit(service, adaptive, now);
                let free = table.free(target, limit);
                if free > 0 || !table.is_stalled(target, adaptive.stall_after, now) {
                    return Self::InOrder(free);
                }
                // A service that has worked answers none of its deliveries. One more shows whether their
                // messages are the cause.
                let limit = limit.saturating_add(EXTRA_WHILE_STALLED).min(max_concurrency);
                Self::probe(table.free(target, limit))
            }
            CallPermit::Trial if table.is_stalled(target, adaptive.stall_after, now) => {
                Self::probe(table.free(target, max_concurrency))
            }
            // Otherwise, a probe or trial must be the only delivery in progress.
            CallPermit::Trial | CallPermit::Probe { .. } if table.holds_any(target) => Self::NONE,
            CallPermit::Trial | CallPermit::Probe { .. } => Self::probe(table.free(target, adaptive.max)),
        }
    }

    /// A probe, if any of `free` slots is there for it.
    const fn probe(free: u32) -> Self {
        if free > 0 { Self::Probe } else { Self::NONE }
    }

    /// The number of slots that it takes.
    pub(super) const fn count(self) -> u32 {
        match self {
            Self::InOrder(count) => count,
            Self::Probe => 1,
        }
    }
}
