//! Reports applied entries to the delivery queue of this node: messages accepted with a claim, targets with
//! work, and whether this node may deliver at all.

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::sync::{Arc, OnceLock};

use hub_core::backlog::BacklogLimits;
use hub_core::delivery::{Claim, LEASE_GRACE_PERIOD};
use hub_core::fairness::FlowKey;
use hub_core::id::{MessageId, NodeId, RequestId, ServiceName};
use hub_core::message::Message;
use hub_core::port::{Claimed, DeliverySlots, QueueSignal, Stamper, StoreListener, Submitted};
use hub_core::time::Timestamp;
use parking_lot::Mutex;
use tokio::sync::Notify;
use uuid::Uuid;

use super::apply::{Effects, Grant, GrantDetails};
use super::command::{Command, Insert, Item};
use super::flows::Flows;
use crate::ScheduledLimit;
use crate::backlog_rooms::BacklogRooms;
use crate::freeze::FreezeDetector;

/// The link between the stamper (before an entry is proposed), the state machine (when it is applied) and the
/// queue.
pub struct Feed {
    node: NodeId,
    slots: Arc<dyn DeliverySlots>,
    state: Mutex<State>,
    pub(super) rooms: BacklogRooms,
    pub(super) flows: Flows,
    scheduled_limit: OnceLock<ScheduledLimit>,
    signal_ready: Notify,
    unused_ready: Notify,
    listener: OnceLock<Arc<dyn StoreListener>>,
    pub(super) freezes: FreezeDetector,
}

/// A message that this process stamped with its own claim. The reservation exists until the entry is applied
/// or certainly lost.
struct Reservation {
    /// The term of the stamp.
    term: u64,
    target: ServiceName,
    /// Whether its slot is still reserved, so that the message may still be handed over.
    holds_slot: bool,
}

#[derive(Default)]
struct ClaimRequest {
    term: u64,
    /// The granted claims, once the request is applied.
    granted: Vec<Claim>,
    messages: HashMap<MessageId, Message>,
    details: HashMap<MessageId, GrantDetails>,
    applied: bool,
    /// Whether the caller has stopped waiting for the answer.
    abandoned: bool,
}

/// A pending request for claims. If it is dropped before [`Self::complete`], the granted claims are released.
pub(super) struct PendingClaim<'a> {
    feed: &'a Feed,
    request: RequestId,
}

impl PendingClaim<'_> {
    /// The messages of the granted claims, as far as they are intact.
    pub(super) fn messages(&self) -> HashMap<MessageId, Message> {
        let mut state = self.feed.state.lock();
        state
            .claim_requests
            .get_mut(&self.request)
            .map(|pending| std::mem::take(&mut pending.messages))
            .unwrap_or_default()
    }

    /// What their delivery rows add to them.
    pub(super) fn details(&self) -> HashMap<MessageId, GrantDetails> {
        let mut state = self.feed.state.lock();
        let pending = state.claim_requests.get_mut(&self.request);
        pending.map(|pending| std::mem::take(&mut pending.details)).unwrap_or_default()
    }

    /// Records that the claims are in use, or that there certainly are none.
    pub(super) fn complete(self) {
        self.feed.state.lock().claim_requests.remove(&self.request);
    }
}

impl Drop for PendingClaim<'_> {
    fn drop(&mut self) {
        self.feed.abandon_claim(self.request);
    }
}

#[derive(Default)]
struct State {
    reserved: HashMap<MessageId, Reservation>,
    /// Leadership changes that have not been signalled yet: `true` if this node started to lead.
    leadership_changes: VecDeque<bool>,
    /// The term in which this node leads, as last reported.
    leading: Option<u64>,
    /// The last term in which this node certainly no longer leads.
    ended_term: u64,
    /// The last term in which this node has extended the consumers' leases.
    extended_term: u64,
    claimed: Vec<Claimed>,
    /// Claims that were written for this process but will not be used. Certainly nothing was sent under them.
    unused: Vec<Claim>,
    /// Pending requests for claims, and abandoned ones that may still be written.
    claim_requests: HashMap<RequestId, ClaimRequest>,
    due: BTreeSet<ServiceName>,
    next_due: Option<Timestamp>,
    /// The topics with a publication in an entry that was stamped since the last batch was applied.
    announced: BTreeSet<ServiceName>,
}

