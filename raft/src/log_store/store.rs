//! Implements openraft's log storage on top of the shared log.

use std::collections::VecDeque;
use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::path::Path;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::Stream;
use hub_core::error::code;
use openraft::OptionalSend;
use openraft::entry::RaftEntry;
use openraft::storage::{IOFlushed, LogState, RaftLogReader, RaftLogStorage};
use openraft::type_config::TypeConfigExt;
use raft_log::api::raft_log_writer::RaftLogWriter;
use tokio::sync::{Notify, oneshot};

use super::codec::{DiskLogId, DiskPayload, payload_bytes};
use super::flush::{SharedLog, SyncStats};
use super::open::{LogOptions, OpenError, open};
use crate::failure::FirstFault;
use crate::type_config::{C, Entry, LogId, Vote};

/// Maximum bytes read for one append message, or at a time for apply. A larger entry is read alone.
const MAX_READ_BYTES: usize = 2 << 20;

/// The log of one group.
pub(crate) struct LogStore {
    shared: Arc<SharedLog>,
}

/// A handle that the group keeps after openraft has taken ownership of the store.
#[derive(Clone)]
pub(crate) struct LogHandle {
    shared: Weak<SharedLog>,
    mark_changed: Arc<Notify>,
}

/// The oldest files of a log that has grown too large.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PurgeableChunks {
    /// The last entry in these files.
    pub(crate) last_index: u64,
    /// Their total size.
    pub(crate) bytes: u64,
}

impl LogStore {
    /// Opens the log in `dir`. The receiver ends when the log's files are closed. Blocks.
    pub(crate) fn open(dir: &Path, options: &LogOptions) -> Result<(Self, oneshot::Receiver<()>), OpenError> {
        let (shared, closed) = open(dir, options)?;
        Ok((Self { shared }, closed))
    }

    pub(crate) fn purged_index(&self) -> Option<u64> {
        self.shared.read().log_state().purged().map(|id| id.index)
    }

    /// The last entry, even if it has been purged.
    pub(crate) fn last_log_id(&self) -> Option<LogId> {
        let log = self.shared.read();
        let state = log.log_state();
        state.last().or_else(|| state.purged()).copied().map(LogId::from)
    }

    /// Whether the log has never been written to: no entry, no vote.
    pub(crate) fn is_unused(&self) -> bool {
        let log = self.shared.read();
        let state = log.log_state();
        state.last().is_none() && state.purged().is_none() && state.vote().is_none()
    }

    /// The log's first error.
    pub(crate) fn fault(&self) -> FirstFault {
        self.shared.fault.clone()
    }

    pub(crate) fn handle(&self) -> LogHandle {
        LogHandle {
            shared: Arc::downgrade(&self.shared),
            mark_changed: Arc::clone(&self.shared.mark_changed),
        }
    }

    /// Makes every future sync fail.
    #[cfg(test)]
    pub(crate) fn break_syncs(&self) {
        self.shared.broken.store(true, std::sync::atomic::Ordering::Release);
    }

    /// Changes the log, and waits until the change is durable.
    async fn write_and_sync(
        &self,
        change: impl FnOnce(&mut raft_log::RaftLog<super::flush::LogTypes>) -> io::Result<()>,
    ) -> io::Result<()> {
        let (done, wait) = C::oneshot();
        self.shared.write(change, Some(IOFlushed::signal(done)))?;
        wait.await.map_err(|_| io::Error::other("log is closed"))?
    }
}

impl LogHandle {
    /// The log, unless it is closed.
    pub(super) fn upgrade(&self) -> Option<Arc<SharedLog>> {
        self.shared.upgrade()
    }

