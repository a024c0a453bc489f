//! Distributed transactions: beginning, joining, deciding and showing them.

mod begin;
mod decide;
mod find;
mod input;
mod item;
mod join;
mod list;
mod operate;
mod parse;
mod read;
mod view;
mod waiting;

pub use input::{AttachInput, EnlistInput, ParticipantInput, RenewInput, ResolveInput, TransactionInput};
pub use item::{PauseView, PausedView, TransactionItem, TransactionPage};
pub use view::{
    AttachedView, BegunView, BranchView, DecidedView, OutcomeView, Phase2, PreparedView, SplitView, StepView,
    TransactionView,
};

pub use crate::branch_vote::BranchVote;

pub(super) use find::{Found, find, may_send_in};

use crate::operations::operations;

operations! {
    frequent: [
        begin::begin,
        read::get,
        read::outcome,
        join::enlist,
        join::attach,
        join::renew,
        decide::prepare,
        decide::commit,
        decide::roll_back,
    ],
    rare: [list::list, operate::pause, operate::resume, operate::resolve],
}