impl Feed {
    /// Creates the feed of `node`; `slots` decide which messages may start immediately.
    #[must_use]
    pub fn new(node: NodeId, slots: Arc<dyn DeliverySlots>) -> Arc<Self> {
        Arc::new(Self {
            node,
            flows: Flows::new(Arc::clone(&slots)),
            slots,
            state: Mutex::default(),
            rooms: BacklogRooms::default(),
            scheduled_limit: OnceLock::new(),
            signal_ready: Notify::new(),
            unused_ready: Notify::new(),
            listener: OnceLock::new(),
            freezes: FreezeDetector::default(),
        })
    }

    /// The node that this feed belongs to.
    pub(super) fn node(&self) -> NodeId {
        self.node
    }

    /// Sets who hears of applied changes, whether this node leads or not.
    pub(super) fn listen(&self, listener: Arc<dyn StoreListener>) {
        self.listener.get_or_init(|| listener);
    }

    pub(super) fn watch_scheduled_limit(&self, limit: ScheduledLimit) {
        self.scheduled_limit.get_or_init(|| limit);
    }

    /// The delivery slots of this node.
    pub(super) fn slots(&self) -> &dyn DeliverySlots {
        &*self.slots
    }

    /// Publishes the effects of a batch. Call this once the batch is applied.
    pub(super) fn publish(&self, mut effects: Effects) {
        self.flows.on_applied(effects.flows, effects.claim_counts, &mut effects.due);
        if let Some(listener) = self.listener.get() {
            effects.due.iter().for_each(|target| listener.on_due(target));
            listener.on_ended(&effects.ended);
        }

        let mut free = Vec::new();
        {
            let mut state = self.state.lock();
            state.announced.clear();
            for claimed in effects.claimed {
                state.on_inserted(claimed, &mut free);
            }
            for (id, term) in effects.rejected {
                free.extend(state.cancel_reservation(id, term));
            }
            for grant in effects.granted {
                state.on_granted(grant);
            }

            // Anything proposed in an older term and not yet applied never will be.
            free.extend(state.cancel_reservations_before(effects.term));
            state.claim_requests.retain(|_, pending| !pending.abandoned || pending.term >= effects.term);

            if state.leading.is_some() {
                state.due.extend(effects.due);
                state.next_due = earlier(state.next_due, effects.next_due);
            }
        }

        self.release_slots(free);
        self.signal_ready.notify_one();
        self.unused_ready.notify_one();
    }

    /// Signals targets whose due messages a listing has found.
    pub(super) fn notify_due(&self, targets: Vec<ServiceName>) {
        if !targets.is_empty() {
            self.publish(Effects { due: targets.into_iter().collect(), ..Effects::default() });
        }
    }

    /// Records that this node now leads in `term` and is up to date.
    pub(super) fn leadership_started(&self, term: u64) {
        if self.state.lock().leading.is_some_and(|previous| previous != term) {
            // This node led before, and the gap in between went unnoticed.
            self.leadership_lost(term.saturating_sub(1));
        }
        let mut state = self.state.lock();
        if state.leading.is_none() {
            state.leadership_changes.push_back(true);
        }
        state.leading = Some(term);
        drop(state);
        self.signal_ready.notify_one();
    }

    /// Records that this node must not deliver. Nothing it proposed in `ended_term` or an earlier term will
    /// be handed over any more.
    pub(super) fn leadership_lost(&self, ended_term: u64) {
        let mut state = self.state.lock();
        state.ended_term = state.ended_term.max(ended_term);
        let mut free = state.free_slots_up_to(ended_term);
        if state.leading.take().is_some() {
            state.leadership_changes.push_back(false);
        }
        for claimed in std::mem::take(&mut state.claimed) {
            free.push(claimed.message.target);
            state.unused.push(claimed.claim);
        }
        state.due.clear();
        state.next_due = None;
        drop(state);
        self.flows.schedulers.cancel_plans();
        self.release_slots(free);
        self.signal_ready.notify_one();
        self.unused_ready.notify_one();
    }

    /// Waits for the next signal. For a single consumer. Dropping the future loses nothing.
    pub(super) async fn next(&self) -> QueueSignal {
        loop {
            if let Some(signal) = self.state.lock().next_signal() {
                return signal;
            }
            self.signal_ready.notified().await;
        }
    }

