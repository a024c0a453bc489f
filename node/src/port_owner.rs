//! Finds out which process listens on a port, as far as this process may see.

use std::net::SocketAddr;

use procfs::net::{TcpNetEntry, TcpState, tcp, tcp6};
use procfs::process::{FDTarget, Process, all_processes};

/// Names the process that listens at an address or at all addresses of its port.
pub(crate) fn describe_owner(address: SocketAddr) -> String {
    let Some(socket) = listener(address) else { return "another process".to_owned() };
    match process(&socket) {
        Some(process) => {
            let name = process.stat().map_or_else(|_| "a program".to_owned(), |stat| stat.comm);
            format!("{name} (process {})", process.pid)
        }
        // Only root sees which files the processes of others have open.
        None => format!("a process of user {}", socket.uid),
    }
}

/// Whether the process that listens there runs the same program as this one.
pub(crate) fn is_a_node(address: SocketAddr) -> bool {
    let name = |process: &Process| process.stat().ok().map(|stat| stat.comm);
    let owner = listener(address).and_then(|socket| process(&socket));
    owner.is_some_and(|owner| {
        Process::myself().is_ok_and(|own| name(&own).is_some_and(|own| name(&owner) == Some(own)))
    })
}

fn listener(address: SocketAddr) -> Option<TcpNetEntry> {
    let mut all = tcp().into_iter().chain(tcp6()).flatten();
    all.find(|socket| conflicts(socket, address))
}

fn process(socket: &TcpNetEntry) -> Option<Process> {
    all_processes().into_iter().flatten().flatten().find(|process| owns_socket(process, socket.inode))
}

fn conflicts(socket: &TcpNetEntry, address: SocketAddr) -> bool {
    let theirs = socket.local_address;
    let ours = address;
    let meets = theirs.ip().to_canonical() == ours.ip().to_canonical()
        || theirs.ip().is_unspecified()
        || ours.ip().is_unspecified();
    socket.state == TcpState::Listen && theirs.port() == ours.port() && meets
}

fn owns_socket(process: &Process, inode: u64) -> bool {
    let mut files = process.fd().into_iter().flatten().flatten();
    files.any(|file| matches!(file.target, FDTarget::Socket(socket) if socket == inode))
}
