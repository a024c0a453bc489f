//! Lets `cargo run` and `cargo test --workspace` share one build of the program and its dependencies.
//!
//! Cargo gives a dependency all features that the selected packages ask for, and compiles it again, with
//! everything above it, for each other set. This crate has no code: it asks for the features that tests add.
//! It is a default member, so a plain `cargo run` selects it. Nothing depends on it, so `-p message-hub` and
//! `cargo install` leave it out.
//!
//! `cli/tests/program/features.rs` says which features are missing here.
