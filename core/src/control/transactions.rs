//! Commands about transactions. This module finds the transaction and stores the result; the transaction
//! itself decides what a command does.

use std::sync::Arc;

use super::requests::CachedReply;
use super::{DriverStep, Refusal, State, TransactionCommand, recovery};
use crate::error::FieldError;
use crate::formats::Formats;
use crate::hash::StableHash;
use crate::id::{BranchId, RequestId};
use crate::json;
use crate::time::Timestamp;
use crate::transaction::{
    Begin, Branch, BranchEnd, Context, MAX_BRANCHES, MAX_CALL_TIMEOUT_MS, MAX_MESSAGES, MAX_METADATA_BYTES,
    MAX_PARTICIPANT_METADATA_BYTES, MAX_PARTICIPANT_METADATA_TOTAL, MAX_TEXT_BYTES, MAX_TIMEOUT_S,
    MAX_TRANSACTIONS, MIN_CALL_TIMEOUT_MS, Participant, Pause, Refused, Transaction, TransactionId,
};

/// Maximum steps per command.
const MAX_STEPS: usize = 10_000;

fn invalid(pointer: &str, detail: impl Into<String>) -> Refusal {
    let FieldError { pointer, detail, .. } = FieldError::invalid(pointer, detail);
    Refusal::Invalid { field: pointer.into(), problem: detail.into() }
}

impl From<Refused> for Refusal {
    fn from(refused: Refused) -> Self {
        Self::Transaction(refused)
    }
}

pub(super) fn apply(
    state: &mut State,
    cx: Context,
    request: RequestId,
    command: &TransactionCommand,
) -> Result<CachedReply, Refusal> {
    use TransactionCommand as C;
    match command {
        C::Begin(begin) => self::begin(state, cx, request, begin),
        C::Enlist { id, participants } => {
            check_count("/participants", participants.len(), MAX_BRANCHES)?;
            // A repeat succeeds even if a service is gone by now.
            if !state.transactions.get(*id).is_some_and(|existing| existing.has_all(participants)) {
                check_participants(state, participants)?;
                check_metadata_capacity(state, participants)?;
            }
            update_as_owner(state, cx, *id, |transaction| {
                transaction.enlist(participants, cx)?;
                check_count("/participants", transaction.branches.len(), MAX_BRANCHES)
            })
        }
        C::Attach { id, messages, requested_phase } => {
            check_count("/messages", messages.len(), MAX_MESSAGES)?;
            update_as_owner(state, cx, *id, |transaction| {
                transaction.attach(messages, cx)?;
                check_count("/messages", transaction.messages.len(), MAX_MESSAGES)?;
                requested_phase.map_or(Ok(()), |requested_phase| {
                    Ok(transaction.request_phase(requested_phase, None, cx)?)
                })
            })
        }
        C::Renew { id, timeout_s } => {
            timeout_s.map_or(Ok(()), check_timeout)?;
            update_as_owner(state, cx, *id, |transaction| Ok(transaction.renew(*timeout_s, cx)?))
        }
        C::RequestPhase { id, requested_phase, if_version } => {
            update_as_owner(state, cx, *id, |transaction| {
                Ok(transaction.request_phase(*requested_phase, *if_version, cx)?)
            })
        }
        C::RollBack { id, by } => roll_back(state, cx, *id, by),
        C::Resolve { id, branch, by, note } => {
            check_note(note)?;
            // Versions before 0.2 refuse this, and all nodes must agree.
            let can_be_late = state.formats >= Formats::V0_2;
            update(state, *id, |transaction| {
                let is_late = |branch: &Branch| matches!(branch.end, BranchEnd::Heuristic { .. });
                if !can_be_late && transaction.branch(branch).is_some_and(is_late) {
                    return Err(Refused::NotOpen.into());
                }
                Ok(transaction.resolve(branch, by, note, cx)?)
            })
        }
        C::Drive { term, steps } => drive(state, cx, *term, steps),
        C::Pause { by } => {
            state.transactions.pause.get_or_insert_with(|| Pause { by: Arc::clone(by), since: cx.clock });
            Ok(CachedReply::Done)
        }
        C::Resume => {
            if let Some(pause) = state.transactions.pause.take() {
                extend_deadlines(state, pause.since);
            }
            Ok(CachedReply::Done)
        }
    }
}

