//! The process that runs a node: its start, its wiring, and the commands that work on its data folder.

mod address;
mod admission;
mod auth;
pub mod backup;
mod bootstrap;
pub mod broker;
mod ca_certs;
mod cache;
mod cleanup;
pub mod config;
mod context;
pub mod data_folder;
pub mod database;
pub mod doctor;
pub mod error;
mod founding;
mod groups;
mod history;
pub mod identity;
pub mod open_files;
mod outbound;
mod port_owner;
pub mod recover;
pub mod rejoin;
mod reload;
pub mod serve;
mod serving;
pub mod settings;
mod split_brain;
mod startup_server;
pub mod store_copy;
pub mod store_kind;
mod systemd;
pub mod telemetry;
mod tls;
mod watchers;
pub mod wiring;

/// The version of this software, as shown to other nodes and to people.
const VERSION: &str = env!("CARGO_PKG_VERSION");
