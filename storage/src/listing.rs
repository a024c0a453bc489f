//! Keyset pagination, used by every store. A page scans one index from the cursor and reads a limited number
//! of rows. If few rows match the filter, a page may therefore be short or empty and still have a cursor to
//! continue from.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use hub_core::id::{MessageId, ServiceName};
use hub_core::message::{Cursor, Filter, ListOrder, MAX_PAGE_BYTES, Page, Record, Status};
use uuid::Uuid;

/// Maximum number of rows read by one statement.
const MAX_BATCH_ROWS: u32 = 2_000;
/// Maximum number of rows read for one page.
const MAX_SCANNED_ROWS: u32 = 10_000;
/// For more managed services than this, a page scans one index of all messages.
const MAX_MANAGED_SERVICES: usize = 50;
/// Maximum difference between the time in a message's id and the time when the message was accepted.
pub(crate) const MAX_ID_TIME_SKEW: Duration = Duration::from_secs(60);

/// The index that a page scans.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum IndexScan {
    All,
    Target(ServiceName),
    Sender(ServiceName),
    Correlation(Arc<str>),
    /// Messages in one of the rare final states, or dead letters.
    RareStatus(Status),
    DeadLettersOfTarget(ServiceName),
    /// Waiting messages.
    Open,
    OpenOfTarget(ServiceName),
    Claimed,
    Held,
}

/// The most selective indexes that together contain all matches.
pub(crate) fn plan_scans(filter: &Filter) -> Vec<IndexScan> {
    let has_service = filter.target.is_some() || filter.sender.is_some();
    let managed = filter.managed.as_ref().filter(|_| !has_service && filter.correlation_id.is_none());
    let Some(managed) = managed else { return plan_unmanaged_scans(filter) };
    let rest = Filter { managed: None, visible_to: None, ..filter.clone() };
    if managed.len() > MAX_MANAGED_SERVICES {
        return plan_unmanaged_scans(&rest);
    }

    // The messages of other teams must not use up the rows that a page may read.
    let mut scans = Vec::new();
    for service in managed.iter().chain(&filter.visible_to) {
        let received = Filter { target: Some(service.clone()), ..rest.clone() };
        let sent = Filter { sender: Some(service.clone()), ..rest.clone() };
        for scan in [received, sent].iter().flat_map(plan_unmanaged_scans) {
            if !scans.contains(&scan) {
                scans.push(scan);
            }
        }
    }
    scans
}

fn plan_unmanaged_scans(filter: &Filter) -> Vec<IndexScan> {
    let one = match (&filter.correlation_id, filter.status, &filter.target, &filter.sender) {
        (Some(correlation), ..) => IndexScan::Correlation(correlation.clone()),
        (_, Some(Status::DeadLetter), Some(target), _) => IndexScan::DeadLettersOfTarget(target.clone()),
        (_, Some(Status::Delivering), ..) => IndexScan::Claimed,
        (_, Some(Status::Held), ..) => IndexScan::Held,
        (_, Some(status), Some(target), _) if status.is_open() => IndexScan::OpenOfTarget(target.clone()),
        (_, Some(status), ..) if status.is_open() => IndexScan::Open,
        (_, Some(status), ..) if status != Status::Delivered => IndexScan::RareStatus(status),
        (_, _, Some(target), _) => IndexScan::Target(target.clone()),
        (_, _, _, Some(sender)) => IndexScan::Sender(sender.clone()),
        _ => match &filter.visible_to {
            Some(service) => {
                return vec![IndexScan::Target(service.clone()), IndexScan::Sender(service.clone())];
            }
            None => IndexScan::All,
        },
    };
    vec![one]
}

pub(crate) struct ScanState {
    /// The ids that are left to scan lie between these, exclusively.
    pub(crate) above: MessageId,
    pub(crate) below: MessageId,
    order: ListOrder,
    /// Number of rows for the next statement to read.
    pub(crate) batch_size: u32,
    wanted: usize,
    scanned: u32,
    hits: Vec<MessageId>,
}

/// The next rows of a scan.
pub(crate) struct ScannedRows {
    pub(crate) count: u32,
    pub(crate) last: Option<MessageId>,
    /// Those that match the filter, in any order.
    pub(crate) hits: Vec<MessageId>,
}

pub(crate) struct ScanResult {
    pub(crate) hits: Vec<MessageId>,
    /// Where the scan stopped, if not at its end.
    pub(crate) stopped_at: Option<MessageId>,
}

impl ScanState {
    pub(crate) fn new(filter: &Filter, after: Option<Cursor>, limit: u32) -> Self {
        let above = filter.created_after.map(|after| MessageId::first_at(after.minus(MAX_ID_TIME_SKEW)));
        let below = filter.created_before.map(|before| MessageId::first_at(before.plus(MAX_ID_TIME_SKEW)));
        let mut state = Self {
            above: above.unwrap_or(MessageId(Uuid::nil())),
            below: below.unwrap_or(MessageId::MAX),
            order: filter.order,
            batch_size: limit.saturating_add(1).clamp(64, MAX_BATCH_ROWS),
            wanted: usize::try_from(limit).unwrap_or(usize::MAX).saturating_add(1),
            scanned: 0,
            hits: Vec::new(),
        };

        if let Some(Cursor(id)) = after {
            state.advance_past(id);
        }
        state
    }

