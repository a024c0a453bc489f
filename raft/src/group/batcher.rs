//! Collects proposals. The leader writes them as log entries, and every other node forwards them to the
//! leader.
//!
//! A few entries may be in flight at once; proposals that arrive while the [`Window`] is full share the next
//! entry, so entries grow with the load. No proposal waits for an entry to fill, except commands for which
//! [`can_wait`](hub_core::codec::Command::can_wait) is true: under light load, they share the entry, and its
//! sync, with the next command.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hub_core::codec::{Command as _, encode_batch};
use hub_core::id::NodeId;
use hub_core::membership::headroom::DiskHeadroom;
use hub_core::port::{ProposeError, StateMachine, Submitted};
use openraft::errors::ClientWriteError;
use openraft::raft::ClientWriteResult;
use tokio::sync::{mpsc, oneshot};

use super::core::Core;
use super::proposal::{Proposal, ProposalOutcome, QueueItem};
use super::proposal_queue::{Caller, ProposalQueue, split_by_caller};
use super::window::{Permit, Window};
use crate::type_config::{C, EntryBytes, LeaderId, OnComplete};

/// While the window is full, abandoned proposals are removed from the queue at this interval.
const SHED_INTERVAL: Duration = Duration::from_millis(250);
/// How long commands that can wait are held back, so that others can share their entry.
const LINGER: Duration = Duration::from_millis(10);
/// How long later entries wait for the result of a stamper's first command. A refusal comes at once; a commit
/// may take long.
const FIRST_COMMAND_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum size of an entry: the 4 MiB that a client may send at once, and the metadata of up to 1,000
/// messages.
pub(super) const MAX_ENTRY_SIZE: usize = 5 << 20;

/// The task that empties the group's queue of proposals.
pub(super) struct Batcher<M: StateMachine> {
    core: Arc<Core<M>>,
    items: mpsc::UnboundedReceiver<QueueItem<M::Command>>,
    queue: ProposalQueue<M::Command>,
    window: Window,
}

/// Where proposals currently go.
enum Route {
    Local(LeaderId),
    Forward(NodeId),
    NoLeader,
}

impl<M: StateMachine> Batcher<M> {
    pub(super) fn new(core: Arc<Core<M>>, items: mpsc::UnboundedReceiver<QueueItem<M::Command>>) -> Self {
        Self { core, items, queue: ProposalQueue::new(), window: Window::new() }
    }

    pub(super) async fn run(mut self) {
        let mut leadership = self.core.leadership.clone();
        loop {
            if self.queue.is_empty() {
                let Some(item) = self.items.recv().await else { return };
                self.queue.push(item);
                self.linger().await;
            }

            // What arrives during this wait goes into the same entry.
            self.wait_for_window().await;
            while let Ok(item) = self.items.try_recv() {
                self.queue.push(item);
            }

            leadership.mark_unchanged();
            match self.route().await {
                Route::Local(leader) => {
                    let (submitted, callers) = self.queue.take_entry(leader.term);
                    if !callers.is_empty() {
                        let permit =
                            self.window.begin(submitted.iter().map(|one| one.command.size_hint()).sum());
                        self.core.submit(submitted, callers, leader, Some(permit)).await;
                    }
                }
                Route::Forward(leader) => {
                    self.queue.reject_leader_only(Some(leader));
                    let batch = self.queue.take_singles();
                    if !batch.is_empty() {
                        let bytes = batch.iter().map(|one| one.submitted.command.size_hint()).sum();
                        let permit = self.window.begin(bytes);
                        let core = Arc::clone(&self.core);
                        self.core.tasks.spawn(async move { core.forward(leader, batch, permit).await });
                    }
                }
                Route::NoLeader => {
                    self.queue.reject_leader_only(None);
                    self.reject_if_blocked();
                    self.wait_for_route(&mut leadership).await;
                }
            }
        }
    }

