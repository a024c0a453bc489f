//! The reports of relays and bridges, and what they say about an outbox.

mod input;
mod view;

pub use input::{BridgeRefusals, RelayReportInput};
pub use view::{OutboxView, RelayReportView};
