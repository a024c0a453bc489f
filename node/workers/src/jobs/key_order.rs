//! The order in which a job sends messages with ordering keys: that in which they first joined their keys. A
//! job that cancels takes them in reverse, so that the target gets the beginning of each key without a gap.
//!
//! Ids do not show it. They follow the clocks of the nodes, and a held message joins its key only at its
//! release. But the two orders are similar. So the job remembers only the range of places in each span of
//! ids, and reads the few spans again that can hold the next page.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Instant;

use hub_core::control::State;
use hub_core::id::MessageId;
use hub_core::job::{Action, JobCursor, JobList, JobSpec};
use hub_core::job_scan::{ScanPage, scan};
use hub_core::message::{MAX_PAGE_BYTES, Record};
use hub_core::port::{Consistency, MessageStore, StoreError};

/// Most messages in a span.
const SPAN_SIZE: u32 = 250;

/// Messages from before version 0.4 may have no place. They come first, by the time of their acceptance.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct KeyPosition {
    place: Option<i64>,
    /// The id of a subscriber's copy has only the millisecond of its publication.
    publication_or_id: MessageId,
    id: MessageId,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum SortKey {
    Ascending(KeyPosition),
    Descending(Reverse<KeyPosition>),
}

impl SortKey {
    const fn id(self) -> MessageId {
        let (Self::Ascending(position) | Self::Descending(Reverse(position))) = self;
        position.id
    }
}

/// A part of the list, which is sorted by descending id.
#[derive(Clone, Copy, Debug)]
struct Span {
    start: JobCursor,
    last_id: MessageId,
    min: SortKey,
    max: SortKey,
}

/// Where the list [`JobList::Keyed`] comes from.
#[derive(Clone, Copy)]
pub(super) struct KeyedList<'a> {
    pub(super) store: &'a dyn MessageStore,
    pub(super) state: &'a State,
    /// The job, which may be narrowed to one target.
    pub(super) spec: &'a JobSpec,
    /// Gives the deadline for a read that begins now.
    pub(super) deadline: &'a (dyn Fn() -> Instant + Sync),
}

impl KeyedList<'_> {
    /// Reads one part, and tells where the list goes on.
    async fn read(
        &self,
        cursor: JobCursor,
    ) -> Result<(Vec<(SortKey, Record)>, Option<JobCursor>), StoreError> {
        let page = scan(self.store, self.state, self.spec, cursor, SPAN_SIZE, (self.deadline)()).await?;
        let positions =
            read_positions(self.store, self.spec.action, &page.records, (self.deadline)()).await?;

        let next = page.next.filter(|next| next.list == JobList::Keyed);
        Ok((positions.into_iter().zip(page.records).collect(), next))
    }

    /// What is left of a span.
    async fn read_span(&self, span: Span) -> Result<Vec<(SortKey, Record)>, StoreError> {
        let mut found = Vec::new();
        let mut next = Some(span.start);

        while let Some(cursor) = next.filter(|cursor| cursor.after.is_none_or(|after| after > span.last_id)) {
            let (part, rest) = self.read(cursor).await?;
            found.extend(part.into_iter().filter(|(position, _)| position.id() >= span.last_id));
            next = rest;
        }
        Ok(found)
    }

    /// `None` if the message is deleted. The job then goes on with all that is left.
    async fn position_of(&self, id: MessageId) -> Result<Option<SortKey>, StoreError> {
        let record = read_intact(self.store, id, (self.deadline)()).await?;
        Ok(read_positions(self.store, self.spec.action, record.as_slice(), (self.deadline)()).await?.pop())
    }
}

/// The list [`JobList::Keyed`] of one job, sorted.
#[derive(Debug)]
pub(super) struct KeyOrder {
    /// By their lowest position.
    spans: Vec<Span>,
}

