//! The process's reports about itself: log lines and process metrics.

mod cache;
mod certificates;
mod checks;
mod disk;
mod log;
mod process;

pub use cache::CacheCollector;
pub use checks::ReadinessCollector;
pub use disk::disk_space;
pub use log::{LevelHandle, LogError, init, log_fatal};
pub use process::{register, register_files};
