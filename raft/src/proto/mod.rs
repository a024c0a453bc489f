//! The messages between nodes and in the log, and their conversion to and from openraft's types. openraft's
//! types are never serialised directly.

mod convert;
#[cfg(test)]
mod golden;
mod unary;

pub(crate) use convert::{
    Malformed, append_reply_from_proto, append_reply_to_proto, append_request_from_proto,
    append_request_to_proto, log_id_from_proto, log_id_to_proto, membership_from_proto, membership_to_proto,
    state_from_proto, state_to_proto, transfer_reply_from_proto, transfer_reply_to_proto, vote_from_proto,
    vote_reply_from_proto, vote_reply_to_proto, vote_to_proto,
};
pub(crate) use unary::MAX_MESSAGE_SIZE;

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
