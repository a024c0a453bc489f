//! Reports applied entries to the delivery queue of this node: messages accepted with a claim, targets with work, and whether
//! this node may deliver at all.

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::sync::Arc;

use hub_core::delivery::Claim;
use hub_core::id::{MessageId, NodeId, RequestId, ServiceName};
use hub_core::message::Message;
use hub_core::port::{Claimed, QueueSignal, Slots, Stamper, Submitted};
use hub_core::time::Timestamp;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;

use super::apply::{Effects, Grant};
use super::command::{Command, Item};
use crate::lines::SharedLines;

/// The link between the stamper (before an entry is proposed), the state machine (when it is applied) and the queue.
pub struct Feed {
    node: NodeId,
    slots: Arc<dyn Slots>,
    state: Mutex<State>,
    lines: SharedLines,
    news: Notify,
    spare: Notify,
}

/// A message that this process stamped with its own claim. The reservation exists until the entry is applied or certainly
/// lost.
struct Reservation {
    /// The term of the stamp.
    term: u64,
    target: ServiceName,
    /// Whether its slot is still reserved, so that the message may still be handed over.
    held: bool,
}

/// A request for claims.
#[derive(Default)]
struct Asked {
    term: u64,
    /// The granted claims, once the request is applied.
    granted: Vec<Claim>,
    /// Their messages.
    messages: HashMap<MessageId, Message>,
    /// The errors of their previous attempts.
    last_errors: HashMap<MessageId, Arc<str>>,
    applied: bool,
    /// Whether the caller has stopped waiting for the answer.
    given_up: bool,
}

/// A pending request for claims. If it is dropped before [`Self::taken`], the granted claims are released.
pub(super) struct Expected<'a> {
    feed: &'a Feed,
    request: RequestId,
}

impl Expected<'_> {
    /// The messages of the granted claims, as far as they are intact.
    pub(super) fn messages(&self) -> HashMap<MessageId, Message> {
        let mut state = self.feed.state();
        state
            .asked
            .get_mut(&self.request)
            .map(|asked| std::mem::take(&mut asked.messages))
            .unwrap_or_default()
    }

    /// The errors of the previous attempts, for messages that have one.
    pub(super) fn last_errors(&self) -> HashMap<MessageId, Arc<str>> {
        let mut state = self.feed.state();
        let asked = state.asked.get_mut(&self.request);
        asked.map(|asked| std::mem::take(&mut asked.last_errors)).unwrap_or_default()
    }

    /// Records that the claims are in use, or that there certainly are none.
    pub(super) fn taken(self) {
        self.feed.state().asked.remove(&self.request);
    }
}

impl Drop for Expected<'_> {
    fn drop(&mut self) {
        self.feed.give_up(self.request);
    }
}

#[derive(Default)]
struct State {
    reserved: HashMap<MessageId, Reservation>,
    /// Leadership changes that have not been signalled yet: `true` if this node started to lead.
    changes: VecDeque<bool>,
    /// The term in which this node leads, as last reported.
    leading: Option<u64>,
    /// The last term in which this node certainly no longer leads.
    ended: u64,
    claimed: Vec<Claimed>,
    /// Claims that were written for this process but will not be used. Certainly nothing was sent under them.
    unused: Vec<Claim>,
    /// Pending requests for claims, and abandoned ones that may still be written.
    asked: HashMap<RequestId, Asked>,
    due: BTreeSet<ServiceName>,
    later: Option<Timestamp>,
}

impl Feed {
    /// Creates the feed of `node`; `slots` decide which messages may start immediately.
    #[must_use]
    pub fn new(node: NodeId, slots: Arc<dyn Slots>) -> Arc<Self> {
        let (state, lines) = Default::default();
        Arc::new(Self { node, slots, state, lines, news: Notify::new(), spare: Notify::new() })
    }

    /// The node that this feed belongs to.
    pub(super) fn node(&self) -> NodeId {
        self.node
    }

