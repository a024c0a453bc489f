//! The file `recent`: a durable copy of the end of the log, while the log's own files are not synced.
//!
//! To sync a file that has grown, the disk writes its last page and its new length: at least 8 KB for an
//! entry of 600 bytes. Here, the same entry takes two sectors, because this file never grows, and writes to
//! it bypass the page cache. So small syncs go here, and only about one in sixty goes to the log. After a
//! power failure, [`Tail::restore`] completes the log from here.
//!
//! Each sync writes one record, in sectors of its own:
//! `magic | offset in the log u64 | length u64 | CRC32C u32 | bytes`, big-endian. Once the log itself is
//! synced, the next record goes to the beginning of the file. The older records behind it have lower offsets,
//! which shows that they do not continue it. They are overwritten with zeros when the log begins a new file,
//! so that they do not outlast its purge.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

use raft_log::RaftLog;
use raft_log::chunked_wal::{ChunkId, Config};

use super::flush::LogTypes;
use crate::durable;

/// The file's name within the log folder.
pub(super) const FILE_NAME: &str = "recent";
const MAGIC: [u8; 8] = *b"MHRCNT\x00\x01";
/// Size of everything before the bytes.
const HEADER_SIZE: usize = 28;
/// The smallest unit that a disk writes.
const SECTOR_SIZE: usize = 512;
/// Size of the file.
const FILE_SIZE: usize = 64 << 10;
/// Maximum size of a record. For larger ones, a sync of the log itself costs hardly more.
const MAX_RECORD_SIZE: usize = 2 << 10;

/// Writes that bypass the page cache need memory with this alignment.
#[repr(align(512))]
struct AlignedBuffer([u8; MAX_RECORD_SIZE]);

/// The open file. One sync runs at a time: [`Self::begin`], then [`Self::finish`].
pub(super) struct RecentFile {
    file: File,
    buffer: Box<AlignedBuffer>,
    /// The newest file of the log, from which the bytes are read back, and its offset in the log.
    source: Option<(File, u64)>,
    /// The log is durable up to this offset.
    durable: u64,
    /// Where the next record begins.
    write_offset: usize,
    /// How far records reach, old ones included.
    used: usize,
    /// Whether the log has begun a new file since the last sync.
    is_outdated: bool,
    /// The last entry that had been purged when the last sync began.
    purged: Option<u64>,
    /// Whether the running sync is one of the log's own files.
    syncs_log: bool,
}

impl RecentFile {
    /// Creates the file, or empties it: everything in the log must be durable. The first sync goes to the
    /// log. Blocks.
    pub(super) fn create(dir: &Path) -> io::Result<Self> {
        let path = dir.join(FILE_NAME);
        let plain = OpenOptions::new().write(true).create(true).truncate(false).open(&path)?;
        // Written once as a whole, so that later writes change neither its length nor its place on the disk.
        plain.write_all_at(&vec![0; FILE_SIZE], 0)?;
        plain.sync_all()?;
        File::open(dir)?.sync_all()?;
        let buffer = Box::new(AlignedBuffer([0; MAX_RECORD_SIZE]));
        let direct = hub_platform::open_direct(&path);
        // Some systems and file systems refuse to write single sectors directly. Then write through the page
        // cache.
        let (sector, _) = buffer.0.split_at(SECTOR_SIZE);
        let probed = direct.and_then(|file| file.write_all_at(sector, 0).map(|()| file));
        let file = probed.unwrap_or(plain);
        Ok(Self {
            file,
            buffer,
            source: None,
            durable: 0,
            write_offset: 0,
            used: 0,
            is_outdated: false,
            purged: None,
            syncs_log: true,
        })
    }

    /// Begins a sync of the log up to its end. Returns whether its own files must be synced.
    pub(super) fn begin(&mut self, log: &RaftLog<LogTypes>, end: u64) -> bool {
        let config = &log.config().wal;
        // The log begins a new file as soon as one has reached this size.
        let full = config.chunk_max_size() as u64;
        let is_current_chunk = self.source.as_ref().is_some_and(|(_, start)| end - start < full);
        if !is_current_chunk {
            let newest = log.stat().open_chunk.chunk_id;
            // If this fails, the next sync tries again.
            self.source = File::open(config.chunk_path(newest)).ok().map(|file| (file, newest.offset()));
        }
        // The log deletes purged files only after a sync of its own.
        let purged = log.log_state().purged().map(|id| id.index);
        let is_purged = std::mem::replace(&mut self.purged, purged) != purged;
        let length = self.unsynced_bytes(end);
        let has_capacity =
            length <= MAX_RECORD_SIZE - HEADER_SIZE && self.write_offset + record_size(length) <= FILE_SIZE;
        self.syncs_log = !is_current_chunk || is_purged || !has_capacity;
        self.is_outdated = !is_current_chunk;
        self.syncs_log
    }

    /// Ends this sync: the log has been written up to `end`. Makes that durable, unless the log's own files
    /// were synced.
    pub(super) fn finish(&mut self, end: u64) -> io::Result<()> {
        if self.syncs_log {
            (self.durable, self.write_offset) = (end, 0);
            return if self.is_outdated { self.wipe() } else { Ok(()) };
        }
        let length = self.unsynced_bytes(end);
        if length == 0 {
            return Ok(());
        }
        let (source, start) = self.source.as_ref().ok_or(io::ErrorKind::NotFound)?;
        let (head, body) = self.buffer.0.split_at_mut(HEADER_SIZE);
        let (bytes, _) = body.split_at_mut_checked(length).ok_or(io::ErrorKind::InvalidInput)?;
        source.read_exact_at(bytes, self.durable - start)?;
        head.copy_from_slice(&encode_header(self.durable, bytes));
        let (record, _) = self.buffer.0.split_at(record_size(length));
        self.file.write_all_at(record, self.write_offset as u64)?;
        self.file.sync_data()?;
        (self.durable, self.write_offset) = (end, self.write_offset + record.len());
        self.used = self.used.max(self.write_offset);
        Ok(())
    }

