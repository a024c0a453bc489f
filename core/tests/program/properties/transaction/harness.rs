//! Machine and model side by side.

use std::collections::BTreeMap;

use hub_core::control::{Command, Machine, Reply};
use hub_core::formats::Formats;
use hub_core::id::RequestId;
use hub_core::invariant;
use hub_core::port::{Entry, MemoryMachine, Submitted};
use hub_core::time::Timestamp;
use hub_core::transaction::{Status, TransactionId};
use proptest::sample::Index;
use uuid::Uuid;

use super::convert::{self, CLUSTER};
use super::model::{
    Cmd, EntryContext, Id, Model, ModelEnd, ModelReply, ModelReport, ModelVote, NOBODY, Part, Tx,
};

const T: i64 = 1_800_000_000_000;

/// A version or a term: the current one, one behind, or one ahead.
#[derive(Clone, Copy, Debug)]
pub(super) enum Epoch {
    Now,
    Old,
    New,
}

impl Epoch {
    const fn at(self, now: u64) -> u64 {
        match self {
            Self::Now => now,
            Self::Old => now.saturating_sub(1),
            Self::New => now + 1,
        }
    }
}

/// What a leader reports about one transaction, branch by branch.
#[derive(Clone, Debug)]
pub(super) enum ReportSpec {
    Votes { votes: Vec<ModelVote>, all: bool, again: Option<(u8, ModelVote)> },
    Late,
    Ends { ends: Vec<ModelEnd>, all: bool },
    Settled,
    Forget,
}

#[derive(Clone, Debug)]
pub(super) enum Op {
    Begin {
        owner: u8,
        key: Option<(u8, u8)>,
        parts: Vec<Part>,
        lasts: u32,
        requested_phase: Option<bool>,
        limit: u64,
    },
    Enlist(Index, Vec<Part>),
    Attach(Index, Vec<u8>, Option<bool>),
    Renew(Index, Option<u32>),
    RequestPhase(Index, bool, Option<Epoch>),
    RollBack(Index),
    Resolve(Index, u8, u8),
    Drive(Epoch, Vec<(Index, ReportSpec)>),
    Pause,
    Resume,
    Come(u8),
    Go(u8, bool),
}

#[derive(Clone, Debug)]
pub(super) enum Step {
    Wait(i64),
    /// Waits until one of the transactions times out.
    WaitDue(Index),
    /// Another node becomes the leader.
    Elect,
    /// An entry; each command under a request of its own, or the nil one.
    Apply(Vec<(bool, Op)>),
    /// An earlier command once more, under the same request or a new one.
    Repeat(Index, bool),
    Snapshot,
}

pub(super) struct Harness {
    machine: Machine,
    plain: Model,
    /// The machine's ids of the model's transactions.
    ids: Vec<TransactionId>,
    log: Vec<Entry<Command>>,
    sent: Vec<(u64, Cmd)>,
    at: EntryContext,
    tamper: fn(&mut Command, u64),
}

impl Harness {
    pub(super) fn new(tamper: fn(&mut Command, u64)) -> Self {
        let mut pair = Self {
            machine: Machine::default(),
            plain: Model::default(),
            ids: Vec::new(),
            log: Vec::new(),
            sent: Vec::new(),
            at: EntryContext { index: 0, term: 1, now: T },
            tamper,
        };
        let found = Command::InitCluster { cluster: CLUSTER };
        pair.commit(vec![(0, found), (0, Command::FinishUpgrade(Formats::NEWEST))]);
        let come: Vec<(u64, Cmd)> = (0..3).map(|service| (0, Cmd::Come(service))).collect();
        pair.apply(&come).unwrap();
        pair
    }

