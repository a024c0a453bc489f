//! The fan-out, over the embedded store.
