//! Extracts the parts of a request for the handlers; each has its own problem.

mod body;
mod caller;
mod conditions;
mod cookie;
mod half_close;
mod params;
mod trace;

pub(crate) use body::{Media, is_bare, read_any_body, read_body, read_order, refuse_body, refuse_untyped};
pub(crate) use caller::{Caller, bearer};
pub(crate) use conditions::{Expected, has_seen, if_match, no_condition, only_new};
pub use cookie::SESSION_COOKIE;
pub(crate) use cookie::{MAX_TOKEN, session_cookie};
pub(crate) use half_close::HalfClose;
pub(crate) use params::{
    Params, fingerprint, idempotency_key, message_id, one_of, request_id, service_name, transaction_id,
};
pub(crate) use trace::{Asker, Origin, REQUEST_ID, Trace};
