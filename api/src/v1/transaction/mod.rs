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

operations!(
    begin::begin,
    list::list,
    operate::pause,
    operate::resume,
    read::get,
    read::outcome,
    join::enlist,
    join::attach,
    join::renew,
    operate::resolve,
    decide::prepare,
    decide::commit,
    decide::roll_back
);
