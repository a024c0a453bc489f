//! Converts the model's values to those of the machine, and back.

use std::sync::Arc;

use hub_core::control::{Command, DriverStep, Refusal, Reply, TransactionCommand};
use hub_core::id::{BranchId, MessageId, ServiceName};
use hub_core::time::Timestamp;
use hub_core::transaction::{
    self, Begin, BranchEnd, Outcome, Participant, Phase, Reason, Refused, RequestedPhase, Transaction,
    TransactionId, Vote,
};
use uuid::Uuid;

use super::super::registration;
use super::model::{
    Branch, Cmd, Id, ModelEnd, ModelReason, ModelReply, ModelReport, ModelVote, Part, Tx, TxState,
};

pub(super) const CLUSTER: u128 = 7;

fn requested_phase(commit: bool) -> RequestedPhase {
    if commit { RequestedPhase::Commit } else { RequestedPhase::Prepare }
}

fn service(number: u8) -> ServiceName {
    format!("s{number}").parse().unwrap()
}

fn branch(number: u8) -> BranchId {
    format!("b{number}").parse().unwrap()
}

fn text(number: u8) -> Arc<str> {
    format!("t{number}").into()
}

/// The number that follows the letter.
fn number(text: &str) -> u8 {
    text[1..].parse().unwrap()
}

fn participants(parts: &[Part]) -> Vec<Participant> {
    let participant = |part: &Part| Participant {
        id: branch(part.id),
        service: service(part.service),
        path: None,
        timeout_ms: None,
        read_only: part.reads,
        metadata: None,
    };
    parts.iter().map(participant).collect()
}

fn vote(say: ModelVote) -> Vote {
    match say {
        ModelVote::Yes => Vote::Prepared,
        ModelVote::Reads => Vote::ReadOnly,
        ModelVote::No(reason) => Vote::No { reason: text(reason) },
    }
}

fn end(fate: ModelEnd) -> BranchEnd {
    match fate {
        ModelEnd::Waits => BranchEnd::Open,
        ModelEnd::Stuck(reason) => BranchEnd::Stuck { reason: text(reason) },
        ModelEnd::Done => BranchEnd::Done,
        ModelEnd::Otherwise(note) => BranchEnd::Heuristic { note: text(note) },
        ModelEnd::ByHand(note) => BranchEnd::Resolved { by: "o9".into(), note: text(note) },
    }
}

fn register(number: u8) -> Command {
    Command::Register(Box::new(registration(service(number))))
}

pub(super) fn command(command: &Cmd, ids: &[TransactionId]) -> Command {
    use TransactionCommand as C;
    let id = |id: &Id| ids.get(*id).copied().unwrap_or_else(|| TransactionId::issue(CLUSTER, 1 << 40, 0));
    Command::Transaction(match command {
        Cmd::Begin { owner, key, parts, lasts, requested_phase: ask, limit } => C::Begin(Box::new(Begin {
            owner: text(*owner),
            key: key.map(|(key, print)| (text(key), print.into())),
            participants: participants(parts),
            timeout_s: *lasts,
            metadata: None,
            requested_phase: ask.map(requested_phase),
            limit: *limit,
        })),
        Cmd::Enlist(one, parts) => C::Enlist { id: id(one), participants: participants(parts) },
        Cmd::Attach(one, messages, ask) => {
            let messages = messages.iter().map(|number| MessageId(Uuid::from_u128(u128::from(*number))));
            C::Attach { id: id(one), messages: messages.collect(), requested_phase: ask.map(requested_phase) }
        }
        Cmd::Renew(one, lasts) => C::Renew { id: id(one), timeout_s: *lasts },
        Cmd::RequestPhase(one, commit, version) => {
            C::RequestPhase { id: id(one), requested_phase: requested_phase(*commit), if_version: *version }
        }
        Cmd::RollBack(one) => C::RollBack { id: id(one), by: "o9".into() },
        Cmd::Resolve(one, number, note) => {
            C::Resolve { id: id(one), branch: branch(*number), by: "o9".into(), note: text(*note) }
        }
        Cmd::Drive(term, tells) => {
            let step = |tell: &ModelReport| match tell {
                ModelReport::Votes(one, votes) => {
                    let votes = votes.iter().map(|(number, say)| (branch(*number), vote(*say)));
                    DriverStep::Voted { id: id(one), votes: votes.collect() }
                }
                ModelReport::Late(one) => DriverStep::Expired(id(one)),
                ModelReport::Ends(one, ends) => {
                    let ends = ends.iter().map(|(number, fate)| (branch(*number), end(*fate)));
                    DriverStep::Acknowledged { id: id(one), ends: ends.collect() }
                }
                ModelReport::Settled(one) => DriverStep::Settled(id(one)),
                ModelReport::Forget(one) => DriverStep::Forget(id(one)),
            };
            C::Drive { term: *term, steps: tells.iter().map(step).collect() }
        }
        Cmd::Pause => C::Pause { by: "o9".into() },
        Cmd::Resume => C::Resume,
        Cmd::Come(number) => return register(*number),
        Cmd::Go(number, force) => return Command::Deregister { service: service(*number), force: *force },
    })
}

