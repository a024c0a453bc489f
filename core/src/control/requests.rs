//! The table of request ids. It keeps each reply for a minute, so that a request repeated after an unknown
//! outcome takes effect only once.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use hub_types::service::ServiceSettings;
use imbl::{OrdMap, Vector};
use uuid::Uuid;

use super::{
    AccessCommand, Command, JobCommand, Refusal, Reply, SagaCommand, ScheduleCommand, ServiceChange, State,
};
use crate::access::Revocation;
use crate::formats::Formats;
use crate::hash::StableHash;
use crate::id::{MessageId, NodeId, RequestId, SagaId, ScheduleName, ServiceName};
use crate::job::{JobId, JobSpec};
use crate::time::Timestamp;
use crate::transaction::{self, TransactionId};
use crate::{saga, schedule};

/// The reply to a command, kept small: it names a service instead of copying it, and shows the service as it
/// is when the reply is sent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum CachedReply {
    Done,
    Cluster(u128),
    Admitted(NodeId),
    Service { name: ServiceName, created: bool, secret: Option<Arc<str>> },
    Changed(u32),
    Refused(Refusal),
    Breaker(ServiceName),
    Transaction(TransactionId),
    Job(JobId),
    Saga(SagaId),
    Schedule { name: ScheduleName, created: bool },
    Fired(MessageId),
}

impl CachedReply {
    /// The reply, from the current state. Replies are made after the whole entry has been applied, so that
    /// one revision of a service never has two contents. If the service no longer exists by then, it is
    /// reported as missing. A secret that no longer signs is not shown.
    pub(super) fn to_reply(&self, state: &State) -> Reply {
        match self {
            Self::Done => Reply::Done,
            Self::Cluster(cluster) => Reply::Cluster(*cluster),
            Self::Admitted(node) => Reply::Admitted(*node),
            Self::Service { name, created, secret } => match state.services.get(name) {
                Some(service) => {
                    let signs = |value: &&Arc<str>| service.secrets.iter().any(|held| held.value == **value);
                    let secret = secret.as_ref().filter(signs).cloned();
                    Reply::Service { service: service.clone(), created: *created, secret }
                }
                None => Reply::Refused(Refusal::NoService),
            },
            Self::Changed(count) => Reply::Changed(*count),
            Self::Breaker(service) => match state.services.get(service) {
                Some(_) => Reply::Breaker(state.breakers.get(service).cloned().unwrap_or_default()),
                None => Reply::Refused(Refusal::NoService),
            },
            Self::Transaction(id) => match state.transactions.get(*id) {
                Some(transaction) => Reply::Transaction(Arc::clone(transaction)),
                None => Reply::Refused(Refusal::Transaction(transaction::Refused::Missing)),
            },
            Self::Job(id) => match state.jobs.get(*id) {
                Some(job) => Reply::Job(Arc::clone(job)),
                None => Reply::Refused(Refusal::NoJob),
            },
            Self::Saga(id) => match state.sagas.get(*id) {
                Some(saga) => Reply::Saga(Arc::clone(saga)),
                None => Reply::Refused(saga::Refused::Missing.into()),
            },
            Self::Schedule { name, created } => match state.schedules.get(name) {
                Some(schedule) => Reply::Schedule { schedule: Arc::clone(schedule), created: *created },
                None => Reply::Refused(schedule::Refused::Missing.into()),
            },
            Self::Fired(message) => Reply::Fired(*message),
            Self::Refused(refusal) => Reply::Refused(refusal.clone()),
        }
    }
}

/// One request that was answered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct RequestEntry {
    pub(super) fingerprint: u64,
    pub(super) expires_at: Timestamp,
    pub(super) reply: CachedReply,
}

/// A request id as a number, which is quicker to compare.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct RequestKey(u128);

impl From<&RequestId> for RequestKey {
    fn from(request: &RequestId) -> Self {
        Self(request.0.as_u128())
    }
}

/// Requests of the last minute of state time. An entry is never dropped sooner: a full table refuses new
/// requests instead.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct RequestTable {
    by_id: OrdMap<RequestKey, RequestEntry>,
    /// Oldest first. State time never steps back, so this is the order of expiry too.
    order: Vector<RequestId>,
    capacity: usize,
}

impl Default for RequestTable {
    fn default() -> Self {
        Self { by_id: OrdMap::new(), order: Vector::new(), capacity: Self::CAPACITY }
    }
}

impl RequestTable {
    /// Enough for 10,000 requests a second. It is the same on every node, because replies depend on it.
    pub(super) const CAPACITY: usize = 600_000;
    /// How long a request is remembered, in state time.
    pub(super) const RETENTION: Duration = Duration::from_secs(60);

    #[cfg(test)]
    pub(super) const fn set_capacity(&mut self, capacity: usize) {
        self.capacity = capacity;
    }

    pub(super) fn len(&self) -> usize {
        self.by_id.len()
    }

