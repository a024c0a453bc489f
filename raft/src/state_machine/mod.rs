//! Lets openraft drive a core `StateMachine`, and implements the in-memory machine with its snapshot files.

mod adapter;
mod alone;
mod checkpoint;
mod copy;
mod encoded;
mod files;
mod memory;

pub(crate) use adapter::{Adapter, AdapterParts, Applied, mark_of, read_mark};
pub use alone::alone;
pub(crate) use copy::{CopyFile, Export, Incoming, SnapshotSource};
pub(crate) use encoded::Encoded;
pub use memory::{MemoryOptions, MemoryState, View};
