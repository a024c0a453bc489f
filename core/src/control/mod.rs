//! The replicated control state machine: members, the service registry, breakers, transactions, bulk jobs, and
//! the table of repeated requests.

mod archive;
mod breaker_command;
mod breakers;
mod command;
mod decisions;
mod formats;
mod incidents;
mod job_command;
mod jobs;
mod machine;
mod member;
mod members;
mod pauses;
mod reply;
mod requests;
mod restored;
mod revivals;
mod services;
mod standstill;
mod state;
mod transaction_command;
mod transactions;
mod wire;

pub use archive::ArchiveRow;
pub use breaker_command::{BreakerChange, BreakerCommand};
pub use command::{Command, Expired, Gone, HealthChange, Registration, ServiceChange};
pub use formats::Formats;
pub use incidents::{Incident, incidents};
pub use job_command::JobCommand;
pub use machine::Machine;
pub use member::Member;
pub use reply::{Refusal, Reply};
pub use restored::Restore;
pub use revivals::{Revival, Revivals};
pub use standstill::Standstill;
pub use state::{Decisions, State};
pub use transaction_command::{Step, TransactionCommand};
pub use wire::{transaction_from_bytes, transaction_to_bytes};
