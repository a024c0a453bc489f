//! What the system reports, in the same form everywhere.

use std::fmt;

use serde::Serialize;

/// The file system that holds a folder.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct FileSystem {
    /// `ext4`, `xfs`, …
    pub kind: String,
    /// Where it is mounted.
    pub mounted_at: String,
    /// What is mounted.
    pub device: String,
    /// Whether nothing written there reaches a disk.
    #[serde(skip)]
    pub is_in_memory: bool,
}

impl fmt::Display for FileSystem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({} at {})", self.kind, self.device, self.mounted_at)
    }
}

/// The bytes that have passed a network interface since it came up.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InterfaceTraffic {
    /// `eth0`, `lo`, …
    pub name: String,
    pub received: i64,
    pub sent: i64,
}

/// Who listens on a port, as far as this process may see.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PortOwner {
    Process {
        pid: i32,
        /// The name of its program, if that can be read.
        name: Option<String>,
        /// Whether its program has the same name as ours.
        is_same_program: bool,
    },
    /// A process of the user with this id. Only root sees which files the processes of others have open.
    User(u32),
}

/// The resources that a process has used since it started.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct ProcessUsage {
    /// Seconds of processor time.
    pub cpu_s: f64,
    /// Bytes of memory in use now.
    pub rss_bytes: u64,
    /// Bytes it caused to be written to disk.
    pub written_bytes: u64,
}
