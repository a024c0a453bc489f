//! Proposals: how callers make them, which ones are admitted, and whether each may have been written.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicUsize, Ordering};
use std::time::Instant;

use async_trait::async_trait;
use bytes::Bytes;
use hub_core::codec::{Command, Envelope, Kind, Reply, decode_batch};
use hub_core::id::NodeId;
use hub_core::port::{Committed, Leadership, ProposeError, ReadError, Replicator, StateMachine, Submitted};
use hub_core::reloadable::Reloadable;
use parking_lot::RwLock;
use prometheus::IntGauge;
use tokio::sync::oneshot;

use super::batcher::MAX_ENTRY_SIZE;
use super::core::{Core, Group};

// The states of a `WriteState`.
const WAITING: u8 = 0;
const SENT: u8 = 1;
const INDETERMINATE: u8 = 2;
const CANCELLED: u8 = 3;

/// Tracks whether a proposal may have been written. The caller and the batcher share it, so that a caller
/// that gives up can tell.
#[derive(Debug, Default)]
pub(super) struct WriteState {
    state: AtomicU8,
    /// Whether an attempt has found no leader that takes it.
    was_requeued: AtomicBool,
}

impl WriteState {
    /// Marks the proposal as about to be written or forwarded. Returns `false` if the caller has given up:
    /// drop it then.
    pub(super) fn mark_sent(&self) -> bool {
        match self.state.compare_exchange(WAITING, SENT, Ordering::AcqRel, Ordering::Acquire) {
            Ok(_) => true,
            Err(state) => state != CANCELLED,
        }
    }

    /// Records that this attempt certainly wrote nothing.
    pub(super) fn mark_unsent(&self) {
        self.was_requeued.store(true, Ordering::Relaxed);
        let _unless_moved_on =
            self.state.compare_exchange(SENT, WAITING, Ordering::AcqRel, Ordering::Acquire);
    }

    /// Records that the proposal may have been written. Only a reply can settle it later.
    pub(super) fn mark_indeterminate(&self) {
        let _unless_moved_on =
            self.state.compare_exchange(SENT, INDETERMINATE, Ordering::AcqRel, Ordering::Acquire);
    }

    pub(super) fn is_indeterminate(&self) -> bool {
        self.state.load(Ordering::Acquire) == INDETERMINATE
    }

    pub(super) fn is_cancelled(&self) -> bool {
        self.state.load(Ordering::Acquire) == CANCELLED
    }

    /// The caller gives up. Returns whether the proposal was certainly not written and never will be.
    pub(super) fn cancel(&self) -> bool {
        self.state.swap(CANCELLED, Ordering::AcqRel) == WAITING
    }
}

/// How a proposal ended.
#[derive(Debug)]
pub(super) enum ProposalOutcome {
    Applied {
        index: u64,
        reply: Bytes,
    },
    /// Certainly not written.
    Rejected(ProposeError),
    /// Certainly not written: this node does not lead. Only for proposals that another node forwarded here.
    NotLeader(Option<NodeId>),
    /// It may or may not have been written.
    Indeterminate(String),
}

#[derive(Debug)]
pub(super) struct Proposal<C> {
    pub(super) submitted: Submitted<C>,
    pub(super) waiter: Waiter,
}

/// The caller waiting for a proposal.
#[derive(Debug)]
pub(super) struct Waiter {
    pub(super) write_state: Arc<WriteState>,
    pub(super) reply: oneshot::Sender<ProposalOutcome>,
    pub(super) deadline: Instant,
    /// The proposal was forwarded by another node and is not forwarded again.
    pub(super) forwarded: bool,
}

impl Waiter {
    /// Reports the outcome. If an earlier attempt is indeterminate, it stays so even if this one is rejected.
    pub(super) fn complete(self, outcome: ProposalOutcome) {
        let outcome = match outcome {
            ProposalOutcome::Rejected(error) if self.write_state.is_indeterminate() => {
                ProposalOutcome::Indeterminate(error.to_string())
            }
            outcome => outcome,
        };
        drop(self.reply.send(outcome));
    }
}

/// Several proposals that are written all or not at all, in one term.
#[derive(Debug)]
pub(super) struct AtomicProposal<C> {
    pub(super) term: u64,
    pub(super) submitted: Vec<Submitted<C>>,
    pub(super) write_state: Arc<WriteState>,
    pub(super) reply: AtomicReplySender,
}

