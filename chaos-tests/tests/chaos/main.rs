//! Real clusters of real processes and containers under real faults.

mod backends;
mod bit_flips;
mod breakers;
mod catch_up;
mod containers;
mod crash_points;
mod damage;
mod disk;
mod failures;
mod jobs;
mod leader_stability;
mod ledger;
mod low_disk;
mod node_replacement;
mod patterns;
mod power_cut;
mod shim;
mod small_volume;
mod soak;
mod transactions;
