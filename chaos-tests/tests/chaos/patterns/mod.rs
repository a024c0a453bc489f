//! Topics, order, pull, deferral, replies, sagas and schedules, under faults and at their limits.

mod access;
pub(crate) mod api;
mod backfill;
mod data_loss;
mod dead_letter_limit;
mod erasure;
mod history;
mod leases;
mod ledger;
mod limits;
mod reused_names;
mod saga_banks;
mod sagas;
pub(crate) mod server;
mod strict;
mod subscribers;
mod topic;
mod waiting_sagas;