/// Gives open transactions back the time since then, in which none could go on. Versions before 0.2 do not do
/// this, and all nodes must agree.
pub(super) fn extend_deadlines(state: &mut State, since: Timestamp) {
    if state.formats < Formats::V0_2 {
        return;
    }
    let open: Vec<_> =
        state.transactions.all().values().filter(|one| one.expires_at().is_some()).cloned().collect();
    for transaction in open {
        let mut transaction = (*transaction).clone();
        if transaction.extend_deadline(since, state.clock) {
            state.transactions.put(transaction);
        }
    }
}

impl State {
    /// Whether the participants of this transaction have to be asked for its decision, because the cluster
    /// [may have lost it](Transaction::may_be_decided). `term` is the current one. Versions before 0.2 do not
    /// ask them, and all nodes must agree.
    #[must_use]
    pub fn may_be_decided(&self, transaction: &Transaction, term: u64) -> bool {
        self.formats >= Formats::V0_2 && transaction.may_be_decided(term)
    }
}

/// Changes one transaction as its owner wants it. While it may be decided, the change makes no decision,
/// which could contradict the lost one: the owner is told that there is none yet, and asks again. The old
/// term stays, so that the next leader, too, asks the participants.
fn update_as_owner(
    state: &mut State,
    cx: Context,
    id: TransactionId,
    change: impl FnOnce(&mut Transaction) -> Result<(), Refusal>,
) -> Result<CachedReply, Refusal> {
    let existing = state.transactions.get(id);
    let may_be_decided = existing.is_some_and(|existing| state.may_be_decided(existing, cx.term));
    update(state, id, |transaction| {
        if !may_be_decided {
            return change(transaction);
        }
        let before = transaction.clone();
        change(transaction)?;
        transaction.epoch = before.epoch;
        if transaction.decision().is_some() {
            transaction.phase = before.phase;
            (transaction.frozen_at, transaction.prepared_at) = (before.frozen_at, before.prepared_at);
        }
        Ok(())
    })
}

/// `RollBack`. An operator may decide even if a participant does not say whether it has committed.
fn roll_back(
    state: &mut State,
    cx: Context,
    id: TransactionId,
    by: &Arc<str>,
) -> Result<CachedReply, Refusal> {
    let change = |transaction: &mut Transaction| {
        transaction.roll_back(by, cx);
        Ok(())
    };
    let is_owner = state.transactions.get(id).is_some_and(|existing| existing.owner == *by);
    if is_owner { update_as_owner(state, cx, id, change) } else { update(state, id, change) }
}

/// Changes one transaction. A refused command changes nothing.
fn update(
    state: &mut State,
    id: TransactionId,
    change: impl FnOnce(&mut Transaction) -> Result<(), Refusal>,
) -> Result<CachedReply, Refusal> {
    let before = state.transactions.get(id).ok_or(Refused::Missing)?;
    let mut transaction = (**before).clone();
    change(&mut transaction)?;
    if transaction != **before {
        state.transactions.put(transaction);
    }
    Ok(CachedReply::Transaction(id))
}

