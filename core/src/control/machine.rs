//! The control state machine. It answers every command, and does the same on every replica.

use bytes::Bytes;
use uuid::Uuid;

use super::requests::{self, CachedReply, RequestEntry, RequestTable};
use super::wire::{decode_snapshot, encode_snapshot};
use super::{
    Command, Refusal, Reply, State, access, breakers, database, decisions, effects, formats, jobs, members,
    pauses, recovery, rule_update, sagas, schedule_update, schedules, service_update, services,
    subscriptions, topics, transactions,
};
use crate::codec::CodecError;
use crate::formats::Formats;
use crate::id::RequestId;
use crate::invariant::control_step;
use crate::port::{Entry, MemoryMachine, Submitted};
use crate::replica;
use crate::time::Timestamp;
use crate::transaction::Context;

/// The control group's state, and the last minute's replies. Leader and followers run the same code. Every
/// command is checked here, even if the API has checked it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Machine {
    pub(super) state: State,
    pub(super) requests: RequestTable,
    /// `None` before [`Formats::V0_4`].
    pub(super) replica_hash: Option<u64>,
}

impl Machine {
    #[must_use]
    pub const fn state(&self) -> &State {
        &self.state
    }

    /// How many requests are remembered now, and how many can be.
    #[must_use]
    pub fn request_table_usage(&self) -> (usize, usize) {
        (self.requests.len(), self.requests.capacity())
    }

    /// Whether each remembered request will be forgotten exactly once.
    #[must_use]
    pub fn requests_consistent(&self) -> bool {
        self.requests.is_consistent()
    }

    /// Applies one command, unless its request was answered already. The nil request id is never remembered.
    fn apply_once(&mut self, cx: Context, submitted: &Submitted<Command>) -> CachedReply {
        let Submitted { request, command } = submitted;
        if *request == RequestId(Uuid::nil()) {
            return self.execute(cx, *request, command);
        }
        let fingerprint = requests::fingerprint(command, self.state.formats);
        match self.requests.get(request) {
            Some(cached) if cached.fingerprint == fingerprint => return cached.reply.clone(),
            // It was first applied before the upgrade was finished. This arm ends with version 0.8.
            Some(cached) if cached.fingerprint == requests::fingerprint(command, Formats::V0_6) => {
                return cached.reply.clone();
            }
            Some(_) => return CachedReply::Refused(Refusal::RequestReused),
            None if self.requests.is_full() => return CachedReply::Refused(Refusal::RequestTableFull),
            None => {}
        }
        let reply = self.execute(cx, *request, command);
        // Forget a temporary refusal, so that the same request can succeed later. Versions before 0.2
        // remember it, and all nodes must agree.
        if self.state.formats >= Formats::V0_2
            && matches!(&reply, CachedReply::Refused(refusal) if refusal.is_temporary())
        {
            return reply;
        }
        let expires_at = self.state.clock.plus(RequestTable::RETENTION);
        self.requests.push(*request, RequestEntry { fingerprint, expires_at, reply: reply.clone() });
        reply
    }

    /// The hash restarts with the formats of 0.7, so that later versions need no older encoder to compute it.
    /// It restarts from the whole state: replicas that differ must not agree afterwards.
    fn roll_hash(&mut self, before: &State, index: u64) {
        if before.formats < Formats::V0_7 && self.state.formats >= Formats::V0_7 {
            self.replica_hash = Some(replica::roll(0, index, effects::hash_state(&self.state)));
        } else if self.state.formats >= Formats::V0_4 {
            let effects = effects::hash(before, &self.state);
            self.replica_hash = Some(replica::roll(self.replica_hash.unwrap_or(0), index, effects));
        }
    }

