//! Tests of the domain as a whole: in the bytes of every release, and against reference models.

#![cfg(test)]

mod golden;
mod properties;
