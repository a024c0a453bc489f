//! Assembles the parts of a node: builds each from the settings and the ports of the others, and starts its
//! tasks.

mod api;
mod cache;
mod consumers;
mod delivery;
mod embedded;
mod gauges;
mod groups;
mod leader_tasks;
mod node;
mod peers;
mod postgres;
mod rabbitmq;
mod span_export;
mod transactions;

pub use node::Node;
