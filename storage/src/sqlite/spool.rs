//! A queue on disk for the entries that are applied while the database is copied. A long copy can gather more
//! than fits in memory.

use std::io;
use std::path::Path;

use bytes::Bytes;
use hub_core::codec::{decode_batch, encode_batch};
use hub_core::port::{AppliedMark, Entry};
use tokio::fs::{self, File};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, BufReader, BufWriter};

use super::command::Command;

const BUFFER_BYTES: usize = 256 << 10;

/// The entries of one call of `apply`, and the mark after them.
pub(super) type AppliedBatch = (Vec<Entry<Command>>, AppliedMark);

/// The queue. Its file has no name, so nothing is left of it after a crash.
pub(super) struct Spool {
    writer: BufWriter<File>,
    reader: BufReader<File>,
    /// The number of batches that are written, and not read yet.
    len: usize,
    /// Why a batch could not be written.
    failure: Option<io::Error>,
}

impl Spool {
    pub(super) async fn create(path: &Path) -> io::Result<Self> {
        let writer = BufWriter::with_capacity(BUFFER_BYTES, File::create(path).await?);
        let reader = BufReader::with_capacity(BUFFER_BYTES, File::open(path).await?);
        fs::remove_file(path).await?;
        Ok(Self { writer, reader, len: 0, failure: None })
    }

    /// Adds a batch. A failure must not stop the state machine, so [`Self::pop`] reports it.
    pub(super) async fn push(&mut self, entries: &[Entry<Command>], mark: &AppliedMark) {
        if self.failure.is_none() {
            self.failure = self.write(entries, mark).await.err();
            self.len += 1;
        }
    }

    /// Takes the oldest batch. Not cancel safe.
    pub(super) async fn pop(&mut self) -> io::Result<Option<AppliedBatch>> {
        if let Some(failure) = &self.failure {
            return Err(io::Error::new(failure.kind(), failure.to_string()));
        }
        if self.len == 0 {
            return Ok(None);
        }

        self.writer.flush().await?;
        self.len -= 1;
        self.read().await.map(Some)
    }

    async fn write(&mut self, entries: &[Entry<Command>], mark: &AppliedMark) -> io::Result<()> {
        self.writer.write_u64(mark.index).await?;
        self.write_bytes(&mark.opaque).await?;

        self.writer.write_u64(entries.len() as u64).await?;
        for entry in entries {
            self.writer.write_u64(entry.index).await?;
            self.writer.write_u64(entry.term).await?;
            self.write_bytes(&encode_batch(entry.now, &entry.commands)).await?;
        }
        Ok(())
    }

    async fn read(&mut self) -> io::Result<AppliedBatch> {
        let mark = AppliedMark { index: self.reader.read_u64().await?, opaque: self.read_bytes().await? };

        let mut entries = Vec::new();
        for _ in 0..self.reader.read_u64().await? {
            let index = self.reader.read_u64().await?;
            let term = self.reader.read_u64().await?;
            let batch = decode_batch(self.read_bytes().await?).map_err(io::Error::other)?;
            let commands = batch.commands.into_iter().flatten().collect();
            entries.push(Entry { index, term, now: batch.now, commands });
        }
        Ok((entries, mark))
    }

    async fn write_bytes(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.writer.write_u32(u32::try_from(bytes.len()).map_err(io::Error::other)?).await?;
        self.writer.write_all(bytes).await
    }

    async fn read_bytes(&mut self) -> io::Result<Bytes> {
        let mut bytes = vec![0; self.reader.read_u32().await? as usize];
        self.reader.read_exact(&mut bytes).await?;
        Ok(bytes.into())
    }
}
