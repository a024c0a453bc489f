//! Cluster membership: how a node without a cluster gets into one ([`bootstrap`]), who votes ([`voters`]),
//! when the vote of a node that has started is safe ([`log_regression`]), and whose disk has headroom
//! ([`headroom`]). Only decisions from plain facts; the network and the disk are elsewhere.

pub mod bootstrap;
pub mod fitness;
pub mod headroom;
pub mod log_regression;
pub mod voters;
