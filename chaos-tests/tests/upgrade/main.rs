//! This version beside the last release, both as real processes.

mod command_line;
mod files;
mod from_0_1;
mod harness;
mod rolling;
mod snapshots;
