//! Assembles the parts of a node.

pub mod api;
mod backup;
pub mod cache;
pub mod delivery;
pub mod embedded;
mod gauges;
pub mod groups;
mod leader_tasks;
pub mod message_plane;
mod node;
mod peers;
pub mod postgres;
mod projections;
mod rabbitmq;
mod span_export;
pub mod transactions;

pub use node::Node;
