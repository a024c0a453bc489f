//! Health checks: every instance is checked by one live node; only changes of state go through the log.
//!
//! `probe` makes one check, `schedule` knows when the next ones are due, `opinion` asks a second node before
//! an instance is called critical, `checker` is the loop, and the [`Handle`] shows the last results.

mod checker;
mod handle;
mod opinion;
mod probe;
mod protection;
mod schedule;

#[cfg(test)]
mod tests;

pub use checker::{HealthChecker, Options, Ports};
pub use handle::Handle;
pub use opinion::LocalHealthResponder;
