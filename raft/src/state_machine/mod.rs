//! Lets openraft drive a core `StateMachine`, and implements the in-memory machine with its snapshot files.

mod adapter;
mod alone;
mod checkpoint;
mod copy;
mod encoded;
mod files;
mod mark;
mod memory;

pub(crate) use adapter::{Adapter, AdapterParts, Applied};
pub use alone::alone;
pub(crate) use copy::{CopyFile, Export, Incoming, SnapshotSource};
pub(crate) use encoded::Encoded;
pub(crate) use mark::{mark_of, read_mark};
pub use memory::{MemoryOptions, MemoryState, View};
