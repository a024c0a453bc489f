//! Every call that only Linux has, and a fallback for each, so that the program also builds on macOS.
//!
//! `linux` and `portable` export the same items. Tests compile both, so the fallbacks are tested on Linux. A
//! fallback never makes up a figure: what it does not know is absent.

#[cfg(target_os = "linux")]
mod linux;
#[cfg(any(test, not(target_os = "linux")))]
#[cfg_attr(target_os = "linux", expect(unreachable_pub, reason = "only tests use it here"))]
mod portable;
#[cfg(all(test, target_os = "linux"))]
mod tests;
mod types;

#[cfg(target_os = "linux")]
use linux as system;
#[cfg(not(target_os = "linux"))]
use portable as system;

pub use system::{
    FolderWatcher, HAS_PROCESS_USAGE, create_fifo, file_system, hostname, ignores_hangup, kill_with_parent,
    max_open_files, network_traffic, open_direct, port_owner, process_collector, process_usage, since_boot,
    sync_file_system,
};
pub use types::{FileSystem, InterfaceTraffic, PortOwner, ProcessUsage};
