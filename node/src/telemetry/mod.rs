//! The process's reports about itself: log lines and process metrics.

mod certificates;
mod checks;
mod disk;
mod level;
mod log;
mod process;

pub use checks::Checks;
pub use disk::space;
pub use level::Level;
pub use log::{LogError, init, tell};
pub use process::{register, register_files};
