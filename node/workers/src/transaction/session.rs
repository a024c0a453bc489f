//! Drives all transactions during one term of leadership: follows the state, does what it requires, and
//! reports the results to the cluster. A new leader knows nothing of earlier calls, so it begins with every
//! open transaction, oldest first.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt, TryFutureExt};
use hub_core::control::{Command, DriverStep, TransactionCommand};
use hub_core::id::{BranchId, RequestId};
use hub_core::port::{HoldResolution, ProposeError, StoreError, Submitted, TransactionStore};
use hub_core::time::Timestamp;
use hub_core::transaction::{
    Branch, BranchEnd, Call, MAX_BRANCHES, Outcome, Participant, Phase, RETENTION, Status, Transaction,
    TransactionId, Transactions, Vote,
};
use tokio_util::sync::{CancellationToken, DropGuard};
use uuid::Uuid;

use super::caller::{BranchTask, ParticipantCaller, STUCK_RETRY_INTERVAL};
use super::coordinator::Ports;
use super::lost::DecisionSearch;
use crate::driver::StepError;
use crate::failure_log::log_failure;
use crate::markers::Markers;

/// Time limit for a report to the cluster or the store.
const WRITE_TIMEOUT: Duration = Duration::from_secs(5);
/// The backoff after a failed report.
const RETRY_BACKOFF: Duration = Duration::from_millis(200);
/// Maximum steps, and maximum transactions, in one write.
const MAX_BATCH_SIZE: usize = 500;
/// Maximum branches in one report: with the longest ids and reasons, they still fit into an entry of the log.
const MAX_BATCH_BRANCHES: usize = 10_000;
/// Approximate maximum of messages released or cancelled in one write.
const MAX_SETTLE_BATCH: usize = 2_000;
/// A new leader extends the time for votes by this much, so that an election by itself aborts nothing.
const ELECTION_GRACE: Duration = Duration::from_secs(2);
/// Maximum number of ended transactions that stay in the state because an operator must settle them. Older
/// ones are archived.
const MAX_RETAINED_SPLITS: usize = 10_000;
/// How long to sleep when nothing is due.
const IDLE_TIMEOUT: Duration = Duration::from_secs(3_600);
/// The reason that is recorded for a missing vote. It counts as a no.
pub(super) const VOTE_TIMEOUT_REASON: &str = "it did not vote in time";
/// The same if the fault is not the participant's.
pub(super) const NOT_ASKED_REASON: &str = "it was not asked, because the hub's database was unavailable";

/// A finished task.
enum Completion {
    /// The search for a lost decision has reported its result, or was cancelled.
    Searched,
    Voted(TransactionId, BranchId, Option<Vote>),
    DecisionSent(TransactionId, BranchId, Option<BranchEnd>),
    Proposed(Vec<DriverStep>, Result<(), ProposeError>),
    Settled(Vec<Arc<Transaction>>, Result<(), StepError>),
    /// Whether the archive is known to still have these.
    Verified(Vec<TransactionId>, Result<(), StoreError>),
    Archived(Vec<Arc<Transaction>>, Result<(), StoreError>),
}

/// The votes on a transaction while they are collected, or the search for its lost decision. Dropping this
/// cancels the requests.
struct Votes {
    votes: Vec<(BranchId, Vote)>,
    missing: usize,
    /// The requests wait until the copy of the control state has this revision.
    revision: u64,
    _cancel: DropGuard,
}

/// One term of leadership.
pub(super) struct Session<'a> {
    ports: &'a Ports,
    caller: &'a Arc<ParticipantCaller>,
    term: u64,
    began: Timestamp,
    /// The state that was followed last.
    seen: Transactions,
    /// Its log index.
    revision: u64,
    /// No state was followed yet. An earlier leader has counted the decisions in the first one.
    first: bool,
    votes: HashMap<TransactionId, Votes>,
    /// Branches that are being sent the decision.
    sending_decisions: HashMap<(TransactionId, BranchId), DropGuard>,
    /// When transactions time out, and when they may be forgotten. Some entries may be outdated.
    deadlines: BTreeSet<(Timestamp, TransactionId)>,
    evictions: BTreeSet<(Timestamp, TransactionId)>,
    /// What to report and write next, and whether the last batch is still being written.
    steps: Vec<DriverStep>,
    proposing: bool,
    unsettled: Vec<Arc<Transaction>>,
    settling: bool,
    ended: Vec<Arc<Transaction>>,
    archiving: bool,
    /// Ended transactions with a branch that did not follow the decision: operators see them until they are
    /// settled.
    splits: BTreeSet<TransactionId>,
    work: FuturesUnordered<BoxFuture<'static, Completion>>,
}

