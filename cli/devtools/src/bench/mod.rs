//! The load generator: drives real nodes, receives what they deliver, and keeps a ledger of every message.

mod backlog;
mod branches;
mod compare;
mod connection;
mod consumers;
mod data_dir;
mod error;
mod etcd;
mod failover;
mod harness;
mod histogram;
mod isolation;
mod ledger;
mod load;
mod receiver;
mod report;
mod steady;
mod transactions;
mod usage;
mod verify;

pub use backlog::{BacklogOptions, BacklogReport, run as run_backlog};
pub use compare::{BenchDatabase, CompareOptions, CompareReport, Comparison};
pub use connection::{Connection, Origin};
pub use data_dir::{FileSystem, TempDataDir};
pub use error::Error;
pub use failover::{FailoverOptions, FailoverReport, run as run_failover};
pub use harness::{Harness, HarnessOptions};
pub use histogram::Quantiles;
pub use isolation::{IsolationOptions, IsolationReport, run as run_isolation};
pub use ledger::{Ledger, SharedLedger, Totals};
pub use load::{Load, LoadClient, LoadResult};
pub use receiver::Receiver;
pub use report::{NodeUsage, Report};
pub use steady::{Operation, SteadyOptions, run};
pub use transactions::{TransactionsOptions, TransactionsReport, run as run_transactions};
