//! The process that runs a node: its start, its wiring, and the commands that work on its data folder.

pub mod backup;
pub mod broker;
mod ca_certs;
pub mod config;
pub mod data_folder;
pub mod database;
pub mod doctor;
pub mod error;
pub mod identity;
mod identity_provider;
mod open_files;
pub mod recover;
mod reload;
pub mod serve;
pub mod settings;
pub mod store_copy;
pub mod store_kind;
mod systemd;
pub mod telemetry;
pub mod wiring;
