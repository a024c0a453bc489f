//! Invariants of transactions, at any time and from one entry to the next.

use std::collections::BTreeSet;

use imbl::ordmap::DiffItem;

use super::ensure;
use crate::time::Timestamp;
use crate::transaction::{
    Branch, BranchEnd, Decision, MAX_BRANCHES, MAX_MESSAGES, MAX_TIMEOUT_S, MAX_TRANSACTIONS, Outcome, Phase,
    RETENTION, Reason, Status, Transaction, TransactionId, Transactions, Vote,
};

/// Checks that a transaction is sound at the state's time `clock`.
pub fn transaction(record: &Transaction, clock: Timestamp) -> Result<(), String> {
    let Transaction { branches, messages, .. } = record;
    let ids: BTreeSet<_> = branches.iter().map(|branch| &branch.participant.id).collect();
    ensure(ids.len() == branches.len(), || "a branch appears twice".into())?;
    ensure(messages.iter().collect::<BTreeSet<_>>().len() == messages.len(), || {
        "a message appears twice".into()
    })?;
    ensure(branches.len() <= MAX_BRANCHES && messages.len() <= MAX_MESSAGES, || {
        "too many branches or messages".into()
    })?;
    ensure((1..=MAX_TIMEOUT_S).contains(&record.timeout_s), || "the timeout is out of range".into())?;
    ensure(record.version > 0, || "has no version".into())?;
    check_timestamps(record, clock)?;
    let expected = match record.phase {
        Phase::Active { .. } => (false, false),
        Phase::Preparing { .. } => (true, false),
        Phase::Prepared { .. } => (true, true),
        Phase::Decided { .. } => (record.frozen_at.is_some(), record.prepared_at.is_some()),
    };
    ensure(expected == (record.frozen_at.is_some(), record.prepared_at.is_some()), || {
        format!("{} with the times of another state", record.status())
    })?;
    match &record.phase {
        Phase::Active { .. } | Phase::Preparing { .. } => {
            ensure(branches.iter().all(|branch| branch.vote.is_none()), || {
                "has votes before all have voted".into()
            })?;
        }
        Phase::Prepared { .. } => ensure(all_voted_yes(record), || "prepared, but not all voted yes".into())?,
        Phase::Decided { decision, settled, .. } => check_decision(record, decision, *settled)?,
    }
    let untold = branches.iter().all(|branch| branch.end == BranchEnd::Open);
    ensure(record.decision().is_some() || untold, || "a branch has ended, but nothing is decided".into())
}

/// All times are in the past, and in order.
fn check_timestamps(record: &Transaction, clock: Timestamp) -> Result<(), String> {
    let decided = record.decision().map(|decision| decision.at);
    let times = [Some(record.created_at), record.frozen_at, record.prepared_at, decided, record.ended_at()];
    let times: Vec<Timestamp> = times.into_iter().flatten().chain([clock]).collect();
    ensure(times.is_sorted(), || "times are out of order, or in the future".into())
}

/// All participants voted yes, or only read.
fn all_voted_yes(record: &Transaction) -> bool {
    let yes = |branch: &Branch| matches!(branch.vote, Some(Vote::Prepared | Vote::ReadOnly));
    record.prepared_at.is_some() && record.branches.iter().all(yes)
}

fn check_decision(record: &Transaction, decision: &Decision, settled: bool) -> Result<(), String> {
    let refused = |branch: &Branch| matches!(branch.vote, Some(Vote::No { .. }));
    match (decision.outcome, &decision.reason) {
        (Outcome::Committed, Reason::AllAgreed) => {
            ensure(all_voted_yes(record), || "commits, but not all voted yes".into())?;
        }
        (Outcome::Aborted, Reason::VotedNo { branch }) => {
            ensure(record.branch(branch).is_some_and(refused), || format!("{branch} did not vote no"))?;
        }
        (
            Outcome::Aborted,
            Reason::TimedOut { .. } | Reason::RolledBack { .. } | Reason::MessageLost { .. },
        ) => {
            ensure(!record.branches.iter().any(refused), || "a vote of no was ignored".into())?;
        }
        (outcome, reason) => return Err(format!("{} because of {reason:?}", outcome.into_str())),
    }
    let read = |branch: &&Branch| branch.vote == Some(Vote::ReadOnly);
    ensure(record.branches.iter().filter(read).all(|branch| branch.end == BranchEnd::Open), || {
        "a branch that only read was told the decision".into()
    })?;
    ensure(settled || !record.messages.is_empty(), || "waits for messages, but has none".into())?;
    let over = settled && !record.branches.iter().any(Branch::is_open);
    ensure(over == record.status().is_final(), || "has ended with something open, or the reverse".into())
}

