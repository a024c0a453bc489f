//! For tests: outgoing calls that can reach only this machine.

use std::sync::Arc;

use hub_core::registry::AddressPolicy;
use hub_outbound::{Options, Outbound, SystemResolver};

/// A client that only calls targets on loopback.
pub(super) fn client() -> Outbound {
    let policy = AddressPolicy { allowed: vec!["127.0.0.0/8".parse().unwrap()], ..AddressPolicy::default() };
    Options::default().build(Arc::new(policy), Arc::new(SystemResolver)).unwrap()
}