/// Receives the index of the group's entry, and the reply to each proposal.
pub(super) type AtomicReplySender = oneshot::Sender<Result<(u64, Vec<Bytes>), ProposeError>>;

/// An item in the batcher's queue.
#[derive(Debug)]
pub(super) enum QueueItem<C> {
    Single(Proposal<C>),
    Atomic(AtomicProposal<C>),
}

/// Counts unanswered proposals and their bytes.
#[derive(Debug)]
pub(super) struct ProposalLimiter {
    count: AtomicUsize,
    bytes: AtomicUsize,
    max_count: usize,
    max_bytes: Reloadable<usize>,
    gauge: IntGauge,
}

/// A proposal's share of the limits, released on drop.
#[derive(Debug)]
pub(super) struct ProposalPermit {
    limiter: Arc<ProposalLimiter>,
    bytes: usize,
}

impl ProposalLimiter {
    pub(super) fn new(max_count: usize, max_bytes: Reloadable<usize>, gauge: IntGauge) -> Arc<Self> {
        Arc::new(Self { count: AtomicUsize::new(0), bytes: AtomicUsize::new(0), max_count, max_bytes, gauge })
    }

    /// Admits a proposal, or returns `None` if a limit is reached.
    pub(super) fn try_acquire(self: &Arc<Self>, bytes: usize) -> Option<ProposalPermit> {
        let count = self.count.fetch_add(1, Ordering::Relaxed);
        let total = self.bytes.fetch_add(bytes, Ordering::Relaxed);
        self.gauge.inc();
        let permit = ProposalPermit { limiter: Arc::clone(self), bytes };
        (count < self.max_count && total < *self.max_bytes.get()).then_some(permit)
    }
}

impl Drop for ProposalPermit {
    fn drop(&mut self) {
        self.limiter.count.fetch_sub(1, Ordering::Relaxed);
        self.limiter.bytes.fetch_sub(self.bytes, Ordering::Relaxed);
        self.limiter.gauge.dec();
    }
}

/// The kinds and versions of commands that are known to be readable. Only those go into the log: an
/// unreadable command would permanently stop every node that applies it.
#[derive(Debug, Default)]
pub(super) struct ReadableKinds(RwLock<BTreeSet<(Kind, u16)>>);

