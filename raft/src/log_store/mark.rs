//! The synced mark: the offset up to which the log is known to be on disk.
//!
//! It is kept in a small separate file (`synced`), because a record inside the log would be lost together
//! with the tail that it vouches for. A slot is written only after the sync that it describes has returned,
//! so the mark never runs ahead of the log (with its file `recent`), no matter which writes reach the disk
//! first. The mark is written after every sync and made durable at most 100 ms later. Until then a power cut
//! can only leave an older mark, which is more lenient. There are two slots, each with a checksum, so a torn
//! write leaves the other one intact. They take turns only when the mark was made durable, because each slot
//! costs the disk a page.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};

/// The file's name within the log folder.
pub(super) const FILE_NAME: &str = "synced";
const MAGIC: [u8; 8] = *b"MHSYNC\x00\x01";
const SLOT_SIZE: usize = 32;
/// Slots are in different sectors, so that one torn sector cannot destroy both.
const SLOT_STRIDE: u64 = 4096;

/// The open mark file.
#[derive(Debug)]
pub(super) struct SyncedMark {
    file: File,
    sequence: AtomicU64,
    offset: AtomicU64,
    /// The sequence number up to which the mark is durable.
    durable: AtomicU64,
    /// The slot to write until the mark is durable again.
    slot: AtomicU64,
}

impl SyncedMark {
    /// Opens or creates the file, and reads the newest valid slot.
    pub(super) fn open(dir: &Path) -> io::Result<Self> {
        let path = dir.join(FILE_NAME);
        let file = OpenOptions::new().read(true).write(true).create(true).truncate(false).open(&path)?;
        let read = |slot| read_slot(&file, slot).map(|(sequence, offset)| (sequence, offset, slot));
        let newest = [0, 1].into_iter().filter_map(read).max();
        // A process that was killed may have left a mark that is not durable yet.
        file.sync_all()?;
        if newest.is_none() {
            File::open(dir)?.sync_all()?;
        }
        let (sequence, offset, slot) = newest.unwrap_or_default();
        Ok(Self {
            file,
            sequence: AtomicU64::new(sequence),
            offset: AtomicU64::new(offset),
            durable: AtomicU64::new(sequence),
            slot: AtomicU64::new(1 - slot),
        })
    }

    /// The log was synced at least up to this offset, in bytes since its beginning.
    pub(super) fn offset(&self) -> u64 {
        self.offset.load(Ordering::Acquire)
    }

    /// Moves the mark. Call only after the log was synced up to `offset`, and from one thread at a time.
    pub(super) fn advance(&self, offset: u64) -> io::Result<()> {
        if offset <= self.offset() {
            return Ok(());
        }
        let sequence = self.sequence.load(Ordering::Acquire) + 1;
        let slot = self.slot.load(Ordering::Acquire);
        self.file.write_all_at(&encode_slot(sequence, offset), slot * SLOT_STRIDE)?;
        self.sequence.store(sequence, Ordering::Release);
        self.offset.store(offset, Ordering::Release);
        Ok(())
    }

    /// Makes the mark itself durable. Call from one thread at a time.
    pub(super) fn sync(&self) -> io::Result<()> {
        let sequence = self.sequence.load(Ordering::Acquire);
        self.file.sync_data()?;
        if self.durable.swap(sequence, Ordering::AcqRel) != sequence {
            self.slot.fetch_xor(1, Ordering::AcqRel);
        }
        Ok(())
    }
}

fn encode_slot(sequence: u64, offset: u64) -> [u8; SLOT_SIZE] {
    let mut slot = [0; SLOT_SIZE];
    let (body, checksum) = slot.split_at_mut(24);
    for (to, from) in
        body.iter_mut().zip(MAGIC.into_iter().chain(sequence.to_be_bytes()).chain(offset.to_be_bytes()))
    {
        *to = from;
    }
    for (to, from) in checksum.iter_mut().zip(crc32c::crc32c(body).to_be_bytes()) {
        *to = from;
    }
    slot
}

fn read_slot(file: &File, slot: u64) -> Option<(u64, u64)> {
    let mut bytes = [0; SLOT_SIZE];
    file.read_exact_at(&mut bytes, slot * SLOT_STRIDE).ok()?;
    let word = |at: usize| Some(u64::from_be_bytes(bytes.get(at..at + 8)?.try_into().ok()?));
    let checksum = u32::from_be_bytes(bytes.get(24..28)?.try_into().ok()?);
    let whole = bytes.get(..8)? == MAGIC && crc32c::crc32c(bytes.get(..24)?) == checksum;
    if whole { Some((word(8)?, word(16)?)) } else { None }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn survives_a_torn_slot_and_never_steps_back() {
        let dir = tempfile::tempdir().unwrap();
        let mark = SyncedMark::open(dir.path()).unwrap();
        assert_eq!(mark.offset(), 0);
        mark.advance(100).unwrap();
        mark.advance(50).unwrap();
        assert_eq!(mark.offset(), 100);
        mark.sync().unwrap();
        for offset in [200, 300, 400] {
            mark.advance(offset).unwrap();
        }
        mark.sync().unwrap();
        // There was nothing new to sync.
        mark.sync().unwrap();
        let torn = mark.slot.load(Ordering::Acquire) ^ 1;
        drop(mark);
        let mark = SyncedMark::open(dir.path()).unwrap();
        assert_eq!(mark.offset(), 400);
        mark.file.write_all_at(&[9; 5], torn * SLOT_STRIDE + 20).unwrap();
        drop(mark);
        let mark = SyncedMark::open(dir.path()).unwrap();
        assert_eq!(mark.offset(), 100, "the durable slot remains");
        mark.advance(500).unwrap();
        drop(mark);
        assert_eq!(SyncedMark::open(dir.path()).unwrap().offset(), 500);
    }

    #[test]
    fn slot_is_frozen() {
        let slot = encode_slot(3, 0x0102);
        assert_eq!(
            &slot[..24],
            b"MHSYNC\x00\x01\x00\x00\x00\x00\x00\x00\x00\x03\x00\x00\x00\x00\x00\x00\x01\x02"
        );
        assert_eq!(slot[24..28], crc32c::crc32c(&slot[..24]).to_be_bytes());
    }
}
