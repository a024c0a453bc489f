//! Says which process listens on a port, as far as this process may see.

use std::net::SocketAddr;

use hub_platform::{PortOwner, port_owner};

/// Names the process that listens at an address or at all addresses of its port.
pub(crate) fn describe_owner(address: SocketAddr) -> String {
    match port_owner(address) {
        Some(PortOwner::Process { pid, name, .. }) => {
            format!("{} (process {pid})", name.as_deref().unwrap_or("a program"))
        }
        Some(PortOwner::User(uid)) => format!("a process of user {uid}"),
        None => "another process".to_owned(),
    }
}

/// Whether the process that listens there is known to run the same program as this one.
pub(crate) fn is_a_node(address: SocketAddr) -> bool {
    matches!(port_owner(address), Some(PortOwner::Process { is_same_program: true, .. }))
}
