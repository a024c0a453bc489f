//! The replicated control state machine: members, the service registry, subscriptions, breakers, transactions, sagas,
//! schedules, bulk jobs, and the table of repeated requests.

mod access;
mod archive;
mod backfills;
mod breaker_command;
mod breakers;
mod command;
mod database;
mod decisions;
mod formats;
mod incidents;
mod job_command;
mod jobs;
mod labels;
mod machine;
mod members;
mod ordering;
mod pauses;
mod recovery;
mod reply;
mod requests;
mod restore;
mod saga_command;
mod sagas;
mod schedule_command;
mod schedules;
mod services;
mod state;
mod target_kind;
#[cfg(test)]
mod test_log;
mod topic_command;
mod topics;
mod transaction_command;
mod transactions;
mod wire;

pub use access::AccessCommand;
pub use archive::ArchiveRow;
pub use breaker_command::{BreakerChange, BreakerCommand};
pub use command::{Command, ExpiredInstance, Gone, HealthChange, Registration, ServiceChange};
pub use database::{DataLoss, DatabaseCommand, DatabaseState, Marker};
pub use formats::Formats;
pub use incidents::{Incident, incidents};
pub use job_command::JobCommand;
pub use machine::Machine;
pub use members::Member;
pub use recovery::{ServiceRecoveries, ServiceRecovery};
pub use reply::{Refusal, Reply};
pub use restore::{RestoreHold, RestoreParams};
pub use saga_command::SagaCommand;
pub use schedule_command::{ScheduleChange, ScheduleCommand};
pub use state::{OperatorDecisions, State};
pub use target_kind::KindMismatch;
pub use topic_command::TopicCommand;
pub use transaction_command::{DriverStep, TransactionCommand};
pub use wire::{saga_from_bytes, transaction_from_bytes, transaction_to_bytes};
