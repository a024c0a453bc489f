//! The parameters that many calls take, as the OpenAPI document describes them.

use utoipa::IntoParams;
use utoipa::openapi::Required;
use utoipa::openapi::path::{Parameter, ParameterBuilder, ParameterIn};
use utoipa::openapi::schema::{Object, Type};

/// `consistency`: how fresh the answer must be.
pub(crate) struct Freshness;

/// `Hub-Reason`: why an operator makes a change.
pub(crate) struct HubReason;

/// `Idempotency-Key` of a change to the control state.
pub(crate) struct RepeatKey;

impl IntoParams for Freshness {
    fn into_params(_: impl Fn() -> Option<ParameterIn>) -> Vec<Parameter> {
        let about = "`stale`: this node's own state, which may lag; default `linearizable`.";
        optional("consistency", ParameterIn::Query, about)
    }
}

impl IntoParams for HubReason {
    fn into_params(_: impl Fn() -> Option<ParameterIn>) -> Vec<Parameter> {
        optional("Hub-Reason", ParameterIn::Header, "The reason, for the audit log.")
    }
}

impl IntoParams for RepeatKey {
    fn into_params(_: impl Fn() -> Option<ParameterIn>) -> Vec<Parameter> {
        let about = "Up to 255 characters, quoted or not; remembered for a minute.";
        optional("Idempotency-Key", ParameterIn::Header, about)
    }
}

fn optional(name: &str, place: ParameterIn, about: &str) -> Vec<Parameter> {
    let parameter = ParameterBuilder::new()
        .name(name)
        .parameter_in(place)
        .required(Required::False)
        .description(Some(about))
        .schema(Some(Object::with_type(Type::String)));
    vec![parameter.build()]
}