/// How far a transaction is: it never falls.
const fn rank(status: Status) -> u8 {
    match status {
        Status::Active => 0,
        Status::Preparing => 1,
        Status::Prepared => 2,
        Status::Committing | Status::Aborting => 3,
        Status::Committed | Status::Aborted => 4,
    }
}

/// Checks the step from `before` to `after`. No transaction goes back, no decision changes, and no
/// participant joins once the others vote.
pub fn transaction_step(before: &Transaction, after: &Transaction) -> Result<(), String> {
    let was = before.status();
    let is = after.status();
    let holds = |holds: bool, what: &str| ensure(holds, || format!("{was} became {is}: {what}"));
    let same = (before.id, &before.owner, &before.key, &before.metadata, before.created_at)
        == (after.id, &after.owner, &after.key, &after.metadata, after.created_at);
    holds(same, "it is another transaction")?;
    holds(rank(was) <= rank(is), "it went back")?;
    holds(before.version <= after.version, "its version fell")?;
    holds(before.epoch <= after.epoch, "it was changed by a former leader")?;
    holds(before.decision().is_none() || before.decision() == after.decision(), "the decision changed")?;
    let kept = |old: Option<Timestamp>, new: Option<Timestamp>| old.is_none() || old == new;
    let times = kept(before.frozen_at, after.frozen_at)
        && kept(before.prepared_at, after.prepared_at)
        && kept(before.ended_at(), after.ended_at());
    holds(times, "a time changed")?;
    check_enlistment(before, after, &holds)?;
    for (old, new) in before.branches.iter().zip(&after.branches) {
        holds(old.vote.is_none() || old.vote == new.vote, "a vote changed")?;
        // A split can also be settled by hand.
        let settled = old.needs_operator() && matches!(new.end, BranchEnd::Resolved { .. });
        let open = matches!(old.end, BranchEnd::Open | BranchEnd::Stuck { .. });
        holds(old.end == new.end || open || settled, "an end changed")?;
        holds(old.end == new.end || new.end != BranchEnd::Open, "an end was forgotten")?;
    }
    let settled = |record: &Transaction| matches!(record.phase, Phase::Decided { settled: true, .. });
    holds(settled(after) || !settled(before), "its messages are open again")
}

/// Participants join only while it is active, and never leave. Each one that joins makes a new version.
fn check_enlistment(
    before: &Transaction,
    after: &Transaction,
    holds: &impl Fn(bool, &str) -> Result<(), String>,
) -> Result<(), String> {
    let participants = |record: &Transaction| -> Vec<_> {
        record.branches.iter().map(|branch| branch.participant.clone()).collect()
    };
    let old = participants(before);
    let new = participants(after);
    holds(
        new.starts_with(&old) && after.messages.starts_with(&before.messages),
        "a participant or message was removed",
    )?;
    let joined = new.len() > old.len() || after.messages.len() > before.messages.len();
    holds(!joined || before.status() == Status::Active, "a participant or message joined too late")?;
    holds(joined == (before.version < after.version), "a new version without a change, or the reverse")
}

/// Checks the step from one entry to the next, at the state's time `clock`. Cheap: looks only at what has
/// changed.
pub fn transactions_step(
    before: &Transactions,
    after: &Transactions,
    clock: Timestamp,
) -> Result<(), String> {
    let open = |record: &Transaction| u64::from(!record.status().is_final());
    let mut came = 0;
    let mut went = 0;
    for change in before.all().diff(after.all()) {
        let checked = match change {
            DiffItem::Add(_, new) => {
                came += open(new);
                transaction(new, clock)
            }
            DiffItem::Update { old: (_, old), new: (_, new) } => {
                (came, went) = (came + open(new), went + open(old));
                transaction_step(old, new).and_then(|()| transaction(new, clock))
            }
            DiffItem::Remove(_, old) => {
                let over = old.ended_at().is_some_and(|ended| ended.plus(RETENTION) <= clock);
                ensure(over, || "forgotten too soon".into())
            }
        };
        let id = match change {
            DiffItem::Add(id, _) | DiffItem::Update { new: (id, _), .. } | DiffItem::Remove(id, _) => id,
        };
        checked.map_err(|problem| format!("{id}: {problem}"))?;
    }
    ensure(before.open() + came == after.open() + went, || {
        format!("{} are open, and {} were: {came} came, {went} went", after.open(), before.open())
    })
}

