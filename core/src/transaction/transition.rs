//! The steps of a transaction. Each function checks its own guard, and changes nothing if it refuses. A
//! decision never changes.

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::branch::truncated;
use super::{
    Branch, BranchEnd, Decision, Outcome, Participant, Phase, Reason, Refused, RequestedPhase, Status,
    Transaction, TransactionId, Vote,
};
use crate::id::{BranchId, MessageId};
use crate::time::Timestamp;

/// How long participants have to vote.
pub const PREPARE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long participants stay prepared while the owner has not decided.
pub const PREPARED_TIMEOUT: Duration = Duration::from_secs(30);
/// Longest time that a transaction may stay active without being renewed, in seconds: a day.
pub const MAX_TIMEOUT_S: u32 = 86_400;
/// Participant limit of a transaction.
pub const MAX_BRANCHES: usize = 100;
/// Message limit of a transaction.
pub const MAX_MESSAGES: usize = 1_000;
/// Largest metadata that all participants are told, in bytes.
pub const MAX_METADATA_BYTES: usize = 4 << 10;
/// Largest metadata of one participant, in bytes.
pub const MAX_PARTICIPANT_METADATA_BYTES: usize = 16 << 10;

/// What a transition needs to know besides the transaction.
#[derive(Clone, Copy, Debug)]
pub struct Context {
    /// The state's time.
    pub clock: Timestamp,
    /// The log entry.
    pub index: u64,
    pub term: u64,
}

/// How a transaction begins.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Begin {
    /// Who begins it: a token's subject.
    pub owner: Arc<str>,
    /// The idempotency key, and a fingerprint of the request.
    pub key: Option<(Arc<str>, u64)>,
    /// Who takes part from the start.
    pub participants: Vec<Participant>,
    /// How long it may stay active, in seconds.
    pub timeout_s: u32,
    /// JSON text of an object.
    pub metadata: Option<Arc<str>>,
    /// The next step, if no other participant joins: it is then taken at once.
    pub requested_phase: Option<RequestedPhase>,
    /// How many others may be open.
    pub limit: u64,
}

impl Transaction {
    /// A new one, with its participants.
    ///
    /// # Errors
    /// A branch is named twice.
    pub fn begin(id: TransactionId, begin: &Begin, cx: Context) -> Result<Self, Refused> {
        let mut transaction = Self {
            id,
            owner: Arc::clone(&begin.owner),
            key: begin.key.clone(),
            metadata: begin.metadata.clone(),
            version: 1,
            epoch: cx.term,
            timeout_s: begin.timeout_s,
            created_at: cx.clock,
            frozen_at: None,
            prepared_at: None,
            phase: Phase::Active { until: cx.clock.plus(Duration::from_secs(begin.timeout_s.into())) },
            branches: Vec::new(),
            messages: Vec::new(),
        };
        for participant in &begin.participants {
            if transaction.branch(&participant.id).is_some() {
                return Err(Refused::BranchTaken { branch: participant.id.clone() });
            }
            transaction.branches.push(Branch::new(participant.clone()));
        }
        if let Some(requested_phase) = begin.requested_phase {
            transaction.request_phase(requested_phase, None, cx)?;
        }
        Ok(transaction)
    }

    /// Participants join. Naming one again, unchanged, has no effect.
    ///
    /// # Errors
    /// It is not active any more, or a branch of this name is another participant's.
    pub fn enlist(&mut self, participants: &[Participant], cx: Context) -> Result<(), Refused> {
        // A repeat after a lost answer succeeds, whatever has happened since.
        if self.has_all(participants) {
            return Ok(());
        }
        self.expect_active()?;
        let mut joined = Vec::new();
        for participant in participants {
            let there = self.branches.iter().chain(&joined);
            match there.map(|branch| &branch.participant).find(|existing| existing.id == participant.id) {
                Some(existing) if existing == participant => {}
                Some(_) => return Err(Refused::BranchTaken { branch: participant.id.clone() }),
                None => joined.push(Branch::new(participant.clone())),
            }
        }
        self.branches.append(&mut joined);
        self.bump_version(cx);
        Ok(())
    }

    /// Whether all of them take part already, unchanged.
    #[must_use]
    pub fn has_all(&self, participants: &[Participant]) -> bool {
        let existing =
            |participant: &Participant| self.branch(&participant.id).map(|branch| &branch.participant);
        participants.iter().all(|participant| existing(participant) == Some(participant))
    }

