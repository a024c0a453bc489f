//! The world: the real record in a log that loses what was not committed, the leader that drives it, its
//! participants, and calls that are late, repeated, out of order or lost. The owner of the transaction may
//! commit it or roll it back, and it may time out before all have voted.

use std::collections::BTreeSet;

use hub_core::id::BranchId;
use hub_core::invariant;
use hub_core::time::Timestamp;
use hub_core::transaction::{
    Begin, Branch, BranchEnd, Call, Context, Decision, Outcome, Phase, Phase2Result, PrepareResult, Reason,
    RequestedPhase, Status, Transaction, TransactionId, Vote,
};

use super::participant::{Intent, Participant};

/// What is wrong with the world.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Bug {
    None,
    /// A participant that is told to abort an unknown transaction keeps no row.
    NoAbortedRow,
    /// A participant that has aborted prepares again when it is asked late.
    PreparesAnew,
    /// The leader sends commits before the entry with the decision is committed.
    CommitsTooSoon,
    /// The leader takes silence for a yes.
    SilenceAgrees,
    /// Only participants that have voted are told to abort.
    ForgetsTheSilent,
    /// Requests after the decision still count.
    DecidesAgain,
    /// A new leader rolls back what it finds undecided.
    ElectionAborts,
    /// The leader takes a no for a yes.
    IgnoresNoVote,
}

/// A call on its way. A set of them has no order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct InFlightCall {
    pub(crate) epoch: u8,
    pub(crate) to: usize,
    /// 0: prepare, 1: commit, 2: abort. (`Call` has no order.)
    kind: u8,
}

impl InFlightCall {
    const fn new(epoch: u8, to: usize, call: Call) -> Self {
        let kind = match call {
            Call::Prepare => 0,
            Call::Commit => 1,
            Call::Abort => 2,
        };
        Self { epoch, to, kind }
    }

