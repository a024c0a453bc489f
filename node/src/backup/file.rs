//! Reads a backup from a file.

use std::fs::File;
use std::io::{Read as _, Seek as _};

use hub_core::error::Code;

use super::format::{Decoder, Header, Item, MAX_FRAME_LEN};
use crate::error::CodedError;

/// Reads the whole file and checks all of it. Blocks.
///
/// # Errors
/// It cannot be read, or is not a complete backup.
pub(super) fn check(backup: &File) -> Result<Header, CodedError> {
    read(backup, |_| Ok(()))
}

/// Passes the content of the file to `take`, in order. Returns the header once the whole file has been
/// checked. Blocks.
pub(super) fn read(
    mut backup: &File,
    mut take: impl FnMut(Item) -> Result<(), CodedError>,
) -> Result<Header, CodedError> {
    let failed = |error: std::io::Error| {
        CodedError::new(Code::of_io(&error), "cannot read the backup").with_source(error)
    };
    backup.rewind().map_err(failed)?;
    let mut decoder = Decoder::default();
    let mut buffer = vec![0; MAX_FRAME_LEN];
    loop {
        let count = backup.read(&mut buffer).map_err(failed)?;
        if count == 0 {
            return Ok(decoder.finish()?);
        }
        decoder.feed(buffer.get(..count).unwrap_or_default());
        while let Some(item) = decoder.next_item()? {
            take(item)?;
        }
    }
}
