//! The batcher's queue: commands that wait for the next log entries, and their callers.

use std::collections::VecDeque;

use hub_core::codec::{Command, Submitted};
use hub_core::id::NodeId;
use hub_core::port::ProposeError;

use super::proposal::{GroupReply, InTerm, Item, Outcome, Pending, Waiter};

/// Maximum number of commands and bytes in one entry. Proposals that arrive later wait until the entry is applied, so larger
/// entries would not pay off.
const ENTRY_COMMANDS: usize = 1_000;
const ENTRY_BYTES: usize = 256 << 10;

/// A caller that waits for the replies to its commands.
pub(super) enum Caller {
    One(Waiter),
    /// With this many commands, which are written together.
    Group(usize, GroupReply),
}

impl Caller {
    const fn count(&self) -> usize {
        match self {
            Self::One(_) => 1,
            Self::Group(count, _) => *count,
        }
    }

    pub(super) fn refuse(self, refusal: ProposeError) {
        match self {
            Self::One(waiter) => waiter.end(Outcome::Refused(refusal)),
            Self::Group(_, reply) => drop(reply.send(Err(refusal))),
        }
    }
}

/// Each caller with its share of the commands.
pub(super) fn shares<T>(all: Vec<T>, callers: Vec<Caller>) -> impl Iterator<Item = (Vec<T>, Caller)> {
    let mut all = all.into_iter();
    callers.into_iter().map(move |caller| (all.by_ref().take(caller.count()).collect(), caller))
}

/// The batcher's queue, in two lanes that share each entry: single proposals, and groups of proposals that must be written
/// together.
///
/// Groups claim and settle deliveries, a few at a time. In a shared queue, they would wait behind thousands of new messages, and
/// accepted messages would pile up.
pub(super) struct Lanes<C> {
    each: VecDeque<Pending<C>>,
    together: VecDeque<InTerm<C>>,
}

