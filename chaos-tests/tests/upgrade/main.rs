//! This version beside the last release, both as real processes.

mod command_line;
mod empty_folder;
mod files;
mod harness;
mod old_formats;
mod rolling;
mod snapshots;
