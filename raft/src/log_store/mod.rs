//! The durable log of one group: `raft-log` underneath, openraft's storage traits on top.
//!
//! Each batch takes one fdatasync: entries appended while a sync is running share the next one, and a lone
//! append is synced at once. An entry is reported as flushed only after its sync. The *synced mark* (a
//! separate file, see [`mark`]) records how far the log is known to be synced. A log that is shorter than
//! that is damaged rather than torn. A failed sync is final: the store refuses everything after it. Once no
//! earlier version may open the folder, small syncs go to a separate file (see [`recent`]).

mod age;
mod codec;
mod flush;
mod mark;
mod open;
mod rebuild;
mod recent;
mod store;
#[cfg(test)]
mod tests;

pub(crate) use age::LogAge;
pub use open::{LogOptions, OpenError};
pub use rebuild::{Rebuild, RecoveredLog};
pub(crate) use store::{LogHandle, LogStore, PurgeableChunks};
