//! Gives the log a maximum age, so that erased content leaves its files.
//!
//! A purge deletes only whole files that are closed. So the open file is closed once it is old, and a closed
//! file expires once its last write is old. Both go by the times in the file system, which outlast a restart.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use raft_log::RaftLog;
use raft_log::api::raft_log_writer::RaftLogWriter;
use raft_log::chunked_wal::ChunkId;
use raft_log::codeq::OffsetSize;

use super::flush::{LogTypes, SharedLog};
use super::store::LogHandle;

/// How many records of padding are written at a time. Appends wait for that.
const PADDING_STEP: usize = 256;

/// Watches the age of one log's files.
pub(crate) struct LogAge {
    log: LogHandle,
    /// How long a file stays open, and how long it stays after that.
    period: Duration,
    /// The open file, and since when it is open.
    open: Option<(ChunkId, SystemTime)>,
    /// The last entry when this last closed a file. Without a newer one, the open file holds none.
    closed_after: Option<u64>,
}

impl LogAge {
    pub(crate) fn new(log: LogHandle, max_age: Duration) -> Self {
        Self { log, period: max_age * 2 / 5, open: None, closed_after: None }
    }

    /// How often to call the other methods. Two periods and two intervals leave a tenth of the maximum age
    /// for the purge.
    pub(crate) fn interval(&self) -> Duration {
        (self.period / 8).min(Duration::from_secs(60))
    }

    /// Closes the open file if it is old. Blocks.
    pub(crate) fn close_old_file(&mut self, now: SystemTime) -> io::Result<()> {
        let Some(shared) = self.log.upgrade() else { return Ok(()) };
        let (chunk, path, last_index) = {
            let log = shared.read();
            let chunk = log.stat().open_chunk.chunk_id;
            (chunk, log.config().wal.chunk_path(chunk), log.log_state().last().map(|last| last.index))
        };

        let opened_at = self.opened_at(chunk, Path::new(&path), now)?;
        if opened_at + self.period > now || last_index == self.closed_after {
            return Ok(());
        }

        fill(&shared, chunk)?;
        self.closed_after = last_index;
        Ok(())
    }

    /// The last entry of the closed files that have expired. Blocks.
    pub(crate) fn last_expired_index(&self, now: SystemTime) -> io::Result<Option<u64>> {
        let Some(shared) = self.log.upgrade() else { return Ok(None) };
        let (files, config) = {
            let log = shared.read();
            (log.stat().closed_chunks, log.config().wal.clone())
        };

        let mut expired = None;
        for file in files {
            match std::fs::metadata(config.chunk_path(file.chunk_id)).and_then(|found| found.modified()) {
                Ok(written_at) if written_at + self.period > now => break,
                Ok(_) => expired = file.log_state.last().map(|last| last.index),
                // It was purged meanwhile.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(error),
            }
        }
        Ok(expired)
    }

    fn opened_at(&mut self, chunk: ChunkId, path: &Path, now: SystemTime) -> io::Result<SystemTime> {
        if let Some((_, since)) = self.open.filter(|(known, _)| *known == chunk) {
            return Ok(since);
        }

        // Some file systems do not record the creation. A file from before the start then counts as old.
        let fallback = if self.open.is_some() { now } else { SystemTime::UNIX_EPOCH };
        let since = std::fs::metadata(path)?.created().unwrap_or(fallback);
        self.open = Some((chunk, since));
        Ok(since)
    }
}

/// `raft-log` closes a file only when it is full. So this fills it with records that repeat the log's state,
/// which every version reads.
fn fill(shared: &Arc<SharedLog>, chunk: ChunkId) -> io::Result<()> {
    let full_at = chunk.offset() + shared.read().config().wal.chunk_max_size() as u64;

    let mut end = 0;
    while end < full_at {
        let pad = |log: &mut RaftLog<LogTypes>| {
            for _ in 0..PADDING_STEP {
                end = log.save_user_data(None)?.end().0;
                if end >= full_at {
                    break;
                }
            }
            Ok(())
        };
        shared.write(pad, None)?;
        std::thread::yield_now();
    }
    shared.sync_pending()
}