    pub(super) const fn capacity(&self) -> usize {
        self.capacity
    }

    pub(super) fn is_full(&self) -> bool {
        self.by_id.len() >= self.capacity
    }

    pub(super) fn get(&self, request: &RequestId) -> Option<&RequestEntry> {
        self.by_id.get(&RequestKey::from(request))
    }

    /// Oldest first.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&RequestId, &RequestEntry)> {
        self.order.iter().filter_map(|request| Some((request, self.get(request)?)))
    }

    /// Appends a request; one that is already there stays as is.
    pub(super) fn push(&mut self, request: RequestId, entry: RequestEntry) {
        // Repeats are rare, and `entry` would search the map three times for every request.
        let key = RequestKey::from(&request);
        match self.by_id.insert(key, entry) {
            Some(first) => drop(self.by_id.insert(key, first)),
            None => self.order.push_back(request),
        }
    }

    pub(super) fn expire(&mut self, clock: Timestamp) {
        while let Some(oldest) = self.order.front() {
            if self.get(oldest).is_some_and(|entry| entry.expires_at > clock) {
                return;
            }
            self.by_id.remove(&RequestKey::from(oldest));
            self.order.pop_front();
        }
    }

    /// Whether the queue lists each request of the map exactly once.
    pub(super) fn is_consistent(&self) -> bool {
        let named: BTreeSet<_> = self.order.iter().map(RequestKey::from).collect();
        self.order.len() == self.by_id.len() && named.iter().eq(self.by_id.keys())
    }
}

/// Distinguishes a repeat from another command with the same request id. Replicas of two releases compare
/// stored fingerprints, so within the same formats a command must keep its bytes.
pub(super) fn fingerprint(command: &Command, formats: Formats) -> u64 {
    let envelope = without_local_values(command).encode_with(formats);
    StableHash::default()
        .number(u64::from(envelope.kind))
        .number(u64::from(envelope.version))
        .bytes(&envelope.body)
        .finish()
}

/// Blanks secrets, times, defaults and the current message of a saga, because each node that a request
/// reaches finds its own.
fn without_local_values(command: &Command) -> Cow<'_, Command> {
    let blank = match command {
        Command::Register(registration) if !registration.is_own_secret => {
            let mut blank = registration.clone();
            blank.fresh_secret = "".into();
            Command::Register(blank)
        }
        Command::UpdateService(update) => {
            let mut blank = update.clone();
            blank.defaults = ServiceSettings::default();
            if !blank.is_own_secret {
                blank.fresh_secret = "".into();
            }
            Command::UpdateService(blank)
        }
        Command::RotateSecret { service, .. } => {
            Command::RotateSecret { service: service.clone(), secret: "".into() }
        }
        Command::ChangeAt { service, revisions, change: ServiceChange::RotateSecret { .. } } => {
            let change = ServiceChange::RotateSecret { secret: "".into() };
            Command::ChangeAt { service: service.clone(), revisions: revisions.clone(), change }
        }
        Command::OwnChange { service, revisions, change: ServiceChange::RotateSecret { .. } } => {
            let change = ServiceChange::RotateSecret { secret: "".into() };
            Command::OwnChange { service: service.clone(), revisions: revisions.clone(), change }
        }
        Command::Job(JobCommand::Begin(spec)) => {
            let spec = JobSpec { started_at: Timestamp::EPOCH, ..(**spec).clone() };
            Command::Job(JobCommand::Begin(Box::new(spec)))
        }
        Command::Job(JobCommand::Stop { job, by, .. }) => {
            Command::Job(JobCommand::Stop { job: *job, by: Arc::clone(by), at: Timestamp::EPOCH })
        }
        Command::Saga(command) => {
            let mut blank = command.clone();
            if let SagaCommand::Retry { message, .. } | SagaCommand::Resolve { message, .. } = &mut blank {
                *message = MessageId(Uuid::nil());
            }
            Command::Saga(blank)
        }
        Command::Schedule(command) => {
            let mut blank = command.clone();
            if let ScheduleCommand::Change { date, .. } = &mut blank {
                *date = Timestamp::EPOCH;
            }
            Command::Schedule(blank)
        }
        Command::UpdateSchedule(update) => {
            let mut blank = update.clone();
            blank.date = Timestamp::EPOCH;
            Command::UpdateSchedule(blank)
        }
        Command::UpdateSubscription(update) => {
            let mut blank = update.clone();
            if let Some(backfill) = &mut blank.backfill {
                backfill.at = Timestamp::EPOCH;
            }
            Command::UpdateSubscription(blank)
        }
        Command::Access(AccessCommand::Revoke { revocation }) => {
            let revocation = Revocation { issued_until: 0, at: Timestamp::EPOCH, ..revocation.clone() };
            Command::Access(AccessCommand::Revoke { revocation })
        }
        other => return Cow::Borrowed(other),
    };
    Cow::Owned(blank)
}
