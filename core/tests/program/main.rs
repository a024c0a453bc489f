//! Tests of the domain as a whole: in the bytes of every release, and against plain models.

#![cfg(test)]

mod golden;
mod properties;
