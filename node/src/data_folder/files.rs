//! Reads and writes small files and folders, so that they survive a power loss.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;

use hub_core::error::{Code, code};
use serde::Serialize;

use crate::error::CodedError;

/// Reads a small JSON file; `None` if it does not exist.
pub(super) fn read_json<T: serde::de::DeserializeOwned>(path: &Path) -> Result<Option<T>, CodedError> {
    let failed =
        |code, error| CodedError::new(code, format!("{} cannot be read", path.display())).with_source(error);
    match fs::read_to_string(path) {
        Ok(text) => serde_json::from_str(&text)
            .map(Some)
            .map_err(|error| failed(code::DAMAGED, io::Error::from(error))),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(failed(Code::of_io(&error), error)),
    }
}

/// Replaces a small JSON file as [`replace_atomically`] does.
pub(crate) fn write_json(folder: &Path, name: &str, content: &impl Serialize) -> Result<(), CodedError> {
    let written = serde_json::to_vec_pretty(content)
        .map_err(io::Error::from)
        .and_then(|bytes| replace_atomically(folder, name, &bytes));
    written.map_err(|error| {
        let detail = format!("cannot write {}", folder.join(name).display());
        CodedError::new(Code::of_io(&error), detail).with_source(error)
    })
}

/// Replaces a file atomically, even if power is lost.
pub(super) fn replace_atomically(folder: &Path, name: &str, bytes: &[u8]) -> io::Result<()> {
    let temporary = folder.join(format!(".{name}.new"));
    write_synced(&temporary, bytes)?;
    fs::rename(&temporary, folder.join(name))?;
    sync_folder(folder)
}

/// Creates a folder and its missing parents, each durable in its own parent.
pub(super) fn create_folder_durably(path: &Path) -> io::Result<()> {
    if !path.is_dir() {
        if let Some(above) = path.parent().filter(|above| !above.as_os_str().is_empty()) {
            create_folder_durably(above)?;
        }
        match fs::create_dir(path) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
            // Unless another process has just created the folder, there is a file in its place.
            Err(_) if !path.is_dir() => return Err(io::ErrorKind::NotADirectory.into()),
            _ => {}
        }
    }
    let above = path.parent().filter(|above| !above.as_os_str().is_empty()).unwrap_or_else(|| Path::new("."));
    // The folder above may belong to another user. It then existed before, so its entry is already durable.
    match sync_folder(above) {
        Err(error) if error.kind() != io::ErrorKind::PermissionDenied => Err(error),
        _ => Ok(()),
    }
}

pub(super) fn write_synced(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut file = File::create(path)?;
    file.write_all(bytes)?;
    file.sync_all()
}

pub(super) fn sync_folder(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}
