//! The replicator of tests: a group without other nodes, with faults that a test switches on.
//!
//! [`FakeReplicator`] has the leadership and the faults. Its [`FakeLog`] decides what a command does.

use std::collections::VecDeque;
use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Instant;

use async_trait::async_trait;
use hub_core::codec::{Command, Reply, decode_batch, encode_batch};
use hub_core::id::{NodeId, RequestId};
use hub_core::port::{
    AppliedMark, Clock, Committed, Entry, Leadership, ProposeError, ReadError, Replicator, Stamper,
    StateMachine, Submitted,
};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio_util::task::TaskTracker;

/// The outcome of a write: one reply for each proposal.
pub type Written<R> = Result<Vec<Committed<R>>, ProposeError>;

/// The log and the state machine behind a [`FakeReplicator`].
#[async_trait]
pub trait FakeLog: Send + Sync + 'static {
    type Command: Command;
    type Reply: Reply;

    /// Applies the proposals at once.
    async fn write(&self, term: u64, proposals: Vec<Submitted<Self::Command>>) -> Written<Self::Reply>;

    /// Serves a read barrier.
    async fn catch_up(&self) -> Result<u64, ReadError> {
        Ok(0)
    }
}

/// What goes wrong with a proposal.
#[derive(Clone, Debug)]
pub enum Fault {
    /// It is not written.
    Refused(ProposeError),
    /// It is written, but its reply is lost.
    ReplyLost,
    /// It is not written, and the call never returns, as if its process had died.
    Crash,
    /// It is written, but the leader dies before it replies. It is written again after
    /// [`FakeReplicator::end_failover`].
    Failover,
}

/// How a proposal was made. Several proposals in one call have the request id of the first.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProposeCall {
    Anywhere(RequestId),
    InTerm(u64, RequestId),
}

type Script<C> = Box<dyn FnMut(&C) -> Option<Fault> + Send>;

/// Dereferences to its log, so a test needs only one handle.
pub struct FakeReplicator<L: FakeLog> {
    log: Arc<L>,
    pub leadership: watch::Sender<Leadership>,
    /// While it is set, read barriers fail with it.
    pub read_fault: Mutex<Option<ReadError>>,
    /// The number of read barriers, including those that failed.
    pub barriers: AtomicU64,
    /// Notified when a read barrier fails with `read_fault`.
    pub read_refused: Notify,
    /// Notified when a proposal meets [`Fault::Crash`] or [`Fault::Failover`].
    pub crashed: Notify,
    /// Whether waiting for a change of the leadership panics.
    pub leadership_panics: AtomicBool,
    planned: Mutex<VecDeque<Option<Fault>>>,
    script: Mutex<Script<L::Command>>,
    calls: Mutex<Vec<ProposeCall>>,
    failover_ended: Notify,
    detached_writes: Option<TaskTracker>,
}

impl<L: FakeLog> FakeReplicator<L> {
    pub fn over(log: L, leadership: watch::Sender<Leadership>) -> Self {
        Self {
            log: Arc::new(log),
            leadership,
            read_fault: Mutex::default(),
            barriers: AtomicU64::default(),
            read_refused: Notify::new(),
            crashed: Notify::new(),
            leadership_panics: AtomicBool::default(),
            planned: Mutex::default(),
            script: Mutex::new(Box::new(|_| None)),
            calls: Mutex::default(),
            failover_ended: Notify::new(),
            detached_writes: None,
        }
    }

    /// Makes `propose_in_term` write in a task of its own, which goes on if the caller stops waiting.
    #[must_use]
    pub fn with_detached_writes(self) -> Self {
        Self { detached_writes: Some(TaskTracker::new()), ..self }
    }

    pub fn lead(&self, leadership: Leadership) {
        self.leadership.send_replace(leadership);
    }

    /// Queues one fault, or `None`, for each of the next calls.
    pub fn plan(&self, faults: impl IntoIterator<Item = impl Into<Option<Fault>>>) {
        self.planned.lock().extend(faults.into_iter().map(Into::into));
    }

    /// Whether calls have used all that was [planned](Self::plan).
    pub fn is_plan_done(&self) -> bool {
        self.planned.lock().is_empty()
    }

    /// From now on, `script` decides about each proposal for which nothing is [planned](Self::plan).
    pub fn set_faults(&self, script: impl FnMut(&L::Command) -> Option<Fault> + Send + 'static) {
        *self.script.lock() = Box::new(script);
    }

    /// Lets the proposal that has met [`Fault::Failover`] go on.
    pub fn end_failover(&self) {
        self.failover_ended.notify_one();
    }

    /// Returns the calls so far, including those that failed, and forgets them.
    pub fn take_calls(&self) -> Vec<ProposeCall> {
        std::mem::take(&mut self.calls.lock())
    }

    /// The number of calls that [`Self::take_calls`] would return.
    pub fn call_count(&self) -> usize {
        self.calls.lock().len()
    }

    fn next_fault(&self, proposals: &[Submitted<L::Command>]) -> Option<Fault> {
        let planned = self.planned.lock().pop_front();
        planned.unwrap_or_else(|| {
            let mut script = self.script.lock();
            proposals.iter().find_map(|proposal| script(&proposal.command))
        })
    }

