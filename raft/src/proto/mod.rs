//! The messages between nodes and in the log, and their conversion to and from openraft's types. openraft's types are never
//! serialised directly.

mod convert;
#[cfg(test)]
mod golden;
mod unary;

pub(crate) use convert::{
    Malformed, append_reply_from, append_reply_to, append_request_from, append_request_to, log_id_from,
    log_id_to, membership_from, membership_to, state_from, state_to, transfer_reply_from, transfer_reply_to,
    vote_from, vote_reply_from, vote_reply_to, vote_to,
};
pub(crate) use unary::MAX_MESSAGE;

#[expect(
    unreachable_pub,
    clippy::allow_attributes,
    clippy::doc_markdown,
    clippy::all,
    reason = "generated from proto/hub_raft.proto, which says what each message means"
)]
mod generated {
    use super::unary::{self, unary_service};

    include!("../../proto/hub_raft.rs");
}
pub(crate) use generated::*;
