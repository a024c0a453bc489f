//! The parameters that many calls take, as the OpenAPI document describes them.

use utoipa::openapi::path::{Parameter, ParameterBuilder, ParameterIn};
use utoipa::openapi::{Object, Ref, RefOr, Required, Schema, Type};
use utoipa::{IntoParams, ToSchema as _};

use crate::enums::Consistency;

/// `consistency`: how fresh the response must be.
pub(crate) struct ConsistencyParam;

/// `Hub-Reason`: why an operator makes a change.
pub(crate) struct ReasonHeader;

/// `Idempotency-Key` of a change to the control state.
pub(crate) struct IdempotencyKeyHeader;

impl IntoParams for ConsistencyParam {
    fn into_params(_: impl Fn() -> Option<ParameterIn>) -> Vec<Parameter> {
        let description = "`stale`: this node's own state, which may lag; default `linearizable`.";
        optional(
            "consistency",
            ParameterIn::Query,
            description,
            Ref::from_schema_name(Consistency::name()).into(),
        )
    }
}

impl IntoParams for ReasonHeader {
    fn into_params(_: impl Fn() -> Option<ParameterIn>) -> Vec<Parameter> {
        header("Hub-Reason", "The reason, for the audit log.")
    }
}

impl IntoParams for IdempotencyKeyHeader {
    fn into_params(_: impl Fn() -> Option<ParameterIn>) -> Vec<Parameter> {
        let description = "Up to 255 characters, quoted or not; remembered for a minute.";
        header("Idempotency-Key", description)
    }
}

fn header(name: &str, description: &str) -> Vec<Parameter> {
    optional(name, ParameterIn::Header, description, Object::with_type(Type::String).into())
}

fn optional(name: &str, location: ParameterIn, description: &str, schema: RefOr<Schema>) -> Vec<Parameter> {
    let parameter = ParameterBuilder::new()
        .name(name)
        .parameter_in(location)
        .required(Required::False)
        .description(Some(description))
        .schema(Some(schema));
    vec![parameter.build()]
}
