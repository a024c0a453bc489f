//! Extracts the parts of a request for the handlers; each has its own problem.

mod body;
mod caller;
mod conditions;
mod cookie;
mod half_close;
mod params;
mod tenant;

pub(crate) use body::{
    MediaType, has_no_body, is_json, read_body, read_optional_body, read_priority_body, reject_body,
    reject_untyped_body,
};
pub(crate) use caller::{Caller, bearer_token, presented_token};
pub(crate) use conditions::{IfMatch, has_current_etag, if_match, if_none_match_any, reject_preconditions};
pub use cookie::SESSION_COOKIE;
pub(crate) use cookie::{MAX_TOKEN_BYTES, session_cookie};
pub(crate) use half_close::HalfClose;
pub(crate) use params::{
    Params, bad_field, bad_path, fingerprint, idempotency_key, message_id, one_of, request_id, service_name,
    transaction_id,
};
pub(crate) use tenant::{tenant_of, without_tenants};
