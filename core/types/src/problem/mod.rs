//! Problems (RFC 9457): the body of every response that is not a success.

mod read;
mod view;

pub use read::strip_errors_hint;
pub use view::{BranchVote, FieldProblem, Problem};
