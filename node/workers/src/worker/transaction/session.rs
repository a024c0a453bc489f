//! Drives all transactions during one term of leadership: follows the state, does what it requires, and reports the results to
//! the cluster. A new leader knows nothing of earlier calls, so it begins with every open transaction, oldest first.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use hub_core::control::{Command, Step, TransactionCommand};
use hub_core::id::{BranchId, MessageId, RequestId};
use hub_core::port::{HoldEnd, ProposeError, StoreError, Submitted};
use hub_core::time::Timestamp;
use hub_core::transaction::{
    Branch, Call, End, KEPT, Outcome, Participant, Phase, Status, Transaction, TransactionId, Transactions,
    Vote,
};
use tokio_util::sync::{CancellationToken, DropGuard};
use uuid::Uuid;

use super::caller::{Caller, STUCK_PAUSE, Task};
use super::driver::Ports;
use super::lost::Search;
use super::report::{AT_ONCE, count_fitting};
use crate::dying;

/// Time limit for a report to the cluster or the store.
const TELL: Duration = Duration::from_secs(5);
/// The pause after a failed report.
const PAUSE: Duration = Duration::from_millis(200);
/// Approximate maximum of messages released or cancelled in one write.
const MESSAGES: usize = 2_000;
/// A new leader extends the time for votes by this much, so that an election by itself aborts nothing.
const GRACE: Duration = Duration::from_secs(2);
/// Maximum number of ended transactions that stay in the state because an operator must settle them. Older ones are archived.
const SPLITS: usize = 10_000;
/// How long to sleep when nothing is due.
const LONG: Duration = Duration::from_secs(3_600);
/// The reason that is recorded for a missing vote. It counts as a no.
pub(super) const LATE: &str = "it did not vote in time";

/// A finished task.
enum Done {
    /// The search for a lost decision has reported its result, or was cancelled.
    Searched,
    Voted(TransactionId, BranchId, Option<Vote>),
    Told(TransactionId, BranchId, Option<End>),
    Driven(Vec<Step>, Result<(), ProposeError>),
    Settled(Vec<Arc<Transaction>>, Result<(), StoreError>),
    Archived(Vec<Arc<Transaction>>, Result<(), StoreError>),
}

/// The votes on a transaction while they are collected, or the search for its lost decision. Dropping this cancels the requests.
struct Votes {
    votes: Vec<(BranchId, Vote)>,
    missing: usize,
    _asking: DropGuard,
}

/// One term of leadership.
pub(super) struct Session<'a> {
    ports: &'a Ports,
    caller: &'a Arc<Caller>,
    term: u64,
    began: Timestamp,
    /// The state that was followed last.
    seen: Transactions,
    /// No state was followed yet. An earlier leader has counted the decisions in the first one.
    first: bool,
    votes: HashMap<TransactionId, Votes>,
    /// Branches that are being sent the decision.
    telling: HashMap<(TransactionId, BranchId), DropGuard>,
    /// When transactions time out, and when they may be forgotten. Some entries may be outdated.
    deadlines: BTreeSet<(Timestamp, TransactionId)>,
    forgets: BTreeSet<(Timestamp, TransactionId)>,
    /// What to report and write next, and whether the last batch is still being written.
    steps: Vec<Step>,
    driving: bool,
    unsettled: Vec<Arc<Transaction>>,
    settling: bool,
    ended: Vec<Arc<Transaction>>,
    archiving: bool,
    /// Ended transactions with a branch that did not follow the decision: operators see them until they are settled.
    splits: BTreeSet<TransactionId>,
    work: FuturesUnordered<BoxFuture<'static, Done>>,
}

