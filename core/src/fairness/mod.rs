//! Shares the deliveries and the backlog limits of a target between flows. A flow is a sender and a tenant.
//!
//! - `key` turns a flow into the number that the stores keep with each message.
//! - `scheduler` knows which flows have due messages, and `plan` divides the places of a claim among them.
//! - `pauses` stops a tenant whose messages all fail, and keeps its failures from the circuit breaker.
//! - `room` lets small flows send although a flood has filled the backlog.
//! - `sample` names the largest flows.
//!
//! All of this is pure, and lives in one node's memory. The stores have what is needed to build it again.

mod flow_queue;
mod key;
mod pauses;
mod plan;
mod room;
mod rules;
mod sample;
mod scheduler;

pub use flow_queue::Head;
pub use key::{FlowCounts, FlowKey, TenantKey};
pub use pauses::{Attribution, PausedTenant, TenantCall, TenantOutcome, TenantPauses};
pub use plan::{Plan, Share, ShareResult};
pub use room::{BacklogRoom, Measurement};
pub use rules::{FlowRules, HeldBack};
pub use sample::{FlowId, FlowSample, SampledMessage};
pub use scheduler::{Scheduler, Version};
