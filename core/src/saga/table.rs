//! The sagas in the control state: those that are open, and those that the archive does not have yet.

use std::sync::Arc;
use std::time::Duration;

use imbl::ordmap::DiffItem;
use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::Saga;
use crate::id::{MessageId, SagaId, ServiceName};
use crate::limit::OwnerUsage;
use crate::time::Timestamp;

/// How long a saga stays at least after its end. A start that did not find its key in the archive must be
/// applied in that time.
pub const RETENTION: Duration = Duration::from_secs(60);

/// How much a start may find in the control state. The command carries it, so that replicas with other
/// settings decide alike.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Limits {
    /// Most open sagas.
    pub open: usize,
    /// Most bytes of them together.
    pub open_bytes: usize,
}

impl Limits {
    /// Those of a start that carries none, as all do before version 0.6.
    pub const FIXED: Self = Self { open: 10_000, open_bytes: 64 << 20 };
    /// The default of the settings.
    pub const DEFAULT: Self = Self { open: 200_000, open_bytes: 256 << 20 };

    /// Most bytes of the sagas that have ended, so that the state stays bounded while the archive is
    /// unavailable.
    const fn ended_bytes(self) -> usize {
        self.open_bytes.saturating_mul(2)
    }
}

/// Sagas, with the number and the size of each owner's.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct SizedMap {
    by_id: OrdMap<SagaId, Arc<Saga>>,
    count: OwnerUsage,
    bytes: OwnerUsage,
}

impl SizedMap {
    fn insert(&mut self, saga: Arc<Saga>) {
        self.remove(saga.id);

        self.count.add(&saga.definition.owner, 1);
        self.bytes.add(&saga.definition.owner, saga.bytes());
        self.by_id.insert(saga.id, saga);
    }

    fn changed_since<'a>(&'a self, earlier: &'a Self) -> impl Iterator<Item = &'a Arc<Saga>> {
        earlier.by_id.diff(&self.by_id).filter_map(|change| match change {
            DiffItem::Add(_, saga) | DiffItem::Update { new: (_, saga), .. } => Some(saga),
            DiffItem::Remove(..) => None,
        })
    }

    fn remove(&mut self, id: SagaId) {
        if let Some(old) = self.by_id.remove(&id) {
            self.count.remove(&old.definition.owner, 1);
            self.bytes.remove(&old.definition.owner, old.bytes());
        }
    }
}

/// An owner, and its idempotency key.
type ScopedKey = (Arc<str>, Arc<str>);

fn scoped_key(saga: &Saga) -> Option<ScopedKey> {
    let (key, _) = saga.definition.idempotency_key.as_ref()?;
    Some((Arc::clone(&saga.definition.owner), Arc::clone(key)))
}

type KeyEntry = (Arc<str>, Timestamp, SagaId);

fn key_entry(saga: &Saga) -> Option<KeyEntry> {
    Some((Arc::clone(saga.definition.key.as_ref()?), saga.created_at, saga.id))
}

/// The sagas of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sagas {
    open: SizedMap,
    ended: SizedMap,
    by_idempotency_key: OrdMap<ScopedKey, SagaId>,
    /// The sagas of each key, by the time of their start.
    by_key: OrdSet<KeyEntry>,
    by_message: OrdMap<MessageId, Arc<Saga>>,
    /// The waiting sagas, by the end of their waits.
    by_deadline: OrdSet<(Timestamp, SagaId)>,
}

impl Sagas {
    #[must_use]
    pub fn get(&self, id: SagaId) -> Option<&Arc<Saga>> {
        self.open.by_id.get(&id).or_else(|| self.ended.by_id.get(&id))
    }

    /// The one that `owner` started with this idempotency key.
    #[must_use]
    pub fn get_by_idempotency_key(&self, owner: &str, key: &str) -> Option<&Arc<Saga>> {
        self.get(*self.by_idempotency_key.get(&(owner.into(), key.into()))?)
    }

    /// Those of all senders that have this key, newest first.
    pub fn with_key(&self, key: &str) -> impl Iterator<Item = &Arc<Saga>> {
        let key = Arc::<str>::from(key);
        let first = (Arc::clone(&key), Timestamp::EPOCH, SagaId(Uuid::nil()));
        let last = (key, Timestamp::MAX, SagaId(Uuid::max()));
        self.by_key.range(first..=last).rev().filter_map(|(_, _, id)| self.get(*id))
    }

    /// The newest one of this sender with this key. The archive may have a newer one only if this has ended.
    #[must_use]
    pub fn newest_with_key(&self, sender: &ServiceName, key: &str) -> Option<&Arc<Saga>> {
        self.with_key(key).find(|saga| saga.definition.sender() == Some(sender))
    }

    /// The open ones that depend on a message, by its id. That leaves out those at a wait, which can be many.
    #[must_use]
    pub const fn by_message(&self) -> &OrdMap<MessageId, Arc<Saga>> {
        &self.by_message
    }