    /// Makes the synced mark durable `delay` after it has moved, until the log is closed. Also syncs the
    /// commit position if no append has done so within `delay`: a node that restarts without the others must
    /// know what was committed.
    pub(crate) async fn run_mark_sync(self, delay: Duration) -> io::Result<()> {
        loop {
            self.mark_changed.notified().await;
            let before = self.shared.upgrade().map(|shared| shared.mark.offset());
            tokio::time::sleep(delay).await;
            let Some(shared) = self.shared.upgrade() else { return Ok(()) };
            if before == Some(shared.mark.offset()) {
                shared.sync_pending()?;
            }
            tokio::task::spawn_blocking(move || shared.mark.sync()).await.map_err(io::Error::other)??;
        }
    }

    /// See [`crate::Group::split_syncs`]. Blocks.
    pub(crate) fn split_syncs(&self) -> io::Result<()> {
        self.shared.upgrade().map_or(Ok(()), |shared| shared.split_syncs())
    }

    /// The total size of the files.
    pub(crate) fn size(&self) -> u64 {
        self.shared.upgrade().map_or(0, |shared| shared.read().on_disk_size())
    }

    /// The size of the closed files that hold only entries before `index`.
    pub(crate) fn bytes_before(&self, index: u64) -> u64 {
        let Some(shared) = self.shared.upgrade() else { return 0 };
        let files = shared.read().stat().closed_chunks.into_iter();
        files
            .take_while(|file| file.log_state.last().is_none_or(|last| last.index < index))
            .map(|file| file.size)
            .sum()
    }

    /// The files to delete, so that at most `most` bytes are left.
    pub(crate) fn chunks_over_limit(&self, most: u64) -> Option<PurgeableChunks> {
        let shared = self.shared.upgrade()?;
        let log = shared.read();
        let all = log.on_disk_size();
        if all <= most {
            return None;
        }
        let mut purgeable = None;
        let mut left = all;
        for file in log.stat().closed_chunks {
            if left <= most {
                break;
            }
            left = left.saturating_sub(file.size);
            purgeable = file
                .log_state
                .last()
                .map(|last| PurgeableChunks { last_index: last.index, bytes: all - left });
        }
        purgeable
    }

    /// The oldest files that hold `bytes` together, or all that can be deleted if they hold less.
    pub(crate) fn oldest_chunks(&self, bytes: u64) -> Option<PurgeableChunks> {
        self.chunks_over_limit(self.size().saturating_sub(bytes)).filter(|_| bytes > 0)
    }

    pub(crate) fn with_stats<T>(&self, read: impl FnOnce(&SyncStats) -> T) -> Option<T> {
        self.shared.upgrade().map(|shared| read(&shared.stats))
    }
}

impl RaftLogStorage<C> for LogStore {
    type LogReader = LogReader;

    async fn get_log_state(&mut self) -> Result<LogState<C>, io::Error> {
        self.shared.check_failed()?;
        let log = self.shared.read();
        let state = log.log_state();
        Ok(LogState {
            last_purged_log_id: state.purged().copied().map(LogId::from),
            last_log_id: state.last().copied().map(LogId::from),
        })
    }

    async fn get_log_reader(&mut self) -> LogReader {
        LogReader { shared: Arc::clone(&self.shared) }
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        self.write_and_sync(|log| log.save_vote(vote.into()).map(drop)).await
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), io::Error> {
        let Some(committed) = committed.as_ref().map(DiskLogId::from) else { return Ok(()) };
        // This is synced with the next write, or by `run_mark_sync`. If it is lost, the node merely applies
        // fewer entries until the leader reports the commit position again.
        let written = self.shared.write(
            |log| {
                let state = log.log_state();
                let newer = state.committed().is_none_or(|old| *old < committed);
                let is_in_log = state.last().is_some_and(|last| committed <= *last);
                if newer && is_in_log { log.commit(committed).map(drop) } else { Ok(()) }
            },
            None,
        );
        self.shared.mark_changed.notify_one();
        written
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, io::Error> {
        Ok(self.shared.read().log_state().committed().copied().map(LogId::from))
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<C>) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let records =
            entries.into_iter().map(|entry| (DiskLogId::from(&entry.log_id), DiskPayload(entry.payload)));
        self.shared.write(|log| log.append(records).map(drop), Some(callback))
    }

