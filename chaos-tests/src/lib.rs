//! Breaks real clusters: real `message-hub` processes and containers, on disks that lose power, fill up and
//! fail, next to servers that stop, freeze and lose their data.
//!
//! The tests are in `tests/`; this crate contains their building blocks.

pub mod absence;
pub mod address;
pub mod bank;
pub mod checker;
pub mod client;
pub mod cluster;
pub mod containers;
pub mod doctor;
pub mod history;
pub mod ledger;
pub mod load;
pub mod node;
pub mod picture;
pub mod power;
pub mod program;
pub mod proxy;
pub mod receiver;
pub mod scenario;
pub mod servers;
pub mod shim;
pub mod sizes;
pub mod support;
pub mod test_dir;
pub mod usage;
pub mod volume;
pub mod wait;