    /// Messages join that are already stored and held.
    ///
    /// # Errors
    /// It is not active any more.
    pub fn attach(&mut self, messages: &[MessageId], cx: Context) -> Result<(), Refused> {
        // A repeat after a lost answer succeeds, whatever has happened since.
        if messages.iter().all(|id| self.messages.contains(id)) {
            return Ok(());
        }
        self.expect_active()?;
        for id in messages {
            if !self.messages.contains(id) {
                self.messages.push(*id);
            }
        }
        self.bump_version(cx);
        Ok(())
    }

    /// Its timeout starts again.
    ///
    /// # Errors
    /// It is not active any more.
    pub fn renew(&mut self, timeout_s: Option<u32>, cx: Context) -> Result<(), Refused> {
        self.expect_active()?;
        self.timeout_s = timeout_s.unwrap_or(self.timeout_s);
        self.phase = Phase::Active { until: cx.clock.plus(Duration::from_secs(self.timeout_s.into())) };
        self.epoch = cx.term;
        Ok(())
    }

    /// The owner asks for votes, or for the commit. A decided transaction does not change; the record holds
    /// the decision.
    ///
    /// # Errors
    /// It is undecided, and not at the version that was expected.
    pub fn request_phase(
        &mut self,
        requested_phase: RequestedPhase,
        version: Option<u64>,
        cx: Context,
    ) -> Result<(), Refused> {
        if let Some(expected) = version
            && expected != self.version
            && self.decision().is_none()
        {
            return Err(Refused::Version { current: self.version });
        }
        match (&mut self.phase, requested_phase) {
            (Phase::Active { .. }, _) => {
                self.phase = Phase::Preparing { requested_phase, until: cx.clock.plus(PREPARE_TIMEOUT) };
                self.frozen_at = Some(cx.clock);
                self.epoch = cx.term;
                // Without participants, there is no vote to wait for.
                self.count_votes(cx);
            }
            (
                Phase::Preparing { requested_phase: before @ RequestedPhase::Prepare, .. },
                RequestedPhase::Commit,
            ) => {
                *before = RequestedPhase::Commit;
                self.epoch = cx.term;
            }
            (Phase::Prepared { .. }, RequestedPhase::Commit) => {
                self.decide(Outcome::Committed, Reason::AllAgreed, cx)
            }
            (Phase::Preparing { .. } | Phase::Decided { .. }, _)
            | (Phase::Prepared { .. }, RequestedPhase::Prepare) => {}
        }
        Ok(())
    }

    /// Rolls back by request. A decided transaction does not change.
    pub fn roll_back(&mut self, by: &Arc<str>, cx: Context) {
        if self.decision().is_none() {
            self.decide(Outcome::Aborted, Reason::RolledBack { by: truncated(by) }, cx);
        }
    }

    /// Rolls back, because a commit could not send this message. A decided transaction does not change.
    pub fn lose_message(&mut self, message: MessageId, cx: Context) {
        if self.decision().is_none() {
            self.decide(Outcome::Aborted, Reason::MessageLost { message }, cx);
        }
    }

    /// Records votes: all, or one no. Returns whether they suffice. If the transaction
    /// [may be decided](Self::may_be_decided), no votes mean that its participants were asked, and none knows
    /// a decision. From then on it is like any other, with as much time as at the start of its phase.
    pub fn vote(&mut self, votes: &[(BranchId, Vote)], cx: Context) -> bool {
        if votes.is_empty() && self.may_be_decided(cx.term) {
            self.extend_deadline(Timestamp::EPOCH, cx.clock);
            self.epoch = cx.term;
            return true;
        }
        if !matches!(self.phase, Phase::Preparing { .. }) {
            return false;
        }
        let before = self.branches.clone();
        for (id, vote) in votes {
            let Some(branch) = self.branches.iter_mut().find(|branch| branch.participant.id == *id) else {
                continue;
            };
            // A no is final, whatever the same participant says later.
            if matches!(branch.vote, Some(Vote::No { .. })) {
                continue;
            }
            let reads = branch.participant.read_only && *vote == Vote::Prepared;
            branch.vote = Some(if reads { Vote::ReadOnly } else { vote.truncated() });
        }
        let moved = self.count_votes(cx);
        if !moved {
            // Votes that do not suffice are not kept: the next leader asks all participants again.
            self.branches = before;
        }
        moved
    }

