//! Proposals: how callers make them, which ones are admitted, and whether each may have been written.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, AtomicUsize, Ordering};
use std::time::Instant;

use async_trait::async_trait;
use bytes::Bytes;
use hub_core::codec::{Command, Envelope, Kind, Reply, decode_batch};
use hub_core::current::Current;
use hub_core::id::NodeId;
use hub_core::port::{Committed, Leadership, ProposeError, ReadError, Replicator, StateMachine, Submitted};
use parking_lot::RwLock;
use prometheus::IntGauge;
use tokio::sync::oneshot;

use super::batcher::MAX_ENTRY;
use super::core::Group;

// The states of a `Ticket`.
const WAITING: u8 = 0;
const SENT: u8 = 1;
const DOUBTFUL: u8 = 2;
const CANCELLED: u8 = 3;

/// Tracks whether a proposal may have been written. The caller and the batcher share it, so that a caller that gives up can tell.
#[derive(Debug, Default)]
pub(super) struct Ticket(AtomicU8);

impl Ticket {
    /// Marks the proposal as about to be written or forwarded. Returns `false` if the caller has given up: drop it then.
    pub(super) fn send(&self) -> bool {
        match self.0.compare_exchange(WAITING, SENT, Ordering::AcqRel, Ordering::Acquire) {
            Ok(_) => true,
            Err(state) => state != CANCELLED,
        }
    }

    /// Records that this attempt certainly wrote nothing.
    pub(super) fn take_back(&self) {
        let _unless_moved_on = self.0.compare_exchange(SENT, WAITING, Ordering::AcqRel, Ordering::Acquire);
    }

    /// Records that the proposal may have been written. Only a reply can remove this doubt later.
    pub(super) fn doubt(&self) {
        let _unless_moved_on = self.0.compare_exchange(SENT, DOUBTFUL, Ordering::AcqRel, Ordering::Acquire);
    }

    pub(super) fn is_doubtful(&self) -> bool {
        self.0.load(Ordering::Acquire) == DOUBTFUL
    }

    pub(super) fn is_cancelled(&self) -> bool {
        self.0.load(Ordering::Acquire) == CANCELLED
    }

    /// The caller gives up. Returns whether the proposal was certainly not written and never will be.
    pub(super) fn cancel(&self) -> bool {
        self.0.swap(CANCELLED, Ordering::AcqRel) == WAITING
    }
}

/// How a proposal ended.
#[derive(Debug)]
pub(super) enum Outcome {
    /// Applied.
    Done { index: u64, reply: Bytes },
    /// Certainly not written.
    Refused(ProposeError),
    /// Certainly not written: this node does not lead. Only for proposals that another node forwarded here.
    NotLeader(Option<NodeId>),
    /// It may or may not have been written.
    Unknown(String),
}

/// One proposal.
#[derive(Debug)]
pub(super) struct Pending<C> {
    pub(super) submitted: Submitted<C>,
    pub(super) waiter: Waiter,
}

/// The caller waiting for a proposal.
#[derive(Debug)]
pub(super) struct Waiter {
    pub(super) ticket: Arc<Ticket>,
    pub(super) reply: oneshot::Sender<Outcome>,
    pub(super) deadline: Instant,
    /// The proposal was forwarded by another node and is not forwarded again.
    pub(super) forwarded: bool,
}

impl Waiter {
    /// Reports the outcome. If an earlier attempt is in doubt, a refusal of this one does not remove the doubt.
    pub(super) fn end(self, outcome: Outcome) {
        let outcome = match outcome {
            Outcome::Refused(error) if self.ticket.is_doubtful() => Outcome::Unknown(error.to_string()),
            outcome => outcome,
        };
        drop(self.reply.send(outcome));
    }
}

/// Several proposals that are written all or not at all, in one term.
#[derive(Debug)]
pub(super) struct InTerm<C> {
    pub(super) term: u64,
    pub(super) submitted: Vec<Submitted<C>>,
    pub(super) ticket: Arc<Ticket>,
    pub(super) reply: GroupReply,
}

/// Receives the index of the group's entry, and the reply to each proposal.
pub(super) type GroupReply = oneshot::Sender<Result<(u64, Vec<Bytes>), ProposeError>>;

/// An item in the batcher's queue.
#[derive(Debug)]
pub(super) enum Item<C> {
    One(Pending<C>),
    Together(InTerm<C>),
}

