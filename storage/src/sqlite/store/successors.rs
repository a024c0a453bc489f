//! Claims the next message of an ordering key in the entry that settles its head. A key then moves on with
//! each entry, instead of with every second one.
//!
//! The claim is for the target, not for the key, so a message whose turn has come goes first.

use std::time::Instant;

use hub_core::delivery::{SettleOutcome, Settlement};
use hub_core::id::ServiceName;
use hub_core::message::AGING_INTERVAL;
use hub_core::port::{Claimed, FreeSlots, ProposeError, StoreError, Submitted};

use super::{Store, unexpected_reply};
use crate::sqlite::command::{ClaimDue, Command, Reply};
use crate::sqlite::feed::Feed;

/// The sizes of the next messages are not known yet. If they average more than this, the dispatcher claims
/// the rest.
const BYTES_PER_SUCCESSOR: u64 = 16 << 10;

impl Store {
    /// Writes settlements that fit into one command. The claims go to the dispatcher as a signal.
    pub(super) async fn settle_and_claim(
        &self,
        settlements: Vec<Settlement>,
        deadline: Instant,
    ) -> Result<Vec<bool>, StoreError> {
        let inner = &self.inner;
        let ports = &inner.ports;
        let Some(term) = inner.leader_term() else {
            return inner.propose_settlements(settlements, deadline).await;
        };
        let slots = ReservedSlots::reserve(&ports.feed, self.targets_of_heads(&settlements).await);
        if slots.free.is_empty() {
            return inner.propose_settlements(settlements, deadline).await;
        }

        let request = ports.ids.request_id();
        let (owner, free_slots) = (ports.feed.node(), slots.free.clone());
        let claim = Command::ClaimNext(ClaimDue::new(owner, term, free_slots, AGING_INTERVAL));
        let proposals = vec![
            Submitted { request: ports.ids.request_id(), command: Command::Settle(settlements.clone()) },
            Submitted { request, command: claim },
        ];

        // From here on, claims that are granted but not handed over are released.
        let pending = ports.feed.register_claim(request, term);
        let replies = match ports.replicator.propose_in_term(term, proposals, deadline).await {
            Ok(replies) => replies,
            Err(ProposeError::Unknown(reason)) => return Err(StoreError::Unknown(reason)),
            Err(_) => {
                pending.complete();
                drop(slots);
                return inner.propose_settlements(settlements, deadline).await;
            }
        };
        let mut replies = replies.into_iter().map(|committed| committed.reply);
        let (results, granted) = match (replies.next(), replies.next()) {
            (Some(Reply::Settled(results)), Some(Reply::Claimed(granted))) => (results, granted),
            (first, _) => return Err(unexpected_reply(&first.unwrap_or(Reply::Skipped))),
        };

        match self.complete_claim(pending, granted, term, deadline).await {
            Ok(claimed) => slots.hand_over(claimed),
            Err(error) => tracing::debug!(%error, "the next messages of ordering keys will be claimed again"),
        }
        Ok(results)
    }

    /// The target of each delivered head of a key, if other messages wait for that target.
    async fn targets_of_heads(&self, settlements: &[Settlement]) -> Vec<ServiceName> {
        // The result of a head is always urgent.
        let delivered =
            settlements.iter().filter(|one| one.urgent && one.outcome == SettleOutcome::Delivered);
        let ids: Vec<_> = delivered.map(|one| one.claim.message).collect();
        if ids.is_empty() {
            return Vec::new();
        }

        self.inner.ports.reader.targets_of_heads(&ids).await
    }
}

/// Delivery slots, one in each item. Those that are left go back when this is dropped.
struct ReservedSlots<'a> {
    feed: &'a Feed,
    free: Vec<FreeSlots>,
}

impl<'a> ReservedSlots<'a> {
    fn reserve(feed: &'a Feed, targets: Vec<ServiceName>) -> Self {
        let free = targets.into_iter().filter_map(|target| {
            let claim_duration = feed.slots().try_reserve(&target, BYTES_PER_SUCCESSOR)?;
            Some(FreeSlots { target, count: 1, claim_duration, max_bytes: BYTES_PER_SUCCESSOR })
        });
        Self { feed, free: free.collect() }
    }

    fn hand_over(mut self, claimed: Vec<Claimed>) {
        for one in &claimed {
            if let Some(used) = self.free.iter().position(|slot| slot.target == one.message.target) {
                self.free.swap_remove(used);
            }
        }
        self.feed.hand_over(claimed);
    }
}

impl Drop for ReservedSlots<'_> {
    fn drop(&mut self) {
        for slot in &self.free {
            self.feed.slots().release(&slot.target);
        }
    }
}
