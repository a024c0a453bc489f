//! The reference model: transactions as the contract describes them, in small numbers. It shares no code with
//! the hub.

use std::collections::{BTreeMap, BTreeSet};

/// Transactions are numbered in the order in which they began. `NOBODY` is one that never did.
pub(super) type Id = usize;
pub(super) const NOBODY: Id = usize::MAX;

const SECOND: i64 = 1_000;
const PREPARE: i64 = 10 * SECOND;
const HOLD: i64 = 30 * SECOND;
const MINUTE: i64 = 60 * SECOND;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Part {
    pub(super) id: u8,
    pub(super) service: u8,
    pub(super) reads: bool,
}

/// A vote. Reasons are numbers.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum ModelVote {
    Yes,
    Reads,
    No(u8),
}

/// How a branch followed the decision.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum ModelEnd {
    Waits,
    Stuck(u8),
    Done,
    Otherwise(u8),
    ByHand(u8),
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Branch {
    pub(super) part: Part,
    pub(super) vote: Option<ModelVote>,
    pub(super) end: ModelEnd,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum ModelReason {
    Agreed,
    No(u8),
    Late(&'static str),
    CalledOff,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum TxState {
    Active { until: i64 },
    Voting { commit: bool, until: i64 },
    Ready { until: i64 },
    Over { commits: bool, why: ModelReason, at: i64, index: u64, settled: bool, ended: Option<i64> },
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Tx {
    /// The owner, its key, and the fingerprint of the request that first used the key.
    pub(super) owner: u8,
    pub(super) key: Option<(u8, u8)>,
    pub(super) version: u64,
    pub(super) epoch: u64,
    pub(super) lasts: u32,
    pub(super) began: i64,
    pub(super) frozen: Option<i64>,
    pub(super) ready: Option<i64>,
    pub(super) is: TxState,
    pub(super) branches: Vec<Branch>,
    pub(super) messages: Vec<u8>,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) enum ModelReport {
    Votes(Id, Vec<(u8, ModelVote)>),
    Late(Id),
    Ends(Id, Vec<(u8, ModelEnd)>),
    Settled(Id),
    Forget(Id),
}

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Cmd {
    Begin {
        owner: u8,
        key: Option<(u8, u8)>,
        parts: Vec<Part>,
        lasts: u32,
        requested_phase: Option<bool>,
        limit: u64,
    },
    Enlist(Id, Vec<Part>),
    Attach(Id, Vec<u8>, Option<bool>),
    Renew(Id, Option<u32>),
    /// Asks to commit, or only to prepare, and at this version only if one is given.
    RequestPhase(Id, bool, Option<u64>),
    RollBack(Id),
    Resolve(Id, u8, u8),
    Drive(u64, Vec<ModelReport>),
    Pause,
    Resume,
    /// A service registers, or leaves, by force or not.
    Come(u8),
    Go(u8, bool),
}

#[derive(Clone, Debug, PartialEq)]
pub(super) enum ModelReply {
    TxState(Id, Box<Tx>),
    Done,
    Changed(u32),
    No(&'static str, u64),
}

/// The stored part of an answer: a transaction is kept by number, a service by name.
#[derive(Clone, Debug)]
enum CachedReply {
    Service(u8),
    TxState(Id),
    ModelReply(ModelReply),
}

/// An entry: its index, its term, and the time of the state.
#[derive(Clone, Copy)]
pub(super) struct EntryContext {
    pub(super) index: u64,
    pub(super) term: u64,
    pub(super) now: i64,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Model {
    pub(super) all: BTreeMap<Id, Tx>,
    pub(super) begun: usize,
    /// Since when transactions have been paused.
    pub(super) paused: Option<i64>,
    pub(super) services: BTreeSet<u8>,
    requests: BTreeMap<u64, (Cmd, i64, CachedReply)>,
}

const MISSING: ModelReply = ModelReply::No("missing", 0);
const NO_BRANCH: ModelReply = ModelReply::No("no branch", 0);

fn rejected(what: &'static str) -> ModelReply {
    ModelReply::No(what, 0)
}

impl Tx {
    pub(super) fn status_name(&self) -> &'static str {
        match self.is {
            TxState::Active { .. } => "active",
            TxState::Voting { .. } => "preparing",
            TxState::Ready { .. } => "prepared",
            TxState::Over { commits: true, ended: None, .. } => "committing",
            TxState::Over { commits: true, .. } => "committed",
            TxState::Over { ended: None, .. } => "aborting",
            TxState::Over { .. } => "aborted",
        }
    }

    pub(super) fn ended(&self) -> Option<i64> {
        if let TxState::Over { ended, .. } = self.is { ended } else { None }
    }

    pub(super) fn until(&self) -> Option<i64> {
        match self.is {
            TxState::Active { until } | TxState::Voting { until, .. } | TxState::Ready { until } => {
                Some(until)
            }
            TxState::Over { .. } => None,
        }
    }

    /// Gives back the time since `since`, or since its current timeout began, if that was later.
    fn extend_deadline(&mut self, since: i64, now: i64) {
        let lasts = i64::from(self.lasts) * SECOND;
        let (until, lasts) = match &mut self.is {
            TxState::Active { until } => (until, lasts),
            TxState::Voting { until, .. } => (until, PREPARE),
            TxState::Ready { until } => (until, HOLD),
            TxState::Over { .. } => return,
        };
        *until += now - since.max(*until - lasts);
    }

    fn waits_for(branch: &Branch) -> bool {
        branch.vote != Some(ModelVote::Reads) && matches!(branch.end, ModelEnd::Waits | ModelEnd::Stuck(_))
    }

    fn decide(&mut self, at: EntryContext, commits: bool, why: ModelReason) {
        let settled = self.messages.is_empty();
        self.is = TxState::Over { commits, why, at: at.now, index: at.index, settled, ended: None };
        self.changed(at);
    }

    /// Call this after every change: notes the term, and ends the transaction once nobody has to be told any
    /// more.
    fn changed(&mut self, at: EntryContext) {
        self.epoch = at.term;
        let waits = self.branches.iter().any(Self::waits_for);
        if let TxState::Over { settled: true, ended: ended @ None, .. } = &mut self.is
            && !waits
        {
            *ended = Some(at.now);
        }
    }

    fn request_phase(&mut self, at: EntryContext, commit: bool) {
        match self.is {
            TxState::Active { .. } => {
                (self.is, self.frozen) = (TxState::Voting { commit, until: at.now + PREPARE }, Some(at.now));
                self.changed(at);
                if self.branches.is_empty() {
                    self.agreed(at, commit);
                }
            }
            TxState::Voting { commit: false, until } if commit => {
                self.is = TxState::Voting { commit, until };
                self.changed(at);
            }
            TxState::Ready { .. } if commit => self.decide(at, true, ModelReason::Agreed),
            _ => {}
        }
    }

    fn agreed(&mut self, at: EntryContext, commit: bool) {
        self.ready = Some(at.now);
        self.is = TxState::Ready { until: at.now + HOLD };
        self.changed(at);
        if commit {
            self.decide(at, true, ModelReason::Agreed);
        }
    }

    /// Takes all votes, or one no. Anything less has no effect.
    fn votes(&mut self, at: EntryContext, votes: &[(u8, ModelVote)]) -> bool {
        let TxState::Voting { commit, .. } = self.is else { return false };
        let heard = |branch: &Branch| {
            let own = || votes.iter().filter(|(id, _)| *id == branch.part.id).map(|(_, say)| *say);
            match own().find(|say| matches!(say, ModelVote::No(_))).or_else(|| own().next_back()) {
                Some(ModelVote::Yes) if branch.part.reads => Some(ModelVote::Reads),
                say => say,
            }
        };
        let heard: Vec<Option<ModelVote>> = self.branches.iter().map(heard).collect();
        let refuses = heard.iter().position(|say| matches!(say, Some(ModelVote::No(_))));
        if refuses.is_none() && heard.contains(&None) {
            return false;
        }
        self.branches.iter_mut().zip(heard).for_each(|(branch, say)| branch.vote = say);
        match refuses {
            Some(place) => self.decide(at, false, ModelReason::No(self.branches[place].part.id)),
            None => self.agreed(at, commit),
        }
        true
    }

    fn ends(&mut self, at: EntryContext, id: u8, fate: ModelEnd) -> bool {
        if !matches!(self.is, TxState::Over { .. }) || fate == ModelEnd::Waits {
            return false;
        }
        let branch = self.branches.iter_mut().find(|branch| branch.part.id == id);
        let Some(branch) = branch.filter(|branch| Self::waits_for(branch) && branch.end != fate) else {
            return false;
        };
        branch.end = fate;
        self.changed(at);
        true
    }
}

impl Model {
    pub(super) fn open(&self) -> u64 {
        self.all.values().filter(|one| one.ended().is_none()).count() as u64
    }

    /// Applies an entry. Neither request 0 nor a temporary refusal is remembered.
    pub(super) fn apply(&mut self, at: EntryContext, commands: &[(u64, Cmd)]) -> Vec<ModelReply> {
        self.requests.retain(|_, (_, until, _)| *until > at.now);
        let kept: Vec<CachedReply> =
            commands.iter().map(|(id, command)| self.apply_once(at, *id, command)).collect();
        let say = |kept: CachedReply| match kept {
            CachedReply::ModelReply(said) => said,
            CachedReply::Service(service) if self.services.contains(&service) => ModelReply::Done,
            CachedReply::Service(_) => rejected("service"),
            CachedReply::TxState(id) => {
                self.all.get(&id).map_or(MISSING, |one| ModelReply::TxState(id, Box::new(one.clone())))
            }
        };
        kept.into_iter().map(say).collect()
    }

    fn apply_once(&mut self, at: EntryContext, request: u64, command: &Cmd) -> CachedReply {
        match self.requests.get(&request) {
            Some((first, _, kept)) if first == command => return kept.clone(),
            Some(_) => return CachedReply::ModelReply(rejected("reused")),
            None => {}
        }
        let kept = self.execute(at, command).unwrap_or_else(CachedReply::ModelReply);
        let is_temporary =
            matches!(kept, CachedReply::ModelReply(ModelReply::No("too many" | "branches open", _)));
        if request != 0 && !is_temporary {
            self.requests.insert(request, (command.clone(), at.now + MINUTE, kept.clone()));
        }
        kept
    }

    fn execute(&mut self, at: EntryContext, command: &Cmd) -> Result<CachedReply, ModelReply> {
        let done = Ok(CachedReply::ModelReply(ModelReply::Done));
        match command {
            Cmd::Begin { .. } => return self.begin(at, command),
            Cmd::Drive(term, tells) => {
                let news =
                    tells.iter().filter(|tell| *term == at.term && self.apply_report(at, tell)).count();
                return Ok(CachedReply::ModelReply(ModelReply::Changed(u32::try_from(news).unwrap())));
            }
            Cmd::Pause => self.paused = self.paused.or(Some(at.now)),
            Cmd::Resume => {
                if let Some(since) = self.paused.take() {
                    self.all.values_mut().for_each(|one| one.extend_deadline(since, at.now));
                }
            }
            Cmd::Come(service) => {
                self.services.insert(*service);
                return Ok(CachedReply::Service(*service));
            }
            Cmd::Go(service, force) => return self.deregister(*service, *force),
            Cmd::Enlist(id, parts) => return self.enlist(at, *id, parts),
            Cmd::Attach(id, ..)
            | Cmd::Renew(id, _)
            | Cmd::RequestPhase(id, ..)
            | Cmd::RollBack(id)
            | Cmd::Resolve(id, ..) => {
                let one = self.all.get_mut(id).ok_or(MISSING)?;
                change(one, at, command)?;
                return Ok(CachedReply::TxState(*id));
            }
        }
        done
    }

    fn begin(&mut self, at: EntryContext, command: &Cmd) -> Result<CachedReply, ModelReply> {
        let Cmd::Begin { owner, key, parts, lasts, requested_phase, limit } = command else {
            return Err(rejected("begin"));
        };
        let same = |one: &Tx| one.owner == *owner && one.key.map(|key| key.0) == key.map(|key| key.0);
        if key.is_some()
            && let Some((id, one)) = self.all.iter().find(|(_, one)| same(one))
        {
            return if one.key == *key { Ok(CachedReply::TxState(*id)) } else { Err(rejected("key reused")) };
        }
        self.registered(parts)?;
        let open = self.open();
        let own = self.all.values().filter(|one| one.owner == *owner && one.ended().is_none()).count() as u64;
        let room = if 10 * own < *limit { limit + limit / 2 } else { *limit };
        if open >= room {
            return Err(ModelReply::No("too many", open));
        }
        let ids: BTreeSet<u8> = parts.iter().map(|part| part.id).collect();
        if ids.len() < parts.len() {
            return Err(rejected("taken"));
        }
        let branch = |part: &Part| Branch { part: *part, vote: None, end: ModelEnd::Waits };
        let mut one = Tx {
            owner: *owner,
            key: *key,
            version: 1,
            epoch: at.term,
            lasts: *lasts,
            began: at.now,
            frozen: None,
            ready: None,
            is: TxState::Active { until: at.now + i64::from(*lasts) * SECOND },
            branches: parts.iter().map(branch).collect(),
            messages: Vec::new(),
        };
        if let Some(commit) = requested_phase {
            one.request_phase(at, *commit);
        }
        self.all.insert(self.begun, one);
        self.begun += 1;
        Ok(CachedReply::TxState(self.begun - 1))
    }

    fn registered(&self, parts: &[Part]) -> Result<(), ModelReply> {
        let gone = parts.iter().any(|part| !self.services.contains(&part.service));
        if gone { Err(rejected("no participant")) } else { Ok(()) }
    }

    fn enlist(&mut self, at: EntryContext, id: Id, parts: &[Part]) -> Result<CachedReply, ModelReply> {
        let known = |part: &Part| {
            self.all.get(&id).is_some_and(|one| one.branches.iter().any(|branch| branch.part == *part))
        };
        if self.all.contains_key(&id) && parts.iter().all(known) {
            return Ok(CachedReply::TxState(id));
        }
        self.registered(parts)?;
        let one = self.all.get_mut(&id).ok_or(MISSING)?;
        if !matches!(one.is, TxState::Active { .. }) {
            return Err(rejected("not active"));
        }
        let mut branches = one.branches.clone();
        for part in parts {
            match branches.iter().find(|branch| branch.part.id == part.id) {
                Some(branch) if branch.part != *part => return Err(rejected("taken")),
                Some(_) => {}
                None => branches.push(Branch { part: *part, vote: None, end: ModelEnd::Waits }),
            }
        }
        (one.branches, one.version, one.epoch) = (branches, one.version + 1, at.term);
        Ok(CachedReply::TxState(id))
    }

    fn deregister(&mut self, service: u8, force: bool) -> Result<CachedReply, ModelReply> {
        let open = self.all.values().filter(|one| one.ended().is_none()).flat_map(|one| &one.branches);
        let open = open.filter(|branch| branch.part.service == service && Tx::waits_for(branch)).count();
        if !self.services.contains(&service) {
            return Err(rejected("service"));
        }
        if open > 0 && !force {
            return Err(ModelReply::No("branches open", open as u64));
        }
        self.services.remove(&service);
        Ok(CachedReply::ModelReply(ModelReply::Done))
    }

    /// Takes a report. Returns whether it changed anything.
    fn apply_report(&mut self, at: EntryContext, tell: &ModelReport) -> bool {
        let (ModelReport::Votes(id, _)
        | ModelReport::Late(id)
        | ModelReport::Ends(id, _)
        | ModelReport::Settled(id)
        | ModelReport::Forget(id)) = tell;
        let Some(one) = self.all.get_mut(id) else { return false };
        match tell {
            ModelReport::Votes(_, votes) => one.votes(at, votes),
            ModelReport::Ends(_, ends) => {
                ends.iter().fold(false, |news, (branch, fate)| one.ends(at, *branch, *fate) || news)
            }
            ModelReport::Late(_) => {
                let late = self.paused.is_none() && one.until().is_some_and(|until| until <= at.now);
                if late {
                    one.decide(at, false, ModelReason::Late(one.status_name()));
                }
                late
            }
            ModelReport::Settled(_) => {
                let TxState::Over { settled: settled @ false, .. } = &mut one.is else { return false };
                *settled = true;
                one.changed(at);
                true
            }
            ModelReport::Forget(id) => {
                let old = one.ended().is_some_and(|ended| ended + MINUTE <= at.now);
                if old {
                    self.all.remove(id);
                }
                old
            }
        }
    }
}

/// Performs a command of the owner or of an operator.
fn change(one: &mut Tx, at: EntryContext, command: &Cmd) -> Result<(), ModelReply> {
    let active = matches!(one.is, TxState::Active { .. });
    match command {
        Cmd::Attach(_, messages, ask) => {
            let new: Vec<u8> = messages.iter().copied().filter(|id| !one.messages.contains(id)).collect();
            if !new.is_empty() {
                if !active {
                    return Err(rejected("not active"));
                }
                for id in new {
                    if !one.messages.contains(&id) {
                        one.messages.push(id);
                    }
                }
                (one.version, one.epoch) = (one.version + 1, at.term);
            }
            if let Some(commit) = ask {
                one.request_phase(at, *commit);
            }
        }
        Cmd::Renew(_, lasts) => {
            if !active {
                return Err(rejected("not active"));
            }
            one.lasts = lasts.unwrap_or(one.lasts);
            one.is = TxState::Active { until: at.now + i64::from(one.lasts) * SECOND };
            one.epoch = at.term;
        }
        Cmd::RequestPhase(_, commit, version) => {
            let over = matches!(one.is, TxState::Over { .. });
            if version.is_some_and(|version| version != one.version) && !over {
                return Err(ModelReply::No("version", one.version));
            }
            one.request_phase(at, *commit);
        }
        Cmd::RollBack(_) if !matches!(one.is, TxState::Over { .. }) => {
            one.decide(at, false, ModelReason::CalledOff)
        }
        Cmd::Resolve(_, id, note) => {
            let branch = one.branches.iter().find(|branch| branch.part.id == *id).ok_or(NO_BRANCH)?;
            let fate = ModelEnd::ByHand(*note);
            if matches!(branch.end, ModelEnd::Otherwise(_)) {
                let place = one.branches.iter().position(|branch| branch.part.id == *id).unwrap();
                one.branches[place].end = fate;
                one.epoch = at.term;
                return Ok(());
            }
            if branch.end != fate && !one.ends(at, *id, fate) {
                return Err(rejected("not open"));
            }
        }
        _ => {}
    }
    Ok(())
}
