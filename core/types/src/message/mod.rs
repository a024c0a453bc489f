//! The bodies of the routes under `/api/v1/messages`.

pub mod hold;
mod input;
mod outcome;
mod resend;
mod status;
mod view;

pub use input::{BatchInput, CheckInput, MessageContext, MessageInput};
pub use outcome::{AcceptedView, BatchItem, BatchView, CancelledView, HeldView, MessageOutcomeView};
pub use resend::{RESENT_FROM, ResendError, ResendKind};
pub use status::MessageStatus;
pub use view::{AttemptView, CopyView, MessagePage, MessageView, ReplyView, WaitingFor};
