//! The library preloaded into a process: it simulates the disk (`shim/powercut.c`) with its faults, the wall
//! clock (`shim/clock.c`), and the network (`shim/way.c`).

use std::ffi::OsString;
use std::fs;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context;

/// The disk faults that can be simulated while a process runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// Syncs report success but make nothing durable.
    IgnoreSync,
    /// Syncs fail with EIO.
    EioOnSync,
    /// Writes to a database file fail with EIO, but those to its write-ahead log succeed.
    EioOnDatabase,
    /// Writes fail with ENOSPC.
    NoSpace,
    /// Writes and syncs wait until the fault ends.
    Hang,
    /// The file system reports only 64 MiB of free space; writes still succeed.
    LowDisk,
    /// The file system reports a single free block; writes still succeed.
    SpentDisk,
}

impl Fault {
    fn file(self) -> &'static str {
        match self {
            Self::IgnoreSync => "ignore-sync",
            Self::EioOnSync => "eio-sync",
            Self::EioOnDatabase => "eio-database",
            Self::NoSpace => "enospc",
            Self::Hang => "hang",
            Self::LowDisk => "low-disk",
            Self::SpentDisk => "spent-disk",
        }
    }
}

/// The file that names the unreachable port.
const BLOCKED_PORT_FILE: &str = "cut-way";

/// The environment variable for how many milliseconds the wall clock of a process is ahead.
pub const CLOCK_AHEAD: &str = "WALL_CLOCK_AHEAD_MS";

/// The environment variable for the address from which a process calls its neighbours.
pub(crate) const OWN_ADDRESS: &str = "OWN_ADDRESS";

/// What the shim is compiled from.
const SOURCES: [&str; 3] =
    [include_str!("../shim/powercut.c"), include_str!("../shim/clock.c"), include_str!("../shim/way.c")];

const CC_FLAGS: [&str; 6] = ["-shared", "-fPIC", "-O2", "-Wall", "-Wextra", "-Werror"];

/// The shim, for the test with this folder. The first test compiles it, and leaves it beside its folder for
/// all others.
///
/// # Errors
/// No C compiler, it refuses the source, or the loader would split the path.
pub fn compile(folder: &Path) -> anyhow::Result<PathBuf> {
    anyhow::ensure!(
        !folder.to_string_lossy().contains([' ', ':']),
        "LD_PRELOAD cannot name a file in {}: set CARGO_TARGET_DIR to a path without a space or a colon",
        folder.display()
    );

    let mut hasher = DefaultHasher::new();
    (SOURCES, CC_FLAGS).hash(&mut hasher);
    let shared = folder.with_file_name(format!("powercut-{:016x}.so", hasher.finish()));
    if shared.is_file() {
        return Ok(shared);
    }
    let disk = concat!(env!("CARGO_MANIFEST_DIR"), "/shim/powercut.c");
    let clock = concat!(env!("CARGO_MANIFEST_DIR"), "/shim/clock.c");
    let way = concat!(env!("CARGO_MANIFEST_DIR"), "/shim/way.c");
    let library = folder.join("powercut.so");
    let output = Command::new("cc")
        .args(CC_FLAGS)
        .arg("-o")
        .arg(&library)
        .args([disk, clock, way, "-ldl"])
        .output()
        .context("the fault tests need a C compiler named cc")?;
    anyhow::ensure!(output.status.success(), "cc: {}", String::from_utf8_lossy(&output.stderr));
    // Another test may have put one there meanwhile. Processes that have loaded it keep using it.
    fs::rename(&library, &shared)?;
    Ok(shared)
}

/// A folder for which a loss of power can be simulated.
#[derive(Clone, Debug)]
pub struct Disk {
    library: PathBuf,
    home: PathBuf,
}

impl Disk {
    /// Creates a disk in `home`, with its files under [`Disk::root`].
    ///
    /// # Errors
    /// The folders cannot be created.
    pub fn new(library: &Path, home: &Path) -> anyhow::Result<Self> {
        let disk = Self { library: library.to_owned(), home: home.to_owned() };
        fs::create_dir_all(disk.root())?;
        fs::create_dir_all(disk.faults())?;
        Ok(disk)
    }

    /// The folder that processes write to.
    pub fn root(&self) -> PathBuf {
        self.home.join("disk")
    }

    /// What a loss of power would leave of it, as recorded by the shim.
    pub fn shadow(&self) -> PathBuf {
        self.home.join("shadow")
    }

    fn faults(&self) -> PathBuf {
        self.home.join("faults")
    }

    /// The environment variables that put a process on this disk.
    pub fn environment(&self) -> Vec<(&'static str, OsString)> {
        vec![
            ("LD_PRELOAD", self.library.clone().into()),
            ("POWERCUT_ROOT", self.root().into()),
            ("POWERCUT_SHADOW", self.shadow().into()),
            ("POWERCUT_FAULTS", self.faults().into()),
        ]
    }

    /// Starts a fault at once, for all processes on this disk.
    ///
    /// # Errors
    /// The switch cannot be written.
    pub fn start(&self, fault: Fault) -> anyhow::Result<()> {
        fs::write(self.faults().join(fault.file()), "")?;
        Ok(())
    }

    /// Whether a write or a sync has met [`Fault::Hang`].
    ///
    /// # Errors
    /// That fault was not started.
    pub fn has_hung(&self) -> anyhow::Result<bool> {
        Ok(fs::metadata(self.faults().join(Fault::Hang.file()))?.len() > 0)
    }

    /// Kills the next process that begins to sync a file or folder whose path matches this shell pattern.
    ///
    /// # Errors
    /// The switch cannot be written.
    pub fn die_at_sync(&self, pattern: &str) -> anyhow::Result<()> {
        Ok(std::os::unix::fs::symlink(pattern, self.faults().join("die-at-sync"))?)
    }

    /// From now on, no process on this disk can connect to this TCP port, at any address.
    ///
    /// # Errors
    /// The switch cannot be written.
    pub fn block_port(&self, port: u16) -> anyhow::Result<()> {
        let new = self.home.join("cut-way");
        let port_file = self.faults().join(BLOCKED_PORT_FILE);
        fs::write(&new, port.to_string())?;
        Ok(fs::rename(new, port_file)?)
    }

    /// Allows connections again.
    ///
    /// # Errors
    /// No port was unreachable.
    pub fn unblock_port(&self) -> anyhow::Result<()> {
        Ok(fs::remove_file(self.faults().join(BLOCKED_PORT_FILE))?)
    }

    /// Within a second, the wall clock of all processes on this disk is ahead by this many seconds, or
    /// behind.
    ///
    /// # Errors
    /// The switch cannot be written.
    pub fn step_clock(&self, seconds: i64) -> anyhow::Result<()> {
        let new = self.home.join("clock-step");
        std::os::unix::fs::symlink((seconds * 1_000).to_string(), &new)?;
        Ok(fs::rename(new, self.faults().join("clock-step"))?)
    }

    /// Ends a fault.
    ///
    /// # Errors
    /// It was not started.
    pub fn clear_fault(&self, fault: Fault) -> anyhow::Result<()> {
        fs::remove_file(self.faults().join(fault.file()))?;
        Ok(())
    }
}