    /// Announces a request for claims, `request`, in `term`.
    pub(super) fn register_claim(&self, request: RequestId, term: u64) -> PendingClaim<'_> {
        self.state.lock().claim_requests.insert(request, ClaimRequest { term, ..ClaimRequest::default() });
        PendingClaim { feed: self, request }
    }

    /// Signals claims that the store has made itself, each with a reserved slot. Releases them if their term
    /// has ended.
    pub(super) fn hand_over(&self, claimed: Vec<Claimed>) {
        let mut state = self.state.lock();
        let (valid, late): (Vec<_>, Vec<_>) =
            claimed.into_iter().partition(|one| state.ended_term < one.claim.term);
        state.claimed.extend(valid);
        state.unused.extend(late.iter().map(|one| one.claim.clone()));
        drop(state);

        self.release_slots(late.into_iter().map(|one| one.message.target).collect());
        self.signal_ready.notify_one();
        self.unused_ready.notify_one();
    }

    fn abandon_claim(&self, request: RequestId) {
        let mut state = self.state.lock();
        let Some(pending) = state.claim_requests.get_mut(&request) else { return };
        pending.abandoned = true;
        if pending.applied {
            let granted = std::mem::take(&mut pending.granted);
            state.claim_requests.remove(&request);
            state.unused.extend(granted);
            drop(state);
            self.unused_ready.notify_one();
        }
    }

    /// Waits for claims to release, so that their messages need not wait until they expire. For a
    /// single consumer.
    pub(super) async fn unused(&self) -> Vec<Claim> {
        loop {
            let unused = self.take_unused();
            if !unused.is_empty() {
                return unused;
            }
            self.unused_ready.notified().await;
        }
    }

    /// Like [`Self::unused`], but does not wait.
    pub(super) fn take_unused(&self) -> Vec<Claim> {
        std::mem::take(&mut self.state.lock().unused)
    }

    fn release_slots(&self, targets: Vec<ServiceName>) {
        for target in targets {
            self.slots.release(&target);
        }
    }

    /// Gives each message its flow, and its own limits if it has other room than the backlog's.
    fn stamp_flows(&self, now: Timestamp, insert: &mut Insert) {
        let scheduled_limit = self.scheduled_limit.get().and_then(ScheduledLimit::get);
        let shared = insert.limits;

        for item in &mut insert.items {
            item.flow = FlowKey::from(&item.message);

            let own = self.rooms.admit(&item.message, item.flow, shared, scheduled_limit, now);
            let own = self.flows.schedulers.limits_for(&item.message.target, item.flow, own, now);
            item.limits = (own != shared && shared != BacklogLimits::NONE).then_some(own);
        }
    }

    /// Wakes the fan-out before a publication is committed. Its request for a lease then follows in the next
    /// entry, and both share a round trip. If the publication is refused, that request finds nothing.
    fn announce(&self, topic: &ServiceName) {
        let is_new = self.state.lock().announced.insert(topic.clone());
        if is_new && let Some(listener) = self.listener.get() {
            listener.on_due(topic);
        }
    }

    /// Whether a publication for this target was [announced](Self::announce). True only once for each
    /// announcement.
    pub(super) fn take_announcement(&self, target: &ServiceName) -> bool {
        self.state.lock().announced.remove(target)
    }

    fn stamp_one(&self, term: u64, now: Timestamp, item: &mut Item) {
        let message = &item.message;
        (item.claim, item.virtual_time) = (None, None);
        if !message.may_start(now) || self.state.lock().reserved.contains_key(&message.id) {
            return;
        }
        if message.extras.as_ref().is_some_and(|extras| extras.topic_as_of.is_some()) {
            self.announce(&message.target);
        }

        // Only the state machine knows whether a message is the head of its key.
        if message.ordering_key.is_some()
            || !self.flows.schedulers.may_start_at_once(&message.target, item.flow, now)
        {
            return;
        }
        let Some(claim_duration) = self.slots.try_reserve(&message.target, message.bytes()) else { return };

        let reservation = Reservation { term, target: message.target.clone(), holds_slot: true };
        self.state.lock().reserved.insert(message.id, reservation);
        item.claim = Some(Claim {
            message: message.id,
            owner: self.node,
            term,
            attempt: 1,
            lease_end: now.plus(claim_duration),
        });
    }
}

impl State {
    fn next_signal(&mut self) -> Option<QueueSignal> {
        if let Some(started) = self.leadership_changes.pop_front() {
            return Some(if started { QueueSignal::Started } else { QueueSignal::Stopped });
        }
        self.leading?;
        if !self.claimed.is_empty() {
            return Some(QueueSignal::Claimed(std::mem::take(&mut self.claimed)));
        }
        if let Some(target) = self.due.pop_first() {
            return Some(QueueSignal::Due(target));
        }
        self.next_due.take().map(QueueSignal::Later)
    }

