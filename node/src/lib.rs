//! The process that runs a node: its start, its wiring, and the commands that work on its data folder.

mod authorities;
pub mod backup;
pub mod broker;
pub mod coded;
pub mod config;
pub mod data_folder;
pub mod database;
pub mod doctor;
pub mod identity;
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