    /// While everything in the queue can wait, waits for a command that cannot.
    async fn linger(&mut self) {
        let end = self.core.clock.instant() + LINGER;
        while self.queue.can_wait() {
            let Ok(Some(item)) = tokio::time::timeout_at(end.into(), self.items.recv()).await else { return };
            self.queue.push(item);
        }
    }

    /// The time that a proposal spends on links: to the leader, and from there to a quorum, which is taken to
    /// be as far as from here.
    fn round_trip(&self) -> Duration {
        let leader = self.core.leadership.borrow().leader;
        let trips = self.core.transport.inner.round_trips.lock();
        leader.map_or(Duration::ZERO, |leader| trips.to(leader) + trips.to_quorum())
    }

    /// This may take long, so abandoned proposals are removed meanwhile and do not pile up.
    async fn wait_for_window(&mut self) {
        while tokio::time::timeout(SHED_INTERVAL, self.window.ready(self.round_trip())).await.is_err() {
            while let Ok(item) = self.items.try_recv() {
                self.queue.push(item);
            }
            self.queue.shed();
            self.reject_if_blocked();
        }
    }

    /// Whether nothing can be written: the majority is lost, or this node leads, and its disk is full or it
    /// may not write.
    fn is_write_blocked(&self) -> bool {
        let spent = || self.core.transport.headroom().current() == DiskHeadroom::Exhausted;
        let may_write = || *self.core.options.may_write.borrow();
        self.core.leader_contact.is_quorum_lost()
            || (self.core.leading().is_some() && (spent() || !may_write()))
    }

    /// While nothing can be written, refuses the proposals that were never sent. The others stay, because
    /// their outcome may still become certain.
    fn reject_if_blocked(&mut self) {
        if !self.is_write_blocked() {
            return;
        }
        self.queue.reject_leader_only(None);
        let batches =
            std::iter::from_fn(|| Some(self.queue.take_singles()).filter(|batch| !batch.is_empty()));
        let (doubtful, certain): (Vec<_>, Vec<_>) =
            batches.flatten().partition(|pending| pending.waiter.write_state.is_indeterminate());
        for pending in certain {
            pending.waiter.complete(ProposalOutcome::Rejected(ProposeError::NoLeader));
        }
        for pending in doubtful {
            self.queue.push(QueueItem::Single(pending));
        }
    }

    async fn route(&self) -> Route {
        if let Some(leader) = self.core.leading() {
            let may_write = !self.is_write_blocked() && self.core.settle_clock().await;
            return if may_write { Route::Local(leader) } else { Route::NoLeader };
        }
        match self.core.leadership.borrow().leader {
            Some(leader) if leader != self.core.transport.node() => Route::Forward(leader),
            _ => Route::NoLeader,
        }
    }

    /// Called when proposals have nowhere to go. Waits until it makes sense to try again.
    async fn wait_for_route(
        &mut self,
        leadership: &mut tokio::sync::watch::Receiver<hub_core::port::Leadership>,
    ) {
        self.queue.shed();
        if self.queue.is_empty() {
            return;
        }
        tokio::select! {
            changed = leadership.changed() => {
                if changed.is_err() {
                    self.queue.clear();
                }
            }
            Some(item) = self.items.recv() => self.queue.push(item),
            // `route` also reads openraft's own state, which changes a little before `leadership` reports it.
            () = tokio::time::sleep(Duration::from_millis(20)) => {}
        }
    }
}

/// Puts proposals back into the queue after a short backoff.
pub(super) fn retry_later<M: StateMachine>(core: &Arc<Core<M>>, proposals: Vec<Proposal<M::Command>>) {
    let Some(first) = proposals.first() else { return };
    // Taken from the request's id, so that not all nodes ask the new leader at the same moment.
    let jitter = u64::from(first.submitted.request.0.as_bytes().last().copied().unwrap_or(0)) % 20;
    let core = Arc::clone(core);
    core.tasks.clone().spawn(async move {
        tokio::time::sleep(Duration::from_millis(10 + jitter)).await;
        for pending in proposals {
            drop(core.queue.send(QueueItem::Single(pending)));
        }
    });
}