/// Checks that all transactions are sound, are found by their keys, and are counted. Goes through everything.
pub fn transactions(
    all: &Transactions,
    issued: impl Fn(TransactionId) -> bool,
    clock: Timestamp,
) -> Result<(), String> {
    ensure(all.all().len() as u64 <= MAX_TRANSACTIONS, || "too many transactions".into())?;
    ensure(all.is_consistent(), || "transactions, their keys and their count differ".into())?;
    for (id, record) in all.all() {
        ensure(*id == record.id && issued(*id), || format!("{id} is misplaced"))?;
        transaction(record, clock).map_err(|problem| format!("{id}: {problem}"))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;
    use crate::id::MessageId;
    use crate::transaction::{Begin, Context, Participant, RequestedPhase, TransactionId};

    type Mistake = fn(&mut Transaction);

    fn at(second: i64) -> Timestamp {
        Timestamp::from_millis(1_800_000_000_000 + second * 1_000)
    }

    fn cx(second: i64) -> Context {
        Context { clock: at(second), index: 7, term: 2 }
    }

    fn participant(id: &str) -> Participant {
        let service = "s".parse().unwrap();
        Participant {
            id: id.parse().unwrap(),
            service,
            path: None,
            timeout_ms: None,
            read_only: false,
            metadata: None,
        }
    }

    /// A transaction in this state, with two participants and a message.
    fn so_far(status: Status) -> Transaction {
        let begin = Begin {
            owner: "o".into(),
            key: None,
            participants: vec![participant("a"), participant("b")],
            timeout_s: 60,
            metadata: None,
            requested_phase: None,
            limit: 1,
        };
        let mut record = Transaction::begin(TransactionId::issue(1, 2, 3), &begin, cx(0)).unwrap();
        record.attach(&[MessageId(Uuid::from_u128(1))], cx(0)).unwrap();
        let ids = ["a", "b"].map(|id| id.parse().unwrap());
        if rank(status) > 0 && !matches!(status, Status::Aborting | Status::Aborted) {
            record.request_phase(RequestedPhase::Prepare, None, cx(1)).unwrap();
        }
        if rank(status) > 1 && record.frozen_at.is_some() {
            assert!(record.vote(&ids.clone().map(|id| (id, Vote::Prepared)), cx(2)));
        }
        match status {
            Status::Committing | Status::Committed => {
                record.request_phase(RequestedPhase::Commit, None, cx(3)).unwrap()
            }
            Status::Aborting | Status::Aborted => record.roll_back(&"o".into(), cx(3)),
            _ => {}
        }
        if status.is_final() {
            assert!(
                record.settle(cx(4)) && ids.iter().all(|id| record.acknowledge(id, &BranchEnd::Done, cx(5)))
            );
        }
        assert_eq!(record.status(), status);
        record
    }

    fn decision(record: &mut Transaction) -> &mut Decision {
        let Phase::Decided { decision, .. } = &mut record.phase else { panic!("undecided") };
        decision
    }

    #[test]
    fn every_mistake_in_a_transaction_is_named() {
        use Status as S;
        for status in S::ALL {
            assert_eq!(transaction(&so_far(status), at(9)), Ok(()), "{status}");
        }
        let no = || Some(Vote::No { reason: "full".into() });
        assert!(transaction(&so_far(S::Committed), at(4)).is_err(), "ends in the future");
        let mistakes: [(S, Mistake); 20] = [
            (S::Active, |one| one.branches[1] = one.branches[0].clone()),
            (S::Active, |one| one.messages.push(one.messages[0])),
            (S::Active, |one| one.timeout_s = 0),
            (S::Active, |one| one.version = 0),
            (S::Active, |one| one.frozen_at = Some(one.created_at)),
            (S::Active, |one| one.branches[0].end = BranchEnd::Done),
            (S::Preparing, |one| one.branches[0].vote = Some(Vote::Prepared)),
            (S::Preparing, |one| one.frozen_at = None),
            (S::Preparing, |one| one.frozen_at = Some(Timestamp::EPOCH)),
            (S::Prepared, |one| one.branches[0].vote = None),
            (S::Prepared, |one| one.branches[0].end = BranchEnd::Done),
            (S::Committing, |one| one.branches[1].vote = None),
            (S::Committing, |one| decision(one).outcome = Outcome::Aborted),
            (S::Committing, |one| one.messages.clear()),
            (S::Committed, |one| one.branches[0].end = BranchEnd::Stuck { reason: "?".into() }),
            (S::Committed, |one| one.branches[0].vote = Some(Vote::ReadOnly)),
            (S::Committed, |one| {
                if let Phase::Decided { ended_at, .. } = &mut one.phase {
                    *ended_at = None;
                }
            }),
            (S::Aborting, |one| decision(one).reason = Reason::AllAgreed),
            (S::Aborting, |one| decision(one).reason = Reason::VotedNo { branch: "a".parse().unwrap() }),
            (S::Aborted, |one| {
                if let Phase::Decided { settled, .. } = &mut one.phase {
                    *settled = false;
                }
            }),
        ];
        for (number, (status, mistake)) in mistakes.into_iter().enumerate() {
            let mut wrong = so_far(status);
            mistake(&mut wrong);
            assert!(transaction(&wrong, at(9)).is_err(), "mistake {number}");
        }
        for status in [S::Committing, S::Aborting] {
            let mut wrong = so_far(status);
            wrong.branches[0].vote = no();
            assert!(transaction(&wrong, at(9)).is_err(), "{status} although one voted no");
        }
    }

    #[test]
    fn each_illegal_change_of_a_transaction_is_detected() {
        use Status as S;
        for before in S::ALL {
            for after in S::ALL {
                let rolls_back = |status| matches!(status, S::Aborting | S::Aborted);
                // Here, every transaction that rolls back was rolled back while it was active.
                let fits = if rolls_back(after) {
                    before == S::Active || before == S::Aborting || before == after
                } else {
                    !rolls_back(before) && before <= after
                };
                let step = transaction_step(&so_far(before), &so_far(after));
                assert_eq!(step.is_ok(), fits, "{before} to {after}: {step:?}");
            }
        }
        let mistakes: [(S, Mistake); 12] = [
            (S::Active, |one| one.owner = "p".into()),
            (S::Active, |one| one.version = 0),
            (S::Active, |one| one.version += 1),
            (S::Active, |one| one.epoch = 1),
            (S::Active, |one| one.branches.truncate(1)),
            (S::Active, |one| one.messages.clear()),
            (S::Preparing, |one| one.branches.push(Branch::new(participant("c")))),
            (S::Preparing, |one| one.messages.push(MessageId(Uuid::nil()))),
            (S::Prepared, |one| one.branches[0].vote = Some(Vote::ReadOnly)),
            (S::Committing, |one| decision(one).index += 1),
            (S::Committed, |one| one.branches[0].end = BranchEnd::Heuristic { note: "half".into() }),
            (S::Committed, |one| one.branches[0].end = BranchEnd::Open),
        ];
        for (number, (status, mistake)) in mistakes.into_iter().enumerate() {
            let before = so_far(status);
            let mut after = before.clone();
            mistake(&mut after);
            assert!(transaction_step(&before, &after).is_err(), "mistake {number}");
        }
    }

    #[test]
    fn a_transaction_is_not_forgotten_before_its_time() {
        let none = Transactions::default();
        let mut some = Transactions::default();
        some.put(so_far(Status::Committed));
        assert_eq!(transactions_step(&none, &some, at(9)), Ok(()));
        assert_eq!(transactions(&some, |id| id.was_issued_by(1), at(9)), Ok(()));
        assert!(transactions(&some, |id| id.was_issued_by(2), at(9)).is_err(), "another cluster's");
        assert!(transactions_step(&some, &none, at(64)).is_err());
        assert_eq!(transactions_step(&some, &none, at(65)), Ok(()));
        some.put(so_far(Status::Committing));
        assert!(transactions_step(&some, &none, at(99)).is_err(), "it is open");
    }
}
