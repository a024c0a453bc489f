//! The bodies of `/api/v1/revocations`.

mod input;
mod view;

pub use input::RevocationInput;
pub use view::{RevocationPage, RevocationView};
