//! The message stores, the queues and the shared cache. All SQL, AMQP and Redis code of the hub is in this
//! crate.

mod backlog_rooms;
pub mod copy;
mod freeze;
mod listing;
pub mod memory;
mod migration;
pub mod outgoing;
pub mod postgres;
mod projection_json;
mod queue_reader;
pub mod rabbitmq;
pub mod redis;
mod schedulers;
mod server_url;
pub mod sqlite;
#[cfg(feature = "suite")]
pub mod suite;
mod throttle;

pub use backlog_rooms::ScheduledLimit;
pub use migration::IncompatibleMigration;
pub use server_url::ServerUrl;