    /// Handles a message inserted with a claim of this node. Without a reservation, the claim was stamped by
    /// an earlier process, which may have used it.
    fn on_inserted(&mut self, claimed: Claimed, free: &mut Vec<ServiceName>) {
        let Some(reserved) = self.take_reserved(claimed.claim.message, claimed.claim.term) else { return };
        if reserved.holds_slot && self.ended_term < claimed.claim.term {
            self.claimed.push(claimed);
            return;
        }
        free.extend(reserved.holds_slot.then_some(reserved.target));
        self.unused.push(claimed.claim);
    }

    /// Handles an applied request for claims of this node. An unknown one was made by an earlier process.
    fn on_granted(&mut self, Grant { request, claims, messages, details }: Grant) {
        let Some(pending) = self.claim_requests.get_mut(&request) else { return };
        (pending.applied, pending.granted, pending.messages) = (true, claims, messages);
        pending.details = details;
        if pending.abandoned {
            let claims = std::mem::take(&mut pending.granted);
            self.claim_requests.remove(&request);
            self.unused.extend(claims);
        }
    }

    /// Removes the reservation made by the stamp of `term`. Another copy of the same message may have been
    /// stamped in another term.
    fn take_reserved(&mut self, id: MessageId, term: u64) -> Option<Reservation> {
        if self.reserved.get(&id)?.term == term { self.reserved.remove(&id) } else { None }
    }

    /// Removes the reservation of a message that will not be written. Returns the target whose slot is now
    /// free, if the slot was still reserved.
    fn cancel_reservation(&mut self, id: MessageId, term: u64) -> Option<ServiceName> {
        let reserved = self.take_reserved(id, term)?;
        reserved.holds_slot.then_some(reserved.target)
    }

    fn cancel_reservations_before(&mut self, term: u64) -> Vec<ServiceName> {
        if self.reserved.values().all(|reserved| reserved.term >= term) {
            return Vec::new();
        }
        let lost = self.reserved.extract_if(|_, reserved| reserved.term < term);
        lost.filter_map(|(_, reserved)| reserved.holds_slot.then_some(reserved.target)).collect()
    }

    /// Frees the slots of messages stamped in `ended_term` or earlier. If such a message is written after
    /// all, its claim is released.
    fn free_slots_up_to(&mut self, ended_term: u64) -> Vec<ServiceName> {
        let held =
            self.reserved.values_mut().filter(|reserved| reserved.holds_slot && reserved.term <= ended_term);
        held.map(|reserved| {
            reserved.holds_slot = false;
            reserved.target.clone()
        })
        .collect()
    }
}

fn earlier(one: Option<Timestamp>, other: Option<Timestamp>) -> Option<Timestamp> {
    match (one, other) {
        (Some(one), Some(other)) => Some(one.min(other)),
        (one, other) => one.or(other),
    }
}

/// Stamps on the leader: the flow of each new message, a claim for those that get a free slot, and the plans
/// of claims.
impl Stamper<Command> for Feed {
    /// Nobody could extend a lease while there was no leader, or a frozen one.
    fn first_command(&self, term: u64) -> Option<Submitted<Command>> {
        let was_away = self.freezes.take_freeze() || self.state.lock().extended_term < term;
        if !was_away {
            return None;
        }

        self.state.lock().extended_term = term;
        Some(Submitted {
            request: RequestId(Uuid::nil()),
            command: Command::ExtendLeases(LEASE_GRACE_PERIOD),
        })
    }

    fn stamp(&self, term: u64, now: Timestamp, proposals: &mut [Submitted<Command>]) {
        for proposal in proposals {
            self.flows.stamp(proposal);
            if let Command::Insert(insert) = &mut proposal.command {
                self.stamp_flows(now, insert);
                for item in &mut insert.items {
                    self.stamp_one(term, now, item);
                }
            }
        }
    }

    fn abandoned(&self, proposals: &[Submitted<Command>]) {
        let mut free = Vec::new();
        for proposal in proposals {
            self.flows.abandon(proposal);
            match &proposal.command {
                Command::Insert(insert) => {
                    for claim in insert.items.iter().filter_map(|item| item.claim.as_ref()) {
                        free.extend(self.state.lock().cancel_reservation(claim.message, claim.term));
                    }
                }
                Command::ExtendLeases(_) => self.state.lock().extended_term = 0,
                _ => {}
            }
        }
        self.release_slots(free);
    }
}

#[cfg(test)]
mod tests;