/// A transaction that was not seen before gets the next number.
pub(super) fn model_reply(reply: &Reply, ids: &mut Vec<TransactionId>) -> ModelReply {
    match reply {
        Reply::Transaction(one) => {
            let known = ids.iter().position(|id| *id == one.id);
            let id = known.unwrap_or_else(|| {
                ids.push(one.id);
                ids.len() - 1
            });
            ModelReply::TxState(id, Box::new(model_transaction(one)))
        }
        Reply::Changed(count) => ModelReply::Changed(*count),
        Reply::Done | Reply::Service { .. } => ModelReply::Done,
        Reply::Refused(Refusal::Transaction(refused)) => refusal(refused),
        Reply::Refused(Refusal::NoService) => ModelReply::No("service", 0),
        Reply::Refused(Refusal::RequestReused) => ModelReply::No("reused", 0),
        _ => ModelReply::No("another matter", 0),
    }
}

fn refusal(refused: &Refused) -> ModelReply {
    let (what, number) = match refused {
        Refused::Missing => ("missing", 0),
        Refused::NotActive { .. } => ("not active", 0),
        Refused::Version { current } => ("version", *current),
        Refused::BranchTaken { .. } => ("taken", 0),
        Refused::NoParticipant { .. } => ("no participant", 0),
        Refused::NoBranch => ("no branch", 0),
        Refused::NotOpen => ("not open", 0),
        Refused::TooMany { open } => ("too many", *open),
        Refused::MetadataFull => ("metadata full", 0),
        Refused::KeyReused => ("key reused", 0),
        Refused::BranchesOpen { open } => ("branches open", u64::from(*open)),
    };
    ModelReply::No(what, number)
}

fn model_branch(branch: &transaction::Branch) -> Branch {
    let Participant { id, service, read_only, .. } = &branch.participant;
    let said = branch.vote.as_ref().map(|vote| match vote {
        Vote::Prepared => ModelVote::Yes,
        Vote::ReadOnly => ModelVote::Reads,
        Vote::No { reason } => ModelVote::No(number(reason)),
    });
    let end = match &branch.end {
        BranchEnd::Open => ModelEnd::Waits,
        BranchEnd::Stuck { reason } => ModelEnd::Stuck(number(reason)),
        BranchEnd::Done => ModelEnd::Done,
        BranchEnd::Heuristic { note } => ModelEnd::Otherwise(number(note)),
        BranchEnd::Resolved { note, .. } => ModelEnd::ByHand(number(note)),
    };
    let part = Part { id: number(id.as_str()), service: number(service.as_str()), reads: *read_only };
    Branch { part, vote: said, end }
}

pub(super) fn model_transaction(one: &Transaction) -> Tx {
    let millis = |moment: Option<Timestamp>| moment.map(Timestamp::as_millis);
    let is = match &one.phase {
        Phase::Active { until } => TxState::Active { until: until.as_millis() },
        Phase::Preparing { requested_phase, until } => {
            TxState::Voting { commit: *requested_phase == RequestedPhase::Commit, until: until.as_millis() }
        }
        Phase::Prepared { until } => TxState::Ready { until: until.as_millis() },
        Phase::Decided { decision, settled, ended_at } => {
            let why = match &decision.reason {
                Reason::AllAgreed => ModelReason::Agreed,
                Reason::VotedNo { branch } => ModelReason::No(number(branch.as_str())),
                Reason::TimedOut { during } => ModelReason::Late(during.into_str()),
                Reason::RolledBack { .. } | Reason::MessageLost { .. } => ModelReason::CalledOff,
            };
            let commits = decision.outcome == Outcome::Committed;
            let at = decision.at.as_millis();
            TxState::Over {
                commits,
                why,
                at,
                index: decision.index,
                settled: *settled,
                ended: millis(*ended_at),
            }
        }
    };
    Tx {
        owner: number(&one.owner),
        key: one.key.as_ref().map(|(key, print)| (number(key), u8::try_from(*print).unwrap())),
        version: one.version,
        epoch: one.epoch,
        lasts: one.timeout_s,
        began: one.created_at.as_millis(),
        frozen: millis(one.frozen_at),
        ready: millis(one.prepared_at),
        is,
        branches: one.branches.iter().map(model_branch).collect(),
        messages: one.messages.iter().map(|id| u8::try_from(id.0.as_u128()).unwrap()).collect(),
    }
}
