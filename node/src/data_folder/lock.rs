//! Keeps a second process out of the data folder.

use std::fs::{File, OpenOptions, TryLockError};
use std::io::{self, Read, Write};
use std::path::Path;

use hub_core::error::{Code, code};

use super::{LOCK_FILE, owner};
use crate::error::CodedError;

/// Locks the folder for this process. The file shows operators which process holds the lock.
pub(super) fn lock(folder: &Path) -> Result<File, CodedError> {
    let path = folder.join(LOCK_FILE);
    let failed = |error: io::Error| {
        CodedError::new(Code::of_io(&error), format!("cannot lock {}", path.display())).with_source(error)
    };
    let mut file =
        OpenOptions::new().read(true).write(true).create(true).truncate(false).open(&path).map_err(failed)?;
    match file.try_lock() {
        Ok(()) => {}
        Err(TryLockError::WouldBlock) => {
            let mut holder = String::new();
            let _ = file.read_to_string(&mut holder);
            let detail = format!("process {} is using the data folder {}", holder.trim(), folder.display());
            return Err(CodedError::new(code::IDENTITY_TAKEN, detail));
        }
        Err(TryLockError::Error(error)) => return Err(failed(error)),
    }
    // Otherwise a check by root would keep out the node, which runs as another user.
    owner::chown_to_folder_owner(&file, folder).map_err(failed)?;
    file.set_len(0).and_then(|()| writeln!(file, "{}", std::process::id())).map_err(failed)?;
    Ok(file)
}
