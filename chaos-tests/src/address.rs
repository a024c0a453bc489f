//! Loopback addresses that only this process uses. Tests can therefore run side by side, and no outgoing
//! connection takes the port of a server that is down.

use std::net::Ipv4Addr;

/// The address that ends in this number.
#[must_use]
pub fn loopback(last: u8) -> Ipv4Addr {
    let [.., high, low] = std::process::id().to_be_bytes();
    Ipv4Addr::new(127, 64 | (high & 63), low, last)
}

/// The address of the node with this number.
#[must_use]
pub fn node(number: u8) -> Ipv4Addr {
    loopback(10 + number)
}

/// The address of all banks; each has its own port.
#[must_use]
pub fn banks() -> Ipv4Addr {
    loopback(100)
}
