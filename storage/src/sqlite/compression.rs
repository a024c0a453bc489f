//! Compresses the content of messages with zstd.
//!
//! The node that accepts a message compresses it. The log and the database of every node then hold that same
//! frame, so nodes with different versions of zstd still agree. Checksums and limits apply to the original.

use std::io;
use std::sync::Arc;

use bytes::Bytes;

/// Smaller content would save hardly more than its additional row takes.
const MIN_BYTES: usize = 512;
/// More than any message may have. A damaged size must not make a node reserve all its memory.
const MAX_BYTES: usize = 4 << 20;
/// The fastest of the normal levels, because the sender waits.
const LEVEL: i32 = 1;

/// The content of a message as one zstd frame.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CompressedContent {
    /// The size of the content.
    pub original_bytes: u32,
    pub frame: Bytes,
}

impl CompressedContent {
    /// Compresses content, unless it is small, or shrinks by less than a fifth.
    #[must_use]
    pub fn new(content: &str) -> Option<Self> {
        if !(MIN_BYTES..=MAX_BYTES).contains(&content.len()) {
            return None;
        }

        let original_bytes = u32::try_from(content.len()).ok()?;
        let frame = zstd::bulk::compress(content.as_bytes(), LEVEL)
            .inspect_err(|error| tracing::warn!(%error, "compression failed; the content is stored as it is"))
            .ok()?;

        // A copy, because the buffer has room for the whole content.
        (frame.len() * 5 <= content.len() * 4)
            .then(|| Self { original_bytes, frame: Bytes::copy_from_slice(&frame) })
    }

    /// Restores the content. The output never grows beyond `original_bytes`, whatever the frame says.
    pub(super) fn decompress(&self) -> io::Result<Arc<str>> {
        let size = self.original_bytes as usize;
        if size > MAX_BYTES {
            return Err(io::Error::other(format!("it claims to have {size} bytes")));
        }

        let bytes = zstd::bulk::decompress(&self.frame, size)?;
        if bytes.len() != size {
            return Err(io::Error::other(format!("it has {} bytes instead of {size}", bytes.len())));
        }
        str::from_utf8(&bytes).map(Arc::from).map_err(io::Error::other)
    }
}
