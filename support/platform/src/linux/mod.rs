//! The calls of Linux.

mod disk;
mod network;
mod process;
mod watch;

use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

pub use disk::{create_fifo, file_system, open_direct, sync_file_system};
pub use network::{hostname, network_traffic, port_owner};
pub use process::{
    HAS_PROCESS_USAGE, ignores_hangup, kill_with_parent, max_open_files, process_collector, process_usage,
};
pub use watch::FolderWatcher;

/// Time since the machine booted, suspended time included.
#[must_use]
pub fn since_boot() -> Duration {
    let time = clock_gettime(ClockId::Boottime);
    Duration::new(time.tv_sec.unsigned_abs(), u32::try_from(time.tv_nsec).unwrap_or(0))
}