    fn execute(&mut self, cx: Context, request: RequestId, command: &Command) -> CachedReply {
        let state = &mut self.state;
        let index = cx.index;
        let result = match command {
            Command::InitCluster { cluster } => {
                Ok(CachedReply::Cluster(*state.cluster.get_or_insert(*cluster)))
            }
            Command::Admit { .. } => members::admit(state, index, command),
            Command::Remove { node } => members::remove(state, *node),
            Command::SetDraining { node, draining } => members::set_draining(state, *node, *draining),
            Command::Register(registration) => services::register(state, index, registration, None),
            Command::UpdateService(update) => service_update::apply(state, index, update),
            Command::Deregister { service, force } => decisions::deregister(state, service, *force),
            Command::DeregisterAt { service, force, revision } => {
                decisions::deregister_at(state, service, *force, *revision)
            }
            Command::DeregisterInstance { service, instance } => {
                decisions::deregister_instance(state, index, service, instance)
            }
            Command::SetPaused { service, paused } => pauses::set_paused(state, index, service, *paused),
            Command::Pause { service, by, comment } => {
                pauses::pause(state, index, service, by, comment.as_ref())
            }
            Command::Gone(gone) => Ok(pauses::pause_gone(state, index, gone, None)),
            Command::GoneForMessage(gone, message) => {
                Ok(pauses::pause_gone(state, index, gone, Some(*message)))
            }
            Command::SetMaintenance { service, instance, maintenance } => {
                decisions::set_maintenance(state, index, service, instance, *maintenance)
            }
            Command::SetHealth(changes) => services::set_health(state, index, changes),
            Command::RemoveExpired(expired) => services::remove_expired(state, index, expired),
            Command::RotateSecret { service, secret } => {
                services::rotate_secret(state, index, service, secret)
            }
            Command::ChangeAt { service, revisions, change } => {
                services::check_revision(state, service, revisions)
                    .map(|()| self.execute(cx, request, &change.clone().into_command(service.clone())))
            }
            Command::OwnChange { service, revisions, change } => {
                decisions::own_change(state, index, service, revisions.as_deref(), change)
            }
            Command::OwnDeregister { service, force, revision } => {
                decisions::own_deregister(state, service, *force, *revision)
            }
            Command::Prune { service, label, force, revision } => {
                decisions::prune(state, service, label.as_ref(), *force, *revision)
            }
            Command::UpdateSubscription(update) => subscriptions::apply(state, update),
            Command::UpdateSchedule(update) => schedule_update::apply(state, update),
            Command::UpdateRule(update) => rule_update::apply(state, update),
            Command::ExpediteRetries { service, retries } => {
                recovery::expedite_retries(state, service, *retries)
            }
            Command::Breaker(command) => breakers::apply(state, command),
            Command::Transaction(command) => transactions::apply(state, cx, request, command),
            Command::Job(command) => jobs::apply(state, command),
            Command::Topic(command) => topics::apply(state, command),
            Command::Saga(command) => sagas::apply(state, command),
            Command::Schedule(command) => schedules::apply(state, command),
            Command::Database(command) => database::apply(state, cx, command),
            Command::Access(command) => access::apply(state, command),
            Command::FinishUpgrade(formats) => formats::finish_upgrade(state, *formats),
            Command::RaiseFromV0_1 => formats::raise_from_v0_1(state),
            Command::Resume => {
                if state.restore_hold.take().is_some() {
                    transactions::extend_deadlines(state, Timestamp::EPOCH);
                    sagas::record_restored(state);
                } else {
                    state.database.loss = None;
                }
                Ok(CachedReply::Done)
            }
        };
        result.unwrap_or_else(CachedReply::Refused)
    }
}

impl MemoryMachine for Machine {
    type Command = Command;
    type Reply = Reply;
    type View = State;

    fn apply(&mut self, entry: &Entry<Command>) -> Vec<Reply> {
        let before = self.state.clone();
        self.state.clock = self.state.clock.max(entry.now);
        self.state.revision = self.state.revision.max(entry.index);
        self.requests.expire(self.state.clock);
        let cx = Context { clock: self.state.clock, index: entry.index, term: entry.term };
        let reply: Vec<CachedReply> =
            entry.commands.iter().map(|submitted| self.apply_once(cx, submitted)).collect();
        debug_assert_eq!(control_step(&before, &self.state), Ok(()), "an entry broke the control state");

        self.roll_hash(&before, entry.index);
        reply.iter().map(|reply| reply.to_reply(&self.state)).collect()
    }

    fn replica_hash(&self) -> Option<u64> {
        self.replica_hash
    }

    fn view(&self) -> State {
        self.state.clone()
    }

    fn encode(&self) -> Vec<u8> {
        encode_snapshot(&self.state, &self.requests, self.replica_hash)
    }

