//! Transactions, and the services that take part in them.

use std::sync::Arc;

use hub_core::control::{Command, DriverStep, Machine, Refusal, Reply, TransactionCommand};
use hub_core::formats::Formats;
use hub_core::id::{BranchId, MessageId, NodeId};
use hub_core::port::{Entry, MemoryMachine as _};
use hub_core::registry::{DeliverySettings, Registration, Service};
use hub_core::time::Timestamp;
use hub_core::transaction::{
    Begin, Branch, BranchEnd, Decision, Outcome, Participant, Pause, Phase, Reason, Refused, RequestedPhase,
    Status, Transaction, TransactionId, Vote,
};
use uuid::Uuid;

use super::{
    CLUSTER, at, breaker_config, golden, limited, name, registration, service, snapshot_bytes, submitted,
};

fn id() -> TransactionId {
    TransactionId::issue(CLUSTER, 70_000, 0x8765_4321)
}

fn branch(number: u8) -> BranchId {
    format!("b-{number}").parse().unwrap()
}

fn message(number: u128) -> MessageId {
    MessageId(Uuid::from_u128(number))
}

fn participants() -> Vec<Participant> {
    let whole = Participant {
        id: branch(1),
        service: name(),
        path: Some("/tx".into()),
        timeout_ms: Some(5_000),
        read_only: true,
        metadata: None,
    };
    vec![
        whole,
        Participant {
            id: branch(2),
            service: name(),
            path: None,
            timeout_ms: None,
            read_only: false,
            metadata: None,
        },
    ]
}

/// Only the second has metadata of its own.
fn participants_with_own_metadata() -> Vec<Participant> {
    let mut participants = participants();
    participants[1].metadata = Some("{\"amount\":-5}".into());
    participants
}

fn votes() -> Vec<Vote> {
    vec![Vote::Prepared, Vote::ReadOnly, Vote::No { reason: "ausverkauft".into() }]
}

fn ends() -> Vec<BranchEnd> {
    vec![
        BranchEnd::Open,
        BranchEnd::Stuck { reason: "answered 400".into() },
        BranchEnd::Done,
        BranchEnd::Heuristic { note: "half".into() },
        BranchEnd::Resolved { by: "ops".into(), note: "by hand".into() },
    ]
}

fn begin() -> Begin {
    Begin {
        owner: "shop".into(),
        key: Some(("order-1".into(), 0xfedc_ba98_7654_3210)),
        participants: participants(),
        timeout_s: 3_600,
        metadata: Some("{\"order\":1}".into()),
        requested_phase: Some(RequestedPhase::Commit),
        limit: 70_000,
    }
}

fn steps() -> Vec<DriverStep> {
    vec![
        DriverStep::Voted { id: id(), votes: (1..).map(branch).zip(votes()).collect() },
        DriverStep::Expired(id()),
        DriverStep::Acknowledged { id: id(), ends: (1..).map(branch).zip(ends()).collect() },
        DriverStep::Settled(id()),
        DriverStep::Forget(id()),
    ]
}

pub(super) fn commands() -> Vec<(&'static str, Command)> {
    use TransactionCommand as C;
    let id = id();
    let by = || "ops".into();
    let bare = Begin {
        key: None,
        participants: Vec::new(),
        metadata: None,
        requested_phase: Some(RequestedPhase::Prepare),
        ..begin()
    };
    let commands = vec![
        ("transaction_begin", C::Begin(Box::new(begin()))),
        ("transaction_begin_bare", C::Begin(Box::new(bare))),
        (
            "transaction_begin_alone",
            C::Begin(Box::new(Begin { participants: participants_with_own_metadata(), ..begin() })),
        ),
        ("transaction_enlist", C::Enlist { id, participants: participants() }),
        ("transaction_enlist_alone", C::Enlist { id, participants: participants_with_own_metadata() }),
        (
            "transaction_attach",
            C::Attach { id, messages: vec![message(1), message(2)], requested_phase: None },
        ),
        ("transaction_renew", C::Renew { id, timeout_s: Some(70_000) }),
        (
            "transaction_ask",
            C::RequestPhase { id, requested_phase: RequestedPhase::Prepare, if_version: Some(300) },
        ),
        ("transaction_roll_back", C::RollBack { id, by: by() }),
        ("transaction_resolve", C::Resolve { id, branch: branch(1), by: by(), note: "by hand".into() }),
        ("transaction_drive", C::Drive { term: 300, steps: steps() }),
        ("transaction_pause", C::Pause { by: by() }),
        ("transaction_resume", C::Resume),
    ];
    let mut all: Vec<_> =
        commands.into_iter().map(|(name, command)| (name, Command::Transaction(command))).collect();
    all.push(("deregister_forced", Command::Deregister { service: name(), force: true }));
    all.push(("register_transactions", Command::Register(Box::new(participant_registration(None, false)))));
    all.push((
        "register_transactions_limited",
        Command::Register(Box::new(participant_registration(Some(70_000), true))),
    ));
    all
}

