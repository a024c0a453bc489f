//! Finds the transactions of a correlation id.
//!
//! A released message does not name its transaction, and the archive has no index but the id. Ids sort by the
//! time of the begin, so the search reads the newest transactions, and those that began shortly before each
//! message.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use hub_core::access::Scope;
use hub_core::control::{ArchiveRow, State, transaction_from_bytes};
use hub_core::id::MessageId;
use hub_core::message::Record;
use hub_core::port::StoreError;
use hub_core::time::Timestamp;
use hub_core::transaction::{Transaction, TransactionId};
use serde::Deserialize;
use uuid::{Uuid, Version};

use crate::extract::Caller;
use crate::hub::Hub;
use crate::port_errors::read_problem;
use crate::problem::Problem;
use crate::v1::search::{ARCHIVE_BATCH, ArchiveWalk, read_archive, search_deadline};
use crate::v1::transaction_lookup::owns;

/// So many of the newest archived transactions are read in any case.
const NEWEST: usize = 1_000;
/// An older one is read if it began at most this long before a message,
const BEFORE_MESSAGE: Duration = Duration::from_secs(60);
/// or this long after it: the messages in the request that begins a transaction are older than it.
const AFTER_MESSAGE: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(super) struct FoundTransactions {
    pub(super) transactions: Vec<Arc<Transaction>>,
    /// Whether the time was over before the search was.
    pub(super) is_cut_short: bool,
}

/// The transactions that one of `records` has joined, or that have the id in their own metadata.
pub(super) async fn find(
    hub: &Hub,
    caller: &Caller,
    state: &State,
    correlation_id: &str,
    records: &[Record],
) -> Result<FoundTransactions, Problem> {
    let mut search = Search {
        hub,
        caller,
        correlation_id,
        messages: records.iter().map(|record| record.message.id).collect(),
        until: search_deadline(hub),
        found: BTreeMap::new(),
    };
    for transaction in state.transactions.all().values() {
        search.consider(transaction);
    }

    let mut is_complete = true;
    if let Some(unread) = search.read_newest(first_id_at(state.revision + 1)).await? {
        let times: BTreeSet<Timestamp> = records
            .iter()
            .filter(|record| may_have_joined(record))
            .map(|record| record.message.created_at)
            .collect();
        is_complete = search.read_around(times, unread).await?;
    }
    Ok(FoundTransactions { transactions: search.found.into_values().collect(), is_cut_short: !is_complete })
}

/// The messages that the hub sends by itself join no transaction.
fn may_have_joined(record: &Record) -> bool {
    let message = &record.message;
    message.publication().is_none() && message.saga_id().is_none() && message.schedule().is_none()
}

struct Search<'a> {
    hub: &'a Hub,
    caller: &'a Caller,
    correlation_id: &'a str,
    messages: BTreeSet<MessageId>,
    until: Instant,
    found: BTreeMap<TransactionId, Arc<Transaction>>,
}

impl Search<'_> {
    fn consider(&mut self, transaction: &Arc<Transaction>) {
        // A participant sees neither the messages nor the metadata, so it must not find a transaction by
        // them.
        if !owns(self.caller, transaction) && !self.caller.0.has_scope(Scope::ClusterAdmin) {
            return;
        }

        let has_message = transaction.messages.iter().any(|id| self.messages.contains(id));
        if has_message || own_correlation_id(transaction).as_deref() == Some(self.correlation_id) {
            self.found.insert(transaction.id, Arc::clone(transaction));
        }
    }

    /// Considers the transactions in `rows`, and returns when the last of them began.
    fn consider_rows(&mut self, rows: &[ArchiveRow]) -> Result<Option<Timestamp>, Problem> {
        let mut began = None;
        for row in rows {
            if let Some(transaction) = decode(row)? {
                began = Some(transaction.created_at);
                self.consider(&Arc::new(transaction));
            }
        }
        Ok(began)
    }

    /// Reads the newest transactions below `end`. Returns the id below which it has read none, unless it has
    /// read all.
    async fn read_newest(&mut self, end: Uuid) -> Result<Option<Uuid>, Problem> {
        let mut walk = ArchiveWalk::new(Uuid::nil()..end);
        let mut count = 0;
        while count < NEWEST {
            let Some(part) = walk.next_part(self.hub).await? else { break };
            count += part.rows.len();
            self.consider_rows(&part.rows)?;
        }
        Ok(walk.position())
    }

    /// Reads the transactions below `end` that began around each of `times`. Returns `false` if the time is
    /// over first.
    async fn read_around(&mut self, times: BTreeSet<Timestamp>, end: Uuid) -> Result<bool, Problem> {
        let mut from = Uuid::nil();
        let mut reached = Timestamp::EPOCH;

        for time in times {
            let earliest = time.minus(BEFORE_MESSAGE);
            if reached < earliest {
                from = first_begun_since(self.hub, earliest, from..end).await?;
            }

            while reached <= time.plus(AFTER_MESSAGE) {
                if self.hub.clock.instant() >= self.until {
                    return Ok(false);
                }

                let rows = read_archive(self.hub, from..end, ARCHIVE_BATCH).await?;
                let Some(last) = rows.last() else { return Ok(true) };
                from = Uuid::from_u128(last.id.as_u128() + 1);
                reached = self.consider_rows(&rows)?.unwrap_or(reached);
            }
        }
        Ok(true)
    }
}

/// Where the transactions within `ids` start that began at `time` or later. A binary search over the indexes
/// of the log.
async fn first_begun_since(hub: &Hub, time: Timestamp, ids: Range<Uuid>) -> Result<Uuid, Problem> {
    let mut low = TransactionId(ids.start).index();
    let mut high = TransactionId(ids.end).index();

    while low < high {
        let middle = low.midpoint(high);
        let rows = read_archive(hub, first_id_at(middle)..ids.end, 1).await?;

        match rows.first().map(decode).transpose()?.flatten() {
            Some(next) if next.created_at < time => low = next.id.index() + 1,
            _ => high = middle,
        }
    }
    Ok(first_id_at(low).max(ids.start))
}

/// Below the ids of all transactions that began at this index of the log or later.
fn first_id_at(index: u64) -> Uuid {
    Uuid::from_u128(u128::from(index) << 80)
}

/// The transaction in a row; `None` if it holds something else.
fn decode(row: &ArchiveRow) -> Result<Option<Transaction>, Problem> {
    if row.id.get_version() != Some(Version::Custom) {
        return Ok(None);
    }
    transaction_from_bytes(&row.record).map(Some).map_err(|error| {
        read_problem(StoreError::Corrupt(format!("archived transaction {}: {error}", row.id)))
    })
}

fn own_correlation_id(transaction: &Transaction) -> Option<String> {
    #[derive(Deserialize)]
    struct Metadata {
        correlation_id: Option<String>,
    }
    serde_json::from_str::<Metadata>(transaction.metadata.as_deref()?).ok()?.correlation_id
}
