//! Tests of the command line, of the program as a process, and of rules for the whole project. They are one program because
//! each of them would have to link the whole hub.

#![cfg(test)]

mod bench;
mod dependencies;
mod dev;
mod docs;
mod house;
mod layering;
mod participant;
mod probes;
mod process;
mod queues;
mod store;
mod surfaces;
mod transactions;
