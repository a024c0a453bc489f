//! The batcher's queue: commands that wait for the next log entries, and their callers.

use std::collections::VecDeque;

use hub_core::codec::{Command, Submitted};
use hub_core::id::NodeId;
use hub_core::port::ProposeError;

use super::proposal::{AtomicProposal, AtomicReplySender, Proposal, ProposalOutcome, QueueItem, Waiter};

/// Maximum number of commands and bytes in one entry. Proposals that arrive later wait until the entry is
/// applied, so larger entries would not pay off.
const MAX_BATCH_COMMANDS: usize = 1_000;
const MAX_BATCH_BYTES: usize = 256 << 10;

/// A caller that waits for the replies to its commands.
pub(super) enum Caller {
    Single(Waiter),
    /// With this many commands, which are written together.
    Atomic(usize, AtomicReplySender),
}

impl Caller {
    const fn count(&self) -> usize {
        match self {
            Self::Single(_) => 1,
            Self::Atomic(count, _) => *count,
        }
    }

    pub(super) fn reject(self, refusal: ProposeError) {
        match self {
            Self::Single(waiter) => waiter.complete(ProposalOutcome::Rejected(refusal)),
            Self::Atomic(_, reply) => drop(reply.send(Err(refusal))),
        }
    }
}

/// Each caller with its share of the commands.
pub(super) fn split_by_caller<T>(
    all: Vec<T>,
    callers: Vec<Caller>,
) -> impl Iterator<Item = (Vec<T>, Caller)> {
    let mut all = all.into_iter();
    callers.into_iter().map(move |caller| (all.by_ref().take(caller.count()).collect(), caller))
}

/// The batcher's queue, in two lanes that share each entry: single proposals, and groups of proposals that
/// must be written together.
///
/// Groups claim and settle deliveries, a few at a time. In a shared queue, they would wait behind thousands
/// of new messages, and accepted messages would pile up.
pub(super) struct ProposalQueue<C> {
    singles: VecDeque<Proposal<C>>,
    atomic: VecDeque<AtomicProposal<C>>,
}

