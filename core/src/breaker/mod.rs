//! Circuit breakers: what each node sees of a target, what the cluster agrees on, and what a node may do now.
//!
//! A node counts its own calls in a [`Window`], and stops by itself the moment its verdict turns unhealthy ([`Local`]). The
//! cluster keeps one [`Record`] for each service. It hears of changed verdicts, results of probes and orders of operators, but
//! never of single calls.

mod config;
mod lease;
mod local;
mod order;
mod record;
mod report;
mod streak;
mod transition;
mod vote;
mod window;

pub use config::Config;
pub use lease::Outcome;
pub use local::{Finished, Gate, Latch, Local, Pass, Started};
pub use order::{Denied, MAX_MODE, Order, is_remark};
pub use record::{Closed, Mode, Phase, Probe, Record, State, Vote};
pub use report::{Report, Reporting, Stand};
pub use streak::Subject;
pub use transition::{Context, Refused, Transition, Who, Why, open_time};
pub use window::{Call, Cause, Counts, Sight, Window};
