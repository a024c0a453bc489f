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

/// `manifest` and `take_over`: the values of a call are a manifest's.
pub(crate) struct ManifestParams;

/// `prune`: a manifest removes what it has set.
pub(crate) struct PruneParam;

impl IntoParams for ManifestParams {
    fn into_params(_: impl Fn() -> Option<ParameterIn>) -> Vec<Parameter> {
        let flag =
            |name, text| optional(name, ParameterIn::Query, text, Object::with_type(Type::Boolean).into());
        let manifest = "With an operator's scope, the values are those of the manifest with the given `label`. \
                        They replace its earlier ones, and override the service's own.";
        let take_over = "With `manifest`: change it even if it carries another label.";
        [flag("manifest", manifest), flag("take_over", take_over)].concat()
    }
}

impl IntoParams for PruneParam {
    fn into_params(_: impl Fn() -> Option<ParameterIn>) -> Vec<Parameter> {
        let description = "With an operator's scope: remove what the manifest with this label has set. A \
                           subscription, schedule or rule stays if other owners have set it, too.";
        optional("prune", ParameterIn::Query, description, Object::with_type(Type::String).into())
    }
}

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