    /// The lines of the targets, while this node leads.
    pub(super) const fn lines(&self) -> &SharedLines {
        &self.lines
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Publishes the effects of a batch. Call this once the batch is applied.
    pub(super) fn publish(&self, effects: Effects) {
        let mut free = Vec::new();
        {
            let mut state = self.state();
            for claimed in effects.claimed {
                state.written(claimed, &mut free);
            }
            for (id, term) in effects.refused {
                free.extend(state.forget(id, term));
            }
            for grant in effects.granted {
                state.granted(grant);
            }
            // Anything proposed in an older term and not yet applied never will be.
            free.extend(state.forget_before(effects.term));
            state.asked.retain(|_, asked| !asked.given_up || asked.term >= effects.term);
            if state.leading.is_some() {
                state.due.extend(effects.due);
                state.later = earlier(state.later, effects.later);
            }
        }
        self.give_back(free);
        self.news.notify_one();
        self.spare.notify_one();
    }

    /// Records that this node now leads in `term` and is up to date.
    pub(super) fn started(&self, term: u64) {
        if self.state().leading.is_some_and(|led| led != term) {
            // This node led before, and the gap in between went unnoticed.
            self.stopped(term.saturating_sub(1));
        }
        let mut state = self.state();
        if state.leading.is_none() {
            state.changes.push_back(true);
        }
        state.leading = Some(term);
        drop(state);
        self.news.notify_one();
    }

    /// Records that this node must not deliver. Nothing it proposed in `over` or an earlier term will be handed over any
    /// more.
    pub(super) fn stopped(&self, over: u64) {
        let mut state = self.state();
        state.ended = state.ended.max(over);
        let mut free = state.free_up_to(over);
        if state.leading.take().is_some() {
            state.changes.push_back(false);
        }
        for claimed in std::mem::take(&mut state.claimed) {
            free.push(claimed.message.target);
            state.unused.push(claimed.claim);
        }
        state.due.clear();
        state.later = None;
        drop(state);
        self.give_back(free);
        self.news.notify_one();
        self.spare.notify_one();
    }

    /// Waits for the next signal. For a single consumer. Dropping the future loses nothing.
    pub(super) async fn next(&self) -> QueueSignal {
        loop {
            if let Some(signal) = self.state().take() {
                return signal;
            }
            self.news.notified().await;
        }
    }

    /// Announces a request for claims, `request`, in `term`.
    pub(super) fn expect(&self, request: RequestId, term: u64) -> Expected<'_> {
        self.state().asked.insert(request, Asked { term, ..Asked::default() });
        Expected { feed: self, request }
    }

    fn give_up(&self, request: RequestId) {
        let mut state = self.state();
        let Some(asked) = state.asked.get_mut(&request) else { return };
        asked.given_up = true;
        if asked.applied {
            let granted = std::mem::take(&mut asked.granted);
            state.asked.remove(&request);
            state.unused.extend(granted);
            drop(state);
            self.spare.notify_one();
        }
    }

    /// Waits for claims to release, so that their messages need not wait for the end of the leases. For a single consumer.
    pub(super) async fn unused(&self) -> Vec<Claim> {
        loop {
            let unused = self.take_unused();
            if !unused.is_empty() {
                return unused;
            }
            self.spare.notified().await;
        }
    }

    /// Like [`Self::unused`], but does not wait.
    pub(super) fn take_unused(&self) -> Vec<Claim> {
        std::mem::take(&mut self.state().unused)
    }

    fn give_back(&self, targets: Vec<ServiceName>) {
        for target in targets {
            self.slots.give_back(&target);
        }
    }

    fn stamp_one(&self, term: u64, now: Timestamp, item: &mut Item) {
        let message = &item.message;
        (item.claim, item.turn) = (None, None);
        if !message.may_start(now) || self.state().reserved.contains_key(&message.id) {
            return;
        }
        let Some(lease) = self.slots.try_reserve(&message.target) else {
            item.turn = self.lines.place(message, now);
            return;
        };
        let reservation = Reservation { term, target: message.target.clone(), held: true };
        self.state().reserved.insert(message.id, reservation);
        item.claim = Some(Claim {
            message: message.id,
            owner: self.node,
            term,
            attempt: 1,
            lease_end: now.plus(lease),
        });
    }
}