    /// The direction for `ORDER BY`.
    pub(crate) const fn direction(&self) -> &'static str {
        match self.order {
            ListOrder::NewestFirst => " DESC",
            ListOrder::OldestFirst => " ASC",
        }
    }

    fn advance_past(&mut self, id: MessageId) {
        match self.order {
            ListOrder::NewestFirst => self.below = self.below.min(id),
            ListOrder::OldestFirst => self.above = self.above.max(id),
        }
    }

    /// Processes what a statement has found. Returns the result once the scan is finished.
    pub(crate) fn step(&mut self, ScannedRows { count, last, mut hits }: ScannedRows) -> Option<ScanResult> {
        hits.sort_unstable_by(|one, other| self.order.compare(*one, *other));
        hits.truncate(self.wanted - self.hits.len());
        self.hits.append(&mut hits);
        if self.hits.len() == self.wanted {
            return Some(self.finish(self.hits.last().copied()));
        }

        if let Some(last) = last {
            self.advance_past(last);
        }
        if count < self.batch_size {
            return Some(self.finish(None));
        }
        self.scanned = self.scanned.saturating_add(count);
        self.batch_size = MAX_BATCH_ROWS;
        (self.scanned >= MAX_SCANNED_ROWS).then(|| self.finish(last))
    }

    fn finish(&mut self, stopped_at: Option<MessageId>) -> ScanResult {
        ScanResult { hits: std::mem::take(&mut self.hits), stopped_at }
    }
}

/// The ids for a page, in order, and where the scans stopped.
pub(crate) struct PageCandidates {
    ids: Vec<MessageId>,
    frontier: Option<MessageId>,
    limit: usize,
}

impl PageCandidates {
    /// Combines the results of the scans; at most `limit` ids go on the page.
    pub(crate) fn merge(found: Vec<ScanResult>, order: ListOrder, limit: u32) -> Self {
        let frontier = found
            .iter()
            .filter_map(|found| found.stopped_at)
            .min_by(|one, other| order.compare(*one, *other));
        let mut ids: Vec<MessageId> = found.into_iter().flat_map(|found| found.hits).collect();
        // Another scan may have missed ids beyond the frontier.
        ids.retain(|id| frontier.is_none_or(|frontier| order.compare(*id, frontier).is_le()));
        ids.sort_unstable_by(|one, other| order.compare(*one, *other));
        ids.dedup();
        Self { ids, frontier, limit: usize::try_from(limit).unwrap_or(usize::MAX) }
    }

    /// The ids that may go on the page.
    pub(crate) fn candidates(&self) -> &[MessageId] {
        self.ids.get(..self.limit).unwrap_or(&self.ids)
    }

    /// Selects the ids that fit on the page, given the size of each, and returns where the next page starts.
    pub(crate) fn into_page(self, bytes: impl Fn(MessageId) -> usize) -> (Vec<MessageId>, Option<Cursor>) {
        let mut total = 0_usize;
        let fit = self.candidates().iter().take_while(|id| {
            total = total.saturating_add(bytes(**id));
            total <= MAX_PAGE_BYTES
        });
        let fit = fit.count().max(1).min(self.candidates().len());
        let full = fit < self.ids.len();
        let mut page = self.ids;
        page.truncate(fit);
        let next = if full { page.last().copied() } else { self.frontier };
        (page, next.map(Cursor))
    }
}

/// An open message of an ordering key.
pub(crate) struct KeyEntry {
    pub(crate) id: MessageId,
    pub(crate) place: i64,
    pub(crate) bytes: u64,
}

/// The messages of an ordering key that go on a page.
pub(crate) struct KeyPage {
    entries: Vec<KeyEntry>,
    next: Option<Cursor>,
}

impl KeyPage {
    /// Selects the entries that fit. `entries` are sorted by place, and are one more than `limit` if more
    /// follow.
    pub(crate) fn new(mut entries: Vec<KeyEntry>, limit: u32) -> Self {
        let mut total = 0;
        let fit = entries.iter().take(limit as usize).take_while(|entry| {
            total += entry.bytes;
            total <= MAX_PAGE_BYTES as u64
        });
        let fit = fit.count().max(1);
        let has_more = fit < entries.len();
        entries.truncate(fit);
        let next = entries.last().filter(|_| has_more).map(|last| Cursor::at_place(last.place));
        Self { entries, next }
    }

    pub(crate) fn ids(&self) -> Vec<MessageId> {
        self.entries.iter().map(|entry| entry.id).collect()
    }

    /// The page, from the records of [`Self::ids`] in any order.
    pub(crate) fn with_records(self, records: Vec<Record>) -> Page {
        let mut by_id: HashMap<_, _> =
            records.into_iter().map(|record| (record.message.id, record)).collect();
        let items = self.entries.iter().filter_map(|entry| by_id.remove(&entry.id)).collect();
        Page { items, next: self.next, damaged: Vec::new() }
    }
}
