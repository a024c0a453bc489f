//! Circuit breakers: what each node sees of a target, what the cluster agrees on, and what a node may do now.
//!
//! A node counts its own calls in a [`Window`], and stops by itself the moment its verdict turns unhealthy
//! ([`LocalBreaker`]). The cluster keeps one [`Record`] for each service. It hears of changed verdicts,
//! results of probes and operators' overrides, but never of single calls.

mod config;
mod local;
mod overrides;
mod probe;
mod record;
mod report;
mod streak;
mod transition;
mod vote;
mod window;

pub use config::Config;
pub use local::{CallContext, CallEffects, CallPermit, CallTicket, Gate, LocalBreaker, UnhealthyVerdict};
pub use overrides::{BreakerOverride, MAX_MODE_DURATION, OverrideError, is_valid_comment};
pub use probe::ProbeOutcome;
pub use record::{Closed, Mode, Phase, Probe, Record, State, Vote};
pub use report::{BreakerVote, NextReport, Report};
pub use streak::CallSubject;
pub use transition::{Context, Initiator, Refused, Transition, TransitionReason, open_duration};
pub use window::{CallSample, Cause, Counts, Window, WindowSnapshot};
