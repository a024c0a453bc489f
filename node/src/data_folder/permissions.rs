//! Keeps other users from reading the data folder.

use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;
use std::{fs, io};

use super::is_hub_entry;

/// The permission bits of other users.
const OTHERS_MODE_MASK: u32 = 0o077;

/// From now on, only the user of this process can access the files that it creates. The database and the logs
/// create their own files, so setting a mode for each file would not cover them all.
pub(super) fn set_private_umask() {
    rustix::process::umask(rustix::fs::Mode::RWXG | rustix::fs::Mode::RWXO);
}

/// Removes the access that earlier versions left to other users. The folder itself may be a volume that is
/// managed elsewhere, or contain other data. In that case, the hub must not change its mode.
pub(super) fn restrict(folder: &Path) -> io::Result<()> {
    let mut all_ours = true;
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        if is_hub_entry(&entry.file_name().to_string_lossy()) {
            make_private(&entry.path())?;
        } else {
            all_ours = false;
        }
    }
    let found = fs::symlink_metadata(folder)?;
    if all_ours && is_owned_by_process(&found) {
        return clear_others_bits(folder, &found);
    }
    if found.mode() & OTHERS_MODE_MASK != 0 {
        let folder = folder.display();
        tracing::warn!(%folder, "other users can access the data folder; its mode is left as is");
    }
    Ok(())
}

/// Whether it belongs to the user of this process.
fn is_owned_by_process(found: &fs::Metadata) -> bool {
    found.uid() == rustix::process::geteuid().as_raw()
}

/// Removes the access of other users to a file, or to a folder and everything in it. Links are not followed.
fn make_private(path: &Path) -> io::Result<()> {
    let found = fs::symlink_metadata(path)?;
    if found.is_symlink() || !is_owned_by_process(&found) {
        return Ok(());
    }
    clear_others_bits(path, &found)?;
    if found.is_dir() {
        for entry in fs::read_dir(path)? {
            make_private(&entry?.path())?;
        }
    }
    Ok(())
}

fn clear_others_bits(path: &Path, found: &fs::Metadata) -> io::Result<()> {
    let mode = found.mode();
    if mode & OTHERS_MODE_MASK == 0 {
        return Ok(());
    }
    fs::set_permissions(path, fs::Permissions::from_mode(mode & 0o7777 & !OTHERS_MODE_MASK))
}
