//! The checksum of the identity. It has its own file because the released format of the identity has no field for it.

use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::time::{Duration, SystemTime};

use hub_core::hash::StableHash;

use super::owner::give_to_owner;
use super::{IDENTITY, replace};

pub(super) const FILE: &str = "identity.sum";

/// By how much the checksum is newer than an identity that was written within the same clock tick. An earlier version that
/// rewrites the identity does so many ticks later.
const NEWER: Duration = Duration::from_micros(1);

fn sum(identity: &[u8]) -> String {
    format!("{:016x}\n", StableHash::default().bytes(identity).finish())
}

fn written(path: &Path) -> io::Result<SystemTime> {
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
    let identity = folder.join(IDENTITY);
    replace(folder, FILE, sum(&fs::read(&identity)?).as_bytes())?;
    let seal = File::options().write(true).open(folder.join(FILE))?;
    // Every command that opens the folder may write it, and may run as root.
    give_to_owner(&seal, folder)?;
    let written_at = written(&identity)?;
    if seal.metadata()?.modified()? <= written_at {
        seal.set_modified(written_at + NEWER)?;
        seal.sync_all()?;
    }
    Ok(())
}

/// Writes the checksum of an identity that has none, or only that of an older identity.
pub(super) fn renew(folder: &Path) -> io::Result<()> {
    if counts(folder)? { Ok(()) } else { write(folder) }
}

/// Whether there is a checksum of the current identity.
fn counts(folder: &Path) -> io::Result<bool> {
    let identity = folder.join(IDENTITY);
    let seal = folder.join(FILE);
    Ok(identity.exists() && seal.exists() && written(&seal)? > written(&identity)?)
}

/// Whether the identity is damaged. An identity newer than its checksum is accepted: it was written by an earlier version, or by
/// hand.
pub(super) fn is_broken(folder: &Path) -> io::Result<bool> {
    Ok(counts(folder)? && fs::read(folder.join(FILE))? != sum(&fs::read(folder.join(IDENTITY))?).as_bytes())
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
        let identity = folder.path().join(IDENTITY);
        assert!(!is_broken(folder.path()).unwrap(), "a fresh folder");
        fs::write(&identity, b"{\"node\": 1}").unwrap();
        assert!(!is_broken(folder.path()).unwrap(), "an earlier version wrote it");
        write(folder.path()).unwrap();
        let at = |path: &Path, seconds| set(path, SystemTime::UNIX_EPOCH + Duration::from_secs(seconds));
        at(&folder.path().join(FILE), 20);
        at(&identity, 10);
        assert!(!is_broken(folder.path()).unwrap());
        fs::write(&identity, b"{\"node\": 3}").unwrap();
        at(&identity, 10);
        assert!(is_broken(folder.path()).unwrap(), "the disk changed it");
        at(&identity, 30);
        assert!(!is_broken(folder.path()).unwrap(), "an earlier version changed it");
    }

    #[test]
    fn a_checksum_of_the_same_clock_tick_counts() {
        let folder = tempfile::tempdir().unwrap();
        let identity = folder.path().join(IDENTITY);
        fs::write(&identity, b"{\"node\": 1}").unwrap();
        // The clock does not get there while the checksum is written.
        let tick = written(&identity).unwrap() + Duration::from_secs(3_600);
        set(&identity, tick);
        write(folder.path()).unwrap();
        assert!(!is_broken(folder.path()).unwrap());
        fs::write(&identity, b"{\"node\": 3}").unwrap();
        set(&identity, tick);
        assert!(is_broken(folder.path()).unwrap(), "the disk changed it");
        set(&identity, tick + Duration::from_millis(1));
        assert!(!is_broken(folder.path()).unwrap(), "an earlier version changed it in the next tick");
        renew(folder.path()).unwrap();
        fs::write(&identity, b"{\"node\": 1}").unwrap();
        set(&identity, tick + Duration::from_millis(1));
        assert!(is_broken(folder.path()).unwrap(), "it has a checksum again");
    }
}