fn participant_registration(rate_per_second: Option<u32>, breaker: bool) -> Registration {
    let delivery = DeliverySettings { rate_per_second, ..registration().delivery };
    let breaker = breaker.then(breaker_config);
    Registration { delivery, breaker, transactions_path: Some("/tx".into()), ..registration() }
}

/// A transaction in `phase`, with a branch for every vote and every end.
fn record(phase: Phase) -> Transaction {
    let votes = std::iter::once(None).chain(votes().into_iter().map(Some)).chain([None]);
    let branches = (1..).zip(votes.zip(ends())).map(|(number, (vote, end))| {
        let [whole, _] = participants().try_into().unwrap();
        Branch { participant: Participant { id: branch(number), ..whole }, vote, end }
    });
    Transaction {
        id: id(),
        owner: "shop".into(),
        key: begin().key,
        metadata: begin().metadata,
        version: 300,
        epoch: 7,
        timeout_s: 3_600,
        created_at: at(1),
        frozen_at: Some(at(2)),
        prepared_at: Some(at(3)),
        phase,
        branches: branches.collect(),
        messages: vec![message(1), message(2)],
    }
}

pub(super) fn replies() -> Vec<(&'static str, Reply)> {
    let shown = |phase| Reply::Transaction(Arc::new(record(phase)));
    let until = at(60_000);
    let decided = |outcome, reason, ended_at: Option<Timestamp>| {
        let decision = Decision { outcome, reason, at: at(4), index: 70_000 };
        shown(Phase::Decided { decision, settled: ended_at.is_some(), ended_at })
    };
    let committed = Outcome::Committed;
    let aborted = Outcome::Aborted;
    let taking_part = |service| {
        let service = Arc::new(Service { transactions_path: Some("/tx".into()), ..service });
        Reply::Service { service, created: false, secret: None }
    };
    let alone = Transaction {
        branches: participants_with_own_metadata().into_iter().map(Branch::new).collect(),
        ..record(Phase::Active { until })
    };
    let mut all = vec![
        ("reply_transaction_alone", Reply::Transaction(Arc::new(alone))),
        ("reply_transacting_service", taking_part(service())),
        ("reply_transacting_limited_service", taking_part(limited(service()))),
        ("reply_transaction_active", shown(Phase::Active { until })),
        (
            "reply_transaction_preparing",
            shown(Phase::Preparing { requested_phase: RequestedPhase::Prepare, until }),
        ),
        (
            "reply_transaction_committing_soon",
            shown(Phase::Preparing { requested_phase: RequestedPhase::Commit, until }),
        ),
        ("reply_transaction_prepared", shown(Phase::Prepared { until })),
        ("reply_transaction_committing", decided(committed, Reason::AllAgreed, None)),
        ("reply_transaction_committed", decided(committed, Reason::AllAgreed, Some(at(5)))),
        ("reply_transaction_refused", decided(aborted, Reason::VotedNo { branch: branch(3) }, None)),
        (
            "reply_transaction_message_lost",
            decided(aborted, Reason::MessageLost { message: MessageId(Uuid::from_u128(5)) }, None),
        ),
        ("reply_transaction_called_off", decided(aborted, Reason::RolledBack { by: "ops".into() }, None)),
    ];
    let late = [
        ("reply_transaction_late_active", Status::Active),
        ("reply_transaction_late_preparing", Status::Preparing),
        ("reply_transaction_late_prepared", Status::Prepared),
    ];
    all.extend(late.map(|(name, during)| (name, decided(aborted, Reason::TimedOut { during }, Some(at(5))))));
    all.extend(refusals());
    all
}

fn refusals() -> Vec<(&'static str, Reply)> {
    let not_active = |status| Refused::NotActive { status };
    let refusals = vec![
        ("refused_transaction_missing", Refused::Missing),
        ("refused_transaction_committing", not_active(Status::Committing)),
        ("refused_transaction_committed", not_active(Status::Committed)),
        ("refused_transaction_aborting", not_active(Status::Aborting)),
        ("refused_transaction_aborted", not_active(Status::Aborted)),
        ("refused_transaction_version", Refused::Version { current: 300 }),
        ("refused_transaction_branch_taken", Refused::BranchTaken { branch: branch(1) }),
        ("refused_transaction_no_participant", Refused::NoParticipant { service: name() }),
        ("refused_transaction_no_branch", Refused::NoBranch),
        ("refused_transaction_not_open", Refused::NotOpen),
        ("refused_transaction_too_many", Refused::TooMany { open: 70_000 }),
        ("refused_transaction_key_reused", Refused::KeyReused),
        ("refused_transaction_branches_open", Refused::BranchesOpen { open: 300 }),
        ("refused_transaction_metadata_full", Refused::MetadataFull),
    ];
    refusals
        .into_iter()
        .map(|(name, refused)| (name, Reply::Refused(Refusal::Transaction(refused))))
        .collect()
}