/// Counts unanswered proposals and their bytes.
#[derive(Debug)]
pub(super) struct Load {
    count: AtomicUsize,
    bytes: AtomicUsize,
    max_count: usize,
    max_bytes: Current<usize>,
    gauge: IntGauge,
}

/// A proposal's share of the limits, released on drop.
#[derive(Debug)]
pub(super) struct Place {
    load: Arc<Load>,
    bytes: usize,
}

impl Load {
    pub(super) fn new(max_count: usize, max_bytes: Current<usize>, gauge: IntGauge) -> Arc<Self> {
        Arc::new(Self { count: AtomicUsize::new(0), bytes: AtomicUsize::new(0), max_count, max_bytes, gauge })
    }

    /// Admits a proposal, or returns `None` if a limit is reached.
    pub(super) fn enter(self: &Arc<Self>, bytes: usize) -> Option<Place> {
        let count = self.count.fetch_add(1, Ordering::Relaxed);
        let total = self.bytes.fetch_add(bytes, Ordering::Relaxed);
        self.gauge.inc();
        let place = Place { load: Arc::clone(self), bytes };
        (count < self.max_count && total < *self.max_bytes.get()).then_some(place)
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        self.load.count.fetch_sub(1, Ordering::Relaxed);
        self.load.bytes.fetch_sub(self.bytes, Ordering::Relaxed);
        self.load.gauge.dec();
    }
}

/// The kinds and versions of commands that are known to be readable. Only those go into the log: an unreadable command would
/// permanently stop every node that applies it.
#[derive(Debug, Default)]
pub(super) struct Kinds(RwLock<BTreeSet<(Kind, u16)>>);

impl Kinds {
    /// Whether this version can read all commands of an entry. Decodes the first command of each kind to find out.
    pub(super) fn readable<C: Command>(&self, entry: &Bytes) -> bool {
        let Some(fresh) = self.fresh(entry.clone()) else { return false };
        if fresh.is_empty() {
            return true;
        }
        let readable =
            decode_batch::<C>(entry.clone()).is_ok_and(|batch| batch.commands.iter().all(Option::is_some));
        if readable {
            self.0.write().extend(fresh);
        }
        readable
    }

    /// The kinds in an entry that have not been checked yet; usually none, and then nothing is allocated. `None` if the entry
    /// is not a sequence of envelopes.
    fn fresh(&self, mut entry: Bytes) -> Option<Vec<(Kind, u16)>> {
        let known = self.0.read();
        let mut fresh = Vec::new();
        while !entry.is_empty() {
            let (_, envelope) = Envelope::read(&mut entry).ok()?;
            let kind = (envelope.kind, envelope.version);
            if !known.contains(&kind) {
                fresh.push(kind);
            }
        }
        Some(fresh)
    }
}

fn reply<R: Reply>(index: u64, bytes: &Bytes) -> Result<Committed<R>, ProposeError> {
    match R::decode(bytes) {
        Ok(reply) => Ok(Committed { index, reply }),
        // The command was written; only its reply cannot be read.
        Err(error) => Err(ProposeError::Unknown(format!("the reply cannot be read: {error}"))),
    }
}

#[async_trait]
impl<M: StateMachine> Replicator<M::Command, M::Reply> for Group<M> {
    async fn propose(
        &self,
        proposal: Submitted<M::Command>,
        deadline: Instant,
    ) -> Result<Committed<M::Reply>, ProposeError> {
        let core = &self.core;
        if core.is_over() {
            return Err(ProposeError::Stopped);
        }
        let bytes = proposal.command.size_hint();
        if bytes > MAX_ENTRY {
            return Err(ProposeError::TooLarge { bytes });
        }
        if core.heard.is_lost() {
            return Err(ProposeError::NoLeader);
        }
        let Some(_place) = core.load.enter(bytes) else { return Err(ProposeError::Overloaded) };
        let ticket = Arc::new(Ticket::default());
        let (answer, outcome) = oneshot::channel();
        let waiter = Waiter { ticket: Arc::clone(&ticket), reply: answer, deadline, forwarded: false };
        let timer = core.metrics.proposal_seconds.start_timer();
        if core.queue.send(Item::One(Pending { submitted: proposal, waiter })).is_err() {
            return Err(ProposeError::Stopped);
        }
        let ended = tokio::time::timeout_at(deadline.into(), outcome).await;
        timer.observe_duration();
        let error = match ended {
            Ok(Ok(Outcome::Done { index, reply: bytes })) => return reply(index, &bytes),
            Ok(Ok(Outcome::Refused(error))) => error,
            Ok(Ok(Outcome::NotLeader(_))) => ProposeError::NoLeader,
            Ok(Ok(Outcome::Unknown(reason))) => ProposeError::Unknown(reason),
            // Nobody answered: the group has ended, or the deadline has passed.
            Ok(Err(_)) if ticket.cancel() => ProposeError::Stopped,
            Err(_) if ticket.cancel() => ProposeError::NoLeader,
            Ok(Err(_)) => ProposeError::Unknown("this node is stopping".to_owned()),
            Err(_) => ProposeError::Unknown("no answer before the deadline".to_owned()),
        };
        if matches!(error, ProposeError::Unknown(_)) {
            core.metrics.unknown_outcomes.inc();
        }
        Err(error)
    }

