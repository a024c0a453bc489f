//! Opens the log on disk, and determines whether it is intact, torn or damaged.

use std::fmt::Display;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use hub_core::error::{Code, code};
use raft_log::api::raft_log_writer::RaftLogWriter;
use raft_log::chunked_wal::{self, ChunkId, ChunkedWal};
use raft_log::codeq::OffsetSize;
use raft_log::{RaftLog, RaftWalTypes};
use tokio::sync::oneshot;

use super::flush::{LogTypes, SharedLog};
use super::mark::SyncedMark;
use super::recent::{self, Tail};
use crate::durable;

/// Sizes of one group's log.
#[derive(Clone, Debug)]
pub struct LogOptions {
    /// Bytes of entries cached in memory for followers and for apply. The entries of the newest file are
    /// always cached.
    pub cache_bytes: usize,
    /// Size of one log file, in bytes. Purging deletes whole files.
    pub chunk_bytes: usize,
    /// Maximum total size of the files, in bytes. Above it, the oldest are deleted. While a follower that
    /// answers lacks entries, or gets a snapshot, the leader's log may grow to four times this size, if the
    /// disk has room.
    pub max_bytes: u64,
    /// No entry stays in the files for longer, unless a follower that answers lacks it, or the disk is low.
    pub max_age: Duration,
    /// Maximum time that the synced mark on disk may lag behind the log.
    pub mark_delay: Duration,
}

impl Default for LogOptions {
    fn default() -> Self {
        Self {
            cache_bytes: 32 << 20,
            chunk_bytes: 16 << 20,
            max_bytes: 256 << 20,
            max_age: Duration::from_secs(24 * 3600),
            mark_delay: Duration::from_millis(100),
        }
    }
}

/// Why a group's data could not be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The data contradicts what is known to have been on disk. Nothing was changed.
    #[error("{what} in {} is damaged: {detail}", path.display())]
    Damaged {
        /// The damaged part: the log, a snapshot or the state.
        what: &'static str,
        /// The damaged file or folder.
        path: PathBuf,
        /// What was found.
        detail: String,
    },
    /// The disk failed, or the folder cannot be used.
    #[error("data folder {} cannot be used", path.display())]
    Io {
        /// The folder or file.
        path: PathBuf,
        /// The error of the operating system.
        #[source]
        source: io::Error,
    },
    /// The consensus layer did not start.
    #[error("group {group} did not start: {reason}")]
    Start {
        group: String,
        /// Why it could not start.
        reason: String,
        /// The error code from the catalogue.
        code: Code,
    },
}

impl OpenError {
    /// The consensus layer, or something it needs, did not start, and the catalogue has no more specific
    /// code.
    pub(crate) fn start(group: impl Display, reason: impl Display) -> Self {
        Self::Start { group: group.to_string(), reason: reason.to_string(), code: code::INTERNAL }
    }

    /// The error code from the catalogue.
    #[must_use]
    pub fn code(&self) -> Code {
        match self {
            Self::Damaged { .. } => code::DAMAGED,
            Self::Io { source, .. } => Code::of_io(source),
            Self::Start { code, .. } => *code,
        }
    }
}

/// Opens the log in `dir`, or creates an empty one. Blocks.
pub(super) fn open(
    dir: &Path,
    options: &LogOptions,
) -> Result<(Arc<SharedLog>, oneshot::Receiver<()>), OpenError> {
    let io_error = |source| OpenError::Io { path: dir.to_owned(), source };
    std::fs::create_dir_all(dir).map_err(io_error)?;
    let mark = SyncedMark::open(dir).map_err(io_error)?;
    let config = config(dir, options);
    let tail = Tail::read(dir).map_err(io_error)?;
    verify_log(dir, &config, &mark, &tail)?;
    let mut log =
        RaftLog::<LogTypes>::open(Arc::new(config)).map_err(|error| damaged(dir, error.to_string()))?;
    let end = log.append([]).map_err(io_error)?.end().0;
    if end < mark.offset() {
        return Err(damaged(
            dir,
            format!("it ends at byte {end}, but was synced up to byte {}", mark.offset()),
        ));
    }
    // A killed process may have left entries that are not synced yet. From here on, this node acknowledges
    // them.
    log.flush(true, None).and_then(|()| log.wait_worker_idle()).map_err(io_error)?;
    Ok(SharedLog::new(log, mark))
}

fn damaged(dir: &Path, detail: String) -> OpenError {
    OpenError::Damaged { what: "log", path: dir.to_owned(), detail }
}

fn config(dir: &Path, options: &LogOptions) -> raft_log::Config {
    raft_log::Config {
        wal: chunked_wal::Config {
            dir: dir.to_string_lossy().into_owned(),
            read_buffer_size: Some(1 << 20),
            // Only the size ends a file. `recent` relies on that.
            chunk_max_records: Some(usize::MAX),
            chunk_max_size: Some(options.chunk_bytes),
            // `check` cuts a torn tail, because it knows the mark. The log itself must not cut anything.
            truncate_incomplete_record: Some(false),
            // `flush` does the batching, so the log must neither wait nor block.
            flush_batch_wait: Some(Duration::ZERO),
            flush_batch_max_items: None,
            flush_queue_max_bytes: Some(usize::MAX / 2),
        },
        log_cache_max_items: Some(1 << 20),
        log_cache_capacity: Some(options.cache_bytes),
    }
}

