//! The fakes and harnesses that the workers' tests share.

pub(crate) mod driver_harness;
pub(crate) mod embedded_store;
pub(crate) mod fake_control;
pub(crate) mod fake_network;
pub(crate) mod fake_store;