    pub(super) fn status_name(&self, id: Id) -> Option<&'static str> {
        let status = self.machine.state().transactions.get(*self.ids.get(id)?)?.status();
        Some(status.into_str())
    }

    pub(super) fn states(&self) -> impl Iterator<Item = Status> {
        self.machine.state().transactions.all().values().map(|one| one.status())
    }

    pub(super) fn step(&mut self, step: &Step) -> Result<(), String> {
        match step {
            Step::Wait(millis) => self.at.now += millis,
            Step::WaitDue(which) => {
                let due = self.plain.all.values().filter_map(Tx::until);
                let due: Vec<i64> = due.filter(|due| *due > self.at.now).collect();
                if !due.is_empty() {
                    self.at.now = *which.get(&due);
                }
            }
            Step::Elect => self.at.term += 1,
            Step::Snapshot => {
                crate::properties::assert_records_are_complete(self.machine.state());
                let copy =
                    Machine::decode(self.machine.encode().into()).map_err(|error| error.to_string())?;
                if copy != self.machine {
                    return Err(format!("a copy differs: {:?}", copy.state().transactions));
                }
                self.machine = copy;
            }
            Step::Apply(commands) => {
                let fresh = self.sent.len() as u64 + 1;
                let commands = (fresh..)
                    .zip(commands)
                    .map(|(request, (own, command))| (if *own { request } else { 0 }, self.fitted(command)));
                let commands: Vec<(u64, Cmd)> = commands.collect();
                return self.apply(&commands);
            }
            Step::Repeat(which, anew) if !self.sent.is_empty() => {
                let (request, command) = which.get(&self.sent).clone();
                let request = if *anew { self.sent.len() as u64 + 1 } else { request };
                return self.apply(&[(request, command)]);
            }
            Step::Repeat(..) => {}
        }
        Ok(())
    }

    /// One of the existing transactions; if there is none, one that never existed.
    fn chosen(&self, which: &Index) -> Id {
        let here: Vec<Id> = self.plain.all.keys().copied().collect();
        if here.is_empty() { NOBODY } else { *which.get(&here) }
    }

    /// The command with the current versions and terms.
    fn fitted(&self, command: &Op) -> Cmd {
        match command.clone() {
            Op::Begin { owner, key, parts, lasts, requested_phase, limit } => {
                Cmd::Begin { owner, key, parts, lasts, requested_phase, limit }
            }
            Op::Enlist(which, parts) => Cmd::Enlist(self.chosen(&which), parts),
            Op::Attach(which, messages, requested_phase) => {
                Cmd::Attach(self.chosen(&which), messages, requested_phase)
            }
            Op::Renew(which, lasts) => Cmd::Renew(self.chosen(&which), lasts),
            Op::RequestPhase(which, commit, version) => {
                let id = self.chosen(&which);
                let now = self.plain.all.get(&id).map_or(0, |one| one.version);
                Cmd::RequestPhase(id, commit, version.map(|version| version.at(now)))
            }
            Op::RollBack(which) => Cmd::RollBack(self.chosen(&which)),
            Op::Resolve(which, branch, note) => Cmd::Resolve(self.chosen(&which), branch, note),
            Op::Drive(term, tells) => {
                let tells = tells.iter().map(|(which, tell)| self.to_report(self.chosen(which), tell));
                Cmd::Drive(term.at(self.at.term), tells.collect())
            }
            Op::Pause => Cmd::Pause,
            Op::Resume => Cmd::Resume,
            Op::Come(service) => Cmd::Come(service),
            Op::Go(service, force) => Cmd::Go(service, force),
        }
    }

    fn to_report(&self, id: Id, tell: &ReportSpec) -> ModelReport {
        let branches = self.plain.all.get(&id).map(|one| one.branches.as_slice()).unwrap_or_default();
        let ids = |all: bool| branches.iter().map(|branch| branch.part.id).skip(usize::from(!all));
        match tell {
            ReportSpec::Votes { votes, all, again } => {
                let votes = ids(*all).zip(votes.iter().copied());
                ModelReport::Votes(id, votes.chain(*again).collect())
            }
            ReportSpec::Ends { ends, all } => {
                ModelReport::Ends(id, ids(*all).zip(ends.iter().copied()).collect())
            }
            ReportSpec::Late => ModelReport::Late(id),
            ReportSpec::Settled => ModelReport::Settled(id),
            ReportSpec::Forget => ModelReport::Forget(id),
        }
    }

    fn commit(&mut self, commands: Vec<(u64, Command)>) -> Vec<Reply> {
        self.at.index += 1;
        let submitted = |(request, mut command): (u64, Command)| {
            (self.tamper)(&mut command, self.at.term);
            Submitted { request: RequestId(Uuid::from_u128(request.into())), command }
        };
        let commands = commands.into_iter().map(submitted).collect();
        let now = Timestamp::from_millis(self.at.now);
        let entry = Entry { index: self.at.index, term: self.at.term, now, commands };
        let replies = self.machine.apply(&entry);
        self.log.push(entry);
        replies
    }

    fn apply(&mut self, commands: &[(u64, Cmd)]) -> Result<(), String> {
        let real = commands.iter().map(|(request, command)| (*request, convert::command(command, &self.ids)));
        let real = real.collect();
        let replies = self.commit(real);
        let expected = self.plain.apply(self.at, commands);
        let said: Vec<ModelReply> =
            replies.iter().map(|reply| convert::model_reply(reply, &mut self.ids)).collect();
        if said != expected {
            return Err(format!("{commands:?}: said {said:?}, expected {expected:?}"));
        }
        self.sent.extend_from_slice(commands);
        self.compare().map_err(|problem| format!("{commands:?}: {problem}"))
    }

    fn compare(&self) -> Result<(), String> {
        let all = &self.machine.state().transactions;
        let name = |id: &TransactionId| self.ids.iter().position(|known| known == id).unwrap_or(NOBODY);
        let here: BTreeMap<Id, Tx> =
            all.all().iter().map(|(id, one)| (name(id), convert::model_transaction(one))).collect();
        if self.plain.all != here {
            return Err(format!("is {here:?}, expected {:?}", self.plain.all));
        }
        if (all.open(), all.pause.is_some()) != (self.plain.open(), self.plain.paused.is_some()) {
            return Err(format!("{} open, paused: {:?}", all.open(), all.pause));
        }
        invariant::control(&self.machine)
    }

    /// Another node that applies the whole log, or takes a copy on the way, has the same state.
    pub(super) fn replay(&self) -> Result<(), String> {
        let mut other = Machine::default();
        for entry in &self.log {
            other.apply(entry);
        }
        if other == self.machine { Ok(()) } else { Err("a replay differs".to_owned()) }
    }
}
