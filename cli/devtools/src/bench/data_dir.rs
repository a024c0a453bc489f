//! The location of the measured data. Its file system must be on a disk.

use std::path::{Path, PathBuf};

use serde::Serialize;
use tempfile::TempDir;

use super::Error;

const TMPFS: u64 = 0x0102_1994;
const RAMFS: u64 = 0x8584_58f6;

/// The file system that holds a folder.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct FileSystem {
    /// `ext4`, `xfs`, …
    pub kind: String,
    /// Where it is mounted.
    pub mounted_at: String,
    /// What is mounted.
    pub device: String,
}

impl FileSystem {
    /// The file system of `folder`.
    ///
    /// # Errors
    /// When it cannot be determined, or is in memory.
    pub fn of(folder: &Path) -> Result<Self, Error> {
        let fail = |source| Error::Folder { path: folder.to_owned(), source };
        let path = folder.canonicalize().map_err(fail)?;
        let stat = rustix::fs::statfs(&path).map_err(|error| fail(error.into()))?;
        let mounts = std::fs::read_to_string("/proc/self/mountinfo").map_err(fail)?;
        let found = find_mount(&mounts, &path).unwrap_or_else(|| Self {
            kind: format!("type {:#x}", stat.f_type),
            mounted_at: "?".to_owned(),
            device: "?".to_owned(),
        });
        #[expect(
            clippy::cast_sign_loss,
            reason = "magic numbers are bit patterns; their width differs by platform"
        )]
        let magic = (stat.f_type as u64) & 0xffff_ffff;
        if magic == TMPFS || magic == RAMFS {
            return Err(Error::InMemoryFileSystem { path, kind: found.kind });
        }
        Ok(found)
    }
}

impl std::fmt::Display for FileSystem {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} ({} at {})", self.kind, self.device, self.mounted_at)
    }
}

/// The mount with the longest path that contains `path`. Of several mounts at the same path, the last one hides the others.
fn find_mount(mounts: &str, path: &Path) -> Option<FileSystem> {
    let mut best: Option<(usize, FileSystem)> = None;
    for line in mounts.lines() {
        let Some((before, after)) = line.split_once(" - ") else { continue };
        let Some(mount_point) = before.split(' ').nth(4) else { continue };
        let mut rest = after.split(' ');
        let (Some(kind), Some(device)) = (rest.next(), rest.next()) else { continue };
        let longer = best.as_ref().is_none_or(|(length, _)| mount_point.len() >= *length);
        if longer && path.starts_with(mount_point) {
            let found = FileSystem {
                kind: kind.to_owned(),
                mounted_at: mount_point.to_owned(),
                device: device.to_owned(),
            };
            best = Some((mount_point.len(), found));
        }
    }
    best.map(|(_, found)| found)
}

/// A folder for one measurement, on a disk, removed afterwards.
#[derive(Debug)]
pub struct TempDataDir {
    folder: TempDir,
    /// Its file system.
    pub file_system: FileSystem,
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
        let file_system = FileSystem::of(&parent)?;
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
        let synced = std::fs::File::open(self.path()).and_then(|folder| Ok(rustix::fs::syncfs(folder)?));
        synced.map_err(|source| Error::Folder { path: self.path().to_owned(), source })
    }

    /// The folder.
    #[must_use]
    pub fn path(&self) -> &Path {
        self.folder.path()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MOUNTS: &str = "\
22 1 8:1 / / rw,relatime - ext4 /dev/sda1 rw
30 22 0:25 / /tmp rw - tmpfs tmpfs rw
31 22 8:2 / /data rw shared:7 - xfs /dev/sdb rw
";

    #[test]
    fn the_longest_mount_counts() {
        let at = |path: &str| find_mount(MOUNTS, Path::new(path)).unwrap().kind;
        assert_eq!(at("/tmp/x"), "tmpfs");
        assert_eq!(at("/data/x/y"), "xfs");
        assert_eq!(at("/database"), "ext4");
    }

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
