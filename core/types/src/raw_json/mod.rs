//! Users' JSON as text. A [`serde_json::Value`] cannot hold all that the hub accepts: it rounds numbers,
//! sorts members, and refuses `1e400`, half an emoji and deep nesting.

mod format;
mod response;

pub use format::{compact, pretty};
pub use response::parse_response;
