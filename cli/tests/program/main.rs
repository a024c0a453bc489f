//! Tests of the command line, of rules for the whole project, and a few of a real cluster. They are one
//! program because each of them would have to link the whole hub.

#![cfg(test)]

mod dependencies;
mod docs;
mod failover;
mod features;
mod house;
mod layering;
mod participant;
mod store;
#[expect(dead_code, reason = "only the tier `cluster` uses all of it")]
#[path = "../support/mod.rs"]
mod support;
mod surfaces;
mod tiers;
mod transactions;