    /// Counts the votes. Returns whether they suffice.
    fn count_votes(&mut self, cx: Context) -> bool {
        let Phase::Preparing { requested_phase, .. } = self.phase else { return false };
        let no = self.branches.iter().find(|branch| matches!(branch.vote, Some(Vote::No { .. })));
        if let Some(branch) = no.map(|branch| branch.participant.id.clone()) {
            self.decide(Outcome::Aborted, Reason::VotedNo { branch }, cx);
            return true;
        }
        if self.branches.iter().any(|branch| branch.vote.is_none()) {
            return false;
        }
        self.prepared_at = Some(cx.clock);
        self.epoch = cx.term;
        match requested_phase {
            RequestedPhase::Prepare => {
                self.phase = Phase::Prepared { until: cx.clock.plus(PREPARED_TIMEOUT) }
            }
            RequestedPhase::Commit => self.decide(Outcome::Committed, Reason::AllAgreed, cx),
        }
        true
    }

    /// Aborts it if overdue. Returns whether it did.
    pub fn expire(&mut self, cx: Context) -> bool {
        if self.expires_at().is_none_or(|until| until > cx.clock) {
            return false;
        }
        self.decide(Outcome::Aborted, Reason::TimedOut { during: self.status() }, cx);
        true
    }

    /// Records how a branch ended after the decision. Returns whether that was new.
    pub fn acknowledge(&mut self, id: &BranchId, end: &BranchEnd, cx: Context) -> bool {
        let end = end.truncated();
        if self.decision().is_none() || end == BranchEnd::Open {
            return false;
        }
        let branch = self.branches.iter_mut().find(|branch| branch.participant.id == *id);
        let Some(branch) = branch.filter(|branch| branch.is_open() && branch.end != end) else {
            return false;
        };
        branch.end = end;
        self.finish(cx);
        true
    }

    /// Its messages were released or dropped, as decided. Returns whether that is new.
    pub fn settle(&mut self, cx: Context) -> bool {
        let Phase::Decided { settled: settled @ false, .. } = &mut self.phase else { return false };
        *settled = true;
        self.finish(cx);
        true
    }

    /// An operator settled a branch by hand. The decision stays.
    ///
    /// # Errors
    /// There is no such branch, or it does not wait for that.
    pub fn resolve(
        &mut self,
        id: &BranchId,
        by: &Arc<str>,
        note: &Arc<str>,
        cx: Context,
    ) -> Result<(), Refused> {
        let branch = self.branch(id).ok_or(Refused::NoBranch)?;
        let end = BranchEnd::Resolved { by: Arc::clone(by), note: Arc::clone(note) }.truncated();
        if branch.end == end {
            return Ok(());
        }
        // Such a branch is already closed: the transaction does not wait for it.
        if let Some(branch) = self.branches.iter_mut().find(|branch| branch.participant.id == *id)
            && matches!(branch.end, BranchEnd::Heuristic { .. })
        {
            branch.end = end;
            self.epoch = cx.term;
            return Ok(());
        }
        if self.acknowledge(id, &end, cx) { Ok(()) } else { Err(Refused::NotOpen) }
    }

    /// Extends the deadline by the time since `since`, when participants could not be called. Returns whether
    /// it moved.
    pub fn extend_deadline(&mut self, since: Timestamp, clock: Timestamp) -> bool {
        let (until, lasts) = match &mut self.phase {
            Phase::Active { until } => (until, Duration::from_secs(self.timeout_s.into())),
            Phase::Preparing { until, .. } => (until, PREPARE_TIMEOUT),
            Phase::Prepared { until } => (until, PREPARED_TIMEOUT),
            Phase::Decided { .. } => return false,
        };
        let lost = clock.since(since.max(until.minus(lasts)));
        *until = until.plus(lost);
        !lost.is_zero()
    }

    fn expect_active(&self) -> Result<(), Refused> {
        match self.status() {
            Status::Active => Ok(()),
            status => Err(Refused::NotActive { status }),
        }
    }

    const fn bump_version(&mut self, cx: Context) {
        self.version = self.version.saturating_add(1);
        self.epoch = cx.term;
    }

    /// The only place where a decision is made.
    fn decide(&mut self, outcome: Outcome, reason: Reason, cx: Context) {
        let decision = Decision { outcome, reason, at: cx.clock, index: cx.index };
        self.phase = Phase::Decided { decision, settled: self.messages.is_empty(), ended_at: None };
        self.finish(cx);
    }

    /// Records the end, once every participant knows the decision.
    fn finish(&mut self, cx: Context) {
        self.epoch = cx.term;
        let all_ended = !self.branches.iter().any(Branch::is_open);
        if let Phase::Decided { settled: true, ended_at: ended_at @ None, .. } = &mut self.phase
            && all_ended
        {
            *ended_at = Some(cx.clock);
        }
    }
}