/// An entry that was passed to openraft, and everything needed to answer its callers.
struct InFlightEntry<M: StateMachine> {
    core: Arc<Core<M>>,
    submitted: Vec<Submitted<M::Command>>,
    /// In the order of their commands.
    callers: Vec<Caller>,
    _permit: Option<Permit>,
}

impl<M: StateMachine> Core<M> {
    /// Ends proposals with an unknown outcome, or retries them if the machine recognises repeats.
    pub(super) fn mark_indeterminate(self: &Arc<Self>, proposals: Vec<Proposal<M::Command>>, reason: &str) {
        let mut again = Vec::new();
        for pending in proposals {
            pending.waiter.write_state.mark_indeterminate();
            if self.options.retry_indeterminate && !pending.waiter.forwarded {
                again.push(pending);
            } else {
                pending.waiter.complete(ProposalOutcome::Indeterminate(reason.to_owned()));
            }
        }
        retry_later(self, again);
    }

    /// Writes the callers' commands as one entry, or each caller's as its own if that is not allowed:
    /// together they were larger than estimated, or one of them cannot be read.
    async fn submit(
        self: &Arc<Self>,
        mut submitted: Vec<Submitted<M::Command>>,
        callers: Vec<Caller>,
        leader: LeaderId,
        mut permit: Option<Permit>,
    ) {
        if let Err(refusal) = self.write_first_command(leader).await {
            let in_flight = InFlightEntry { core: Arc::clone(self), submitted, callers, _permit: permit };
            return in_flight.complete(Err(refusal));
        }

        let entry = self.stamp(leader, &mut submitted);
        let Err(refusal) = self.validate_entry(&entry) else {
            let in_flight = InFlightEntry { core: Arc::clone(self), submitted, callers, _permit: permit };
            return self.write(leader, entry, move |result| in_flight.complete(result)).await;
        };

        // The entry is refused. Each caller gets an entry of its own, so that only the one at fault is
        // rejected.
        self.abandon(&submitted);
        let is_single_caller = callers.len() == 1;
        for (submitted, caller) in split_by_caller(submitted, callers) {
            if is_single_caller {
                caller.reject(refusal.clone());
            } else {
                Box::pin(self.submit(submitted, vec![caller], leader, permit.take())).await;
            }
        }
    }

    /// Writes the stamper's first command, if it has one. openraft refuses entries until a quorum has
    /// confirmed a new or thawed leader, and then takes those of the same term. So after a refusal, nothing
    /// may be written before the command's next try.
    async fn write_first_command(self: &Arc<Self>, leader: LeaderId) -> Result<(), ClientWriteError<C>> {
        let Some(first) = self.stamper.as_ref().and_then(|stamper| stamper.first_command(leader.term)) else {
            return Ok(());
        };

        let first = [first];
        let entry = encode_batch(self.clock.now(), &first);
        let (refused, refusal) = oneshot::channel();
        let core = Arc::clone(self);
        let end = move |result: ClientWriteResult<C>| {
            if let Err(error) = result
                && matches!(classify_write_error(&error), WriteFailure::NotWritten(_))
            {
                core.abandon(&first);
                drop(refused.send(error));
            }
        };
        self.write(leader, entry, end).await;

        // If the entry is in the log and gets lost, so do the later ones of its term.
        match tokio::time::timeout(FIRST_COMMAND_TIMEOUT, refusal).await {
            Ok(Ok(refusal)) => Err(refusal),
            Ok(Err(_)) | Err(_) => Ok(()),
        }
    }

    /// Checks that an entry may be written.
    fn validate_entry(&self, entry: &Bytes) -> Result<(), ProposeError> {
        if entry.len() > MAX_ENTRY_SIZE {
            return Err(ProposeError::TooLarge { bytes: entry.len() });
        }
        if self.readable_kinds.is_readable::<M::Command>(entry) {
            Ok(())
        } else {
            Err(ProposeError::Unsupported)
        }
    }