    async fn propose_in_term(
        &self,
        term: u64,
        proposals: Vec<Submitted<M::Command>>,
        deadline: Instant,
    ) -> Result<Vec<Committed<M::Reply>>, ProposeError> {
        let core = &self.core;
        if core.is_over() {
            return Err(ProposeError::Stopped);
        }
        if proposals.is_empty() {
            return Ok(Vec::new());
        }
        if core.heard.is_lost() {
            return Err(ProposeError::LeadershipMoved);
        }
        let bytes = proposals.iter().map(|proposal| proposal.command.size_hint()).sum();
        let Some(_place) = core.load.enter(bytes) else { return Err(ProposeError::Overloaded) };
        let ticket = Arc::new(Ticket::default());
        let (answer, outcome) = oneshot::channel();
        let item = InTerm { term, submitted: proposals, ticket: Arc::clone(&ticket), reply: answer };
        if core.queue.send(Item::Together(item)).is_err() {
            return Err(ProposeError::Stopped);
        }
        match tokio::time::timeout_at(deadline.into(), outcome).await {
            Ok(Ok(Ok((index, replies)))) => replies.iter().map(|bytes| reply(index, bytes)).collect(),
            Ok(Ok(Err(error))) => Err(error),
            Ok(Err(_)) if ticket.cancel() => Err(ProposeError::Stopped),
            Err(_) if ticket.cancel() => Err(ProposeError::LeadershipMoved),
            _ => Err(ProposeError::Unknown("no answer before the deadline".to_owned())),
        }
    }

    async fn read_barrier(&self, deadline: Instant) -> Result<u64, ReadError> {
        self.core.barrier(deadline).await
    }

    fn leadership(&self) -> Leadership {
        *self.core.leadership.borrow()
    }

    async fn leadership_changed(&self, seen: Leadership) -> Leadership {
        let mut leadership = self.core.leadership.clone();
        let changed = leadership.wait_for(|now| *now != seen).await.map(|now| *now);
        match changed {
            Ok(now) => now,
            // The group has ended, so the leadership will not change again.
            Err(_) => std::future::pending().await,
        }
    }

    fn retry_after(&self) -> std::time::Duration {
        self.core.options.profile.failover().max(std::time::Duration::from_secs(1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_caller_who_gives_up_knows_what_is_certain() {
        let ticket = Ticket::default();
        assert!(ticket.cancel(), "never sent");
        assert!(!ticket.send(), "and never will be");

        let ticket = Ticket::default();
        assert!(ticket.send());
        ticket.take_back();
        assert!(ticket.cancel(), "taken back");

        let ticket = Ticket::default();
        assert!(ticket.send());
        assert!(!ticket.cancel(), "on its way");

        let ticket = Ticket::default();
        assert!(ticket.send());
        ticket.doubt();
        assert!(ticket.send(), "may be asked again");
        ticket.take_back();
        assert!(!ticket.cancel(), "the first time stays in doubt");
    }

    #[test]
    fn refuses_above_either_limit_and_recovers() {
        let load = Load::new(2, 100.into(), IntGauge::new("a", "a").unwrap());
        let first = load.enter(10).unwrap();
        let second = load.enter(10).unwrap();
        assert!(load.enter(10).is_none());
        drop(first);
        drop(second);
        let large = load.enter(200).unwrap();
        assert!(load.enter(1).is_none(), "bytes are full");
        drop(large);
        assert!(load.enter(1).is_some());
    }
}
