//! Asks senders whether to release or discard their held messages, and writes their decisions. Each sender
//! has its own queue and gets one check-back at a time, so a slow sender delays only its own messages.

use std::collections::{HashMap, HashSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use hub_core::backoff::Backoff;
use hub_core::id::{MessageId, ServiceName};
use hub_core::port::{HeldMessage, HoldResolution, StoreError};
use hub_core::time::Timestamp;
use hub_core::transaction::{BranchState, CallResult};

use super::caller::ParticipantCaller;
use super::coordinator::Ports;
use crate::failure_log::log_failure;

/// The backoff before a sender that has not decided is asked again.
const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_secs(10), Duration::from_secs(300));
/// Maximum decisions in one write.
const WRITE_BATCH: usize = 500;
/// Time limit for one write.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);

const DISCARDED: HoldResolution = HoldResolution::Drop { reason: hub_core::hold::DISCARDED };

/// A message whose sender's decision is overdue.
pub(super) struct CheckBack {
    pub(super) held: HeldMessage,
    /// Where the sender is asked.
    pub(super) path: Arc<str>,
    /// The sender's previous held message with the same ordering key, which must be decided first.
    pub(super) predecessor: Option<MessageId>,
}

/// The check-backs to senders, while this node leads.
pub(super) struct CheckBacks<'a> {
    ports: &'a Ports,
    caller: &'a ParticipantCaller,
    /// The senders with a check-back in flight, and the messages that they are asked about next.
    queues: HashMap<ServiceName, VecDeque<CheckBack>>,
    /// The check-backs that wait for their predecessors, by the id of those.
    successors: HashMap<MessageId, CheckBack>,
    /// Messages whose check-back is in flight, or whose decision is not written yet.
    in_progress: HashSet<MessageId>,
    /// Messages whose decision was written since the last scan began, which may still list them.
    written: HashSet<MessageId>,
    /// Messages whose senders were asked and have not decided.
    undecided: HashMap<MessageId, Undecided>,
    /// Decisions that wait for the write in flight.
    unwritten: Vec<(MessageId, HoldResolution)>,
    is_writing: bool,
    tasks: FuturesUnordered<BoxFuture<'a, Event>>,
}

/// The last time that a sender was asked about a message.
struct Undecided {
    /// The revision of the control state then.
    revision: u64,
    /// What the sender answered.
    response: CallResult,
    /// When to ask again, and the backoff after that.
    due: Timestamp,
    backoff: Backoff,
}

/// The end of a check-back or of a write.
enum Event {
    /// `revision` is that of the control state when the check-back began.
    Responded {
        held: HeldMessage,
        revision: u64,
        response: CallResult,
    },
    Written {
        messages: Vec<MessageId>,
        result: Result<(), StoreError>,
    },
}

impl<'a> CheckBacks<'a> {
    pub(super) fn new(ports: &'a Ports, caller: &'a ParticipantCaller) -> Self {
        Self {
            ports,
            caller,
            queues: HashMap::new(),
            successors: HashMap::new(),
            in_progress: HashSet::new(),
            written: HashSet::new(),
            undecided: HashMap::new(),
            unwritten: Vec::new(),
            is_writing: false,
            tasks: FuturesUnordered::new(),
        }
    }

    /// Replaces the queues with the result of a scan: all messages whose sender's decision is overdue.
    pub(super) fn schedule(&mut self, mut overdue: Vec<CheckBack>) {
        let listed: HashSet<MessageId> = overdue.iter().map(|check_back| check_back.held.id).collect();
        self.undecided.retain(|id, _| listed.contains(id));
        let written = std::mem::take(&mut self.written);
        let now = self.ports.clock.now();
        overdue.retain(|CheckBack { held, .. }| {
            let is_due = self.last_attempt(held).is_none_or(|last| last.due <= now);
            is_due && !self.in_progress.contains(&held.id) && !written.contains(&held.id)
        });
        // First check-backs go first, so that a sender's undecided messages cannot starve its others.
        overdue.sort_by_cached_key(|check_back| self.undecided.get(&check_back.held.id).map(|last| last.due));
        self.queues.values_mut().for_each(VecDeque::clear);
        self.successors.clear();
        for check_back in overdue {
            match check_back.predecessor.filter(|id| !written.contains(id)) {
                Some(predecessor) => drop(self.successors.insert(predecessor, check_back)),
                None => self.enqueue(check_back),
            }
        }
    }

    fn enqueue(&mut self, check_back: CheckBack) {
        match self.queues.get_mut(&check_back.held.sender) {
            Some(queue) => queue.push_back(check_back),
            None => {
                self.queues.insert(check_back.held.sender.clone(), VecDeque::new());
                self.start(check_back);
            }
        }
    }

