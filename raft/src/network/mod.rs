//! Communication between nodes: one listener for both groups, connections that are authenticated before they
//! carry any data, and openraft's network on top of them.

mod address_book;
mod breaker;
mod cancellable;
mod client;
mod connected_peers;
mod dial;
mod encryption;
mod handshake;
mod headroom;
mod health;
mod incoming;
mod invitation;
mod key;
mod repair;
mod round_trips;
mod server;
mod stats;
mod transport;

pub use breaker::BreakerRpc;
pub(crate) use client::Network;
pub(crate) use dial::join_channel;
pub use handshake::{HandshakeError, Refusal};
pub use headroom::{DiskSpace, HeadroomTracker};
pub use health::HealthRpc;
pub use invitation::Invitation;
pub use key::ClusterKey;
pub use repair::RepairRpc;
pub(crate) use server::{GroupEndpoint, JoinService};
pub use stats::{StatsFn, StatsRpc};
pub(crate) use transport::TransportInner;
pub use transport::{BootstrapPromiseFn, Transport, TransportOptions, TroublesFn};
