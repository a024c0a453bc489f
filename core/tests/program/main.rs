//! Tests of the domain as a whole: in the bytes of every release, against reference models, and in
//! simulations.

#![cfg(test)]

mod concurrency;
mod flows;
mod golden;
mod properties;