fn begin(state: &mut State, cx: Context, request: RequestId, begin: &Begin) -> Result<CachedReply, Refusal> {
    if let Some((key, fingerprint)) = &begin.key
        && let Some(existing) = state.transactions.get_by_key(&begin.owner, key)
    {
        let same = existing.key.as_ref().is_some_and(|(_, before)| before == fingerprint);
        return if same { Ok(CachedReply::Transaction(existing.id)) } else { Err(Refused::KeyReused.into()) };
    }
    check_begin(begin)?;
    check_participants(state, &begin.participants)?;
    let limit = usize::try_from(begin.limit).unwrap_or(usize::MAX);
    if !state.transactions.open_by_owner().has_room(limit, state.limit_owner(&begin.owner), 1) {
        return Err(Refused::TooMany { open: state.transactions.open() }.into());
    }
    let here = state.transactions.all().len() as u64;
    if here >= MAX_TRANSACTIONS {
        return Err(Refused::TooMany { open: here }.into());
    }
    check_metadata_capacity(state, &begin.participants)?;
    let id = issue_id(state, cx, request);
    state.transactions.put(Transaction::begin(id, begin, cx)?);
    Ok(CachedReply::Transaction(id))
}

/// An id that no transaction of this cluster has had.
fn issue_id(state: &State, cx: Context, request: RequestId) -> TransactionId {
    let seed = StableHash::default().bytes(request.0.as_bytes()).number(cx.term).finish();
    let cluster = state.cluster.unwrap_or_default();
    // Two transactions that begin in one entry may have the same nonce.
    let mut chance = (seed >> 32) as u32;
    loop {
        let id = TransactionId::issue(cluster, cx.index, chance);
        if state.transactions.get(id).is_none() {
            return id;
        }
        chance = chance.wrapping_add(1);
    }
}

fn check_count(pointer: &str, count: usize, max: usize) -> Result<(), Refusal> {
    if count <= max { Ok(()) } else { Err(invalid(pointer, format!("must have at most {max} entries"))) }
}

pub(super) fn check_note(note: &str) -> Result<(), Refusal> {
    let fits = !note.trim().is_empty() && note.len() <= MAX_TEXT_BYTES && !note.chars().any(char::is_control);
    if fits {
        return Ok(());
    }
    Err(invalid("/note", format!("must be 1 to {MAX_TEXT_BYTES} bytes without control characters")))
}

fn check_timeout(timeout_s: u32) -> Result<(), Refusal> {
    if (1..=MAX_TIMEOUT_S).contains(&timeout_s) {
        return Ok(());
    }
    Err(invalid("/timeout_seconds", format!("must be 1 to {MAX_TIMEOUT_S}")))
}

fn check_begin(begin: &Begin) -> Result<(), Refusal> {
    check_timeout(begin.timeout_s)?;
    check_count("/participants", begin.participants.len(), MAX_BRANCHES)?;
    check_metadata("/metadata", begin.metadata.as_deref(), MAX_METADATA_BYTES)
}

fn check_metadata(pointer: &str, metadata: Option<&str>, max: usize) -> Result<(), Refusal> {
    let is_object = |text: &str| json::scan(text, 32).is_ok_and(|shape| shape.root == json::RootKind::Object);
    if metadata.is_none_or(|text| text.len() <= max && is_object(text)) {
        return Ok(());
    }
    Err(invalid(pointer, format!("must be an object of at most {max} bytes")))
}

/// Limits the participants' own metadata, because every node keeps it in memory.
fn check_metadata_capacity(state: &State, participants: &[Participant]) -> Result<(), Refusal> {
    let more: usize = participants.iter().map(Participant::own_bytes).sum();
    if more == 0 || state.transactions.own_metadata() + more as u64 <= MAX_PARTICIPANT_METADATA_TOTAL {
        return Ok(());
    }
    Err(Refused::MetadataFull.into())
}

