//! What this node knows of how much is held for each target. The stores have no counter for that, and a count
//! reads every held message, so the node counts again only when its estimate may be wrong.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use hub_core::backlog::{BacklogBound, BacklogLimits, BacklogSize};
use hub_core::id::ServiceName;
use hub_core::message::NewMessage;

/// How long a count is used.
pub(crate) const MAX_AGE: Duration = Duration::from_secs(1);
/// The share of the free room that a node fills before it counts again. The other nodes fill that room, too.
const SHARE_OF_ROOM: f64 = 0.125;

#[derive(Default)]
pub(crate) struct HeldCounts {
    counted_at: Option<Instant>,
    targets: HashMap<ServiceName, HeldEstimate>,
}

#[derive(Clone, Copy, Default)]
struct HeldEstimate {
    counted: BacklogSize,
    /// What this node has admitted since. Some of it may be released already.
    added: BacklogSize,
}

impl HeldCounts {
    pub(crate) fn new(sizes: Vec<(ServiceName, BacklogSize)>, now: Instant) -> Self {
        let estimate = |(target, counted)| (target, HeldEstimate { counted, ..HeldEstimate::default() });
        Self { counted_at: Some(now), targets: sizes.into_iter().map(estimate).collect() }
    }

    /// Whether the store must count again before these messages can be judged.
    pub(crate) fn is_stale_for(
        &self,
        messages: &[&NewMessage],
        limits: &BacklogLimits,
        now: Instant,
    ) -> bool {
        let request = BacklogSize {
            count: messages.len() as u64,
            bytes: messages.iter().map(|message| message.bytes()).sum(),
        };
        let is_used_up = |message: &&NewMessage| {
            let HeldEstimate { counted, added } =
                self.targets.get(&message.target).copied().unwrap_or_default();
            let room = limits.size().minus(counted);

            // A target that was full stays so until the count expires: refusals must be cheap.
            let was_full =
                limits.exceeded_bound(counted.count, counted.bytes, message.bytes(), None).is_some();
            !was_full && added.plus(request).reaches(room.scaled(SHARE_OF_ROOM))
        };

        self.counted_at.is_none_or(|at| now.saturating_duration_since(at) >= MAX_AGE)
            || messages.iter().any(is_used_up)
    }

    /// Adds a message, or returns the limit that it would exceed.
    pub(crate) fn try_add(&mut self, message: &NewMessage, limits: &BacklogLimits) -> Option<BacklogBound> {
        let estimate = self.targets.entry(message.target.clone()).or_default();
        let held = estimate.counted.plus(estimate.added);

        let exceeded = limits.exceeded_bound(held.count, held.bytes, message.bytes(), None);
        if exceeded.is_none() {
            estimate.added = estimate.added.plus(BacklogSize { count: 1, bytes: message.bytes() });
        }
        exceeded
    }
}
