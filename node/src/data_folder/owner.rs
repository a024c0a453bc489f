//! Who owns the files of a data folder. A command that was run as root may leave some that the node cannot
//! open.

use std::fs::{self, File, Metadata};
use std::io;
use std::os::unix::fs::{MetadataExt, fchown};
use std::path::{Path, PathBuf};

use super::is_hub_entry;

/// The permissions that a user needs: to read and write, through the group or as anyone.
const READ_WRITE_MODES: [u32; 2] = [0o060, 0o006];

/// The user that runs the node of this folder: the user of this process or, if that is root, the owner of the
/// folder.
///
/// # Errors
/// The folder cannot be read.
pub fn node_user(folder: &Path) -> io::Result<u32> {
    match rustix::process::geteuid().as_raw() {
        0 => Ok(fs::metadata(folder)?.uid()),
        me => Ok(me),
    }
}

/// The first file of the hub in this folder that has another owner and is closed to `user`, and its owner.
///
/// # Errors
/// The folder cannot be read.
pub fn find_inaccessible(user: u32, folder: &Path) -> io::Result<Option<(PathBuf, u32)>> {
    if user == 0 {
        return Ok(None);
    }
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        if is_hub_entry(&entry.file_name().to_string_lossy())
            && let Some(found) = find_inaccessible_below(user, &entry.path())?
        {
            return Ok(Some(found));
        }
    }
    Ok(None)
}

fn find_inaccessible_below(user: u32, path: &Path) -> io::Result<Option<(PathBuf, u32)>> {
    let found = match fs::symlink_metadata(path) {
        // A running node removes files at any time.
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        found => found?,
    };
    if is_inaccessible(user, &found) {
        return Ok(Some((path.to_owned(), found.uid())));
    }
    if found.is_dir() {
        for entry in fs::read_dir(path)? {
            if let Some(found) = find_inaccessible_below(user, &entry?.path())? {
                return Ok(Some(found));
            }
        }
    }
    Ok(None)
}

fn is_inaccessible(user: u32, found: &Metadata) -> bool {
    found.uid() != user && READ_WRITE_MODES.iter().all(|needed| found.mode() & needed != *needed)
}

/// Gives a file that root has created to the owner of its folder.
pub(super) fn chown_to_folder_owner(file: &File, folder: &Path) -> io::Result<()> {
    let owner = fs::metadata(folder)?;
    if rustix::process::geteuid().is_root() && file.metadata()?.uid() != owner.uid() {
        fchown(file, Some(owner.uid()), Some(owner.gid()))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn finds_files_that_are_closed_to_the_node() {
        let folder = tempfile::tempdir().unwrap();
        let log = folder.path().join("control/log");
        fs::create_dir_all(&log).unwrap();
        fs::write(log.join("entries"), b"x").unwrap();
        let me = rustix::process::geteuid().as_raw();
        let open = |path: &Path, mode| fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
        for above in [folder.path().join("control"), log.clone()] {
            open(&above, 0o777);
        }
        open(&log.join("entries"), 0o600);
        assert_eq!(find_inaccessible(me, folder.path()).unwrap(), None);
        assert_eq!(find_inaccessible(me + 1, folder.path()).unwrap(), Some((log.join("entries"), me)));
        open(&log.join("entries"), 0o660);
        assert_eq!(find_inaccessible(me + 1, folder.path()).unwrap(), None, "its group may use it");
    }
}