impl ReadableKinds {
    /// Whether this version can read all commands of an entry. Decodes the first command of each kind to find
    /// out.
    pub(super) fn is_readable<C: Command>(&self, entry: &Bytes) -> bool {
        let Some(fresh) = self.unchecked(entry.clone()) else { return false };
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

    /// The kinds in an entry that have not been checked yet; usually none, and then nothing is allocated.
    /// `None` if the entry is not a sequence of envelopes.
    fn unchecked(&self, mut entry: Bytes) -> Option<Vec<(Kind, u16)>> {
        let kinds = self.0.read();
        let mut fresh = Vec::new();
        while !entry.is_empty() {
            let (_, envelope) = Envelope::read(&mut entry).ok()?;
            let kind = (envelope.kind, envelope.version);
            if !kinds.contains(&kind) {
                fresh.push(kind);
            }
        }
        Some(fresh)
    }
}

fn decode_reply<R: Reply>(index: u64, bytes: &Bytes) -> Result<Committed<R>, ProposeError> {
    match R::decode(bytes) {
        Ok(reply) => Ok(Committed { index, reply }),
        // The command was written; only its reply cannot be read.
        Err(error) => Err(ProposeError::Unknown(format!("the reply cannot be read: {error}"))),
    }
}

impl<M: StateMachine> Core<M> {
    /// Why a proposal was not written before its deadline. If there is a leader, and it was never asked, the
    /// queue was too long.
    pub(super) fn timeout_error(&self, write_state: &WriteState) -> ProposeError {
        let has_leader = self.leadership.borrow().leader.is_some() && !self.leader_contact.is_quorum_lost();
        if has_leader && !write_state.was_requeued.load(Ordering::Relaxed) {
            ProposeError::Overloaded
        } else {
            ProposeError::NoLeader
        }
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
        if core.is_stopped() {
            return Err(ProposeError::Stopped);
        }
        let bytes = proposal.command.size_hint();
        if bytes > MAX_ENTRY_SIZE {
            return Err(ProposeError::TooLarge { bytes });
        }
        if core.leader_contact.is_quorum_lost() {
            return Err(ProposeError::NoLeader);
        }
        let Some(_permit) = core.limiter.try_acquire(bytes) else { return Err(ProposeError::Overloaded) };

        let write_state = Arc::new(WriteState::default());
        let (response, outcome) = oneshot::channel();
        let waiter =
            Waiter { write_state: Arc::clone(&write_state), reply: response, deadline, forwarded: false };
        let timer = core.metrics.proposal_seconds.start_timer();
        if core.queue.send(QueueItem::Single(Proposal { submitted: proposal, waiter })).is_err() {
            return Err(ProposeError::Stopped);
        }

        let ended = tokio::time::timeout_at(deadline.into(), outcome).await;
        timer.observe_duration();

        let error = match ended {
            Ok(Ok(ProposalOutcome::Applied { index, reply: bytes })) => return decode_reply(index, &bytes),
            Ok(Ok(ProposalOutcome::Rejected(error))) => error,
            Ok(Ok(ProposalOutcome::NotLeader(_))) => ProposeError::NoLeader,
            Ok(Ok(ProposalOutcome::Indeterminate(reason))) => ProposeError::Unknown(reason),
            // Nobody answered: the group has ended, or the deadline has passed.
            Ok(Err(_)) if write_state.cancel() => ProposeError::Stopped,
            Err(_) if write_state.cancel() => core.timeout_error(&write_state),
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
        if core.is_stopped() {
            return Err(ProposeError::Stopped);
        }
        if proposals.is_empty() {
            return Ok(Vec::new());
        }
        if core.leader_contact.is_quorum_lost() {
            return Err(ProposeError::LeadershipMoved);
        }
        let bytes = proposals.iter().map(|proposal| proposal.command.size_hint()).sum();
        let Some(_permit) = core.limiter.try_acquire(bytes) else { return Err(ProposeError::Overloaded) };
        let write_state = Arc::new(WriteState::default());
        let (response, outcome) = oneshot::channel();
        let item = AtomicProposal {
            term,
            submitted: proposals,
            write_state: Arc::clone(&write_state),
            reply: response,
        };
        if core.queue.send(QueueItem::Atomic(item)).is_err() {
            return Err(ProposeError::Stopped);
        }
        match tokio::time::timeout_at(deadline.into(), outcome).await {
            Ok(Ok(Ok((index, replies)))) => replies.iter().map(|bytes| decode_reply(index, bytes)).collect(),
            Ok(Ok(Err(error))) => Err(error),
            Ok(Err(_)) if write_state.cancel() => Err(ProposeError::Stopped),
            Err(_) if write_state.cancel() => match core.leading() {
                Some(leader) if leader.term == term => Err(core.timeout_error(&write_state)),
                _ => Err(ProposeError::LeadershipMoved),
            },
            _ => Err(ProposeError::Unknown("no answer before the deadline".to_owned())),
        }
    }

    async fn read_barrier(&self, deadline: Instant) -> Result<u64, ReadError> {
        self.core.barrier(deadline).await
    }

    fn leadership(&self) -> Leadership {
        *self.core.leadership.borrow()
    }

    async fn leadership_changed(&self, previous: Leadership) -> Leadership {
        let mut leadership = self.core.leadership.clone();
        let changed = leadership.wait_for(|now| *now != previous).await.map(|now| *now);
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
    fn cancelling_a_proposal_succeeds_only_if_it_is_certainly_unsent() {
        let write_state = WriteState::default();
        assert!(write_state.cancel(), "never sent");
        assert!(!write_state.mark_sent(), "and never will be");

        let write_state = WriteState::default();
        assert!(write_state.mark_sent());
        write_state.mark_unsent();
        assert!(write_state.cancel(), "taken back");

        let write_state = WriteState::default();
        assert!(write_state.mark_sent());
        assert!(!write_state.cancel(), "on its way");

        let write_state = WriteState::default();
        assert!(write_state.mark_sent());
        write_state.mark_indeterminate();
        assert!(write_state.mark_sent(), "may be asked again");
        write_state.mark_unsent();
        assert!(!write_state.cancel(), "the first time stays in doubt");
    }

    #[test]
    fn refuses_above_either_limit_and_recovers() {
        let load = ProposalLimiter::new(2, 100.into(), IntGauge::new("a", "a").unwrap());
        let first = load.try_acquire(10).unwrap();
        let second = load.try_acquire(10).unwrap();
        assert!(load.try_acquire(10).is_none());
        drop(first);
        drop(second);
        let pressure = load.try_acquire(200).unwrap();
        assert!(load.try_acquire(1).is_none(), "bytes are full");
        drop(pressure);
        assert!(load.try_acquire(1).is_some());
    }
}
