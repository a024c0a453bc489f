//! This version beside the last release, both as real processes.

mod files;
mod rolling;
mod snapshots;
