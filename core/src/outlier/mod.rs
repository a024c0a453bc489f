//! Outlier detection: finds out from this node's own calls which instances of a service work, and chooses one
//! for the next call.
//!
//! An instance that keeps failing is ejected: it gets no calls while another instance works. After a while, a
//! single call tries it: the trial. If the trial succeeds, the instance is back, and its share of the calls
//! grows to the full share step by step. If it fails, the instance stays ejected for longer. Each node keeps
//! all this in memory only, and only for instances that have had problems.

mod detector;
mod tracker;

pub use detector::{InstanceCall, InstanceLoad, OutlierDetector, PickOptions, random_instance};
pub use tracker::{Availability, Cooldown, CooldownCause, EjectionChange};
