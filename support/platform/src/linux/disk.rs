//! File systems, named pipes, and writes that bypass the page cache.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use rustix::fs::{CWD, Mode, OFlags};

use crate::FileSystem;

const TMPFS: u64 = 0x0102_1994;
const RAMFS: u64 = 0x8584_58f6;

/// Opens a file for writes that bypass the page cache. They must be aligned to sectors, and still need a
/// sync.
///
/// # Errors
/// The file cannot be opened, or the system has no such writes.
pub fn open_direct(path: &Path) -> io::Result<File> {
    OpenOptions::new().write(true).custom_flags(OFlags::DIRECT.bits().cast_signed()).open(path)
}

/// Creates a named pipe that only the user can open.
///
/// # Errors
/// The path exists, or its file system has no named pipes.
pub fn create_fifo(path: &Path) -> io::Result<()> {
    Ok(rustix::fs::mkfifoat(CWD, path, Mode::RUSR | Mode::WUSR)?)
}

/// Waits until the file system of `folder` has written everything that any program left in memory.
///
/// # Errors
/// The folder cannot be opened, or the disk fails.
pub fn sync_file_system(folder: &Path) -> io::Result<()> {
    Ok(rustix::fs::syncfs(File::open(folder)?)?)
}

/// The file system that holds a canonical `path`; `None` if the system does not say.
///
/// # Errors
/// The path or the table of mounts cannot be read.
pub fn file_system(path: &Path) -> io::Result<Option<FileSystem>> {
    let stat = rustix::fs::statfs(path)?;
    #[expect(
        clippy::cast_sign_loss,
        reason = "magic numbers are bit patterns; their width differs by platform"
    )]
    let magic = (stat.f_type as u64) & 0xffff_ffff;

    let mounts = std::fs::read_to_string("/proc/self/mountinfo")?;
    let unlisted = format!("type {:#x}", stat.f_type);
    let mount = find_mount(&mounts, path).unwrap_or(Mount { kind: &unlisted, at: "?", device: "?" });

    Ok(Some(FileSystem {
        kind: mount.kind.to_owned(),
        mounted_at: mount.at.to_owned(),
        device: mount.device.to_owned(),
        is_in_memory: magic == TMPFS || magic == RAMFS,
    }))
}

/// One line of `/proc/self/mountinfo`.
struct Mount<'a> {
    kind: &'a str,
    at: &'a str,
    device: &'a str,
}

/// The mount with the longest path that contains `path`. Of several mounts at the same path, the last one
/// hides the others.
fn find_mount<'a>(mounts: &'a str, path: &Path) -> Option<Mount<'a>> {
    let containing = mounts.lines().filter_map(parse_mount).filter(|mount| path.starts_with(mount.at));
    containing.max_by_key(|mount| mount.at.len())
}

fn parse_mount(line: &str) -> Option<Mount<'_>> {
    let (before, after) = line.split_once(" - ")?;
    let mut after = after.split(' ');
    Some(Mount { at: before.split(' ').nth(4)?, kind: after.next()?, device: after.next()? })
}

#[cfg(test)]
mod tests {
    use super::*;

    const MOUNTS: &str = "\
22 1 8:1 / / rw,relatime - ext4 /dev/sda1 rw
29 22 8:3 / /tmp rw - ext4 /dev/sdc rw
30 29 0:25 / /tmp rw - tmpfs tmpfs rw
31 22 8:2 / /data rw shared:7 - xfs /dev/sdb rw
";

    #[test]
    fn the_longest_and_last_mount_counts() {
        let at = |path: &str| find_mount(MOUNTS, Path::new(path)).unwrap().kind;
        assert_eq!(at("/tmp/x"), "tmpfs");
        assert_eq!(at("/data/x/y"), "xfs");
        assert_eq!(at("/database"), "ext4");
    }
}
