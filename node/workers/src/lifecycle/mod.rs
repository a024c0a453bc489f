//! Every background task of the process: what its failure means, how it is cancelled, and in which order a
//! stopping node ends the tasks.

mod kind;
mod signal;
mod tasks;

pub use kind::{OnCancel, OnError, Stage, TaskKind};
pub use signal::Signals;
pub use tasks::{ShutdownTokens, TaskError, TaskFailure, Tasks, Worker};

#[cfg(test)]
mod tests;
