//! The clocks of a real node: the machine's, the hub time derived from them, the wait for a machine that does not know the date
//! yet, and the worker that compares the clocks with those of the other nodes.

mod date;
mod follower;
mod hub;
mod machine;
mod sampler;

pub use date::{PATIENCE, wait_for_date};
pub use follower::Follower;
pub use hub::HubClock;
pub use machine::{Machine, SystemMachine, wrong_clock};
pub use sampler::{PeerClocks, Sampler, SamplerMetrics};
