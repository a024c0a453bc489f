//! The process that runs a node: wiring, workers and lifecycle.

mod allocator;
mod authorities;
pub mod backup;
pub mod broker;
pub mod clock;
pub mod coded;
pub mod control_port;
pub mod data_folder;
pub mod database;
pub mod doctor;
mod dying;
pub mod identity;
pub mod ids;
pub mod lifecycle;
mod open_files;
mod provider;
pub mod recover;
mod reload;
pub mod serve;
pub mod settings;
pub mod store_copy;
pub mod store_kind;
mod supervisor;
pub mod telemetry;
pub mod wiring;
pub mod worker;

pub use hub_config as config;
