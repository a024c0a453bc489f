//! Real clusters of real processes under real faults.

mod backends;
mod bits;
mod breakers;
mod catch_up;
mod damage;
mod disk;
mod jobs;
mod ledger;
mod low_disk;
mod power_cut;
mod power_cut_moments;
mod replacing;
mod small_volume;
mod steady;
mod support;
mod transactions;
mod upgrade;
