//! PostgreSQL, RabbitMQ and Redis for tests, in containers made from the images of `deploy/images`.
//!
//! [`Server::launch`] gives a test its own server, which it may break. [`Namespace::on_shared`] gives it a
//! namespace on the one server that all tests of a run share, which costs much less. Tests need not clean up:
//! a container is removed when its handle is dropped, and at the latest a second after its process has ended
//! for any reason.
//!
//! A [`HubContainer`] is a node of the hub itself. It reaches its peers and these servers on a [`Network`].

mod broker;
mod closed_port;
mod engine;
mod hub;
mod kind;
mod launch;
mod network;
mod owner;
mod probe;
mod server;
mod shared;

/// The variable that selects another version of PostgreSQL, `13` to `16`. `deploy/servers images postgres:13`
/// makes its image; those of 14 and 16 must be pulled.
pub const POSTGRES_VERSION: &str = "HUB_TEST_POSTGRES";

pub use broker::{BrokerAdmin, Queue};
pub use closed_port::ClosedPort;
pub use hub::{HubContainer, HubSpec};
pub use kind::Kind;
pub use network::Network;
pub use server::Server;
pub use shared::Namespace;