impl<'a> Session<'a> {
    pub(super) fn new(ports: &'a Ports, caller: &'a Arc<Caller>, term: u64) -> Self {
        Self {
            ports,
            caller,
            term,
            began: ports.clock.now(),
            seen: Transactions::default(),
            first: true,
            votes: HashMap::new(),
            telling: HashMap::new(),
            deadlines: BTreeSet::new(),
            forgets: BTreeSet::new(),
            steps: Vec::new(),
            driving: false,
            unsettled: Vec::new(),
            settling: false,
            ended: Vec::new(),
            archiving: false,
            splits: BTreeSet::new(),
            work: FuturesUnordered::new(),
        }
    }

    /// Runs until it is dropped, or the state channel closes.
    pub(super) async fn run(mut self) {
        let mut registry = self.ports.registry.clone();
        loop {
            let now = registry.borrow_and_update().transactions.clone();
            self.follow(now);
            let wait = self.pump();
            tokio::select! {
                Some(done) = self.work.next(), if !self.work.is_empty() => {
                    self.on_done(done);
                    // Everything that is ready by now is reported in the same log entry.
                    while let Some(Some(done)) = self.work.next().now_or_never() {
                        self.on_done(done);
                    }
                }
                changed = registry.changed() => if changed.is_err() {
                    return;
                },
                () = tokio::time::sleep(wait) => {}
            }
        }
    }

    fn follow(&mut self, now: Transactions) {
        let before = std::mem::replace(&mut self.seen, now.clone());
        for (id, change) in now.since(&before) {
            match change {
                Some(transaction) => self.react(before.get(id), transaction),
                None => drop(self.votes.remove(&id)),
            }
        }
        self.first = false;
    }

    /// Starts the work that a changed transaction requires.
    fn react(&mut self, before: Option<&Arc<Transaction>>, transaction: &Arc<Transaction>) {
        let id = transaction.id;
        if self.may_be_decided(transaction) {
            self.search(transaction);
            return;
        }
        let was_searched = before.is_some_and(|before| self.may_be_decided(before));
        if was_searched {
            self.votes.remove(&id);
        }
        match &transaction.phase {
            Phase::Active { until } | Phase::Prepared { until } => {
                self.votes.remove(&id);
                self.deadlines.insert((*until, id));
            }
            Phase::Preparing { until, .. } => {
                let until = (*until).max(self.began.plus(GRACE));
                self.deadlines.insert((until, id));
                if !self.votes.contains_key(&id) {
                    let was_active = before.is_none_or(|before| before.status() == Status::Active);
                    let is_fresh = was_active && !self.first && !was_searched;
                    // If a later leader has frozen it, this one is about to learn that it no longer leads.
                    let may_collect = !is_fresh || transaction.epoch <= self.term;
                    if may_collect && !(is_fresh && self.refuse(transaction)) {
                        self.collect(transaction, until);
                    }
                }
            }
            Phase::Decided { settled, ended_at, .. } => {
                self.votes.remove(&id);
                let is_newly_decided = before.is_none_or(|before| before.decision().is_none());
                if is_newly_decided && !self.first {
                    dying::reach("decided");
                    self.caller.metrics.decided(transaction);
                }
                if is_newly_decided && !settled {
                    self.unsettled.push(Arc::clone(transaction));
                }
                self.tell(transaction);
                if ended_at.is_some() {
                    let is_newly_ended = before.is_none_or(|before| !before.status().is_final());
                    if is_newly_ended && !self.first {
                        self.caller.metrics.ended(transaction);
                    }
                    self.put_away(transaction);
                }
            }
        }
    }

    /// Archives an ended transaction, unless an operator must settle it.
    fn put_away(&mut self, transaction: &Arc<Transaction>) {
        if !transaction.needs_operator() {
            self.splits.remove(&transaction.id);
            self.ended.push(Arc::clone(transaction));
            return;
        }
        self.splits.insert(transaction.id);
        if self.splits.len() > SPLITS {
            let oldest = self.splits.pop_first().and_then(|id| self.seen.get(id));
            self.ended.extend(oldest.cloned());
        }
    }

