//! The fallbacks for systems other than Linux. They use only what POSIX has.

use std::fs::File;
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Command, Stdio};
use std::thread;
use std::time::Duration;

use prometheus::core::Collector;
use rustix::process::{Resource, Rlimit, Signal, getpid, getppid, getrlimit, kill_process};
use rustix::time::{ClockId, clock_gettime};

use crate::{FileSystem, InterfaceTraffic, PortOwner, ProcessUsage};

/// Whether [`process_usage`] has figures on this system.
pub const HAS_PROCESS_USAGE: bool = false;

/// `OPEN_MAX` of macOS. It may refuse a higher limit of open files, although it reports no hard limit.
const OPEN_MAX: u64 = 10_240;
const PARENT_POLL_INTERVAL: Duration = Duration::from_millis(100);
const FOLDER_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Time since the machine booted. On macOS, this clock includes suspended time.
#[must_use]
pub fn since_boot() -> Duration {
    let time = clock_gettime(ClockId::Monotonic);
    Duration::new(time.tv_sec.unsigned_abs(), u32::try_from(time.tv_nsec).unwrap_or(0))
}

/// Would open a file for writes that bypass the page cache.
///
/// # Errors
/// Always: the caller writes through the page cache instead.
pub fn open_direct(_path: &Path) -> io::Result<File> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Creates a named pipe that only the user can open.
///
/// # Errors
/// The path exists, or its file system has no named pipes.
pub fn create_fifo(path: &Path) -> io::Result<()> {
    let output = Command::new("mkfifo").args(["-m", "600", "--"]).arg(path).output()?;
    if !output.status.success() {
        return Err(io::Error::other(String::from_utf8_lossy(&output.stderr).trim()));
    }
    Ok(())
}

/// Has all file systems write what any program left in memory, and flushes the disk of `folder`. The system
/// need not wait for those writes, so do not rely on this for durability.
///
/// # Errors
/// The folder cannot be opened, or the disk fails.
pub fn sync_file_system(folder: &Path) -> io::Result<()> {
    let folder = File::open(folder)?;
    rustix::fs::sync();
    folder.sync_all()
}

/// The file system is not known.
///
/// # Errors
/// The path cannot be read.
pub fn file_system(path: &Path) -> io::Result<Option<FileSystem>> {
    path.metadata().map(|_| None)
}

/// The name of this machine.
///
/// # Errors
/// The system does not say.
pub fn hostname() -> io::Result<String> {
    let output = Command::new("uname").arg("-n").output()?;
    if !output.status.success() {
        return Err(io::Error::other(format!("`uname -n` ended with {}", output.status)));
    }
    Ok(String::from_utf8(output.stdout).map_err(io::Error::other)?.trim().to_owned())
}

/// The traffic of interfaces is not known.
#[must_use]
pub fn network_traffic() -> Vec<InterfaceTraffic> {
    Vec::new()
}

/// The owner of a port is not known.
#[must_use]
pub fn port_owner(_address: SocketAddr) -> Option<PortOwner> {
    None
}

/// The usage of a process is not known.
#[must_use]
pub fn process_usage(_pid: u32) -> Option<ProcessUsage> {
    None
}

/// There are no `process_*` metrics.
#[must_use]
pub fn process_collector() -> Option<Box<dyn Collector>> {
    None
}

/// How far this process can raise its limit of open files; `None` if there is no bound.
#[must_use]
pub fn max_open_files() -> Option<u64> {
    highest_limit(getrlimit(Resource::Nofile))
}

fn highest_limit(Rlimit { current, maximum }: Rlimit) -> Option<u64> {
    let accepted = maximum.map_or(OPEN_MAX, |maximum| maximum.min(OPEN_MAX));
    current.map(|current| current.max(accepted))
}

/// Has this process killed soon after its present parent ends.
///
/// # Errors
/// The thread that watches the parent cannot start.
pub fn kill_with_parent() -> io::Result<()> {
    let parent = getppid();
    let watch = move || {
        // An orphan gets another parent.
        while getppid() == parent {
            thread::sleep(PARENT_POLL_INTERVAL);
        }
        if kill_process(getpid(), Signal::KILL).is_err() {
            std::process::abort();
        }
    };
    thread::Builder::new().name("parent-watch".to_owned()).spawn(watch).map(drop)
}

/// Whether this process ignores SIGHUP, as after `nohup`. A handler changes that, so ask before you install
/// one.
#[must_use]
pub fn ignores_hangup() -> bool {
    // Asking `sigaction` takes unsafe code. A child inherits an ignored signal, so it survives this only if
    // we ignore it.
    let child = Command::new("/bin/sh").args(["-c", "kill -s HUP $$"]).stdin(Stdio::null()).status();
    child.is_ok_and(|status| status.success())
}

/// Makes its caller poll a folder.
#[derive(Debug)]
pub struct FolderWatcher(());

impl FolderWatcher {
    /// Starts to watch the folder.
    ///
    /// # Errors
    /// It cannot be read.
    pub fn new(folder: &Path) -> io::Result<Self> {
        folder.metadata().map(|_| Self(()))
    }

    /// Returns when the folder may have changed: after a short time.
    ///
    /// # Errors
    /// None on this system.
    pub async fn changed(&self) -> io::Result<()> {
        tokio::time::sleep(FOLDER_POLL_INTERVAL).await;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_of_open_files_rises_to_open_max_and_never_falls() {
        let highest = |current, maximum| highest_limit(Rlimit { current, maximum });
        assert_eq!(highest(Some(256), None), Some(OPEN_MAX));
        assert_eq!(highest(Some(256), Some(1 << 20)), Some(OPEN_MAX));
        assert_eq!(highest(Some(256), Some(4_096)), Some(4_096));
        assert_eq!(highest(Some(65_536), None), Some(65_536));
        assert_eq!(highest(None, None), None);
    }
}
