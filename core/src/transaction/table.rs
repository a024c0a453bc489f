//! All transactions that are open, and those that ended lately.

use std::sync::Arc;
use std::time::Duration;

use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use serde::{Deserialize, Serialize};

use super::{Transaction, TransactionId};
use crate::id::ServiceName;
use crate::limit::OwnerUsage;
use crate::time::Timestamp;

/// How long a transaction is kept here at least after it has ended. The archive answers for it afterwards.
pub const RETENTION: Duration = Duration::from_secs(60);

/// Most transactions that are kept at a time, open or not, so that the state stays small while the archive is
/// away.
pub const MAX_TRANSACTIONS: u64 = 300_000;

/// Most bytes of metadata for single participants that are kept at a time.
pub const MAX_PARTICIPANT_METADATA_TOTAL: u64 = 128 << 20;

/// While this is set, no undecided transaction times out, and no participant is called.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Pause {
    /// Who paused them.
    pub by: Arc<str>,
    /// Since when.
    pub since: Timestamp,
}

impl Pause {
    /// Its `by` after `cluster recover`.
    pub const BY_RECOVERY: &str = "recovery";
}

fn own_bytes(transaction: &Transaction) -> u64 {
    transaction.branches.iter().map(|branch| branch.participant.own_bytes() as u64).sum()
}

/// The transactions of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transactions {
    by_id: OrdMap<TransactionId, Arc<Transaction>>,
    by_key: OrdMap<(Arc<str>, Arc<str>), TransactionId>,
    open: OwnerUsage,
    own_metadata: u64,
    /// Set by an operator, or after a recovery.
    pub pause: Option<Pause>,
}

impl Transactions {
    #[must_use]
    pub fn get(&self, id: TransactionId) -> Option<&Arc<Transaction>> {
        self.by_id.get(&id)
    }

    /// The one that `owner` began under `key`.
    #[must_use]
    pub fn get_by_key(&self, owner: &Arc<str>, key: &Arc<str>) -> Option<&Arc<Transaction>> {
        self.by_id.get(self.by_key.get(&(Arc::clone(owner), Arc::clone(key)))?)
    }

    /// All of them by id, which is the order in which they began. The map shows what changed between two
    /// states.
    #[must_use]
    pub const fn all(&self) -> &OrdMap<TransactionId, Arc<Transaction>> {
        &self.by_id
    }

    /// What became of those that are not as they were in an `earlier` state: `None` of one that was
    /// forgotten. What both states share is not looked through.
    pub fn changes_since<'a>(
        &'a self,
        earlier: &'a Self,
    ) -> impl Iterator<Item = (TransactionId, Option<&'a Arc<Transaction>>)> {
        earlier.by_id.diff(&self.by_id).map(|change| match change {
            DiffItem::Add(id, now) | DiffItem::Update { new: (id, now), .. } => (*id, Some(now)),
            DiffItem::Remove(id, _) => (*id, None),
        })
    }

    /// How many have not ended.
    #[must_use]
    pub const fn open(&self) -> u64 {
        self.open.total() as u64
    }

    /// The same for each owner.
    #[must_use]
    pub const fn open_by_owner(&self) -> &OwnerUsage {
        &self.open
    }

    /// Bytes of metadata for single participants.
    #[must_use]
    pub const fn own_metadata(&self) -> u64 {
        self.own_metadata
    }

    /// Whether the counts and the keys match the transactions. Walks through all of them.
    #[must_use]
    pub fn is_consistent(&self) -> bool {
        let open = self.by_id.values().filter(|transaction| !transaction.status().is_final()).count();
        let mut keyed = 0;
        let found = self.by_id.values().all(|transaction| {
            let Some((key, _)) = &transaction.key else { return true };
            keyed += 1;
            self.by_key.get(&(Arc::clone(&transaction.owner), Arc::clone(key))) == Some(&transaction.id)
        });
        let own: u64 = self.by_id.values().map(|transaction| own_bytes(transaction)).sum();
        (open as u64, own) == (self.open(), self.own_metadata) && found && keyed == self.by_key.len()
    }

    /// How many branches of `service` wait for a decision, or for the service to follow it.
    #[must_use]
    pub fn open_branches(&self, service: &ServiceName) -> u32 {
        let open = self.by_id.values().filter(|transaction| !transaction.status().is_final());
        let branches = open.flat_map(|transaction| &transaction.branches);
        let count =
            branches.filter(|branch| branch.is_open() && branch.participant.service == *service).count();
        u32::try_from(count).unwrap_or(u32::MAX)
    }

    /// Adds one, or replaces it by what it has become.
    pub fn put(&mut self, transaction: Transaction) {
        if let Some((key, _)) = &transaction.key {
            self.by_key.insert((Arc::clone(&transaction.owner), Arc::clone(key)), transaction.id);
        }
        if !transaction.status().is_final() {
            self.open.add(&transaction.owner, 1);
        }
        self.own_metadata += own_bytes(&transaction);
        if let Some(before) = self.by_id.insert(transaction.id, Arc::new(transaction)) {
            if !before.status().is_final() {
                self.open.remove(&before.owner, 1);
            }
            self.own_metadata -= own_bytes(&before);
        }
    }

    /// Forgets one that ended long enough ago as of `clock`; whether it did.
    pub fn evict(&mut self, id: TransactionId, clock: Timestamp) -> bool {
        let Some(transaction) = self.by_id.get(&id) else { return false };
        if transaction.ended_at().is_none_or(|ended| ended.plus(RETENTION) > clock) {
            return false;
        }
        if let Some((key, _)) = &transaction.key {
            self.by_key.remove(&(Arc::clone(&transaction.owner), Arc::clone(key)));
        }
        self.own_metadata -= own_bytes(transaction);
        self.by_id.remove(&id);
        true
    }
}
