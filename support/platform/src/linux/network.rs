//! The machine's name, its interfaces, and who listens on its ports.

use std::io;
use std::net::SocketAddr;

use procfs::net::{TcpNetEntry, TcpState, tcp, tcp6};
use procfs::process::{FDTarget, Process, all_processes};

use crate::{InterfaceTraffic, PortOwner};

/// The name of this machine.
///
/// # Errors
/// The system does not say.
pub fn hostname() -> io::Result<String> {
    Ok(std::fs::read_to_string("/proc/sys/kernel/hostname")?.trim().to_owned())
}

/// The traffic of each interface in this process's network namespace; empty if the system does not say.
#[must_use]
pub fn network_traffic() -> Vec<InterfaceTraffic> {
    let table = std::fs::read_to_string("/proc/self/net/dev").unwrap_or_default();
    table.lines().filter_map(parse_interface).collect()
}

/// Parses one line of `/proc/net/dev`.
fn parse_interface(line: &str) -> Option<InterfaceTraffic> {
    let (name, numbers) = line.split_once(':')?;
    let mut numbers = numbers.split_whitespace();
    let received = numbers.next()?.parse().ok()?;
    let sent = numbers.nth(7)?.parse().ok()?;
    Some(InterfaceTraffic { name: name.trim().to_owned(), received, sent })
}

/// Who listens at an address or at all addresses of its port; `None` if nobody does, or the system does not
/// say.
#[must_use]
pub fn port_owner(address: SocketAddr) -> Option<PortOwner> {
    let socket = tcp().into_iter().chain(tcp6()).flatten().find(|socket| conflicts(socket, address))?;

    let mut processes = all_processes().into_iter().flatten().flatten();
    let Some(owner) = processes.find(|process| owns_socket(process, socket.inode)) else {
        return Some(PortOwner::User(socket.uid));
    };

    let name = program_name(&owner);
    let is_same_program = name.is_some() && Process::myself().is_ok_and(|own| program_name(&own) == name);
    Some(PortOwner::Process { pid: owner.pid, name, is_same_program })
}

fn conflicts(socket: &TcpNetEntry, ours: SocketAddr) -> bool {
    let theirs = socket.local_address;
    let meets = theirs.ip().to_canonical() == ours.ip().to_canonical()
        || theirs.ip().is_unspecified()
        || ours.ip().is_unspecified();
    socket.state == TcpState::Listen && theirs.port() == ours.port() && meets
}

fn owns_socket(process: &Process, inode: u64) -> bool {
    let mut files = process.fd().into_iter().flatten().flatten();
    files.any(|file| matches!(file.target, FDTarget::Socket(socket) if socket == inode))
}

fn program_name(process: &Process) -> Option<String> {
    process.stat().ok().map(|stat| stat.comm)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_an_interface() {
        let line = "  eth0: 1500 10 0 0 0 0 0 0 2500 20 0 0 0 0 0 0";
        let traffic = InterfaceTraffic { name: "eth0".to_owned(), received: 1500, sent: 2500 };
        assert_eq!(parse_interface(line), Some(traffic));
        assert_eq!(parse_interface(" face |bytes packets"), None);
    }
}
