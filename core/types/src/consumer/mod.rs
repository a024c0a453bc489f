//! The bodies of the calls of consumers: services that pull their messages, or defer a pushed one.

mod input;
mod timeout;
mod view;

pub use input::{AckBatchInput, AckInput, ExtendInput, NackInput, ReceiveInput, ReleaseInput, ResultInput};
pub use timeout::{MAX_ATTEMPT_TIMEOUT_MS, timeout_advice};
pub use view::{
    AckBatchItem, AckBatchView, CheckBackList, CheckBackView, LeaseView, ReceivedBatch, ReceivedMessage,
};
