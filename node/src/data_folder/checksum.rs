//! The checksum of the identity. It has its own file because the released format of the identity has no field
//! for it.

use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::time::{Duration, SystemTime};

use hub_core::hash::StableHash;

use super::IDENTITY_FILE;
use super::files::replace_atomically;
use super::owner::chown_to_folder_owner;

pub(super) const FILE: &str = "identity.sum";

/// By how much the checksum is newer than an identity that was written within the same clock tick. An earlier
/// version that rewrites the identity does so many ticks later.
const MTIME_MARGIN: Duration = Duration::from_micros(1);

fn digest(identity: &[u8]) -> String {
    format!("{:016x}\n", StableHash::default().bytes(identity).finish())
}

fn modified(path: &Path) -> io::Result<SystemTime> {
    fs::metadata(path)?.modified()
}

/// Removes the checksum. Call it before writing the identity, which would not match it if a crash followed.
pub(super) fn remove(folder: &Path) -> io::Result<()> {
    match fs::remove_file(folder.join(FILE)) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// Writes the checksum. Call it after writing the identity.
pub(super) fn write(folder: &Path) -> io::Result<()> {
    let identity = folder.join(IDENTITY_FILE);
    replace_atomically(folder, FILE, digest(&fs::read(&identity)?).as_bytes())?;
    let seal = File::options().write(true).open(folder.join(FILE))?;
    // Every command that opens the folder may write it, and may run as root.
    chown_to_folder_owner(&seal, folder)?;
    let written_at = modified(&identity)?;
    if seal.metadata()?.modified()? <= written_at {
        seal.set_modified(written_at + MTIME_MARGIN)?;
        seal.sync_all()?;
    }
    Ok(())
}

/// Writes the checksum of an identity that has none, or only that of an older identity.
pub(super) fn refresh(folder: &Path) -> io::Result<()> {
    if is_current(folder)? { Ok(()) } else { write(folder) }
}

/// Whether there is a checksum of the current identity.
fn is_current(folder: &Path) -> io::Result<bool> {
    let identity = folder.join(IDENTITY_FILE);
    let seal = folder.join(FILE);
    Ok(identity.exists() && seal.exists() && modified(&seal)? > modified(&identity)?)
}

/// Whether the identity is damaged. An identity newer than its checksum is accepted: it was written by an
/// earlier version, or by hand.
pub(super) fn is_corrupt(folder: &Path) -> io::Result<bool> {
    Ok(is_current(folder)?
        && fs::read(folder.join(FILE))? != digest(&fs::read(folder.join(IDENTITY_FILE))?).as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(path: &Path, time: SystemTime) {
        File::options().write(true).open(path).unwrap().set_modified(time).unwrap();
    }

    #[test]
    fn a_flipped_bit_is_found_and_a_file_of_an_earlier_version_is_taken() {
        let folder = tempfile::tempdir().unwrap();
        let identity = folder.path().join(IDENTITY_FILE);
        assert!(!is_corrupt(folder.path()).unwrap(), "a fresh folder");
        fs::write(&identity, b"{\"node\": 1}").unwrap();
        assert!(!is_corrupt(folder.path()).unwrap(), "an earlier version wrote it");
        write(folder.path()).unwrap();
        let at = |path: &Path, seconds| set(path, SystemTime::UNIX_EPOCH + Duration::from_secs(seconds));
        at(&folder.path().join(FILE), 20);
        at(&identity, 10);
        assert!(!is_corrupt(folder.path()).unwrap());
        fs::write(&identity, b"{\"node\": 3}").unwrap();
        at(&identity, 10);
        assert!(is_corrupt(folder.path()).unwrap(), "the disk changed it");
        at(&identity, 30);
        assert!(!is_corrupt(folder.path()).unwrap(), "an earlier version changed it");
    }

    #[test]
    fn a_checksum_of_the_same_clock_tick_counts() {
        let folder = tempfile::tempdir().unwrap();
        let identity = folder.path().join(IDENTITY_FILE);
        fs::write(&identity, b"{\"node\": 1}").unwrap();
        // The clock does not get there while the checksum is written.
        let tick = modified(&identity).unwrap() + Duration::from_secs(3_600);
        set(&identity, tick);
        write(folder.path()).unwrap();
        assert!(!is_corrupt(folder.path()).unwrap());
        fs::write(&identity, b"{\"node\": 3}").unwrap();
        set(&identity, tick);
        assert!(is_corrupt(folder.path()).unwrap(), "the disk changed it");
        set(&identity, tick + Duration::from_millis(1));
        assert!(!is_corrupt(folder.path()).unwrap(), "an earlier version changed it in the next tick");
        refresh(folder.path()).unwrap();
        fs::write(&identity, b"{\"node\": 1}").unwrap();
        set(&identity, tick + Duration::from_millis(1));
        assert!(is_corrupt(folder.path()).unwrap(), "it has a checksum again");
    }
}
