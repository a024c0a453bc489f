//! Communication between nodes: one listener for both groups, connections that are authenticated before they carry any data,
//! and openraft's network on top of them.

mod book;
mod breaker;
mod client;
mod copies;
mod dial;
mod encryption;
mod ending;
mod handshake;
mod health;
mod incoming;
mod invitation;
mod key;
mod presence;
mod rooms;
mod server;
mod transport;

pub use breaker::BreakerCalls;
pub(crate) use client::Network;
pub use copies::CopyCalls;
pub(crate) use dial::joiner_channel;
pub use handshake::{HandshakeError, Refusal};
pub use health::HealthCalls;
pub use invitation::Invitation;
pub use key::ClusterKey;
pub use rooms::Rooms;
pub(crate) use server::{Admission, Endpoint, Parts};
pub(crate) use transport::Inner;
pub use transport::{Promise, Transport, TransportOptions, Troubles};

/// Size of one part of a snapshot.
pub(crate) const SNAPSHOT_PART: usize = 512 << 10;
