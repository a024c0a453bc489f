//! The clocks of a real node: the machine's, the hub time derived from them, the wait for a machine that does
//! not know the date yet, and the worker that compares the clocks with those of the other nodes.

mod date;
mod follower;
mod hub;
#[cfg(test)]
mod paused;
mod sampler;
mod source;

pub use date::{DATE_WAIT_TIMEOUT, wait_for_date};
pub use follower::ClockFollower;
pub use hub::HubClock;
pub use sampler::{ClockSampler, PeerClocks, SamplerMetrics};
pub use source::{SystemTimeSource, TimeSource, implausible_clock};