fn check_participants(state: &State, participants: &[Participant]) -> Result<(), Refusal> {
    for (at, participant) in participants.iter().enumerate() {
        let field = |name: &str| format!("/participants/{at}/{name}");
        if !state.services.contains_key(&participant.service) {
            return Err(Refused::NoParticipant { service: participant.service.clone() }.into());
        }
        let range = MIN_CALL_TIMEOUT_MS..=MAX_CALL_TIMEOUT_MS;
        if participant.timeout_ms.is_some_and(|timeout| !range.contains(&timeout)) {
            let detail = format!("must be {MIN_CALL_TIMEOUT_MS} to {MAX_CALL_TIMEOUT_MS}");
            return Err(invalid(&field("timeout_ms"), detail));
        }
        if participant.path.as_deref().is_some_and(|path| !crate::text::is_path(path)) {
            return Err(invalid(&field("path"), "must be a path that begins with '/'"));
        }
        let metadata = participant.metadata.as_deref();
        check_metadata(&field("metadata"), metadata, MAX_PARTICIPANT_METADATA_BYTES)?;
        if metadata.is_some() && state.formats < Formats::V0_2 {
            return Err(invalid(&field("metadata"), Formats::V0_2.upgrade_required_message()));
        }
    }
    Ok(())
}

/// `Drive`: ignored if its sender no longer leads.
fn drive(state: &mut State, cx: Context, term: u64, steps: &[DriverStep]) -> Result<CachedReply, Refusal> {
    check_count("/steps", steps.len(), MAX_STEPS)?;
    if term != cx.term {
        return Ok(CachedReply::Changed(0));
    }
    let mut count: u32 = 0;
    for step in steps {
        count = count.saturating_add(u32::from(apply_step(state, cx, step)));
    }
    Ok(CachedReply::Changed(count))
}

/// Returns whether the step had an effect.
fn apply_step(state: &mut State, cx: Context, step: &DriverStep) -> bool {
    let (id, change): (_, &dyn Fn(&mut Transaction) -> bool) = match step {
        DriverStep::Voted { id, votes } => (id, &|transaction| transaction.vote(votes, cx)),
        // Proposed before the pause, applied during it: no effect.
        DriverStep::Expired(_) if state.transactions_paused() => return false,
        DriverStep::Expired(id) => (id, &|transaction| transaction.expire(cx)),
        DriverStep::Acknowledged { id, ends } => (id, &|transaction| {
            ends.iter().fold(false, |news, (branch, end)| transaction.acknowledge(branch, end, cx) || news)
        }),
        DriverStep::Settled(id) => (id, &|transaction| transaction.settle(cx)),
        DriverStep::Forget(id) => return state.transactions.evict(*id, cx.clock),
    };
    let Some(before) = state.transactions.get(*id) else { return false };
    let mut transaction = (**before).clone();
    let moved = change(&mut transaction);
    if moved {
        // Participants hear a decision only after its entry is committed. If it was made in this very entry,
        // nobody was called: the transaction was refused because a participant is out of reach.
        let were_called = transaction.decision().is_some_and(|decision| decision.index < cx.index);
        if let DriverStep::Acknowledged { ends, .. } = step
            && were_called
        {
            record_recoveries(state, &transaction, ends);
        }
        state.transactions.put(transaction);
    }
    moved
}

