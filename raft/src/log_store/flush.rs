//! Group commit: one sync runs at a time, and everything appended meanwhile shares the next one.
//!
//! `raft-log` syncs on its own thread. It could wait for more writes before each sync, but that would delay a
//! single write. Instead, the callback of a sync starts the next one if appends are waiting, so nothing ever
//! waits for a timer.
//!
//! Small syncs can go to a file of their own ([`RecentFile`]), which costs the disk less.

use std::io;
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use openraft::storage::IOFlushed;
use parking_lot::{Mutex, MutexGuard, RwLock, RwLockReadGuard, RwLockWriteGuard};
use prometheus::Histogram;
use raft_log::RaftLog;
use raft_log::api::raft_log_writer::RaftLogWriter;
use raft_log::codeq::OffsetSize;
use tokio::sync::{Notify, oneshot};

use super::codec::{DiskLogId, DiskPayload, DiskVote, NoUserData, payload_bytes};
use super::mark::SyncedMark;
use super::recent::RecentFile;
use crate::failure::FirstFault;
use crate::stall::StallDetector;
use crate::type_config::C;

/// The types used by `raft-log`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct LogTypes;

impl raft_log::Types for LogTypes {
    type LogId = DiskLogId;
    type LogPayload = DiskPayload;
    type Vote = DiskVote;
    type Callback = SyncCallback;
    type UserData = NoUserData;

    fn log_index(log_id: &DiskLogId) -> u64 {
        log_id.index
    }

    fn payload_size(payload: &DiskPayload) -> u64 {
        payload_bytes(&payload.0) as u64
    }
}

/// State shared by the store, its readers and the sync thread.
pub(super) struct SharedLog {
    log: RwLock<RaftLog<LogTypes>>,
    // Lock order: after `log`, never before it.
    queue: Mutex<SyncQueue>,
    /// Where small syncs go, once that is allowed. Only the running sync uses it, so nothing waits for the
    /// lock.
    recent: OnceLock<Mutex<RecentFile>>,
    pub(super) mark: SyncedMark,
    /// Notified when the mark has moved, when something was written that waits for a sync, and when the log
    /// is closed.
    pub(super) mark_changed: Arc<Notify>,
    pub(super) stats: SyncStats,
    pub(super) fault: FirstFault,
    /// Lets tests simulate a failing disk.
    #[cfg(test)]
    pub(super) broken: std::sync::atomic::AtomicBool,
    // Signals that the folder is free. It must stay the last field, so that it is dropped after the log.
    _open: oneshot::Sender<()>,
}

#[derive(Default)]
struct SyncQueue {
    syncing: bool,
    waiting: Vec<IOFlushed<C>>,
    failed: Option<(io::ErrorKind, String)>,
}

/// Statistics of one log's syncs.
#[derive(Debug, Default)]
pub(crate) struct SyncStats {
    histogram: OnceLock<Histogram>,
    pub(crate) stalls: StallDetector,
}

impl SyncStats {
    fn record(&self, took: Duration) {
        if let Some(shown) = self.histogram.get() {
            shown.observe(took.as_secs_f64());
        }
    }

    /// Records every future sync in this histogram.
    pub(crate) fn attach_histogram(&self, histogram: &Histogram) {
        self.histogram.get_or_init(|| histogram.clone());
    }
}

impl SharedLog {
    /// Also returns a receiver that closes together with the log's files.
    pub(super) fn new(log: RaftLog<LogTypes>, mark: SyncedMark) -> (Arc<Self>, oneshot::Receiver<()>) {
        let (open, closed) = oneshot::channel();
        let shared = Arc::new(Self {
            log: RwLock::new(log),
            queue: Mutex::default(),
            recent: OnceLock::new(),
            mark,
            mark_changed: Arc::new(Notify::new()),
            stats: SyncStats::default(),
            fault: FirstFault::default(),
            #[cfg(test)]
            broken: std::sync::atomic::AtomicBool::default(),
            _open: open,
        });
        (shared, closed)
    }