    /// Aborts a transaction before anybody is asked to vote, if a participant is out of reach. Returns whether it did. No
    /// participant has prepared anything, so none needs the decision. Once any of them has been asked, only the answers and
    /// the deadline decide.
    fn refuse(&mut self, transaction: &Transaction) -> bool {
        let participants = || transaction.branches.iter().map(|branch| &branch.participant);
        let vote = |participant: &Participant| {
            let reason = self.caller.out_of_reach(&participant.service)?.into();
            Some((participant.id.clone(), Vote::No { reason }))
        };
        let votes: Vec<_> = participants().filter_map(vote).collect();
        if votes.is_empty() {
            return false;
        }
        let id = transaction.id;
        let ends = participants().map(|participant| (participant.id.clone(), End::Done)).collect();
        let asking = CancellationToken::new().drop_guard();
        self.votes.insert(id, Votes { votes: Vec::new(), missing: 0, _asking: asking });
        self.steps.extend([Step::Voted { id, votes }, Step::Acknowledged { id, ends }]);
        true
    }

    fn may_be_decided(&self, transaction: &Transaction) -> bool {
        self.ports.registry.borrow().may_be_decided(transaction, self.term)
    }

    /// Looks for the decision on a transaction that was open when the cluster was recovered or restored. Meanwhile, the
    /// transaction does not time out.
    fn search(&mut self, transaction: &Arc<Transaction>) {
        let search = Search {
            caller: Arc::clone(self.caller),
            control: Arc::clone(&self.ports.control),
            term: self.term,
            transaction: Arc::clone(transaction),
        };
        let asking = CancellationToken::new();
        let stop = asking.clone();
        let work = async move {
            stop.run_until_cancelled(search.run()).await;
            Done::Searched
        };
        self.work.push(work.boxed());
        let votes = Votes { votes: Vec::new(), missing: 0, _asking: asking.drop_guard() };
        self.votes.insert(transaction.id, votes);
    }

    /// Asks all participants for their votes at the same time.
    fn collect(&mut self, transaction: &Arc<Transaction>, deadline: Timestamp) {
        let asking = CancellationToken::new();
        for branch in &transaction.branches {
            let task = self.task(transaction, branch, deadline);
            let caller = Arc::clone(self.caller);
            let stop = asking.clone();
            let work = async move {
                let vote = stop.run_until_cancelled(caller.collect(&task)).await.flatten();
                Done::Voted(task.transaction.id, task.participant.id, vote)
            };
            self.work.push(work.boxed());
        }
        let missing = transaction.branches.len();
        let votes = Votes { votes: Vec::new(), missing, _asking: asking.drop_guard() };
        self.votes.insert(transaction.id, votes);
    }

    /// Sends the decision to the participants that need it, and stops sending it to those that no longer do.
    fn tell(&mut self, transaction: &Arc<Transaction>) {
        for branch in &transaction.branches {
            let place = (transaction.id, branch.participant.id.clone());
            if !branch.is_open() {
                self.telling.remove(&place);
            } else if !self.telling.contains_key(&place) {
                self.tell_branch(transaction, branch, Duration::ZERO);
            }
        }
    }

    fn tell_branch(&mut self, transaction: &Arc<Transaction>, branch: &Branch, after: Duration) {
        let call = match transaction.decision().map(|decision| decision.outcome) {
            Some(Outcome::Committed) => Call::Commit,
            Some(Outcome::Aborted) => Call::Abort,
            None => return,
        };
        let task = self.task(transaction, branch, self.ports.clock.now());
        let caller = Arc::clone(self.caller);
        let stop = CancellationToken::new();
        let place = (transaction.id, branch.participant.id.clone());
        self.telling.insert(place, stop.clone().drop_guard());
        let work = async move {
            let told = async {
                caller.pause(&task.participant.service, after).await;
                caller.tell(&task, call).await
            };
            let end = stop.run_until_cancelled(told).await;
            Done::Told(task.transaction.id, task.participant.id, end)
        };
        self.work.push(work.boxed());
    }