    async fn truncate_after(&mut self, last_log_id: Option<LogId>) -> Result<(), io::Error> {
        let next = last_log_id.map_or(0, |id| id.index() + 1);
        let (last, committed) = {
            let log = self.shared.read();
            let state = log.log_state();
            (state.last().map(|id| id.index), state.committed().map(|id| id.index))
        };
        if last.is_none_or(|last| last < next) {
            return Ok(());
        }
        if committed.is_some_and(|committed| committed >= next) {
            self.shared.fault.record(code::CONTRADICTED);
            let detail = format!("the leader has other entries from {next} on, which were committed here");
            return Err(io::Error::other(detail));
        }
        self.write_and_sync(|log| log.truncate(next).map(drop)).await
    }

    async fn purge(&mut self, log_id: LogId) -> Result<(), io::Error> {
        // The files are deleted after the sync that makes the purge durable.
        self.shared.write(|log| log.purge((&log_id).into()).map(drop), Some(IOFlushed::noop()))
    }
}

/// Reads entries back: for followers, for apply, and at start.
#[derive(Clone)]
pub(crate) struct LogReader {
    shared: Arc<SharedLog>,
}

impl LogReader {
    fn read(&self, start: u64, end: u64, limit: usize) -> io::Result<Vec<Entry>> {
        let log = self.shared.read();
        let mut bytes = 0;
        let mut entries = Vec::new();
        for record in log.read(start, end) {
            let (id, payload) = record?;
            bytes += payload_bytes(&payload.0);
            if bytes > limit && !entries.is_empty() {
                break;
            }
            entries.push(Entry::new(id.into(), payload.0));
        }
        Ok(entries)
    }
}

fn bounds(range: &impl RangeBounds<u64>) -> (u64, u64) {
    let start = match range.start_bound() {
        Bound::Included(start) => *start,
        Bound::Excluded(start) => start.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(end) => end.saturating_add(1),
        Bound::Excluded(end) => *end,
        Bound::Unbounded => u64::MAX,
    };
    (start, end.max(start))
}

impl RaftLogReader<C> for LogReader {
    async fn try_get_log_entries<RB>(&mut self, range: RB) -> Result<Vec<Entry>, io::Error>
    where
        RB: RangeBounds<u64> + Clone + Debug + Send,
    {
        let (start, end) = bounds(&range);
        self.read(start, end, usize::MAX)
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> Result<Vec<Entry>, io::Error> {
        self.read(start, end, MAX_READ_BYTES)
    }

    async fn entries_stream<RB>(&mut self, range: RB) -> impl Stream<Item = Result<Entry, io::Error>> + Send
    where
        RB: RangeBounds<u64> + Clone + Debug + Send,
    {
        let (start, end) = bounds(&range);
        let pages = PagedEntries { reader: self.clone(), next: start, end, page: VecDeque::new() };
        futures::stream::iter(pages)
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        Ok(self.shared.read().log_state().vote().copied().map(Vote::from))
    }
}

/// Iterates over entries and reads them a page at a time, so that a long backlog is never entirely in memory.
struct PagedEntries {
    reader: LogReader,
    next: u64,
    end: u64,
    page: VecDeque<Entry>,
}

impl Iterator for PagedEntries {
    type Item = Result<Entry, io::Error>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.page.is_empty() && self.next < self.end {
            match self.reader.read(self.next, self.end, MAX_READ_BYTES) {
                Ok(page) => self.page = page.into(),
                Err(error) => {
                    self.end = self.next;
                    return Some(Err(error));
                }
            }
            match self.page.back() {
                Some(last) => self.next = last.log_id.index() + 1,
                None => self.end = self.next,
            }
        }
        self.page.pop_front().map(Ok)
    }
}
