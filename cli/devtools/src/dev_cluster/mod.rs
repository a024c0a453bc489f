//! A whole cluster on this machine: its nodes are processes of the same binary, and end with this process.

mod cluster;
mod endpoints;
mod error;
mod folder;
mod key;
mod node;
mod options;

pub use cluster::DevCluster;
pub use endpoints::Endpoints;
pub use error::Error;
pub use node::Node;
pub use options::Options;

/// The environment variable with the id of the parent process. When that process ends, the node ends, too.
pub const PARENT_PID: &str = "MESSAGE_HUB_PARENT_PID";
pub use key::load_or_create_key;