/// Reads every record once. If the first unreadable record is above the mark and in the last file with
/// content, it was never acknowledged, and the file is cut there. Anywhere else it is damage, and nothing is
/// changed.
fn verify_log(
    dir: &Path,
    config: &raft_log::Config,
    mark: &SyncedMark,
    tail: &Tail,
) -> Result<(), OpenError> {
    let Scan { first_bad, chunks, .. } = restore_tail(dir, config, mark, tail)?;
    let Some(BadRecord { chunk, offset, reason }) = first_bad else { return Ok(()) };
    let mark = mark.offset();
    if offset < mark {
        let detail =
            format!("no record can be read at byte {offset}, but it was synced up to byte {mark}: {reason}");
        return Err(damaged(dir, detail));
    }
    // The next file is created before this one is synced, and written only afterwards. If it is still empty,
    // opening the log removes it.
    let is_empty = |later: &ChunkId| {
        std::fs::metadata(config.wal.chunk_path(*later)).is_ok_and(|found| found.len() == 0)
    };
    if !chunks.iter().filter(|later| **later > chunk).all(is_empty) {
        return Err(damaged(
            dir,
            format!("no record can be read at byte {offset}, and a later file has content: {reason}"),
        ));
    }
    tracing::warn!(at = offset, %reason, "cutting the torn tail of the log, which was never acknowledged");
    let path = PathBuf::from(config.wal.chunk_path(chunk));
    truncate_file(&path, offset - chunk.offset()).map_err(|source| OpenError::Io { path, source })
}

/// The result of reading all records of a log.
struct Scan {
    /// The end of the last readable record.
    end: u64,
    /// The first unreadable record.
    first_bad: Option<BadRecord>,
    /// The files, in order.
    chunks: Vec<ChunkId>,
}

struct BadRecord {
    chunk: ChunkId,
    offset: u64,
    reason: String,
}

/// Restores what a power failure has taken from the log, and reads all records.
fn restore_tail(
    dir: &Path,
    config: &raft_log::Config,
    mark: &SyncedMark,
    tail: &Tail,
) -> Result<Scan, OpenError> {
    let io_error = |source| OpenError::Io { path: dir.to_owned(), source };
    let found = scan(dir, config)?;
    // The log was synced up to the beginning of the tail, even if the mark is older.
    mark.advance(tail.from).map_err(io_error)?;
    let end = found.first_bad.as_ref().map_or(found.end, |bad| bad.offset);
    let is_longer = tail.restore(&config.wal, &found.chunks, end).map_err(io_error)?;
    if is_longer { scan(dir, config) } else { Ok(found) }
}

fn scan(dir: &Path, config: &raft_log::Config) -> Result<Scan, OpenError> {
    let io_error = |source| OpenError::Io { path: dir.to_owned(), source };
    let lock = ChunkedWal::<RaftWalTypes<LogTypes>>::acquire_lock(&config.wal).map_err(io_error)?;
    let chunks =
        ChunkedWal::<RaftWalTypes<LogTypes>>::load_chunk_ids(&config.wal, &lock).map_err(io_error)?;
    let mut end = 0;
    let mut first_bad = None;
    ChunkedWal::<RaftWalTypes<LogTypes>>::dump_records(&config.wal, &lock, |chunk, index, record| {
        match record {
            Ok((segment, _)) => end = chunk.offset() + segment.end().0,
            Err(error) if first_bad.is_none() => {
                let offset = if index == 0 { chunk.offset() } else { end };
                first_bad = Some(BadRecord { chunk, offset, reason: error.to_string() });
            }
            Err(_) => {}
        }
        Ok(())
    })
    .map_err(io_error)?;
    drop(lock);
    Ok(Scan { end, first_bad, chunks })
}

/// Makes a damaged log usable: cuts it before the first unreadable record, even if that was synced, and
/// removes the mark and [`recent`]. Returns a description of what is lost, if anything. Unless `act` is set,
/// cuts and removes nothing. Blocks.
pub(super) fn salvage(dir: &Path, options: &LogOptions, act: bool) -> Result<Option<String>, OpenError> {
    let io_error = |source| OpenError::Io { path: dir.to_owned(), source };
    std::fs::create_dir_all(dir).map_err(io_error)?;
    let config = config(dir, options);
    let mark = SyncedMark::open(dir).map_err(io_error)?;
    let (tail, unread) = match Tail::read(dir) {
        Ok(tail) => (tail, None),
        Err(error) => (Tail::default(), Some(format!("its newest entries may be lost: {error}"))),
    };
    let Scan { end, first_bad, chunks } = restore_tail(dir, &config, &mark, &tail)?;
    let end = first_bad.as_ref().map_or(end, |first_bad| first_bad.offset);
    let mark = mark.offset();
    let lost = (end < mark).then(|| format!("bytes {end} to {mark} are lost, although they were synced"));
    let lost = lost.or(unread);
    if !act {
        return Ok(lost);
    }
    if let Some(BadRecord { chunk, offset, .. }) = first_bad {
        for later in chunks.into_iter().filter(|other| *other > chunk) {
            std::fs::remove_file(config.wal.chunk_path(later)).map_err(io_error)?;
        }
        truncate_file(Path::new(&config.wal.chunk_path(chunk)), offset - chunk.offset()).map_err(io_error)?;
    }
    if lost.is_some() {
        std::fs::remove_file(dir.join(super::mark::FILE_NAME)).map_err(io_error)?;
        durable::remove(dir, recent::FILE_NAME).map_err(io_error)?;
    }
    std::fs::File::open(dir).and_then(|dir| dir.sync_all()).map_err(io_error)?;
    Ok(lost)
}

fn truncate_file(path: &Path, length: u64) -> io::Result<()> {
    if length == 0 {
        // If even the first record is torn, the file holds nothing.
        std::fs::remove_file(path)?;
        return std::fs::File::open(path.parent().unwrap_or(path))?.sync_all();
    }
    let file = std::fs::OpenOptions::new().write(true).open(path)?;
    file.set_len(length)?;
    file.sync_all()
}