    fn task(&self, transaction: &Arc<Transaction>, branch: &Branch, deadline: Timestamp) -> Task {
        let transaction = Arc::clone(transaction);
        let participant = branch.participant.clone();
        Task { transaction, participant, epoch: self.term, deadline }
    }

    /// Starts the writes that are due. Returns how long to sleep if nothing happens.
    fn pump(&mut self) -> Duration {
        let now = self.ports.clock.now();
        while let Some((at, id)) = self.deadlines.first().copied().filter(|(at, _)| *at <= now) {
            self.deadlines.remove(&(at, id));
            let expires_at = self.seen.get(id).and_then(|transaction| transaction.expires_at());
            if expires_at.is_some_and(|at| at <= now) {
                // If votes are missing, the first step decides, and the second one has no effect.
                self.steps.extend(self.overdue(id));
                self.steps.push(Step::Expired(id));
            }
        }
        while let Some((at, id)) = self.forgets.first().copied().filter(|(at, _)| *at <= now) {
            self.forgets.remove(&(at, id));
            self.steps.push(Step::Forget(id));
        }
        self.drive();
        self.settle();
        self.archive();
        let next = [self.deadlines.first(), self.forgets.first()].into_iter().flatten().min();
        next.map_or(LONG, |(at, _)| at.since(now).max(Duration::from_millis(1)))
    }

    /// The votes on a transaction when the time for them is over. Each missing vote counts as a no, so that the transaction shows
    /// who did not vote. `None` if no vote is missing, or if one is a no: such votes are already being reported.
    fn overdue(&self, id: TransactionId) -> Option<Step> {
        let transaction = self.seen.get(id)?;
        let known = self.votes.get(&id)?;
        if known.missing == 0 || known.votes.iter().any(|(_, vote)| matches!(vote, Vote::No { .. })) {
            return None;
        }
        let mut votes = known.votes.clone();
        for Branch { participant, .. } in &transaction.branches {
            if !known.votes.iter().any(|(branch, _)| *branch == participant.id) {
                votes.push((participant.id.clone(), Vote::No { reason: LATE.into() }));
            }
        }
        Some(Step::Voted { id, votes })
    }

    /// Reports the next steps to the cluster, one batch at a time.
    fn drive(&mut self) {
        if self.driving || self.steps.is_empty() {
            return;
        }
        self.driving = true;
        let steps: Vec<Step> = self.steps.drain(..count_fitting(&self.steps)).collect();
        let control = Arc::clone(&self.ports.control);
        let term = self.term;
        let deadline = self.ports.clock.instant() + TELL;
        let work = async move {
            let command = TransactionCommand::Drive { term, steps: steps.clone() };
            // Each step checks its own guard, so the request id does not matter.
            let request = RequestId(Uuid::nil());
            let proposal = Submitted { request, command: Command::Transaction(command) };
            let told = control.propose_in_term(term, vec![proposal], deadline).await;
            if let Err(error) = &told {
                tracing::debug!(%error, "progress of transactions could not be reported to the cluster");
                tokio::time::sleep(PAUSE).await;
            }
            Done::Driven(steps, told.map(drop))
        };
        self.work.push(work.boxed());
    }

    /// Releases or cancels the held messages of decided transactions, one batch at a time.
    fn settle(&mut self) {
        if self.settling || self.unsettled.is_empty() {
            return;
        }
        self.settling = true;
        let mut transactions = Vec::new();
        let mut hold_ends = Vec::new();
        while hold_ends.len() < MESSAGES {
            let Some(transaction) = self.unsettled.pop() else { break };
            hold_ends.extend(hold_ends_of(&transaction));
            transactions.push(transaction);
        }
        let store = Arc::clone(&self.ports.store);
        let deadline = self.ports.clock.instant() + TELL;
        let work = async move {
            let told = store.end_hold(hold_ends, deadline).await.map(drop);
            if let Err(error) = &told {
                tracing::debug!(%error, "messages of transactions could not be released or cancelled yet");
                tokio::time::sleep(PAUSE).await;
            }
            Done::Settled(transactions, told)
        };
        self.work.push(work.boxed());
    }

