//! Lets openraft drive a core `StateMachine`, and implements the in-memory machine with its snapshot files.

mod adapter;
mod checkpoint;
mod encoded;
mod mark;
mod memory;
mod snapshot;
mod snapshot_format;

pub(crate) use adapter::{Adapter, AdapterParts, AppliedReceiver};
pub(crate) use encoded::Encoded;
pub(crate) use mark::read_mark;
pub use mark::{mark_at, with_single_member};
pub use memory::{MemoryOptions, MemoryState, View};
pub(crate) use snapshot::{SnapshotSource, TempSnapshot};