    fn decode(bytes: Bytes) -> Result<Self, CodecError> {
        decode_snapshot(bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::control::TransactionCommand;
    use crate::id::NodeId;
    use crate::transaction::{Begin, Refused};

    const T: i64 = 1_800_000_000_000;

    /// Applies one entry at `T + millis` with the same harmless command under each request.
    fn apply(machine: &mut Machine, index: u64, millis: i64, requests: &[u128]) -> Vec<Reply> {
        let submitted = |request: &u128| Submitted {
            request: RequestId(Uuid::from_u128(*request)),
            command: Command::Remove { node: NodeId(77) },
        };
        let commands = requests.iter().map(submitted).collect();
        machine.apply(&Entry { index, term: 1, now: Timestamp::from_millis(T + millis), commands })
    }

    #[test]
    fn a_full_table_refuses_and_keeps_what_it_told_for_a_minute() {
        const GONE: Reply = Reply::Refused(Refusal::NoNode);
        const FULL: Reply = Reply::Refused(Refusal::RequestTableFull);
        let mut machine = Machine::default();
        machine.requests.set_capacity(2);
        assert_eq!(apply(&mut machine, 1, 0, &[1]), [GONE]);
        // The second entry of the table is a second younger.
        assert_eq!(apply(&mut machine, 2, 1_000, &[2, 3]), [GONE, FULL]);
        assert_eq!(machine.request_table_usage(), (2, 2));
        // A refused request is not remembered, a repeat is still answered, and the nil request needs no room.
        assert_eq!(apply(&mut machine, 3, 59_999, &[3, 1, 2, 0]), [FULL, GONE, GONE, GONE]);
        let reused = Submitted {
            request: RequestId(Uuid::from_u128(1)),
            command: Command::Remove { node: NodeId(78) },
        };
        let entry = |index, millis, commands| Entry {
            index,
            term: 1,
            now: Timestamp::from_millis(T + millis),
            commands,
        };
        assert_eq!(
            machine.apply(&entry(4, 59_999, vec![reused.clone()])),
            [Reply::Refused(Refusal::RequestReused)]
        );
        // A minute of state time after the first request, its place is free: for one other.
        assert_eq!(apply(&mut machine, 5, 60_000, &[3, 4]), [GONE, FULL]);
        assert_eq!(machine.request_table_usage(), (2, 2));
        // A leader whose clock is behind does not turn the state's time back.
        assert_eq!(apply(&mut machine, 6, 0, &[4]), [FULL]);
        assert_eq!(apply(&mut machine, 7, 61_000, &[4]), [GONE]);
        assert_eq!(machine.request_table_usage(), (2, 2));
        assert!(machine.requests_consistent());
        // After a pause, all are forgotten, and a forgotten id counts as new.
        assert_eq!(machine.apply(&entry(8, 300_000, vec![reused])), [GONE]);
        assert_eq!(machine.request_table_usage(), (1, 2));
    }

    #[test]
    fn a_temporary_refusal_is_forgotten_once_every_node_does_that() {
        for formats in [Formats::V0_1, Formats::V0_2] {
            let mut machine = Machine::default();
            let mut index = 0;
            let mut submit = |request: u128, command: Command| {
                index += 1;
                let commands = vec![Submitted { request: RequestId(Uuid::from_u128(request)), command }];
                machine.apply(&Entry { index, term: 1, now: Timestamp::from_millis(T), commands }).remove(0)
            };
            let begin = || {
                let begin = Begin {
                    owner: "shop".into(),
                    key: None,
                    participants: Vec::new(),
                    timeout_s: 60,
                    metadata: None,
                    requested_phase: None,
                    limit: 1,
                };
                Command::Transaction(TransactionCommand::Begin(Box::new(begin)))
            };
            submit(0, Command::InitCluster { cluster: 7 });
            submit(0, Command::FinishUpgrade(formats));
            let Reply::Transaction(first) = submit(1, begin()) else { panic!("there is room for one") };
            let full = Reply::Refused(Refused::TooMany { open: 1 }.into());
            assert_eq!(submit(2, begin()), full);
            let roll_back = TransactionCommand::RollBack { id: first.id, by: "shop".into() };
            submit(0, Command::Transaction(roll_back));
            let repeated = submit(2, begin());
            assert_eq!(matches!(repeated, Reply::Transaction(_)), formats == Formats::V0_2, "{repeated:?}");
        }
    }
}