/// A participant that has followed the decision works again, so its breaker may be probed at once.
fn record_recoveries(state: &mut State, transaction: &Transaction, ends: &[(BranchId, BranchEnd)]) {
    let done = ends.iter().filter(|(_, end)| *end == BranchEnd::Done);
    for branch in done.filter_map(|(id, _)| transaction.branch(id)) {
        let service = &branch.participant.service;
        if state.breakers.get(service).is_some_and(|record| record.is_tripped()) {
            recovery::recover(state, service);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use uuid::Uuid;

    use super::*;
    use crate::breaker::{Phase, Record};
    use crate::control::{Command, Machine, Reply};
    use crate::id::{MessageId, ServiceName};
    use crate::port::{Entry, MemoryMachine as _, Submitted};
    use crate::registry::Registration;
    use crate::transaction::{RECOVERY_TERM_STEP, RequestedPhase, Status, Vote};

    /// A machine with one service, at second 0.
    struct Fixture(Machine, u64);

    impl Fixture {
        fn new() -> Self {
            let registration = Registration::named("bank");
            let mut fixture = Self(Machine::default(), 0);
            fixture.at(0, Command::InitCluster { cluster: 7 });
            let reply = fixture.at(0, Command::Register(Box::new(registration)));
            assert!(matches!(reply, Reply::Service { .. }), "{reply:?}");
            fixture
        }

        fn at(&mut self, second: i64, command: Command) -> Reply {
            self.in_term(1, second, command)
        }

        fn in_term(&mut self, term: u64, second: i64, command: Command) -> Reply {
            self.1 += 1;
            let now = Timestamp::from_millis(1_800_000_000_000 + second * 1_000);
            let commands = vec![Submitted { request: RequestId(Uuid::nil()), command }];
            self.0.apply(&Entry { index: self.1, term, now, commands }).remove(0)
        }

        fn apply_command(&mut self, second: i64, command: TransactionCommand) -> Reply {
            self.at(second, Command::Transaction(command))
        }

        fn begin(&mut self, metadata: Option<&str>, requested_phase: Option<RequestedPhase>) -> Reply {
            let begin = Begin {
                owner: "shop".into(),
                key: None,
                participants: vec![participant(metadata)],
                timeout_s: 60,
                metadata: None,
                requested_phase,
                limit: 9,
            };
            self.apply_command(0, TransactionCommand::Begin(Box::new(begin)))
        }

        fn expires_in(&self, id: TransactionId) -> Duration {
            let state = self.0.state();
            state.transactions.get(id).unwrap().expires_at().unwrap().since(state.clock)
        }
    }

    fn participant(metadata: Option<&str>) -> Participant {
        let service: ServiceName = "bank".parse().unwrap();
        Participant {
            id: BranchId::from(&service),
            service,
            path: None,
            timeout_ms: None,
            read_only: false,
            metadata: metadata.map(Into::into),
        }
    }

    fn id_of(reply: Reply) -> TransactionId {
        let Reply::Transaction(transaction) = reply else { panic!("{reply:?}") };
        transaction.id
    }

    #[test]
    fn own_metadata_waits_for_the_end_of_an_upgrade() {
        let mut fixture = Fixture::new();
        let Reply::Refused(Refusal::Invalid { field, problem }) = fixture.begin(Some("{}"), None) else {
            panic!("accepted too early")
        };
        assert_eq!(&*field, "/participants/0/metadata");
        assert!(problem.contains("message-hub cluster upgrade --finish"), "{problem}");
        fixture.at(0, Command::FinishUpgrade(Formats::V0_2));
        let large = format!("{{\"a\":\"{}\"}}", "x".repeat(MAX_PARTICIPANT_METADATA_BYTES));
        for wrong in ["[]", &large] {
            let reply = fixture.begin(Some(wrong), None);
            assert!(matches!(reply, Reply::Refused(Refusal::Invalid { .. })), "{reply:?}");
        }
        id_of(fixture.begin(Some("{}"), None));
        assert_eq!(fixture.0.state().transactions.own_metadata(), 2);
    }

    #[test]
    fn a_participant_that_has_followed_its_decision_may_be_probed_at_once() {
        let mut fixture = Fixture::new();
        fixture.at(0, Command::FinishUpgrade(Formats::V0_2));
        let id = id_of(fixture.begin(None, None));
        let mut state = fixture.0.state().clone();
        let service = participant(None).service;
        let later = state.clock.plus(Duration::from_secs(900));
        let phase = Phase::Open { opened_at: state.clock, retry_at: later, retry_after_until: None };
        state.breakers.insert(service.clone(), Arc::new(Record { phase, ..Record::default() }));
        let transaction = Arc::clone(state.transactions.get(id).unwrap());
        for (end, retry_at) in
            [(BranchEnd::Stuck { reason: "busy".into() }, later), (BranchEnd::Done, state.clock)]
        {
            record_recoveries(&mut state, &transaction, &[(BranchId::from(&service), end)]);
            assert_eq!(state.breakers[&service].retry_at(), Some(retry_at));
        }
    }

    #[test]
    fn only_an_answer_to_the_decision_shows_that_a_participant_works() {
        let mut fixture = Fixture::new();
        fixture.at(0, Command::FinishUpgrade(Formats::V0_2));
        let branch: BranchId = "bank".parse().unwrap();
        let service = participant(None).service;
        let opened_at = fixture.0.state().clock;
        let retry_at = opened_at.plus(Duration::from_secs(900));
        let phase = Phase::Open { opened_at, retry_at, retry_after_until: None };
        let record = Arc::new(Record { phase, ..Record::default() });
        fixture.0.state.breakers.insert(service.clone(), record);
        for was_called in [false, true] {
            let id = id_of(fixture.begin(None, Some(RequestedPhase::Commit)));
            let votes = vec![(branch.clone(), Vote::No { reason: "its breaker is open".into() })];
            let ends = vec![(branch.clone(), BranchEnd::Done)];
            let voted = DriverStep::Voted { id, votes };
            let ended = DriverStep::Acknowledged { id, ends };
            // A refusal is one entry. An answer comes after the entry with the decision.
            let entries = if was_called { vec![vec![voted], vec![ended]] } else { vec![vec![voted, ended]] };
            for steps in entries {
                fixture.apply_command(10, TransactionCommand::Drive { term: 1, steps });
            }
            let state = fixture.0.state();
            assert_eq!(state.transactions.get(id).unwrap().status(), Status::Aborted);
            let expected = if was_called { state.clock } else { retry_at };
            assert_eq!(state.breakers[&service].retry_at(), Some(expected), "called: {was_called}");
            let recovered_at = state.recoveries.get(&service).map(|recovery| recovery.at);
            assert_eq!(recovered_at == Some(state.clock), was_called);
        }
    }

    #[test]
    fn own_metadata_has_a_limit_of_its_own() {
        let participant = participant(Some(&"x".repeat(MAX_PARTICIPANT_METADATA_BYTES)));
        let fitting = (MAX_PARTICIPANT_METADATA_TOTAL / MAX_PARTICIPANT_METADATA_BYTES as u64) as usize;
        let check = |count| check_metadata_capacity(&State::default(), &vec![participant.clone(); count]);
        assert_eq!(check(fitting), Ok(()));
        assert_eq!(check(fitting + 1), Err(Refused::MetadataFull.into()));
    }

    #[test]
    fn time_stands_still_while_transactions_are_paused() {
        for (formats, left) in [(Formats::V0_1, 0), (Formats::V0_2, 40)] {
            let mut fixture = Fixture::new();
            fixture.at(0, Command::FinishUpgrade(formats));
            let id = id_of(fixture.begin(None, None));
            fixture.apply_command(20, TransactionCommand::Pause { by: "ops".into() });
            fixture.apply_command(3_600, TransactionCommand::Resume);
            assert_eq!(fixture.expires_in(id).as_secs(), left, "{formats:?}");
        }
    }

    #[test]
    fn what_begins_in_a_pause_has_all_of_its_time_after_it() {
        let mut fixture = Fixture::new();
        fixture.at(0, Command::FinishUpgrade(Formats::V0_2));
        fixture.apply_command(0, TransactionCommand::Pause { by: "ops".into() });
        let id = id_of(fixture.begin(None, Some(RequestedPhase::Commit)));
        fixture.apply_command(100, TransactionCommand::Resume);
        assert_eq!(fixture.expires_in(id), crate::transaction::PREPARE_TIMEOUT);
    }

    /// Applies a command about a transaction after a recovery, and returns its status then.
    fn recovered(fixture: &mut Fixture, id: TransactionId, command: TransactionCommand) -> Status {
        fixture.in_term(RECOVERY_TERM_STEP, 10, Command::Transaction(command));
        fixture.0.state().transactions.get(id).unwrap().status()
    }

    #[test]
    fn after_a_recovery_an_owner_decides_nothing_before_the_participants_were_asked() {
        for formats in [Formats::V0_1, Formats::V0_2] {
            let mut fixture = Fixture::new();
            fixture.at(0, Command::FinishUpgrade(formats));
            let id = id_of(fixture.begin(None, Some(RequestedPhase::Prepare)));
            let voted = |term, votes| TransactionCommand::Drive {
                term,
                steps: vec![DriverStep::Voted { id, votes }],
            };
            fixture.apply_command(1, voted(1, vec![("bank".parse().unwrap(), Vote::Prepared)]));
            let commit = || TransactionCommand::RequestPhase {
                id,
                requested_phase: RequestedPhase::Commit,
                if_version: None,
            };
            if formats == Formats::V0_1 {
                assert_eq!(recovered(&mut fixture, id, commit()), Status::Committing);
                continue;
            }
            let roll_back = TransactionCommand::RollBack { id, by: "shop".into() };
            for command in [commit(), roll_back] {
                assert_eq!(recovered(&mut fixture, id, command), Status::Prepared);
            }
            assert_eq!(recovered(&mut fixture, id, voted(RECOVERY_TERM_STEP, Vec::new())), Status::Prepared);
            assert_eq!(
                fixture.expires_in(id),
                crate::transaction::PREPARED_TIMEOUT,
                "it has all of its time again"
            );
            assert_eq!(recovered(&mut fixture, id, commit()), Status::Committing);
        }
    }

    #[test]
    fn whatever_its_owner_does_a_transaction_from_before_a_recovery_is_known_as_such() {
        let mut fixture = Fixture::new();
        fixture.at(0, Command::FinishUpgrade(Formats::V0_2));
        let id = id_of(fixture.begin(None, None));
        let messages = vec![MessageId(Uuid::from_u128(1))];
        for command in [
            TransactionCommand::Renew { id, timeout_s: None },
            TransactionCommand::Attach { id, messages, requested_phase: None },
            TransactionCommand::RequestPhase {
                id,
                requested_phase: RequestedPhase::Commit,
                if_version: None,
            },
        ] {
            recovered(&mut fixture, id, command);
            let state = fixture.0.state();
            let transaction = state.transactions.get(id).unwrap();
            assert!(state.may_be_decided(transaction, RECOVERY_TERM_STEP + 1), "{transaction:?}");
        }
        let by_operator = TransactionCommand::RollBack { id, by: "ops".into() };
        assert_eq!(recovered(&mut fixture, id, by_operator), Status::Aborting);
    }

    #[test]
    fn a_split_is_settled_by_hand_once_all_nodes_can() {
        for formats in [Formats::V0_1, Formats::V0_2] {
            let mut fixture = Fixture::new();
            fixture.at(0, Command::FinishUpgrade(formats));
            let id = id_of(fixture.begin(None, Some(RequestedPhase::Commit)));
            let branch: BranchId = "bank".parse().unwrap();
            let steps = vec![
                DriverStep::Voted { id, votes: vec![(branch.clone(), Vote::Prepared)] },
                DriverStep::Acknowledged {
                    id,
                    ends: vec![(branch.clone(), BranchEnd::Heuristic { note: "gone".into() })],
                },
            ];
            assert_eq!(
                fixture.apply_command(1, TransactionCommand::Drive { term: 1, steps }),
                Reply::Changed(2)
            );
            let resolve = || {
                let by = "ops".into();
                let note = "booked".into();
                TransactionCommand::Resolve { id, branch: branch.clone(), by, note }
            };
            let replies = [fixture.apply_command(2, resolve()), fixture.apply_command(3, resolve())];
            let transaction = Arc::clone(fixture.0.state().transactions.get(id).unwrap());
            assert_eq!(transaction.status(), Status::Committed);
            let is_settled = formats == Formats::V0_2;
            assert_eq!(transaction.needs_operator(), !is_settled);
            for reply in replies {
                assert_eq!(matches!(reply, Reply::Transaction(_)), is_settled, "{reply:?}");
            }
        }
    }
}