    /// Those that wait for a signal, each with the end of its wait, the earliest first.
    pub fn waiting(&self) -> impl ExactSizeIterator<Item = (Timestamp, SagaId)> {
        self.by_deadline.iter().copied()
    }

    /// Those that have not ended, oldest first.
    #[must_use]
    pub const fn open(&self) -> &OrdMap<SagaId, Arc<Saga>> {
        &self.open.by_id
    }

    /// Those that have ended, oldest first.
    #[must_use]
    pub const fn ended(&self) -> &OrdMap<SagaId, Arc<Saga>> {
        &self.ended.by_id
    }

    /// Those that [need](Saga::needs) a service, oldest first.
    pub fn needing<'a>(&'a self, service: &'a ServiceName) -> impl Iterator<Item = &'a Arc<Saga>> {
        self.open().values().filter(move |saga| saga.needs(service))
    }

    /// Those that have started or changed since an earlier state. Cheap if they are few.
    pub fn changed_since<'a>(&'a self, earlier: &'a Self) -> impl Iterator<Item = &'a Arc<Saga>> {
        self.open.changed_since(&earlier.open).chain(self.ended_since(earlier))
    }

    /// The same for those that have ended.
    pub fn ended_since<'a>(&'a self, earlier: &'a Self) -> impl Iterator<Item = &'a Arc<Saga>> {
        self.ended.changed_since(&earlier.ended)
    }

    /// What is limited, with its use and its limit.
    #[must_use]
    pub const fn usage(&self, limits: Limits) -> [(&'static str, &OwnerUsage, usize); 3] {
        [
            ("open sagas", &self.open.count, limits.open),
            ("bytes of open sagas", &self.open.bytes, limits.open_bytes),
            ("bytes of sagas that wait for the archive", &self.ended.bytes, limits.ended_bytes()),
        ]
    }

    /// See [`OwnerUsage::has_room`].
    pub(crate) fn has_room_for(&self, saga: &Saga, owner: Option<&str>, limits: Limits) -> bool {
        self.open.count.has_room(limits.open, owner, 1)
            && self.open.bytes.has_room(limits.open_bytes, owner, saga.bytes())
            && self.ended.bytes.has_room(limits.ended_bytes(), owner, 0)
    }

    /// Adds one, or replaces it by what it has become.
    pub(crate) fn put(&mut self, saga: Saga) {
        let saga = Arc::new(saga);
        match self.get(saga.id).cloned() {
            Some(old) => self.unindex(&old),
            None => self.by_idempotency_key.extend(scoped_key(&saga).map(|key| (key, saga.id))),
        }
        self.index(&saga);

        if saga.ended_at().is_some() {
            self.open.remove(saga.id);
            self.ended.insert(saga);
        } else {
            self.open.insert(saga);
        }
    }

    fn index(&mut self, saga: &Arc<Saga>) {
        self.by_key.extend(key_entry(saga));
        self.by_deadline.extend(saga.waits_until().map(|end| (end, saga.id)));
        if saga.ended_at().is_none() && saga.current.wait.is_none() {
            self.by_message.insert(saga.current.message, Arc::clone(saga));
        }
    }

    fn unindex(&mut self, saga: &Saga) {
        if let Some(entry) = key_entry(saga) {
            self.by_key.remove(&entry);
        }
        if let Some(end) = saga.waits_until() {
            self.by_deadline.remove(&(end, saga.id));
        } else if self.open().contains_key(&saga.id) {
            self.by_message.remove(&saga.current.message);
        }
    }

    /// Forgets one that ended long enough ago. Returns whether it did.
    pub(crate) fn evict(&mut self, id: SagaId, now: Timestamp) -> bool {
        let old = self.ended().get(&id).filter(|saga| saga.updated_at.plus(RETENTION) <= now);
        let Some(saga) = old.cloned() else { return false };

        if let Some(key) = scoped_key(&saga) {
            self.by_idempotency_key.remove(&key);
        }
        self.unindex(&saga);
        self.ended.remove(id);
        true
    }

    /// Applies [`Saga::mark_restored`] to all that are open.
    pub(crate) fn mark_restored(&mut self, now: Timestamp) {
        self.stop(self.open().clone().values(), now);
    }

    /// The same after the database has lost writes. A waiting saga goes on: the control state is intact, and
    /// has all that it depends on.
    pub(crate) fn mark_rewound(&mut self, now: Timestamp) {
        self.stop(self.by_message.clone().values(), now);
    }

    fn stop<'a>(&mut self, sagas: impl Iterator<Item = &'a Arc<Saga>>, now: Timestamp) {
        for saga in sagas {
            let mut saga = Saga::clone(saga);
            saga.mark_restored(now);
            self.put(saga);
        }
    }
}