impl<'a> Session<'a> {
    pub(super) fn new(ports: &'a Ports, caller: &'a Arc<ParticipantCaller>, term: u64) -> Self {
        Self {
            ports,
            caller,
            term,
            began: ports.clock.now(),
            seen: Transactions::default(),
            revision: 0,
            first: true,
            votes: HashMap::new(),
            sending_decisions: HashMap::new(),
            deadlines: BTreeSet::new(),
            evictions: BTreeSet::new(),
            steps: Vec::new(),
            proposing: false,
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
        let mut control_state = self.ports.control_state.clone();
        loop {
            let (transactions, revision) = {
                let state = control_state.borrow_and_update();
                (state.transactions.clone(), state.revision)
            };
            self.revision = revision;
            self.on_state_change(transactions);

            let wait = self.start_due_work();
            tokio::select! {
                Some(completion) = self.work.next(), if !self.work.is_empty() => {
                    self.on_completion(completion);
                    // Everything that is ready by now is reported in the same log entry.
                    while let Some(Some(completion)) = self.work.next().now_or_never() {
                        self.on_completion(completion);
                    }
                }
                changed = control_state.changed() => if changed.is_err() {
                    return;
                },
                () = tokio::time::sleep(wait) => {}
            }
        }
    }

    fn on_state_change(&mut self, now: Transactions) {
        let before = std::mem::replace(&mut self.seen, now.clone());
        for (id, change) in now.changes_since(&before) {
            match change {
                Some(transaction) => self.on_transaction_change(before.get(id), transaction),
                None => drop(self.votes.remove(&id)),
            }
        }
        self.first = false;
    }

    /// Starts the work that a changed transaction requires.
    fn on_transaction_change(&mut self, before: Option<&Arc<Transaction>>, transaction: &Arc<Transaction>) {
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
                let until = (*until).max(self.began.plus(ELECTION_GRACE));
                self.deadlines.insert((until, id));
                if !self.votes.contains_key(&id) {
                    let was_active = before.is_none_or(|before| before.status() == Status::Active);
                    let is_fresh = was_active && !self.first && !was_searched;
                    // If a later leader has frozen it, this one is about to learn that it no longer leads.
                    let may_collect = !is_fresh || transaction.epoch <= self.term;
                    if may_collect && !(is_fresh && self.abort_if_unreachable(transaction)) {
                        self.collect_votes(transaction, until);
                    }
                }
            }
            Phase::Decided { settled, ended_at, .. } => {
                self.votes.remove(&id);
                let is_newly_decided = before.is_none_or(|before| before.decision().is_none());
                if is_newly_decided && !self.first {
                    hub_failpoint::hit("decided");
                    self.caller.metrics.decided(transaction);
                }
                if is_newly_decided && !settled {
                    self.unsettled.push(Arc::clone(transaction));
                }
                self.send_decision(transaction);
                if ended_at.is_some() {
                    let is_newly_ended = before.is_none_or(|before| !before.status().is_final());
                    if is_newly_ended && !self.first {
                        self.caller.metrics.ended(transaction);
                    }
                    self.queue_for_archive(transaction);
                }
            }
        }
    }

    /// Archives an ended transaction, unless an operator must settle it.
    fn queue_for_archive(&mut self, transaction: &Arc<Transaction>) {
        if !transaction.needs_operator() {
            self.splits.remove(&transaction.id);
            self.ended.push(Arc::clone(transaction));
            return;
        }
        self.splits.insert(transaction.id);
        if self.splits.len() > MAX_RETAINED_SPLITS {
            let oldest = self.splits.pop_first().and_then(|id| self.seen.get(id));
            self.ended.extend(oldest.cloned());
        }
    }

    /// Aborts a transaction before anybody is asked to vote, if a participant is unavailable. Returns whether
    /// it did. No participant has prepared anything, so none needs the decision. Once any of them has been
    /// asked, only the responses and the deadline decide.
    fn abort_if_unreachable(&mut self, transaction: &Transaction) -> bool {
        let participants = || transaction.branches.iter().map(|branch| &branch.participant);
        let vote = |participant: &Participant| {
            let reason = self.caller.unavailable_reason(&participant.service)?.into();
            Some((participant.id.clone(), Vote::No { reason }))
        };
        let votes: Vec<_> = participants().filter_map(vote).collect();
        if votes.is_empty() {
            return false;
        }
        let id = transaction.id;
        let ends = participants().map(|participant| (participant.id.clone(), BranchEnd::Done)).collect();
        let cancel = CancellationToken::new().drop_guard();
        self.votes
            .insert(id, Votes { votes: Vec::new(), missing: 0, revision: self.revision, _cancel: cancel });
        self.steps.extend([DriverStep::Voted { id, votes }, DriverStep::Acknowledged { id, ends }]);
        true
    }

    fn may_be_decided(&self, transaction: &Transaction) -> bool {
        self.ports.control_state.borrow().may_be_decided(transaction, self.term)
    }

    /// Looks for the decision on a transaction that was open when the cluster was recovered or restored.
    /// Meanwhile, the transaction does not time out.
    fn search(&mut self, transaction: &Arc<Transaction>) {
        let search = DecisionSearch {
            caller: Arc::clone(self.caller),
            control: Arc::clone(&self.ports.control),
            term: self.term,
            transaction: Arc::clone(transaction),
        };
        let cancel = CancellationToken::new();
        let stop = cancel.clone();
        let work = async move {
            stop.run_until_cancelled(search.run()).await;
            Completion::Searched
        };
        self.work.push(work.boxed());
        let votes =
            Votes { votes: Vec::new(), missing: 0, revision: self.revision, _cancel: cancel.drop_guard() };
        self.votes.insert(transaction.id, votes);
    }

    /// Asks all participants for their votes at the same time.
    fn collect_votes(&mut self, transaction: &Arc<Transaction>, deadline: Timestamp) {
        let cancel = CancellationToken::new();
        for branch in &transaction.branches {
            let task = self.task(transaction, branch, deadline);
            let caller = Arc::clone(self.caller);
            let stop = cancel.clone();
            let copied = self.await_copy();
            let work = async move {
                let vote = async {
                    copied.await;
                    caller.collect_vote(&task).await
                };
                let vote = stop.run_until_cancelled(vote).await.flatten();
                Completion::Voted(task.transaction.id, task.participant.id, vote)
            };
            self.work.push(work.boxed());
        }
        let missing = transaction.branches.len();
        let votes =
            Votes { votes: Vec::new(), missing, revision: self.revision, _cancel: cancel.drop_guard() };
        self.votes.insert(transaction.id, votes);
    }

    /// Sends the decision to the participants that need it, and stops sending it to those that no longer do.
    fn send_decision(&mut self, transaction: &Arc<Transaction>) {
        for branch in &transaction.branches {
            let key = (transaction.id, branch.participant.id.clone());
            if !branch.is_open() {
                self.sending_decisions.remove(&key);
            } else if !self.sending_decisions.contains_key(&key) {
                self.send_decision_to(transaction, branch, Duration::ZERO);
            }
        }
    }

    fn send_decision_to(&mut self, transaction: &Arc<Transaction>, branch: &Branch, after: Duration) {
        let call = match transaction.decision().map(|decision| decision.outcome) {
            Some(Outcome::Committed) => Call::Commit,
            Some(Outcome::Aborted) => Call::Abort,
            None => return,
        };
        let task = self.task(transaction, branch, self.ports.clock.now());
        let caller = Arc::clone(self.caller);
        let stop = CancellationToken::new();
        let key = (transaction.id, branch.participant.id.clone());
        self.sending_decisions.insert(key, stop.clone().drop_guard());
        let copied = self.await_copy();
        let work = async move {
            let sent = async {
                copied.await;
                caller.wait_before_resend(&task.participant.service, after).await;
                caller.send_decision(&task, call).await
            };
            let end = stop.run_until_cancelled(sent).await;
            Completion::DecisionSent(task.transaction.id, task.participant.id, end)
        };
        self.work.push(work.boxed());
    }

    /// Waits until the copy of the control state has the state that was followed last. A cluster that is
    /// restored from the database then knows each prepared branch, and contradicts no decision.
    fn await_copy(&self) -> impl Future<Output = ()> + use<> {
        let (copy, revision) = (Arc::clone(&self.ports.copy), self.revision);
        async move { copy.wait_for(revision).await }
    }

    fn task(&self, transaction: &Arc<Transaction>, branch: &Branch, deadline: Timestamp) -> BranchTask {
        let transaction = Arc::clone(transaction);
        let participant = branch.participant.clone();
        BranchTask { transaction, participant, epoch: self.term, deadline }
    }

    /// Starts the writes that are due. Returns how long to sleep if nothing happens.
    fn start_due_work(&mut self) -> Duration {
        let now = self.ports.clock.now();
        while let Some((at, id)) = self.deadlines.first().copied().filter(|(at, _)| *at <= now) {
            self.deadlines.remove(&(at, id));
            let expires_at = self.seen.get(id).and_then(|transaction| transaction.expires_at());
            if expires_at.is_some_and(|at| at <= now) {
                // If votes are missing, the first step decides, and the second one has no effect.
                self.steps.extend(self.overdue(id));
                self.steps.push(DriverStep::Expired(id));
            }
        }
        self.evict(now);
        self.propose_steps();
        self.settle();
        self.archive();
        let next = [self.deadlines.first(), self.evictions.first()].into_iter().flatten().min();
        next.map_or(IDLE_TIMEOUT, |(at, _)| at.since(now).max(Duration::from_millis(1)))
    }

    /// The votes on a transaction when the time for them is over. Each missing vote counts as a no, so that
    /// the transaction shows who did not vote. `None` if no vote is missing, or if one is a no: such votes
    /// are already being reported.
    fn overdue(&self, id: TransactionId) -> Option<DriverStep> {
        let transaction = self.seen.get(id)?;
        let existing = self.votes.get(&id)?;
        if existing.missing == 0 || existing.votes.iter().any(|(_, vote)| matches!(vote, Vote::No { .. })) {
            return None;
        }

        // A task that has used up its budget would find even a barrier pending that it has passed.
        let barrier = tokio::task::unconstrained(self.ports.copy.wait_for(existing.revision));
        let were_asked = barrier.now_or_never().is_some();
        let reason = if were_asked { VOTE_TIMEOUT_REASON } else { NOT_ASKED_REASON };
        let mut votes = existing.votes.clone();
        for Branch { participant, .. } in &transaction.branches {
            if !existing.votes.iter().any(|(branch, _)| *branch == participant.id) {
                votes.push((participant.id.clone(), Vote::No { reason: reason.into() }));
            }
        }
        Some(DriverStep::Voted { id, votes })
    }

    /// Reports the next steps to the cluster, one batch at a time.
    fn propose_steps(&mut self) {
        if self.proposing || self.steps.is_empty() {
            return;
        }
        self.proposing = true;
        let steps: Vec<DriverStep> = self.steps.drain(..count_fitting(&self.steps)).collect();
        let control = Arc::clone(&self.ports.control);
        let term = self.term;
        let deadline = self.ports.clock.instant() + WRITE_TIMEOUT;
        let work = async move {
            let command = TransactionCommand::Drive { term, steps: steps.clone() };
            // Each step checks its own guard, so the request id does not matter.
            let request = RequestId(Uuid::nil());
            let proposal = Submitted { request, command: Command::Transaction(command) };
            let sent = control.propose_in_term(term, vec![proposal], deadline).await;
            if let Err(error) = &sent {
                log_failure!(%error, "progress of transactions could not be reported to the cluster");
                tokio::time::sleep(RETRY_BACKOFF).await;
            }
            Completion::Proposed(steps, sent.map(drop))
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
        let mut messages = 0;
        while messages < MAX_SETTLE_BATCH {
            let Some(transaction) = self.unsettled.pop() else { break };
            messages += transaction.messages.len();
            transactions.push(transaction);
        }
        let store = Arc::clone(&self.ports.store);
        let clock = Arc::clone(&self.ports.clock);
        let markers = self.ports.markers.clone();
        let copied = self.await_copy();
        let work = async move {
            copied.await;
            let deadline = clock.instant() + WRITE_TIMEOUT;
            let sent = end_holds(&*store, &markers, &transactions, deadline).await;
            if let Err(error) = &sent {
                log_failure!(%error, "messages of transactions could not be released or cancelled yet");
                tokio::time::sleep(RETRY_BACKOFF).await;
            }
            Completion::Settled(transactions, sent)
        };
        self.work.push(work.boxed());
    }

    /// Archives ended transactions, one batch at a time.
    fn archive(&mut self) {
        if self.archiving || self.ended.is_empty() {
            return;
        }
        self.archiving = true;
        let ended: Vec<_> = self.ended.drain(..self.ended.len().min(MAX_BATCH_SIZE)).collect();
        let store = Arc::clone(&self.ports.store);
        let deadline = self.ports.clock.instant() + WRITE_TIMEOUT;
        let markers = self.ports.markers.clone();
        let work = async move {
            let sent = store.archive(ended.clone(), deadline).and_then(|()| markers.record()).await;
            if let Err(error) = &sent {
                log_failure!(%error, "ended transactions could not be archived yet");
                tokio::time::sleep(RETRY_BACKOFF).await;
            }
            Completion::Archived(ended, sent)
        };
        self.work.push(work.boxed());
    }

    /// Forgets the transactions that are due, once a marker shows that the database has not lost them.
    fn evict(&mut self, now: Timestamp) {
        let mut due = Vec::new();
        while let Some((at, id)) = self.evictions.first().copied().filter(|(at, _)| *at <= now) {
            self.evictions.remove(&(at, id));
            due.push(id);
        }

        if !due.is_empty() {
            let markers = self.ports.markers.clone();
            self.work.push(async move { Completion::Verified(due, markers.record().await) }.boxed());
        }
    }

    fn on_completion(&mut self, completion: Completion) {
        match completion {
            Completion::Searched => {}
            Completion::Voted(id, branch, vote) => self.on_vote(id, branch, vote),
            Completion::DecisionSent(id, branch, end) => self.on_end(id, branch, end),
            Completion::Proposed(steps, sent) => {
                self.proposing = false;
                if sent.is_err() {
                    self.steps.extend(steps);
                }
            }
            Completion::Settled(transactions, sent) => {
                self.settling = false;
                hub_failpoint::hit("settled");
                match sent {
                    Ok(()) => self.steps.extend(transactions.iter().map(|one| DriverStep::Settled(one.id))),
                    Err(_) => self.unsettled.extend(transactions),
                }
            }
            Completion::Verified(ids, Ok(())) => self.steps.extend(ids.into_iter().map(DriverStep::Forget)),
            Completion::Verified(ids, Err(error)) => {
                log_failure!(%error, "ended transactions could not be forgotten yet");
                let again = self.ports.clock.now().plus(WRITE_TIMEOUT);
                self.evictions.extend(ids.into_iter().map(|id| (again, id)));
            }
            Completion::Archived(ended, sent) => {
                self.archiving = false;
                hub_failpoint::hit("archived");
                match sent {
                    Ok(()) => self.evictions.extend(
                        ended.iter().filter_map(|one| Some((one.ended_at()?.plus(RETENTION), one.id))),
                    ),
                    Err(_) => self.ended.extend(ended),
                }
            }
        }
    }

    /// Reports the votes to the cluster once they decide something: when all have arrived, or one is a no.
    fn on_vote(&mut self, id: TransactionId, branch: BranchId, vote: Option<Vote>) {
        let (Some(vote), Some(existing)) = (vote, self.votes.get_mut(&id)) else { return };
        let is_no = matches!(vote, Vote::No { .. });
        existing.votes.push((branch, vote));
        existing.missing = existing.missing.saturating_sub(1);
        if is_no || existing.missing == 0 {
            hub_failpoint::hit("voted");
            self.steps.push(DriverStep::Voted { id, votes: existing.votes.clone() });
        }
    }

    fn on_end(&mut self, id: TransactionId, branch: BranchId, end: Option<BranchEnd>) {
        hub_failpoint::hit("told");
        // The branch stays in `sending_decisions` until the cluster has recorded its end. Otherwise, it would
        // be called again.
        let Some(end) = end else { return };
        let transaction = self.seen.get(id).cloned();
        // If an operator has settled it meanwhile, there is nothing to warn of.
        let existing = transaction.as_ref().and_then(|transaction| {
            let found = transaction.branch(&branch).filter(|found| found.is_open())?;
            Some((transaction, found))
        });
        if let (
            BranchEnd::Stuck { reason } | BranchEnd::Heuristic { note: reason },
            Some((transaction, found)),
        ) = (&end, existing)
        {
            let outcome = transaction.decision().map(|decision| decision.outcome.into_str());
            tracing::warn!(
                transaction = %id, %branch, service = %found.participant.service, outcome, state = end.into_str(), %reason,
                "a participant did not follow the decision: settle its part by hand, then `message-hub transactions resolve`"
            );
            if matches!(end, BranchEnd::Stuck { .. }) {
                self.send_decision_to(transaction, found, STUCK_RETRY_INTERVAL);
            }
        }
        self.steps.push(DriverStep::Acknowledged { id, ends: vec![(branch, end)] });
    }
}