    pub(super) fn read(&self) -> RwLockReadGuard<'_, RaftLog<LogTypes>> {
        self.log.read()
    }

    /// Runs `change` on the log, and syncs it if `flushed` is given; `flushed` is called when the sync has
    /// ended.
    pub(super) fn write(
        self: &Arc<Self>,
        change: impl FnOnce(&mut RaftLog<LogTypes>) -> io::Result<()>,
        flushed: Option<IOFlushed<C>>,
    ) -> io::Result<()> {
        self.try_write(change, flushed).inspect_err(|error| self.fault.record_io(error))
    }

    fn try_write(
        self: &Arc<Self>,
        change: impl FnOnce(&mut RaftLog<LogTypes>) -> io::Result<()>,
        flushed: Option<IOFlushed<C>>,
    ) -> io::Result<()> {
        let mut log = self.log.write();
        self.check_failed()?;
        change(&mut log)?;
        let Some(flushed) = flushed else { return Ok(()) };
        let mut queue = self.queue.lock();
        queue.waiting.push(flushed);
        if queue.syncing {
            return Ok(());
        }
        queue.syncing = true;
        let batch = std::mem::take(&mut queue.waiting);
        drop(queue);
        self.start_sync(log, batch)
    }

    /// Syncs anything that was written without requesting a sync.
    pub(super) fn sync_pending(self: &Arc<Self>) -> io::Result<()> {
        // An empty append returns the end of the log.
        let mut end = 0;
        self.write(|log| log.append([]).map(|last| end = last.end().0), None)?;
        if end > self.mark.offset() { self.write(|_| Ok(()), Some(IOFlushed::noop())) } else { Ok(()) }
    }

    /// Lets small syncs go to a file of their own from now on. Blocks.
    pub(super) fn split_syncs(&self) -> io::Result<()> {
        if self.recent.get().is_some() {
            return Ok(());
        }
        let dir = self.read().config().wal.dir.clone();
        let recent = RecentFile::create(Path::new(&dir))?;
        self.recent.get_or_init(|| Mutex::new(recent));
        Ok(())
    }

    fn recent(&self) -> Option<MutexGuard<'_, RecentFile>> {
        self.recent.get().map(|recent| recent.lock())
    }

    /// Fails if an earlier error has ended this log.
    pub(super) fn check_failed(&self) -> io::Result<()> {
        match &self.queue.lock().failed {
            Some((kind, text)) => Err(io::Error::new(*kind, text.clone())),
            None => Ok(()),
        }
    }

    #[expect(clippy::disallowed_methods, reason = "measures how long the disk takes")]
    fn start_sync(
        self: &Arc<Self>,
        mut log: RwLockWriteGuard<'_, RaftLog<LogTypes>>,
        batch: Vec<IOFlushed<C>>,
    ) -> io::Result<()> {
        self.stats.stalls.begin();

        // An empty append returns the end of the log.
        let complete = log.append([])?.end().0;
        let syncs_log = self.recent().is_none_or(|mut recent| recent.begin(&log, complete));

        let callback = SyncCallback {
            shared: Some(Arc::clone(self)),
            batch,
            complete,
            started: std::time::Instant::now(),
        };
        log.flush(syncs_log, Some(callback))
    }

    fn on_sync_complete(
        self: &Arc<Self>,
        batch: Vec<IOFlushed<C>>,
        end: u64,
        took: Duration,
        result: io::Result<()>,
    ) {
        self.stats.record(took);
        #[cfg(test)]
        let result = result.and_then(|()| {
            let broken = self.broken.load(std::sync::atomic::Ordering::Acquire);
            if broken { Err(io::Error::other("the disk is broken")) } else { Ok(()) }
        });
        // The mark moves before the sync is reported, so that every acknowledged entry is below it.
        match result.and_then(|()| self.mark.advance(end)) {
            Ok(()) => {
                self.stats.stalls.end();
                self.mark_changed.notify_one();
                for flushed in batch {
                    flushed.io_completed(Ok(()));
                }
                self.sync_next();
            }
            Err(error) => self.fail(&error, batch),
        }
    }

    fn sync_next(self: &Arc<Self>) {
        let log = self.log.write();
        let mut queue = self.queue.lock();
        if queue.waiting.is_empty() {
            queue.syncing = false;
            return;
        }
        let batch = std::mem::take(&mut queue.waiting);
        drop(queue);
        if let Err(error) = self.start_sync(log, batch) {
            self.fail(&error, Vec::new());
        }
    }

    /// Ends the log. A failed sync must not be retried, because the kernel may already have dropped the
    /// unwritten data.
    fn fail(&self, error: &io::Error, batch: Vec<IOFlushed<C>>) {
        self.fault.record_io(error);
        tracing::error!(%error, "log sync failed, the group stops");
        let waiting = {
            let mut queue = self.queue.lock();
            queue.failed = Some((error.kind(), error.to_string()));
            std::mem::take(&mut queue.waiting)
        };
        for flushed in batch.into_iter().chain(waiting) {
            flushed.io_completed(Err(io::Error::new(error.kind(), error.to_string())));
        }
    }
}