impl KeyOrder {
    /// Reads the whole list once.
    ///
    /// # Errors
    /// The store cannot be read.
    pub(super) async fn read(list: KeyedList<'_>) -> Result<Self, StoreError> {
        let mut spans = Vec::new();
        let mut next = Some(JobList::Keyed.start());

        while let Some(start) = next {
            let (part, rest) = list.read(start).await?;
            let positions = || part.iter().map(|(position, _)| *position);
            if let (Some(min), Some(max), Some(last)) =
                (positions().min(), positions().max(), positions().next_back())
            {
                spans.push(Span { start, last_id: last.id(), min, max });
            }
            next = rest;
        }

        spans.sort_unstable_by_key(|span| span.min);
        Ok(Self { spans })
    }

    /// The next `limit` messages that still belong to the job.
    ///
    /// # Errors
    /// The store cannot be read.
    pub(super) async fn scan(
        &self,
        list: KeyedList<'_>,
        after: Option<MessageId>,
        limit: u32,
    ) -> Result<ScanPage, StoreError> {
        let start = match after {
            Some(id) => list.position_of(id).await?,
            None => None,
        };
        let is_left = |position: SortKey| start.is_none_or(|start| position > start);

        let mut page = LowestRecords::default();
        for span in self.spans.iter().filter(|span| is_left(span.max)) {
            if !page.admits(span.min) {
                break;
            }
            for (position, record) in list.read_span(*span).await? {
                if is_left(position) {
                    page.insert(position, record, limit);
                }
            }
        }

        let last = page.records.keys().next_back().filter(|_| page.first_dropped.is_some());
        // A job that cancels goes on with its passes over all states.
        let next_list =
            if list.spec.action == Action::Cancel { JobCursor::default() } else { JobList::Unkeyed.start() };
        let next = last.map_or(next_list, |last| JobCursor { list: JobList::Keyed, after: Some(last.id()) });
        Ok(ScanPage {
            records: page.records.into_values().collect(),
            next: Some(next),
            ..ScanPage::default()
        })
    }
}

/// The records with the lowest positions that fit on a page.
#[derive(Default)]
struct LowestRecords {
    records: BTreeMap<SortKey, Record>,
    bytes: usize,
    /// The lowest position that did not fit.
    first_dropped: Option<SortKey>,
}

impl LowestRecords {
    fn admits(&self, position: SortKey) -> bool {
        self.first_dropped.is_none_or(|dropped| position < dropped)
    }

    fn insert(&mut self, position: SortKey, record: Record, limit: u32) {
        if !self.admits(position) {
            return;
        }
        self.bytes += record.message.content.len();
        self.records.insert(position, record);

        while (self.records.len() > limit as usize || self.bytes > MAX_PAGE_BYTES)
            && let Some((position, record)) = self.records.pop_last()
        {
            self.bytes -= record.message.content.len();
            self.first_dropped = Some(position);
        }
    }
}

async fn read_positions(
    store: &dyn MessageStore,
    action: Action,
    records: &[Record],
    deadline: Instant,
) -> Result<Vec<SortKey>, StoreError> {
    let ids: Vec<_> = records.iter().map(|record| record.message.id).collect();
    let places = store.key_places(&ids, deadline).await?;

    let position = |Record { message, .. }: &Record| KeyPosition {
        place: places.get(&message.id).copied(),
        publication_or_id: message.publication().map_or(message.id, |(_, publication)| publication),
        id: message.id,
    };
    let sort_key = |position| match action {
        Action::Cancel => SortKey::Descending(Reverse(position)),
        _ => SortKey::Ascending(position),
    };
    Ok(records.iter().map(position).map(sort_key).collect())
}

/// Leaves out a damaged message, as lists do. The store reports it.
async fn read_intact(
    store: &dyn MessageStore,
    id: MessageId,
    deadline: Instant,
) -> Result<Option<Record>, StoreError> {
    match store.get(id, Consistency::Stale, deadline).await {
        Err(StoreError::Corrupt(_)) => Ok(None),
        result => result,
    }
}