    fn stamp(&self, leader: LeaderId, submitted: &mut [Submitted<M::Command>]) -> Bytes {
        let now = self.clock.now();
        if let Some(stamper) = &self.stamper {
            stamper.stamp(leader.term, now, submitted);
        }
        self.metrics.entry_commands.observe(submitted.len() as f64);
        encode_batch(now, submitted)
    }

    fn abandon(&self, submitted: &[Submitted<M::Command>]) {
        if let Some(stamper) = &self.stamper {
            stamper.abandoned(submitted);
        }
    }

    async fn write(
        &self,
        leader: LeaderId,
        entry: Bytes,
        end: impl FnOnce(ClientWriteResult<C>) + Send + 'static,
    ) {
        let write = self.raft.write(EntryBytes(entry), leader, OnComplete::new(end));
        // An error means that the group has failed. The responder is then dropped, which notifies its
        // callers.
        if let Err(fatal) = write.await {
            tracing::debug!(%fatal, "proposal was not accepted");
        }
    }
}

/// Why there are no replies to an entry.
enum WriteFailure {
    /// It was certainly not written. Names the leader, if there is another one.
    NotWritten(Option<NodeId>),
    /// It may or may not have been written.
    Indeterminate(String),
}

fn classify_write_error(error: &ClientWriteError<C>) -> WriteFailure {
    match error {
        ClientWriteError::ForwardToLeader(forward) => WriteFailure::NotWritten(forward.leader_id.map(NodeId)),
        ClientWriteError::PreconditionFailed(_) => WriteFailure::NotWritten(None),
        error => WriteFailure::Indeterminate(error.to_string()),
    }
}

impl<M: StateMachine> InFlightEntry<M> {
    fn complete(self, result: ClientWriteResult<C>) {
        let error = match result {
            Ok(response) if response.data.len() == self.submitted.len() => {
                let index = response.log_id.index();
                let mut replies = response.data.into_iter();
                for caller in self.callers {
                    match caller {
                        Caller::Single(waiter) => {
                            let reply = replies.next().unwrap_or_default();
                            waiter.complete(ProposalOutcome::Applied { index, reply });
                        }
                        Caller::Atomic(count, reply) => {
                            drop(reply.send(Ok((index, replies.by_ref().take(count).collect()))));
                        }
                    }
                }
                return;
            }
            Ok(_) => WriteFailure::Indeterminate("the entry got the wrong number of replies".to_owned()),
            Err(error) => classify_write_error(&error),
        };
        if matches!(error, WriteFailure::NotWritten(_)) {
            self.core.abandon(&self.submitted);
        }
        let mut proposals = Vec::new();
        for (mut submitted, caller) in split_by_caller(self.submitted, self.callers) {
            match caller {
                Caller::Single(waiter) => {
                    proposals.extend(submitted.pop().map(|submitted| Proposal { submitted, waiter }));
                }
                Caller::Atomic(_, reply) => drop(reply.send(Err(match &error {
                    WriteFailure::NotWritten(_) => ProposeError::LeadershipMoved,
                    WriteFailure::Indeterminate(reason) => ProposeError::Unknown(reason.clone()),
                }))),
            }
        }
        match error {
            WriteFailure::NotWritten(leader) => {
                let (forwarded, own): (Vec<_>, Vec<_>) =
                    proposals.into_iter().partition(|one| one.waiter.forwarded);
                for pending in forwarded {
                    pending.waiter.complete(ProposalOutcome::NotLeader(leader));
                }
                for pending in &own {
                    pending.waiter.write_state.mark_unsent();
                }
                retry_later(&self.core, own);
            }
            WriteFailure::Indeterminate(reason) => self.core.mark_indeterminate(proposals, &reason),
        }
    }
}