    /// Archives ended transactions, one batch at a time.
    fn archive(&mut self) {
        if self.archiving || self.ended.is_empty() {
            return;
        }
        self.archiving = true;
        let ended: Vec<_> = self.ended.drain(..self.ended.len().min(AT_ONCE)).collect();
        let store = Arc::clone(&self.ports.store);
        let deadline = self.ports.clock.instant() + TELL;
        let work = async move {
            let told = store.archive(ended.clone(), deadline).await;
            if let Err(error) = &told {
                tracing::debug!(%error, "ended transactions could not be archived yet");
                tokio::time::sleep(PAUSE).await;
            }
            Done::Archived(ended, told)
        };
        self.work.push(work.boxed());
    }

    fn on_done(&mut self, done: Done) {
        match done {
            Done::Searched => {}
            Done::Voted(id, branch, vote) => self.on_vote(id, branch, vote),
            Done::Told(id, branch, end) => self.on_end(id, branch, end),
            Done::Driven(steps, told) => {
                self.driving = false;
                if told.is_err() {
                    self.steps.extend(steps);
                }
            }
            Done::Settled(transactions, told) => {
                self.settling = false;
                dying::reach("settled");
                match told {
                    Ok(()) => self.steps.extend(transactions.iter().map(|one| Step::Settled(one.id))),
                    Err(_) => self.unsettled.extend(transactions),
                }
            }
            Done::Archived(ended, told) => {
                self.archiving = false;
                dying::reach("archived");
                match told {
                    Ok(()) => self
                        .forgets
                        .extend(ended.iter().filter_map(|one| Some((one.ended_at()?.plus(KEPT), one.id)))),
                    Err(_) => self.ended.extend(ended),
                }
            }
        }
    }

    /// Reports the votes to the cluster once they decide something: when all have arrived, or one is a no.
    fn on_vote(&mut self, id: TransactionId, branch: BranchId, vote: Option<Vote>) {
        let (Some(vote), Some(known)) = (vote, self.votes.get_mut(&id)) else { return };
        let is_no = matches!(vote, Vote::No { .. });
        known.votes.push((branch, vote));
        known.missing = known.missing.saturating_sub(1);
        if is_no || known.missing == 0 {
            dying::reach("voted");
            self.steps.push(Step::Voted { id, votes: known.votes.clone() });
        }
    }

    fn on_end(&mut self, id: TransactionId, branch: BranchId, end: Option<End>) {
        dying::reach("told");
        // The branch stays in `telling` until the cluster has recorded its end. Otherwise, it would be called again.
        let Some(end) = end else { return };
        let transaction = self.seen.get(id).cloned();
        // If an operator has settled it meanwhile, there is nothing to warn of.
        let known = transaction.as_ref().and_then(|transaction| {
            let found = transaction.branch(&branch).filter(|found| found.is_open())?;
            Some((transaction, found))
        });
        if let (End::Stuck { reason } | End::Heuristic { note: reason }, Some((transaction, found))) =
            (&end, known)
        {
            let outcome = transaction.decision().map(|decision| decision.outcome.as_str());
            tracing::warn!(
                transaction = %id, %branch, service = %found.participant.service, outcome, state = end.as_str(), %reason,
                "a participant did not follow the decision: settle its part by hand, then `message-hub transactions resolve`"
            );
            if matches!(end, End::Stuck { .. }) {
                self.tell_branch(transaction, found, STUCK_PAUSE);
            }
        }
        self.steps.push(Step::Acknowledged { id, ends: vec![(branch, end)] });
    }
}

/// What to do with the messages of a decided transaction.
fn hold_ends_of(transaction: &Transaction) -> Vec<(MessageId, HoldEnd)> {
    let Some(decision) = transaction.decision() else { return Vec::new() };
    let hold_end = HoldEnd::from(decision.outcome);
    transaction.messages.iter().map(|id| (*id, hold_end.clone())).collect()
}
