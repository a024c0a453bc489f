//! The requests with which an operator resolves a branch of a transaction, or moves a stuck saga on.

use serde::Serialize;

use crate::enums::SagaResolution;
use crate::id::StepName;

/// How a branch was resolved by hand.
#[derive(Clone, Debug, Default, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[cfg_attr(feature = "openapi", schema(example = json!({"note": "booked the refund in the ledger, ticket 4711"})))]
pub struct ResolveInput {
    /// A note for the audit log, 1 to 200 bytes.
    #[cfg_attr(feature = "openapi", schema(min_length = 1, max_length = 200))]
    pub note: String,
}

/// What an operator has checked before a retry.
#[derive(Clone, Copy, Debug, Default, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[cfg_attr(feature = "openapi", schema(example = json!({"nothing_undone": true})))]
pub struct SagaRetryInput {
    /// Confirms that no participant has compensated a step. Required if a restore has stopped a saga that has
    /// a compensation, before or at its pivot.
    #[cfg_attr(feature = "openapi", schema(required = false))]
    pub nothing_undone: bool,
}

/// What an operator has found, or done by hand.
#[derive(Clone, Debug, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[cfg_attr(feature = "openapi", schema(example = json!({"outcome": "done", "note": "refunded by bank transfer"})))]
pub struct SagaResolveInput {
    /// `done`: the work of the stuck action or compensation is done. `failed`, only for the pivot: it has not
    /// happened.
    pub outcome: SagaResolution,
    /// What you have done or found, in at most 200 bytes.
    #[cfg_attr(feature = "openapi", schema(min_length = 1, max_length = 200))]
    pub note: String,
    /// If set, the call is refused unless the saga is stuck at this step.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(value_type = Option<String>))]
    pub step: Option<StepName>,
}
