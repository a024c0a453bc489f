//! Where a message comes from that the hub sends by itself: a step of a saga, or a run of a schedule.
//!
//! Stores keep these types as JSON under a checksum, so do not reorder their fields.

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

pub use crate::enums::SagaPhase;
use crate::id::{SagaId, ScheduleName, StepName};

/// The step of a saga that a message belongs to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct SagaOrigin {
    /// The saga.
    #[cfg_attr(feature = "openapi", schema(value_type = String, format = "uuid"))]
    pub id: SagaId,
    /// The name of the step.
    #[cfg_attr(feature = "openapi", schema(value_type = String))]
    pub step: StepName,
    /// Whether the message does the step, or undoes it.
    pub phase: SagaPhase,
}

/// What a participant learns about a saga.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct SagaContext {
    /// The saga.
    #[cfg_attr(feature = "openapi", schema(value_type = String, format = "uuid"))]
    pub id: SagaId,
    /// The name of the step.
    #[cfg_attr(feature = "openapi", schema(value_type = String))]
    pub step: StepName,
    /// Whether to do the step, or to undo it.
    pub phase: SagaPhase,
    /// The replies to the actions that are done, by step. Null stands for one that is empty, or is named in
    /// `dropped_replies`.
    #[cfg_attr(feature = "openapi", schema(value_type = Object))]
    pub replies: Box<RawValue>,
    /// The steps whose reply the saga does not have, although there may have been one. Absent if empty.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(feature = "openapi", schema(value_type = Vec<String>))]
    pub dropped_replies: Vec<StepName>,
    /// The values of the signals so far, by step. Only in a saga of which a step waits.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(value_type = Option<Object>))]
    pub signals: Option<Box<RawValue>>,
    /// Whether this step waits for a signal. Its compensation must then keep a late signal from taking
    /// effect.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub waits: bool,
}

/// The run of a schedule that has sent a message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ScheduleOrigin {
    /// The schedule.
    #[cfg_attr(feature = "openapi", schema(value_type = String))]
    pub name: ScheduleName,
    /// When the run was due, in the schedule's time zone.
    #[cfg_attr(feature = "openapi", schema(format = DateTime))]
    pub scheduled_at: String,
}