    const fn call(self) -> Call {
        match self.kind {
            0 => Call::Prepare,
            1 => Call::Commit,
            _ => Call::Abort,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct World {
    pub(crate) record: Transaction,
    pub(crate) participants: Vec<Participant>,
    /// The leader's term, and what it has heard in it.
    pub(crate) term: u8,
    received_votes: Vec<Option<Vote>>,
    /// Votes that it has proposed, in an entry that is not committed.
    proposed: Option<Vec<(BranchId, Vote)>>,
    pub(crate) sent: BTreeSet<InFlightCall>,
    /// Calls that may still arrive twice.
    repeats: u8,
    /// The first decision that was made.
    pub(crate) first: Option<Decision>,
    /// Whether it timed out, or the owner rolled it back.
    pub(crate) may_abort: bool,
    /// The invariant that the record's last step broke.
    pub(crate) broken: Option<String>,
}

/// What happens to a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NetworkOutcome {
    Lost,
    Answered,
    /// It arrives; then its answer is lost, or the participant dies before it can give one.
    Unanswered,
    /// It arrives, and will arrive once more.
    Repeated,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    RequestPhase(RequestedPhase),
    RollBack,
    Expire,
    Send(usize),
    Arrive(InFlightCall, NetworkOutcome),
    Propose,
    Commit,
    /// Another node becomes the leader. `keeps` says whether it has the entry that was not committed.
    Elect {
        keeps: bool,
    },
}

fn at(second: i64) -> Timestamp {
    Timestamp::from_millis(1_800_000_000_000 + second * 1_000)
}

fn branch(number: usize) -> BranchId {
    format!("b{number}").parse().unwrap()
}

impl World {
    pub(crate) fn new(minds: &[Intent], repeats: u8) -> Self {
        let participant = |number| hub_core::transaction::Participant {
            id: branch(number),
            service: "s".parse().unwrap(),
            path: None,
            timeout_ms: None,
            read_only: false,
            metadata: None,
        };
        let begin = Begin {
            owner: "o".into(),
            key: None,
            participants: (0..minds.len()).map(participant).collect(),
            timeout_s: 60,
            metadata: None,
            requested_phase: None,
            limit: 1,
        };
        let id = TransactionId::issue(1, 1, 1);
        let cx = Context { clock: at(0), index: 1, term: 1 };
        Self {
            record: Transaction::begin(id, &begin, cx).unwrap(),
            participants: minds.iter().copied().map(Participant::new).collect(),
            term: 1,
            received_votes: vec![None; minds.len()],
            proposed: None,
            sent: BTreeSet::new(),
            repeats,
            first: None,
            may_abort: false,
            broken: None,
        }
    }

    /// Applies an entry. Time stands still unless something expires, because nothing else depends on it.
    fn apply<T>(&mut self, bug: Bug, change: impl FnOnce(&mut Transaction, Context) -> T) {
        let before = self.record.clone();
        let clock = before.decision().map_or_else(|| at(0), |decision| decision.at);
        let again = bug == Bug::DecidesAgain && before.status() == Status::Committing;
        if again {
            self.record.phase = Phase::Prepared { until: at(0) };
        }
        change(&mut self.record, Context { clock, index: 2, term: self.term.into() });
        if again && self.record.decision().is_none() {
            self.record.phase = before.phase.clone();
        }
        if bug == Bug::ForgetsTheSilent && self.record.status() == Status::Aborting {
            self.record
                .branches
                .iter_mut()
                .filter(|one| one.vote.is_none())
                .for_each(|one| one.end = BranchEnd::Done);
            let end = at(99);
            if let Phase::Decided { ended_at, .. } = &mut self.record.phase {
                *ended_at = (!self.record.branches.iter().any(Branch::is_open)).then_some(end);
            }
        }
        let clock = at(99);
        let sound = invariant::transaction_step(&before, &self.record)
            .and_then(|()| invariant::transaction(&self.record, clock));
        self.broken = sound.err();
        if self.first.is_none() {
            self.first = self.record.decision().cloned();
        }
        if self.record.status() != Status::Preparing {
            // Votes no longer matter: forget them, so that worlds that differ only in them count as one.
            self.received_votes.fill(None);
            self.proposed = None;
        }
    }

    /// What the leader would tell this branch now.
    pub(crate) fn call(&self, to: usize) -> Option<Call> {
        let branch = &self.record.branches[to];
        match self.record.decision().map(|decision| decision.outcome) {
            None if self.record.status() == Status::Preparing => {
                self.received_votes[to].is_none().then_some(Call::Prepare)
            }
            None => None,
            Some(Outcome::Committed) => branch.is_open().then_some(Call::Commit),
            Some(Outcome::Aborted) => branch.is_open().then_some(Call::Abort),
        }
    }

    /// What the leader has to propose: all votes, or one no.
    fn counted(&self, bug: Bug) -> Option<Vec<(BranchId, Vote)>> {
        if self.record.status() != Status::Preparing || self.proposed.is_some() {
            return None;
        }
        let heard = self.received_votes.iter().enumerate();
        let mut votes: Vec<_> =
            heard.filter_map(|(number, vote)| Some((branch(number), vote.clone()?))).collect();
        let no = votes.iter().any(|(_, vote)| matches!(vote, Vote::No { .. }));
        if bug == Bug::SilenceAgrees && !votes.is_empty() && !no {
            votes = (0..self.received_votes.len()).map(|number| (branch(number), Vote::Prepared)).collect();
        }
        if bug == Bug::IgnoresNoVote && votes.len() == self.received_votes.len() {
            votes.iter_mut().for_each(|(_, vote)| *vote = Vote::Prepared);
        }
        (no || votes.len() == self.received_votes.len()).then_some(votes)
    }

    pub(crate) fn steps(&self, bug: Bug, last_term: u8, steps: &mut Vec<Step>) {
        let status = self.record.status();
        match status {
            Status::Active => {
                steps.extend([
                    Step::RequestPhase(RequestedPhase::Prepare),
                    Step::RequestPhase(RequestedPhase::Commit),
                    Step::RollBack,
                ]);
            }
            Status::Preparing => steps.push(Step::Expire),
            Status::Prepared => steps.extend([Step::RequestPhase(RequestedPhase::Commit), Step::RollBack]),
            Status::Committing if bug == Bug::DecidesAgain => steps.push(Step::RollBack),
            _ => {}
        }
        for to in 0..self.participants.len() {
            let call = self.call(to).map(|call| InFlightCall::new(self.term, to, call));
            steps.extend(call.filter(|call| !self.sent.contains(call)).map(|_| Step::Send(to)));
        }
        for call in &self.sent {
            let fates = [NetworkOutcome::Lost, NetworkOutcome::Answered, NetworkOutcome::Unanswered];
            steps.extend(fates.map(|outcome| Step::Arrive(*call, outcome)));
            if self.repeats > 0 {
                steps.push(Step::Arrive(*call, NetworkOutcome::Repeated));
            }
        }
        if self.counted(bug).is_some() {
            steps.push(Step::Propose);
        }
        if self.proposed.is_some() {
            steps.push(Step::Commit);
        }
        if self.term < last_term {
            steps.push(Step::Elect { keeps: false });
            steps.extend(self.proposed.is_some().then_some(Step::Elect { keeps: true }));
        }
    }

    pub(crate) fn take(&mut self, step: Step, bug: Bug) {
        match step {
            Step::RequestPhase(asked) => {
                self.apply(bug, |record, cx| record.request_phase(asked, None, cx).unwrap());
            }
            Step::RollBack => {
                self.may_abort = true;
                self.apply(bug, |record, cx| record.roll_back(&"o".into(), cx));
            }
            Step::Expire => {
                self.may_abort = true;
                let until = self.record.expires_at().unwrap_or_else(|| at(0));
                self.apply(bug, |record, cx| record.expire(Context { clock: until, ..cx }));
            }
            Step::Send(to) => {
                let call = self.call(to).map(|call| InFlightCall::new(self.term, to, call));
                self.sent.extend(call);
            }
            Step::Arrive(call, outcome) => self.arrive(call, outcome, bug),
            Step::Propose => {
                self.proposed = self.counted(bug);
                if bug == Bug::CommitsTooSoon {
                    let all = 0..self.participants.len();
                    self.sent.extend(all.map(|to| InFlightCall::new(self.term, to, Call::Commit)));
                }
            }
            Step::Commit => {
                let votes = self.proposed.take().unwrap_or_default();
                self.apply(bug, |record, cx| record.vote(&votes, cx));
            }
            Step::Elect { keeps } => self.elect(keeps, bug),
        }
    }

    fn arrive(&mut self, call: InFlightCall, outcome: NetworkOutcome, bug: Bug) {
        if outcome == NetworkOutcome::Repeated {
            self.repeats -= 1;
        } else {
            self.sent.remove(&call);
        }
        if outcome == NetworkOutcome::Lost {
            return;
        }
        let participant = &mut self.participants[call.to];
        let answer = participant.handle(call.call(), call.epoch, bug);
        // An answer to a former leader has no effect, because that leader can no longer propose.
        if outcome == NetworkOutcome::Unanswered || call.epoch != self.term {
            return;
        }
        if call.call() == Call::Prepare {
            if let PrepareResult::Voted(vote) = answer.to_prepare(false) {
                self.received_votes[call.to] = Some(vote);
            }
            return;
        }
        let told = match answer.to_decision(call.call()) {
            Phase2Result::Ambiguous => participant.status().to_status_of_decision(call.call()),
            told => told,
        };
        if let Phase2Result::Ended(end) = told {
            self.apply(bug, |record, cx| record.acknowledge(&branch(call.to), &end, cx));
        }
    }

    fn elect(&mut self, keeps: bool, bug: Bug) {
        // The old leader does not know yet, and still sends what it was about to send.
        for to in 0..self.participants.len() {
            let call = self.call(to).map(|call| InFlightCall::new(self.term, to, call));
            self.sent.extend(call);
        }
        let votes = self.proposed.take().filter(|_| keeps);
        // The entry keeps its term, so it still counts.
        if let Some(votes) = votes {
            self.apply(bug, |record, cx| record.vote(&votes, cx));
        }
        self.term += 1;
        self.received_votes.fill(None);
        if bug == Bug::ElectionAborts && self.record.decision().is_none() {
            self.apply(bug, |record, cx| record.roll_back(&"leader".into(), cx));
        }
    }

    /// Whether a rollback has a cause other than an election.
    pub(crate) fn has_cause(&self) -> bool {
        match self.record.decision().map(|decision| &decision.reason) {
            Some(Reason::RolledBack { .. } | Reason::MessageLost { .. } | Reason::TimedOut { .. }) => {
                self.may_abort
            }
            Some(Reason::VotedNo { .. }) => self.participants.iter().any(|one| one.intent == Intent::Refuses),
            Some(Reason::AllAgreed) | None => true,
        }
    }
}