/// Like [`snapshot_with_transactions`], with one more transaction, in which one participant has metadata of
/// its own.
fn snapshot_with_own_metadata() -> Vec<u8> {
    let mut machine = Machine::decode(golden("snapshot_v3", snapshot_with_transactions)).unwrap();
    let alone = Begin { key: None, participants: participants_with_own_metadata(), ..begin() };
    let begin = Command::Transaction(TransactionCommand::Begin(Box::new(alone)));
    let commands = vec![submitted(11, Command::FinishUpgrade(Formats::V0_2)), submitted(12, begin)];
    let member = submitted(13, Command::Remove { node: NodeId(2) });
    machine.apply(&Entry { index: 11, term: 3, now: at(11), commands: vec![member] });
    machine.apply(&Entry { index: 12, term: 3, now: at(12), commands });
    machine.encode()
}

#[test]
fn snapshots_with_own_metadata_are_read() {
    let machine = Machine::decode(golden("snapshot_own_metadata", snapshot_with_own_metadata)).unwrap();
    let all = &machine.state().transactions;
    let last = all.all().values().next_back().unwrap();
    let participants: Vec<_> = last.branches.iter().map(|branch| branch.participant.clone()).collect();
    assert_eq!(
        (participants, all.all().len(), all.own_metadata()),
        (participants_with_own_metadata(), 3, 13)
    );
    assert_eq!(Machine::decode(machine.encode().into()).unwrap(), machine);
}

/// The service takes part in two transactions, one that has ended and one that is open; then transactions are
/// paused.
fn snapshot_with_transactions() -> Vec<u8> {
    let mut machine = Machine::decode(golden("snapshot", snapshot_bytes)).unwrap();
    let registration = Registration { if_revision: None, ..participant_registration(None, false) };
    let ended = Begin { key: None, participants: Vec::new(), metadata: None, ..begin() };
    let commands = [
        Command::Register(Box::new(registration)),
        Command::Transaction(TransactionCommand::Begin(Box::new(ended))),
        Command::Transaction(TransactionCommand::Begin(Box::new(begin()))),
        Command::Transaction(TransactionCommand::Pause { by: "ops".into() }),
    ];
    for (index, command) in (7_u32..).zip(commands) {
        let commands = vec![submitted(index.into(), command)];
        machine.apply(&Entry { index: index.into(), term: 3, now: at(index.into()), commands });
    }
    machine.encode()
}

#[test]
fn snapshots_with_transactions_are_read() {
    let whole = golden("snapshot_v3", snapshot_with_transactions);
    let mut machine = Machine::decode(whole.clone()).unwrap();
    let state = machine.state();
    assert_eq!(state.services[&name()].transactions_path.as_deref(), Some("/tx"));
    let all = &state.transactions;
    assert_eq!(all.pause, Some(Pause { by: "ops".into(), since: at(10) }));
    assert_eq!((all.all().len(), all.open()), (2, 1));
    let [ended, open] = all.all().values().cloned().collect::<Vec<_>>().try_into().unwrap();
    let (key, _) = begin().key.unwrap();
    assert_eq!(all.get_by_key(&"shop".into(), &key), Some(&open));
    let decision = Decision { outcome: Outcome::Committed, reason: Reason::AllAgreed, at: at(8), index: 8 };
    let expected = Transaction {
        id: ended.id,
        key: None,
        metadata: None,
        version: 1,
        epoch: 3,
        created_at: at(8),
        frozen_at: Some(at(8)),
        prepared_at: Some(at(8)),
        branches: Vec::new(),
        messages: Vec::new(),
        ..record(Phase::Decided { decision, settled: true, ended_at: Some(at(8)) })
    };
    assert_eq!(*ended, expected);
    let expected = Transaction {
        id: open.id,
        version: 1,
        epoch: 3,
        created_at: at(9),
        frozen_at: Some(at(9)),
        prepared_at: None,
        branches: participants().into_iter().map(Branch::new).collect(),
        messages: Vec::new(),
        ..record(Phase::Preparing { requested_phase: RequestedPhase::Commit, until: at(10_009) })
    };
    assert_eq!(*open, expected);
    assert_eq!(Machine::decode(machine.encode().into()).unwrap(), machine);
    // The request that began it is still known.
    let again = Command::Transaction(TransactionCommand::Begin(Box::new(begin())));
    let commands = vec![submitted(9, again)];
    let replies = machine.apply(&Entry { index: 11, term: 4, now: at(11), commands });
    assert_eq!(replies, [Reply::Transaction(open)]);
    for end in 0..whole.len() {
        assert!(Machine::decode(whole.slice(..end)).is_err(), "cut at {end}");
    }
}
