//! Replicated groups on top of openraft. No other crate depends on openraft directly.

mod config;
mod consensus;
mod durable;
mod failure;
mod group;
mod log_store;
mod membership;
mod metrics;
mod network;
mod peers;
mod proto;
mod snapshot;
mod spawn;
mod stall;
mod state_machine;
#[cfg(test)]
mod testing;
#[cfg(test)]
#[path = "../tests/cluster/toy.rs"]
mod toy;
mod type_config;

pub use config::{GroupOptions, Profile};
pub use failure::GroupFailure;
pub use group::{Group, GroupStatus};
pub use log_store::{LogOptions, OpenError, Rebuild, RecoveredLog};
pub use membership::{
    ControlGroup, JoinClient, JoinError, JoinRequest, JoinResponse, MembershipReconciler, ProbedNode,
    ReconcilerOptions,
};
pub use network::{
    BootstrapPromiseFn, BreakerRpc, ClusterKey, DiskSpace, HandshakeError, HeadroomTracker, HealthRpc,
    Invitation, Refusal, RepairRpc, StatsFn, StatsRpc, Transport, TransportOptions, TroublesFn,
};
pub use peers::Peers;
pub use stall::STALL_THRESHOLD;
pub use state_machine::{MemoryOptions, MemoryState, View, mark_at, with_single_member};