    /// Overwrites all records. The log must be durable without them.
    fn wipe(&mut self) -> io::Result<()> {
        if self.used == 0 {
            return Ok(());
        }

        self.buffer.0.fill(0);
        for offset in (0..std::mem::take(&mut self.used)).step_by(MAX_RECORD_SIZE) {
            self.file.write_all_at(&self.buffer.0, offset as u64)?;
        }
        self.file.sync_data()
    }

    /// How many bytes of a log that ends at `end` are not durable yet.
    fn unsynced_bytes(&self, end: u64) -> usize {
        usize::try_from(end.saturating_sub(self.durable)).unwrap_or(usize::MAX)
    }
}

/// The size of a record with this many bytes.
const fn record_size(length: usize) -> usize {
    (HEADER_SIZE + length).next_multiple_of(SECTOR_SIZE)
}

/// The header of a record with these bytes, which begin at offset `from` of the log.
fn encode_header(from: u64, bytes: &[u8]) -> Vec<u8> {
    let mut header = [MAGIC, from.to_be_bytes(), (bytes.len() as u64).to_be_bytes()].concat();
    let checksum = crc32c::crc32c_append(crc32c::crc32c(&header), bytes);
    header.extend(checksum.to_be_bytes());
    header
}

/// The content of the file: a part of the log.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Tail {
    /// Its offset in the log, which was synced up to here before.
    pub(super) from: u64,
    pub(super) bytes: Vec<u8>,
}

impl Tail {
    /// Reads the file, if there is one.
    pub(super) fn read(dir: &Path) -> io::Result<Self> {
        Ok(Self::parse(&durable::read(&dir.join(FILE_NAME))?.unwrap_or_default()))
    }

    fn parse(mut file: &[u8]) -> Self {
        let mut tail = Self::default();
        while let Some((from, bytes)) = parse_record(file) {
            if tail.bytes.is_empty() {
                tail.from = from;
            } else if from != tail.from + tail.bytes.len() as u64 {
                break;
            }
            tail.bytes.extend_from_slice(bytes);
            file = file.get(record_size(bytes.len())..).unwrap_or_default();
        }
        tail
    }

    /// Writes what the log lacks to its files (`chunks`), which can be read up to `end`. Returns whether they
    /// can be read further now.
    pub(super) fn restore(&self, config: &Config, chunks: &[ChunkId], end: u64) -> io::Result<bool> {
        let chunk = chunks.iter().rfind(|chunk| chunk.offset() <= self.from);
        // If the log ends before this part, it is damaged. If it begins later, this part was purged.
        let (Some(chunk), Some(overlap)) = (chunk, end.checked_sub(self.from)) else { return Ok(false) };
        let overlap = usize::try_from(overlap).unwrap_or(usize::MAX).min(self.bytes.len());
        let file = OpenOptions::new().read(true).write(true).open(config.chunk_path(*chunk))?;
        let at = self.from - chunk.offset();
        let mut there = vec![0; overlap];
        file.read_exact_at(&mut there, at)?;
        if !self.bytes.starts_with(&there) {
            // An earlier version, which does not know this file, has continued the log.
            return Ok(false);
        }
        // Write all bytes again: after a failed sync, the page cache may hold some that the disk lacks, and
        // no later sync would write them.
        file.write_all_at(&self.bytes, at)?;
        file.sync_all()?;
        Ok(overlap < self.bytes.len())
    }
}

/// The record at the beginning: its offset in the log, and its bytes.
fn parse_record(file: &[u8]) -> Option<(u64, &[u8])> {
    let (head, rest) = file.split_at_checked(HEADER_SIZE)?;
    let number = |at: usize| Some(u64::from_be_bytes(head.get(at..at + 8)?.try_into().ok()?));
    let from = number(8)?;
    let length = usize::try_from(number(16)?).ok()?;
    let bytes = rest.get(..length)?;
    (encode_header(from, bytes) == head).then_some((from, bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_are_frozen_and_older_ones_do_not_continue_newer_ones() {
        let record = |from, bytes: &[u8]| {
            let mut record = [encode_header(from, bytes), bytes.to_vec()].concat();
            record.resize(record_size(bytes.len()), 0xEE);
            record
        };
        let file = [record(6, b"second"), record(12, b" third")].concat();
        assert_eq!(
            &file[..24],
            b"MHRCNT\x00\x01\x00\x00\x00\x00\x00\x00\x00\x06\x00\x00\x00\x00\x00\x00\x00\x06"
        );
        assert_eq!(file[24..28], crc32c::crc32c_append(crc32c::crc32c(&file[..24]), b"second").to_be_bytes());
        assert_eq!((&file[28..34], file.len()), (&b"second"[..], 1_024));
        assert_eq!(Tail::parse(&file), Tail { from: 6, bytes: b"second third".to_vec() });

        // The log was synced up to 18, and the first record of the next round has replaced the first one of
        // the last.
        let mut file = [record(18, b"fourth"), record(12, b" third")].concat();
        assert_eq!(Tail::parse(&file), Tail { from: 18, bytes: b"fourth".to_vec() });
        file[30] ^= 1;
        assert_eq!(Tail::parse(&file), Tail::default());
    }
}
