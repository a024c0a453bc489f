//! The sagas in the control state: those that are open, and those that the archive does not have yet.

use std::sync::Arc;
use std::time::Duration;

use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use serde::{Deserialize, Serialize};

use super::Saga;
use crate::id::{SagaId, ServiceName};
use crate::limit::OwnerUsage;
use crate::time::Timestamp;

/// Most open sagas.
pub const MAX_OPEN: usize = 10_000;
/// No saga starts while the open ones would exceed this size.
const MAX_OPEN_BYTES: usize = 64 << 20;
/// The same for those that have ended, so that the state stays small while the archive is unavailable.
const MAX_ENDED_BYTES: usize = 128 << 20;
/// How long a saga stays at least after its end. A start that did not find its key in the archive must be
/// applied in that time.
pub const RETENTION: Duration = Duration::from_secs(60);

/// Sagas, with the number and the size of each owner's.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct SizedMap {
    by_id: OrdMap<SagaId, Arc<Saga>>,
    count: OwnerUsage,
    bytes: OwnerUsage,
}

impl SizedMap {
    fn insert(&mut self, saga: Saga) {
        self.remove(saga.id);

        self.count.add(&saga.definition.owner, 1);
        self.bytes.add(&saga.definition.owner, saga.bytes());
        self.by_id.insert(saga.id, Arc::new(saga));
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
    let (key, _) = saga.definition.key.as_ref()?;
    Some((Arc::clone(&saga.definition.owner), Arc::clone(key)))
}

/// The sagas of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sagas {
    open: SizedMap,
    ended: SizedMap,
    by_key: OrdMap<ScopedKey, SagaId>,
}

impl Sagas {
    /// One of them.
    #[must_use]
    pub fn get(&self, id: SagaId) -> Option<&Arc<Saga>> {
        self.open.by_id.get(&id).or_else(|| self.ended.by_id.get(&id))
    }

    /// The one that `owner` started with this idempotency key.
    #[must_use]
    pub fn get_by_key(&self, owner: &str, key: &str) -> Option<&Arc<Saga>> {
        self.get(*self.by_key.get(&(owner.into(), key.into()))?)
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
        let changes = earlier.open().diff(self.open()).chain(earlier.ended().diff(self.ended()));
        changes.filter_map(|change| match change {
            DiffItem::Add(_, saga) | DiffItem::Update { new: (_, saga), .. } => Some(saga),
            DiffItem::Remove(..) => None,
        })
    }

    /// What is limited, with its use and its limit.
    #[must_use]
    pub const fn limits(&self) -> [(&'static str, &OwnerUsage, usize); 3] {
        [
            ("open sagas", &self.open.count, MAX_OPEN),
            ("bytes of open sagas", &self.open.bytes, MAX_OPEN_BYTES),
            ("bytes of sagas that wait for the archive", &self.ended.bytes, MAX_ENDED_BYTES),
        ]
    }

    /// See [`OwnerUsage::has_room`].
    pub(crate) fn has_room_for(&self, saga: &Saga, owner: Option<&str>) -> bool {
        self.open.count.has_room(MAX_OPEN, owner, 1)
            && self.open.bytes.has_room(MAX_OPEN_BYTES, owner, saga.bytes())
            && self.ended.bytes.has_room(MAX_ENDED_BYTES, owner, 0)
    }

    /// Adds one, or replaces it by what it has become.
    pub(crate) fn put(&mut self, saga: Saga) {
        if let Some(key) = scoped_key(&saga).filter(|_| self.get(saga.id).is_none()) {
            self.by_key.insert(key, saga.id);
        }
        if saga.ended_at().is_some() {
            self.open.remove(saga.id);
            self.ended.insert(saga);
        } else {
            self.open.insert(saga);
        }
    }

    /// Forgets one that ended long enough ago. Returns whether it did.
    pub(crate) fn evict(&mut self, id: SagaId, now: Timestamp) -> bool {
        let Some(saga) = self.ended().get(&id).filter(|saga| saga.updated_at.plus(RETENTION) <= now) else {
            return false;
        };
        if let Some(key) = scoped_key(saga) {
            self.by_key.remove(&key);
        }
        self.ended.remove(id);
        true
    }

    /// Applies [`Saga::mark_restored`] to all that are open.
    pub(crate) fn mark_restored(&mut self, now: Timestamp) {
        for saga in self.open().clone().values() {
            let mut saga = Saga::clone(saga);
            saga.mark_restored(now);
            self.put(saga);
        }
    }
}
