//! Cluster membership: how a node without a cluster gets into one ([`forming`]), who votes ([`voters`]), when the vote of a
//! node that has started is safe ([`recall`]), and whose disk has room ([`room`]). Only decisions from plain facts; the network
//! and the disk are elsewhere.

pub mod forming;
pub mod recall;
pub mod room;
pub mod voters;