impl Drop for SharedLog {
    fn drop(&mut self) {
        self.mark_changed.notify_one();
    }
}

/// The callback of a sync, called by the sync thread.
pub(super) struct SyncCallback {
    shared: Option<Arc<SharedLog>>,
    batch: Vec<IOFlushed<C>>,
    complete: u64,
    started: std::time::Instant,
}

impl raft_log::Callback for SyncCallback {
    #[expect(clippy::disallowed_methods, reason = "measures how long the disk takes")]
    fn send(mut self, result: io::Result<()>) {
        let end = self.complete;
        let started = self.started;
        self.complete(|shared, batch| {
            let result =
                result.and_then(|()| shared.recent().map_or(Ok(()), |mut recent| recent.finish(end)));
            let took = std::time::Instant::now().saturating_duration_since(started);
            shared.on_sync_complete(batch, end, took, result);
        });
    }
}

impl SyncCallback {
    fn complete(&mut self, notify: impl FnOnce(&Arc<SharedLog>, Vec<IOFlushed<C>>)) {
        let Some(shared) = self.shared.take() else { return };
        notify(&shared, std::mem::take(&mut self.batch));
        // Closing the log joins this thread, so another thread must do it.
        if let Some(last) = Arc::into_inner(shared) {
            std::thread::spawn(move || drop(last));
        }
    }
}

impl Drop for SyncCallback {
    /// If the sync thread has ended before this sync ran, its callers must not wait forever.
    fn drop(&mut self) {
        let error = io::Error::other("the log's writer has ended");
        self.complete(|shared, batch| shared.fail(&error, batch));
    }
}

#[cfg(test)]
mod tests {
    use openraft::type_config::TypeConfigExt;

    use super::super::open::{LogOptions, open};
    use super::*;

    #[test]
    fn what_a_killed_process_has_written_is_synced_before_it_counts() {
        let dir = tempfile::tempdir().unwrap();
        let (shared, _closed) = open(dir.path(), &LogOptions::default()).unwrap();
        assert_eq!(shared.read().stat().flush_metrics.sync_batch_count, 1);
    }

    #[tokio::test]
    async fn a_write_fails_if_its_sync_never_runs() {
        let dir = tempfile::tempdir().unwrap();
        let (shared, _closed) = open(dir.path(), &LogOptions::default()).unwrap();
        let (done, wait) = C::oneshot();
        let batch = vec![IOFlushed::signal(done)];
        #[expect(clippy::disallowed_methods, reason = "the test needs some instant")]
        let started = std::time::Instant::now();
        drop(SyncCallback { shared: Some(Arc::clone(&shared)), batch, complete: 1, started });
        assert!(wait.await.unwrap().is_err());
        assert!(shared.check_failed().is_err(), "nothing is written after it");
    }
}
