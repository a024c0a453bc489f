//! Topics, order, pull, deferral and replies, under faults and at their limits.

mod api;
mod leases;
mod ledger;
mod limits;
mod subscribers;
mod topic;
