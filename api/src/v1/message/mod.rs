//! Messages: sending them one by one or in batches, showing and cancelling them.

mod batch;
mod batch_body;
mod filter;
mod input;
mod join;
mod rate;
mod read;
mod repeat;
mod send;
mod two_phase;
mod view;
mod waiting;

pub use batch::{BatchItem, BatchView};
pub use input::{BatchInput, CheckInput, MessageInput};
pub use send::AcceptedView;
pub use view::{AttemptView, CancelledView, HeldView, MessagePage, MessageView};
pub use waiting::WaitingFor;

pub(super) use waiting::{held_open, obstacle};

pub(super) use filter::{NAME, READERS, list_query, visible_to};
pub(super) use join::{Sending, join};
pub(super) use read::{changeable, conflict, find, read_fault};
pub(super) use send::REPLAYED;
pub(super) use view::{id_view, page_answer, preview_answer};

use crate::operations::operations;

operations! {
    frequent: [send::send, read::list, batch::send_batch, read::get, two_phase::confirm, two_phase::discard],
    rare: [read::cancel],
}
