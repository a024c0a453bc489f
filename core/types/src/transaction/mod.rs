//! The bodies of the routes under `/api/v1/transactions`.

mod input;
mod view;

pub use input::{
    AttachInput, EnlistInput, ParticipantInput, ParticipantOrNameInput, RenewInput, ResolveInput,
    TransactionInput,
};
pub use view::{
    AttachedView, BegunView, BranchView, DecidedView, OutcomeView, PauseView, PausedView, PreparedView,
    SplitView, StepView, TransactionItem, TransactionPage, TransactionView,
};