impl<C: Command> Lanes<C> {
    pub(super) const fn new() -> Self {
        Self { each: VecDeque::new(), together: VecDeque::new() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.each.is_empty() && self.together.is_empty()
    }

    /// Whether everything in the queue can be written a little later.
    pub(super) fn can_wait(&self) -> bool {
        let commands = || self.together.iter().flat_map(|group| &group.submitted);
        self.each.is_empty() && commands().all(|submitted| submitted.command.can_wait())
    }

    pub(super) fn push(&mut self, item: Item<C>) {
        match item {
            Item::One(pending) => self.each.push_back(pending),
            Item::Together(group) => self.together.push_back(group),
        }
    }

    pub(super) fn clear(&mut self) {
        self.each.clear();
        self.together.clear();
    }

    /// Drops proposals whose callers have given up.
    pub(super) fn shed(&mut self) {
        self.each.retain(|Pending { waiter, .. }| !waiter.ticket.is_cancelled() && !waiter.reply.is_closed());
        self.together.retain(|group| !group.ticket.is_cancelled() && !group.reply.is_closed());
    }

    /// Rejects the proposals that only this node could write. `leader` is the node that leads now, if there is one.
    pub(super) fn turn_away(&mut self, leader: Option<NodeId>) {
        let each = std::mem::take(&mut self.each).into_iter();
        let (forwarded, own): (VecDeque<_>, _) = each.partition(|pending| pending.waiter.forwarded);
        self.each = own;
        for pending in forwarded {
            pending.waiter.end(Outcome::NotLeader(leader));
        }
        for group in self.together.drain(..) {
            drop(group.reply.send(Err(ProposeError::LeadershipMoved)));
        }
    }

    /// Takes the commands of the next entry, with their callers. Refuses groups that belong to another term.
    pub(super) fn cut(&mut self, term: u64) -> (Vec<Submitted<C>>, Vec<Caller>) {
        let mut submitted = Vec::new();
        let mut callers = Vec::new();
        let mut bytes = 0;
        while bytes < ENTRY_BYTES
            && let Some(group) = self.together.pop_front()
        {
            if group.term != term {
                drop(group.reply.send(Err(ProposeError::LeadershipMoved)));
            } else if group.ticket.send() {
                bytes += group.submitted.iter().map(|one| one.command.size_hint()).sum::<usize>();
                callers.push(Caller::Group(group.submitted.len(), group.reply));
                submitted.extend(group.submitted);
            }
        }
        for pending in self.cut_batch() {
            callers.push(Caller::One(pending.waiter));
            submitted.push(pending.submitted);
        }
        (submitted, callers)
    }

    /// Takes single proposals for one entry, or for one message to the leader.
    pub(super) fn cut_batch(&mut self) -> Vec<Pending<C>> {
        let mut batch = Vec::new();
        let mut bytes = 0;
        while batch.len() < ENTRY_COMMANDS {
            let Some(pending) = self.each.front() else { break };
            bytes += pending.submitted.command.size_hint();
            if bytes > ENTRY_BYTES && !batch.is_empty() {
                break;
            }
            batch.extend(self.each.pop_front().filter(|pending| pending.waiter.ticket.send()));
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
    use crate::group::proposal::Ticket;

    fn submitted() -> Submitted<Command> {
        Submitted { request: RequestId(Uuid::nil()), command: Command::Remove { node: NodeId(1) } }
    }

    #[expect(clippy::disallowed_methods, reason = "the test needs some instant")]
    fn one(forwarded: bool) -> (Item<Command>, oneshot::Receiver<Outcome>) {
        let (reply, outcome) = oneshot::channel();
        let waiter = Waiter { ticket: Arc::default(), reply, deadline: Instant::now(), forwarded };
        (Item::One(Pending { submitted: submitted(), waiter }), outcome)
    }

    fn together(ticket: Arc<Ticket>) -> Item<Command> {
        Item::Together(InTerm { term: 1, submitted: vec![submitted()], ticket, reply: oneshot::channel().0 })
    }

    /// The number of groups and of single proposals in each entry.
    fn entries(lanes: &mut Lanes<Command>) -> Vec<(usize, usize)> {
        let cuts = std::iter::from_fn(|| Some(lanes.cut(1).1).filter(|callers| !callers.is_empty()));
        let is_group = |caller: &&Caller| matches!(caller, Caller::Group(..));
        cuts.map(|callers| {
            let groups = callers.iter().filter(is_group).count();
            (groups, callers.len() - groups)
        })
        .collect()
    }

    #[test]
    fn neither_lane_waits_for_the_whole_of_the_other() {
        let mut lanes = Lanes::new();
        for _ in 0..2_500 {
            lanes.push(one(false).0);
        }
        for _ in 0..4 {
            lanes.push(together(Arc::default()));
        }
        assert_eq!(entries(&mut lanes), [(4, 1_000), (0, 1_000), (0, 500)]);
        assert!(lanes.is_empty());
    }

    #[test]
    fn what_was_given_up_is_not_written() {
        let mut lanes = Lanes::new();
        let given_up = Arc::<Ticket>::default();
        let wanted = Arc::default();
        assert!(given_up.cancel());
        lanes.push(together(given_up));
        lanes.push(together(wanted));
        assert_eq!(entries(&mut lanes), [(1, 0)]);
    }

    #[test]
    fn a_follower_keeps_only_writes_that_it_may_forward() {
        let mut lanes = Lanes::new();
        let (own, _waits) = one(false);
        let (forwarded, mut ended) = one(true);
        lanes.push(forwarded);
        lanes.push(own);
        lanes.push(together(Arc::default()));
        lanes.turn_away(Some(NodeId(2)));
        assert!(matches!(ended.try_recv(), Ok(Outcome::NotLeader(Some(NodeId(2))))));
        assert_eq!(entries(&mut lanes), [(0, 1)]);
    }
}