impl State {
    fn take(&mut self) -> Option<QueueSignal> {
        if let Some(started) = self.changes.pop_front() {
            return Some(if started { QueueSignal::Started } else { QueueSignal::Stopped });
        }
        self.leading?;
        if !self.claimed.is_empty() {
            return Some(QueueSignal::Claimed(std::mem::take(&mut self.claimed)));
        }
        if let Some(target) = self.due.pop_first() {
            return Some(QueueSignal::Due(target));
        }
        self.later.take().map(QueueSignal::Later)
    }

    /// Handles a message inserted with a claim of this node. Without a reservation, the claim was stamped by an earlier
    /// process, which may have used it.
    fn written(&mut self, claimed: Claimed, free: &mut Vec<ServiceName>) {
        let Some(reserved) = self.take_reserved(claimed.claim.message, claimed.claim.term) else { return };
        if reserved.held && self.ended < claimed.claim.term {
            self.claimed.push(claimed);
            return;
        }
        free.extend(reserved.held.then_some(reserved.target));
        self.unused.push(claimed.claim);
    }

    /// Handles an applied request for claims of this node. An unknown one was made by an earlier process.
    fn granted(&mut self, Grant { request, claims, messages, last_errors }: Grant) {
        let Some(asked) = self.asked.get_mut(&request) else { return };
        (asked.applied, asked.granted, asked.messages) = (true, claims, messages);
        asked.last_errors = last_errors;
        if asked.given_up {
            let claims = std::mem::take(&mut asked.granted);
            self.asked.remove(&request);
            self.unused.extend(claims);
        }
    }

    /// Removes the reservation made by the stamp of `term`. Another copy of the same message may have been stamped in another
    /// term.
    fn take_reserved(&mut self, id: MessageId, term: u64) -> Option<Reservation> {
        if self.reserved.get(&id)?.term == term { self.reserved.remove(&id) } else { None }
    }

    /// Removes the reservation of a message that will not be written. Returns the target whose slot is now free, if the slot
    /// was still reserved.
    fn forget(&mut self, id: MessageId, term: u64) -> Option<ServiceName> {
        let reserved = self.take_reserved(id, term)?;
        reserved.held.then_some(reserved.target)
    }

    fn forget_before(&mut self, term: u64) -> Vec<ServiceName> {
        if self.reserved.values().all(|reserved| reserved.term >= term) {
            return Vec::new();
        }
        let lost = self.reserved.extract_if(|_, reserved| reserved.term < term);
        lost.filter_map(|(_, reserved)| reserved.held.then_some(reserved.target)).collect()
    }

    /// Frees the slots of messages stamped in `over` or earlier. If such a message is written after all, its claim is
    /// released.
    fn free_up_to(&mut self, over: u64) -> Vec<ServiceName> {
        let held = self.reserved.values_mut().filter(|reserved| reserved.held && reserved.term <= over);
        held.map(|reserved| {
            reserved.held = false;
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

/// Stamps inserts on the leader: a claim for messages that get a free slot, or else their place in the line.
impl Stamper<Command> for Feed {
    fn stamp(&self, term: u64, now: Timestamp, proposals: &mut [Submitted<Command>]) {
        for proposal in proposals {
            if let Command::Insert(insert) = &mut proposal.command {
                insert.extra_room = insert.items.iter().all(|item| self.lines.has_little(&item.message));
                for item in &mut insert.items {
                    self.stamp_one(term, now, item);
                }
            }
        }
    }

    fn abandoned(&self, proposals: &[Submitted<Command>]) {
        let mut free = Vec::new();
        for proposal in proposals {
            let Command::Insert(insert) = &proposal.command else { continue };
            for claim in insert.items.iter().filter_map(|item| item.claim.as_ref()) {
                free.extend(self.state().forget(claim.message, claim.term));
            }
        }
        self.give_back(free);
    }
}

#[cfg(test)]
mod tests;
