//! Tools around a cluster: the benchmark, a whole cluster on one machine with live traffic, and the check of
//! transaction participants. Nothing here is part of a node; nodes are started as processes.

pub mod bench;
pub mod certificates;
pub mod demo;
pub mod demo_topic;
pub mod dev_cluster;
mod note;
pub mod participant_check;
pub mod private_file;
pub mod token;

pub use note::{note, pluralize};
