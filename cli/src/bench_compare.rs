//! The comparison is in `cli/bench`.
