//! The parts of the model test.

pub(crate) mod command;
pub(crate) mod dump;
pub(crate) mod invariants;
pub(crate) mod model;