impl<C: Command> ProposalQueue<C> {
    pub(super) const fn new() -> Self {
        Self { singles: VecDeque::new(), atomic: VecDeque::new() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.singles.is_empty() && self.atomic.is_empty()
    }

    /// Whether everything in the queue can be written a little later.
    pub(super) fn can_wait(&self) -> bool {
        let commands = || self.atomic.iter().flat_map(|group| &group.submitted);
        self.singles.is_empty() && commands().all(|submitted| submitted.command.can_wait())
    }

    pub(super) fn push(&mut self, item: QueueItem<C>) {
        match item {
            QueueItem::Single(pending) => self.singles.push_back(pending),
            QueueItem::Atomic(group) => self.atomic.push_back(group),
        }
    }

    pub(super) fn clear(&mut self) {
        self.singles.clear();
        self.atomic.clear();
    }

    /// Drops proposals whose callers have given up.
    pub(super) fn shed(&mut self) {
        self.singles.retain(|Proposal { waiter, .. }| {
            !waiter.write_state.is_cancelled() && !waiter.reply.is_closed()
        });
        self.atomic.retain(|group| !group.write_state.is_cancelled() && !group.reply.is_closed());
    }

    /// Rejects the proposals that only this node could write. `leader` is the node that leads now, if there
    /// is one.
    pub(super) fn reject_leader_only(&mut self, leader: Option<NodeId>) {
        let each = std::mem::take(&mut self.singles).into_iter();
        let (forwarded, own): (VecDeque<_>, _) = each.partition(|pending| pending.waiter.forwarded);
        self.singles = own;
        for pending in forwarded {
            pending.waiter.complete(ProposalOutcome::NotLeader(leader));
        }
        for group in self.atomic.drain(..) {
            drop(group.reply.send(Err(ProposeError::LeadershipMoved)));
        }
    }

    /// Takes the commands of the next entry, with their callers. Refuses groups that belong to another term.
    pub(super) fn take_entry(&mut self, term: u64) -> (Vec<Submitted<C>>, Vec<Caller>) {
        let mut submitted = Vec::new();
        let mut callers = Vec::new();
        let mut bytes = 0;
        while bytes < MAX_BATCH_BYTES
            && let Some(group) = self.atomic.pop_front()
        {
            if group.term != term {
                drop(group.reply.send(Err(ProposeError::LeadershipMoved)));
            } else if group.write_state.mark_sent() {
                bytes += group.submitted.iter().map(|one| one.command.size_hint()).sum::<usize>();
                callers.push(Caller::Atomic(group.submitted.len(), group.reply));
                submitted.extend(group.submitted);
            }
        }
        for pending in self.take_singles() {
            callers.push(Caller::Single(pending.waiter));
            submitted.push(pending.submitted);
        }
        (submitted, callers)
    }

    /// Takes single proposals for one entry, or for one message to the leader.
    pub(super) fn take_singles(&mut self) -> Vec<Proposal<C>> {
        let mut batch = Vec::new();
        let mut bytes = 0;
        while batch.len() < MAX_BATCH_COMMANDS {
            let Some(pending) = self.singles.front() else { break };
            bytes += pending.submitted.command.size_hint();
            if bytes > MAX_BATCH_BYTES && !batch.is_empty() {
                break;
            }
            batch.extend(self.singles.pop_front().filter(|pending| pending.waiter.write_state.mark_sent()));
        }
        batch
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Instant;

    use hub_core::control::Command;
    use hub_core::id::RequestId;
    use hub_core::port::Submitted;
    use tokio::sync::oneshot;
    use uuid::Uuid;

    use super::*;
    use crate::group::proposal::WriteState;

    fn submitted() -> Submitted<Command> {
        Submitted { request: RequestId(Uuid::nil()), command: Command::Remove { node: NodeId(1) } }
    }

    #[expect(clippy::disallowed_methods, reason = "the test needs some instant")]
    fn one(forwarded: bool) -> (QueueItem<Command>, oneshot::Receiver<ProposalOutcome>) {
        let (reply, outcome) = oneshot::channel();
        let waiter = Waiter { write_state: Arc::default(), reply, deadline: Instant::now(), forwarded };
        (QueueItem::Single(Proposal { submitted: submitted(), waiter }), outcome)
    }

    fn together(write_state: Arc<WriteState>) -> QueueItem<Command> {
        QueueItem::Atomic(AtomicProposal {
            term: 1,
            submitted: vec![submitted()],
            write_state,
            reply: oneshot::channel().0,
        })
    }

    /// The number of groups and of single proposals in each entry.
    fn entries(queue: &mut ProposalQueue<Command>) -> Vec<(usize, usize)> {
        let cuts = std::iter::from_fn(|| Some(queue.take_entry(1).1).filter(|callers| !callers.is_empty()));
        let is_group = |caller: &&Caller| matches!(caller, Caller::Atomic(..));
        cuts.map(|callers| {
            let groups = callers.iter().filter(is_group).count();
            (groups, callers.len() - groups)
        })
        .collect()
    }

    #[test]
    fn neither_lane_waits_for_the_whole_of_the_other() {
        let mut queue = ProposalQueue::new();
        for _ in 0..2_500 {
            queue.push(one(false).0);
        }
        for _ in 0..4 {
            queue.push(together(Arc::default()));
        }
        assert_eq!(entries(&mut queue), [(4, 1_000), (0, 1_000), (0, 500)]);
        assert!(queue.is_empty());
    }

    #[test]
    fn a_cancelled_proposal_is_not_written() {
        let mut queue = ProposalQueue::new();
        let given_up = Arc::<WriteState>::default();
        let wanted = Arc::default();
        assert!(given_up.cancel());
        queue.push(together(given_up));
        queue.push(together(wanted));
        assert_eq!(entries(&mut queue), [(1, 0)]);
    }

    #[test]
    fn a_follower_keeps_only_writes_that_it_may_forward() {
        let mut queue = ProposalQueue::new();
        let (own, _waits) = one(false);
        let (forwarded, mut ended) = one(true);
        queue.push(forwarded);
        queue.push(own);
        queue.push(together(Arc::default()));
        queue.reject_leader_only(Some(NodeId(2)));
        assert!(matches!(ended.try_recv(), Ok(ProposalOutcome::NotLeader(Some(NodeId(2))))));
        assert_eq!(entries(&mut queue), [(0, 1)]);
    }
}
