//! Fills a page of messages. A store reads only so many rows for one page, so a rare filter takes many of its
//! pages.

use std::cmp::Reverse;

use hub_core::message::{Cursor, MAX_PAGE_BYTES, Page, Record};
use hub_core::time::Timestamp;

use super::filter::{ListQuery, MAX_LIMIT};
use crate::hub::Hub;
use crate::port_errors::read_problem;
use crate::problem::Problem;
use crate::v1::search::search_deadline;

/// The result of a search.
pub(crate) struct FoundMessages {
    pub(crate) page: Page,
    /// How far back the search has got, if its time was over before the page was full.
    pub(crate) searched_to: Option<Timestamp>,
}

/// A condition that the stores cannot check.
#[derive(Clone, Copy)]
pub(crate) enum Narrowing<'a> {
    None,
    /// The stores keep no index of the ordering keys of ended messages.
    OrderingKey(&'a str),
    /// A test of a record with its last attempt.
    LastAttempt(&'a (dyn Fn(&Record) -> bool + Sync)),
}

impl Narrowing<'_> {
    fn keeps(self, record: &Record) -> bool {
        match self {
            Self::None => true,
            Self::OrderingKey(key) => record.message.ordering_key.as_deref() == Some(key),
            Self::LastAttempt(test) => test(record),
        }
    }
}

/// The newest messages that match.
pub(crate) async fn search(
    hub: &Hub,
    query: &ListQuery,
    narrowing: Narrowing<'_>,
) -> Result<FoundMessages, Problem> {
    let until = search_deadline(hub);
    let limit = query.limit as usize;
    let mut batch = query.limit;

    let mut items: Vec<Record> = Vec::new();
    let mut damaged = Vec::new();
    let mut bytes = 0;
    let mut after = query.after;
    let (next, searched_to) = 'search: loop {
        let deadline = hub.deadline();
        let page = hub.store.list(&query.filter, after, batch);
        let mut page = hub.store_call(deadline, page).await.map_err(read_problem)?;
        damaged.extend(page.damaged);
        if let Narrowing::LastAttempt(_) = narrowing {
            let attempts = hub.store.load_last_attempts(&mut page.items, deadline);
            hub.store_call(deadline, attempts).await.map_err(read_problem)?;
        }

        for record in page.items {
            if !narrowing.keeps(&record) {
                // Matches may be rare.
                batch = MAX_LIMIT;
                continue;
            }
            bytes += record.message.content.len() + record.message.metadata.as_deref().map_or(0, str::len);
            if items.len() == limit || (bytes > MAX_PAGE_BYTES && !items.is_empty()) {
                break 'search (items.last().map(cursor_after), None);
            }
            items.push(record);
        }

        let Some(cursor) = page.next else { break (None, None) };
        if items.len() == limit || bytes > MAX_PAGE_BYTES / 2 {
            break (Some(cursor), None);
        }
        if hub.clock.instant() >= until {
            break (Some(cursor), Some(cursor.0.time()));
        }
        after = Some(cursor);
    };

    if let Narrowing::OrderingKey(_) = narrowing {
        sort_by_place(hub, &mut items).await?;
    }
    Ok(FoundMessages { page: Page { items, next, damaged }, searched_to })
}

const fn cursor_after(record: &Record) -> Cursor {
    Cursor(record.message.id)
}

/// Within one millisecond, ids do not follow the order of a key.
async fn sort_by_place(hub: &Hub, records: &mut [Record]) -> Result<(), Problem> {
    if records.len() < 2 {
        return Ok(());
    }

    let ids: Vec<_> = records.iter().map(|record| record.message.id).collect();
    let deadline = hub.deadline();
    let places =
        hub.store_call(deadline, hub.store.key_places(&ids, deadline)).await.map_err(read_problem)?;

    records
        .sort_by_key(|record| Reverse((record.message.id.time(), places.get(&record.message.id).copied())));
    Ok(())
}
