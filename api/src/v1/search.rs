//! What the searches without an index share: how long one request searches, and reading the archive
//! backwards.

use std::ops::Range;
use std::time::{Duration, Instant};

use hub_core::control::ArchiveRow;
use uuid::Uuid;

use crate::hub::Hub;
use crate::port_errors::read_problem;
use crate::problem::Problem;

const MAX_SEARCH_TIME: Duration = Duration::from_secs(1);

/// Rows of the archive in one read. A saga can have over 100 KiB.
pub(super) const ARCHIVE_BATCH: u32 = 100;

/// After this, a search that begins now starts no further read, and responds with what it has.
pub(super) fn search_deadline(hub: &Hub) -> Instant {
    hub.clock.instant() + MAX_SEARCH_TIME.min(hub.options.get().deadline / 2)
}

/// The first `limit` rows of the archive within `ids`, by id.
pub(super) async fn read_archive(
    hub: &Hub,
    ids: Range<Uuid>,
    limit: u32,
) -> Result<Vec<ArchiveRow>, Problem> {
    let deadline = hub.deadline();
    let rows = hub.store.list_archive(ids.start, limit, deadline);
    let mut rows = hub.store_call(deadline, rows).await.map_err(read_problem)?;

    rows.retain(|row| row.id < ids.end);
    Ok(rows)
}

/// Reads the archive from the highest id down. The stores read it only upwards, so a range is halved until
/// one read covers it.
pub(super) struct ArchiveWalk {
    /// Where the unread ranges start, ascending. Each ends where the next one starts.
    starts: Vec<Uuid>,
    /// Where the last of them ends.
    end: Uuid,
}

/// All rows of a range, by id.
pub(super) struct ArchivePart {
    pub(super) ids: Range<Uuid>,
    pub(super) rows: Vec<ArchiveRow>,
}

impl ArchiveWalk {
    pub(super) fn new(ids: Range<Uuid>) -> Self {
        Self { starts: if ids.is_empty() { Vec::new() } else { vec![ids.start] }, end: ids.end }
    }

    /// The id below which nothing is read yet; `None` at the end.
    pub(super) fn position(&self) -> Option<Uuid> {
        (!self.starts.is_empty()).then_some(self.end)
    }

    /// The highest unread range, which may have no rows; `None` at the end.
    pub(super) async fn next_part(&mut self, hub: &Hub) -> Result<Option<ArchivePart>, Problem> {
        while let Some(start) = self.starts.last().copied() {
            let ids = start..self.end;
            let rows = read_archive(hub, ids.clone(), ARCHIVE_BATCH).await?;

            if let Some(last) = rows.get(ARCHIVE_BATCH as usize - 1) {
                self.starts.push(Uuid::from_u128(last.id.as_u128().midpoint(self.end.as_u128())));
                continue;
            }

            self.starts.pop();
            self.end = start;
            return Ok(Some(ArchivePart { ids, rows }));
        }
        Ok(None)
    }
}
