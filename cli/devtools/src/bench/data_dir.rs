//! The location of the measured data. Its file system must be on a disk.

use std::path::{Path, PathBuf};

use hub_platform::FileSystem;
use tempfile::TempDir;

use super::Error;

/// The file system of `folder`, if the system names it. One in memory is refused.
fn disk_file_system(folder: &Path) -> Result<Option<FileSystem>, Error> {
    let fail = |source| Error::Folder { path: folder.to_owned(), source };
    let path = folder.canonicalize().map_err(fail)?;

    match hub_platform::file_system(&path).map_err(fail)? {
        Some(found) if found.is_in_memory => Err(Error::InMemoryFileSystem { path, kind: found.kind }),
        found => Ok(found),
    }
}

/// A folder for one measurement, on a disk, removed afterwards.
#[derive(Debug)]
pub struct TempDataDir {
    folder: TempDir,
    /// Its file system, if the system names it.
    pub file_system: Option<FileSystem>,
}

impl TempDataDir {
    /// A new folder in `parent`; in the system's folder for temporary files if `None`.
    ///
    /// # Errors
    /// When it cannot be created, or would be in memory.
    pub fn new(parent: Option<&Path>) -> Result<Self, Error> {
        let parent = parent.map_or_else(std::env::temp_dir, Path::to_owned);
        let fail = |path: &PathBuf| {
            let path = path.clone();
            move |source| Error::Folder { path, source }
        };
        std::fs::create_dir_all(&parent).map_err(fail(&parent))?;
        let file_system = disk_file_system(&parent)?;
        let folder = tempfile::Builder::new()
            .prefix("message-hub-bench-")
            .tempdir_in(&parent)
            .map_err(fail(&parent))?;
        Ok(Self { folder, file_system })
    }

    /// Waits until its file system has written everything that any program left in memory.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn sync_file_system(&self) -> Result<(), Error> {
        let synced = hub_platform::sync_file_system(self.path());
        synced.map_err(|source| Error::Folder { path: self.path().to_owned(), source })
    }

    /// Where the benchmark's nodes keep their data.
    #[must_use]
    pub fn path(&self) -> &Path {
        self.folder.path()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_is_refused() {
        if Path::new("/dev/shm").is_dir()
            && std::fs::read_to_string("/proc/self/mountinfo").unwrap().contains(" /dev/shm ")
        {
            assert!(matches!(
                TempDataDir::new(Some(Path::new("/dev/shm"))),
                Err(Error::InMemoryFileSystem { .. })
            ));
        }
    }
}