    async fn write_with_faults(
        &self,
        term: u64,
        proposals: Vec<Submitted<L::Command>>,
        tasks: Option<&TaskTracker>,
    ) -> Written<L::Reply> {
        let write = |proposals| {
            let log = Arc::clone(&self.log);
            let write = async move { log.write(term, proposals).await };
            async move {
                match tasks {
                    Some(tasks) => tasks.spawn(write).await.map_err(unknown)?,
                    None => write.await,
                }
            }
        };

        match self.next_fault(&proposals) {
            None => write(proposals).await,
            Some(Fault::Refused(error)) => Err(error),
            Some(Fault::ReplyLost) => write(proposals).await.and(Err(unknown("the reply was lost"))),
            Some(Fault::Crash) => {
                self.crashed.notify_one();
                std::future::pending().await
            }
            Some(Fault::Failover) => {
                write(proposals.clone()).await?;
                self.crashed.notify_one();
                self.failover_ended.notified().await;
                write(proposals).await
            }
        }
    }
}

fn unknown(error: impl std::fmt::Display) -> ProposeError {
    ProposeError::Unknown(error.to_string())
}

impl<L: FakeLog> Deref for FakeReplicator<L> {
    type Target = L;

    fn deref(&self) -> &L {
        &self.log
    }
}

#[async_trait]
impl<L: FakeLog> Replicator<L::Command, L::Reply> for FakeReplicator<L> {
    async fn propose(
        &self,
        proposal: Submitted<L::Command>,
        _deadline: Instant,
    ) -> Result<Committed<L::Reply>, ProposeError> {
        self.calls.lock().push(ProposeCall::Anywhere(proposal.request));
        let mut replies = self.write_with_faults(self.leadership().term, vec![proposal], None).await?;
        replies.pop().ok_or_else(|| unknown("no reply"))
    }

    async fn propose_in_term(
        &self,
        term: u64,
        proposals: Vec<Submitted<L::Command>>,
        _deadline: Instant,
    ) -> Written<L::Reply> {
        self.calls.lock().extend(proposals.first().map(|first| ProposeCall::InTerm(term, first.request)));
        if self.leadership().term != term {
            return Err(ProposeError::LeadershipMoved);
        }
        self.write_with_faults(term, proposals, self.detached_writes.as_ref()).await
    }

    async fn read_barrier(&self, _deadline: Instant) -> Result<u64, ReadError> {
        self.barriers.fetch_add(1, Ordering::SeqCst);
        let fault = self.read_fault.lock().clone();
        if let Some(error) = fault {
            self.read_refused.notify_one();
            return Err(error);
        }
        self.log.catch_up().await
    }

    fn leadership(&self) -> Leadership {
        *self.leadership.borrow()
    }

    async fn leadership_changed(&self, seen: Leadership) -> Leadership {
        assert!(!self.leadership_panics.load(Ordering::SeqCst), "on purpose");
        let mut leadership = self.leadership.subscribe();
        // `self` has the sender, so the channel cannot close.
        leadership.wait_for(|now| *now != seen).await.map_or(seen, |now| *now)
    }
}

/// A replicator over a real state machine.
pub type LocalReplicator<M> = FakeReplicator<MachineLog<M>>;

impl<M: StateMachine> LocalReplicator<M> {
    /// Creates a replicator that leads from the start, in term 1.
    pub fn new(
        machine: M,
        node: NodeId,
        stamper: Arc<dyn Stamper<M::Command>>,
        clock: Arc<dyn Clock>,
    ) -> Self {
        let log = MachineLog { machine: tokio::sync::Mutex::new(machine), stamper, clock };
        Self::over(log, watch::Sender::new(Leadership { term: 1, leader: Some(node), ready: true }))
    }
}

/// Applies commands in order. Stamps, encodes and decodes them like the real log.
pub struct MachineLog<M: StateMachine> {
    machine: tokio::sync::Mutex<M>,
    stamper: Arc<dyn Stamper<M::Command>>,
    clock: Arc<dyn Clock>,
}

impl<M: StateMachine> MachineLog<M> {
    /// Locks the machine, so that nothing is applied.
    pub async fn machine(&self) -> tokio::sync::MutexGuard<'_, M> {
        self.machine.lock().await
    }
}

#[async_trait]
impl<M: StateMachine> FakeLog for MachineLog<M> {
    type Command = M::Command;
    type Reply = M::Reply;

    async fn write(&self, term: u64, mut proposals: Vec<Submitted<M::Command>>) -> Written<M::Reply> {
        let mut machine = self.machine.lock().await;
        let now = self.clock.now();
        let first = self.stamper.first_command(term);
        let unrequested = usize::from(first.is_some());
        proposals.splice(..0, first);
        self.stamper.stamp(term, now, &mut proposals);

        let batch = decode_batch::<M::Command>(encode_batch(now, &proposals)).map_err(unknown)?;
        let index = machine.applied().index + 1;
        let entry =
            Entry { index, term, now: batch.now, commands: batch.commands.into_iter().flatten().collect() };
        let mark = AppliedMark { index, opaque: index.to_be_bytes().to_vec().into() };
        let replies = machine.apply(vec![entry], mark).await.map_err(unknown)?;

        replies
            .into_iter()
            .flatten()
            .skip(unrequested)
            .map(|reply| Ok(Committed { index, reply: M::Reply::decode(&reply.encode()).map_err(unknown)? }))
            .collect()
    }

    async fn catch_up(&self) -> Result<u64, ReadError> {
        Ok(self.machine.lock().await.applied().index)
    }
}
