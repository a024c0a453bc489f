//! The message stores, the queues and the shared cache. All SQL, AMQP and Redis code of the hub is in this
//! crate.

pub mod copy;
mod fair_queues;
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
mod server_url;
pub mod sqlite;
#[cfg(feature = "suite")]
pub mod suite;
mod throttle;

pub use fair_queues::ScheduledLimit;
pub use migration::IncompatibleMigration;
pub use server_url::ServerUrl;