/// Releases or drops the messages of decided transactions. No message is lost unnoticed: either it is missing
/// now, or it precedes the marker.
async fn end_holds(
    store: &dyn TransactionStore,
    markers: &Markers,
    transactions: &[Arc<Transaction>],
    deadline: Instant,
) -> Result<(), StepError> {
    let mut messages = Vec::new();
    let mut resolutions = Vec::new();
    for transaction in transactions {
        let Some(decision) = transaction.decision() else { continue };
        for message in &transaction.messages {
            messages.push((transaction.id, *message, decision.at));
            resolutions.push((*message, HoldResolution::from(decision.outcome)));
        }
    }

    markers.record().await?;
    let statuses = store.end_hold(resolutions, deadline).await?;

    let missing = messages
        .into_iter()
        .zip(statuses)
        .filter_map(|(message, status)| status.is_none().then_some(message))
        .collect();
    markers.report_missing(missing).await
}

/// How many of these steps go into one report. The two steps of an early abort stay together: if the
/// acknowledgement came in a later entry than the decision, the cluster would take it for a sign that the
/// participants work.
fn count_fitting(steps: &[DriverStep]) -> usize {
    let branches = |step: &DriverStep| match step {
        DriverStep::Voted { votes, .. } => votes.len(),
        DriverStep::Acknowledged { ends, .. } => ends.len(),
        DriverStep::Expired(_) | DriverStep::Settled(_) | DriverStep::Forget(_) => 0,
    };
    let sums = steps.iter().scan(0, |sum, step| {
        *sum += branches(step);
        Some(*sum)
    });
    let count = sums.take(MAX_BATCH_SIZE).take_while(|sum| *sum <= MAX_BATCH_BRANCHES).count();
    let splits = match steps.get(count.saturating_sub(1)..=count) {
        Some([DriverStep::Voted { id, .. }, DriverStep::Acknowledged { id: ended, .. }]) => id == ended,
        _ => false,
    };
    count - usize::from(splits)
}