    /// Works until all queues are empty and all decisions are written. If it is dropped, the next call
    /// continues.
    pub(super) async fn drain(&mut self) {
        while let Some(event) = self.tasks.next().await {
            match event {
                Event::Responded { held, revision, response } => self.on_response(&held, revision, response),
                Event::Written { messages, result } => self.on_written(messages, result),
            }
            self.write();
        }
    }

    /// The number of remembered messages.
    #[cfg(test)]
    pub(super) fn remembered(&self) -> usize {
        self.undecided.len() + self.in_progress.len() + self.written.len()
    }

    fn start(&mut self, CheckBack { held, path, .. }: CheckBack) {
        let caller = self.caller;
        let revision = self.ports.control_state.borrow().revision;
        self.in_progress.insert(held.id);
        self.tasks.push(Box::pin(async move {
            let response = caller.check_back(&held, &path).await;
            Event::Responded { held, revision, response }
        }));
    }

    fn on_response(&mut self, held: &HeldMessage, revision: u64, response: CallResult) {
        // A sender that is silent gets no more check-backs before the next scan.
        let queue =
            self.queues.get_mut(&held.sender).filter(|_| !matches!(response, CallResult::NoResponse(_)));
        match queue.and_then(VecDeque::pop_front) {
            Some(next) => self.start(next),
            None => drop(self.queues.remove(&held.sender)),
        }
        let resolution = match response {
            CallResult::Response { status: 200..=299, state: Some(BranchState::Committed), .. } => {
                HoldResolution::Release
            }
            CallResult::Response { status: 200..=299, state: Some(BranchState::Aborted), .. } => DISCARDED,
            _ => return self.retry_later(held, revision, response),
        };
        self.undecided.remove(&held.id);
        self.unwritten.push((held.id, resolution));
    }

    /// Without a clear response, the message stays held. Logs a response only if it differs from the last
    /// one.
    fn retry_later(&mut self, held: &HeldMessage, revision: u64, response: CallResult) {
        if self.undecided.get(&held.id).is_none_or(|last| last.response != response) {
            tracing::warn!(message_id = %held.id, sender = %held.sender, answer = ?response, "a held message is waiting for its sender's decision");
        }
        let mut backoff = self.last_attempt(held).map_or(RETRY_BACKOFF, |last| last.backoff);
        let due = self.ports.clock.now().plus(backoff.next_delay());
        self.undecided.insert(held.id, Undecided { revision, response, due, backoff });
        self.in_progress.remove(&held.id);
    }

    /// Begins to write the decisions, unless a write is in flight: then they are written together after it.
    fn write(&mut self) {
        if self.is_writing || self.unwritten.is_empty() {
            return;
        }
        self.is_writing = true;
        let ports = self.ports;
        let decisions: Vec<_> = self.unwritten.drain(..self.unwritten.len().min(WRITE_BATCH)).collect();
        self.tasks.push(Box::pin(async move {
            let messages = decisions.iter().map(|(id, _)| *id).collect();
            let result = ports.store.end_hold(decisions, ports.clock.instant() + WRITE_TIMEOUT).await;
            Event::Written { messages, result: result.map(drop) }
        }));
    }

    fn on_written(&mut self, messages: Vec<MessageId>, result: Result<(), StoreError>) {
        self.is_writing = false;
        for id in &messages {
            self.in_progress.remove(id);
        }
        match result {
            Ok(()) => {
                for id in messages {
                    self.written.insert(id);
                    if let Some(next) = self.successors.remove(&id) {
                        self.enqueue(next);
                    }
                }
            }
            Err(error) => {
                log_failure!(%error, "decisions about held messages could not be written; asking again later");
                // More responses are of no use before a scan shows that the store works.
                self.queues.values_mut().for_each(VecDeque::clear);
            }
        }
    }

    /// The last check-back about a message, unless the sender may give another response by now: it was silent
    /// and has come back since, or its registration has changed. Registering again without a change counts
    /// only if it was silent, because some services do that all the time.
    fn last_attempt(&self, held: &HeldMessage) -> Option<&Undecided> {
        let last = self.undecided.get(&held.id)?;
        let state = self.ports.control_state.borrow();
        let changed = match last.response {
            CallResult::NoResponse(_) => state.recoveries.get(&held.sender).map(|recovery| recovery.revision),
            CallResult::Response { .. } | CallResult::Unclear { .. } => {
                state.services.get(&held.sender).map(|service| service.revision)
            }
        };
        changed.is_none_or(|revision| revision <= last.revision).then_some(last)
    }
}