/// An early abort fits into a report.
const _: () = assert!(2 <= MAX_BATCH_SIZE && 2 * MAX_BRANCHES <= MAX_BATCH_BRANCHES);

#[cfg(test)]
mod tests {
    use hub_core::codec::encode_batch;
    use hub_core::transaction::MAX_TEXT_BYTES;

    use super::*;

    #[test]
    fn the_longest_report_fits_into_an_entry() {
        let id = TransactionId(Uuid::nil());
        let branch = "b".repeat(100).parse::<BranchId>().unwrap();
        let vote = Vote::No { reason: "n".repeat(MAX_TEXT_BYTES).into() };
        let long = DriverStep::Voted { id, votes: vec![(branch, vote); MAX_BRANCHES] };
        let steps = vec![long; MAX_BATCH_SIZE];
        let count = count_fitting(&steps);
        assert_eq!(count, MAX_BATCH_BRANCHES / MAX_BRANCHES);
        let command = TransactionCommand::Drive { term: 1, steps: steps[..count].to_vec() };
        let proposal = Submitted { request: RequestId(Uuid::nil()), command: Command::Transaction(command) };
        assert!(encode_batch(Timestamp::EPOCH, &[proposal]).len() < 5 << 20);
        let short = vec![DriverStep::Expired(id); MAX_BATCH_SIZE + 1];
        assert_eq!(count_fitting(&short), MAX_BATCH_SIZE);
    }

    #[test]
    fn a_refusal_is_never_split_between_two_reports() {
        let id = TransactionId(Uuid::nil());
        let refusal =
            [DriverStep::Voted { id, votes: Vec::new() }, DriverStep::Acknowledged { id, ends: Vec::new() }];
        for (before, fitting) in [
            (MAX_BATCH_SIZE - 2, MAX_BATCH_SIZE),
            (MAX_BATCH_SIZE - 1, MAX_BATCH_SIZE - 1),
            (MAX_BATCH_SIZE, MAX_BATCH_SIZE),
        ] {
            let steps = [vec![DriverStep::Expired(id); before], refusal.to_vec()].concat();
            assert_eq!(count_fitting(&steps), fitting, "after {before}");
        }
    }
}
