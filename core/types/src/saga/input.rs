//! The requests that start, signal and abort a saga, and those with which an operator moves it on.

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use serde_with::{As, DefaultOnNull, skip_serializing_none};

use crate::enums::SagaResolution;
use crate::id::{ServiceName, StepName};

/// A saga to start. The whole body has at most 64 KiB.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[cfg_attr(feature = "openapi", schema(example = json!({"timeout_seconds": 300, "steps": [{
    "name": "reserve",
    "target_service": "demo",
    "action": {"message_type": "stock.reserve", "content": {"item": "lamp"}},
    "compensation": {"message_type": "stock.release", "content": {"item": "lamp"}}
}]})))]
pub struct SagaInput<'a> {
    /// The sender of its messages: the token's own service, which is also the default.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<String>, min_length = 1, max_length = 100, pattern = "^[a-z0-9][a-z0-9._-]*$"))]
    pub sender_service: Option<ServiceName>,
    /// Its name among the sagas of its sender, such as `order-7`. A key starts another saga only after its
    /// last one was compensated.
    #[cfg_attr(feature = "openapi", schema(min_length = 1, max_length = 128))]
    pub key: Option<String>,
    /// The time for all actions before the pivot; default 300. After that, the saga compensates. Waits do not
    /// count.
    #[cfg_attr(feature = "openapi", schema(minimum = 1, maximum = 604_800))]
    pub timeout_seconds: Option<u32>,
    /// The steps, in order.
    #[cfg_attr(feature = "openapi", schema(min_items = 1, max_items = 20))]
    pub steps: Vec<SagaStepInput<'a>>,
    /// Asks for a message when the saga has ended.
    pub on_end: Option<SagaEndInput<'a>>,
    /// The tenant of all its messages.
    #[cfg_attr(feature = "openapi", schema(min_length = 1, max_length = 128))]
    pub tenant: Option<String>,
}

/// The message that the sender service gets once the saga is completed or compensated. Its content is a
/// `SagaEnd`.
#[skip_serializing_none]
#[derive(Clone, Debug, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct SagaEndInput<'a> {
    /// Type of the message.
    #[cfg_attr(feature = "openapi", schema(min_length = 1, max_length = 100))]
    pub message_type: String,
    /// Any JSON that the handler needs, such as the id of an order.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<Value>))]
    pub context: Option<&'a RawValue>,
}

/// A step of a saga. It needs an `action`, a `wait`, or both.
#[skip_serializing_none]
#[derive(Clone, Debug, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct SagaStepInput<'a> {
    /// Its name, unique within the saga.
    #[cfg_attr(feature = "openapi", schema(value_type = String, min_length = 1, max_length = 100, pattern = "^[a-z0-9][a-z0-9._-]*$"))]
    pub name: StepName,
    /// The participant: a registered service. Required with `action`, and not allowed without it.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<String>, min_length = 1, max_length = 100, pattern = "^[a-z0-9][a-z0-9._-]*$"))]
    pub target_service: Option<ServiceName>,
    /// The message that does the step.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<SagaMessageInput>))]
    pub action: Option<&'a RawValue>,
    /// The message that undoes it. Not allowed for the pivot and later steps.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<SagaMessageInput>))]
    pub compensation: Option<&'a RawValue>,
    /// The step cannot be undone: once it is done, the saga only goes forward. At most one step is the pivot.
    /// If a saga has a compensation and names no pivot, a single action after its last compensation or wait
    /// is the pivot, unless it says `false`. Of several such actions, one must say `true`, or all `false`.
    pub pivot: Option<bool>,
    /// The step is done only when its signal has come, too. Not allowed for the pivot and later steps.
    pub wait: Option<SagaWaitInput>,
}

impl SagaStepInput<'_> {
    /// A step that has only its name so far.
    #[must_use]
    pub const fn new(name: StepName) -> Self {
        Self { name, target_service: None, action: None, compensation: None, pivot: None, wait: None }
    }
}

/// The wait of a step for its signal.
#[derive(Clone, Debug, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct SagaWaitInput {
    /// Counted from the success of the action, or from when a step without one is reached. After that, the
    /// saga compensates.
    #[cfg_attr(feature = "openapi", schema(minimum = 1, maximum = 7_776_000))]
    pub timeout_seconds: u32,
}

/// The action or the compensation of a step. The fields are those of any message.
#[skip_serializing_none]
#[derive(Clone, Debug, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct SagaMessageInput {
    /// Type of the message.
    #[cfg_attr(feature = "openapi", schema(min_length = 1, max_length = 100))]
    pub message_type: String,
    /// Any JSON.
    #[cfg_attr(feature = "openapi", schema(value_type = Value))]
    pub content: Box<RawValue>,
    /// Without a `correlation_id`, the message gets `saga:ID`.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<Object>))]
    pub metadata: Option<Box<RawValue>>,
    /// Messages with higher priority go first within a target; default 4.
    #[cfg_attr(feature = "openapi", schema(minimum = 0, maximum = 9))]
    pub priority: Option<u8>,
    /// Retries after the first attempt; default: the service's setting, or else the hub's.
    #[cfg_attr(feature = "openapi", schema(minimum = 0, maximum = 100))]
    pub max_retries: Option<u8>,
}

/// Names the newest saga that a service has started with a key.
#[skip_serializing_none]
#[derive(Clone, Debug, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[cfg_attr(feature = "openapi", schema(example = json!({"key": "order-7"})))]
pub struct SagaKeyInput {
    /// The saga's sender; default: the token's own service.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<String>, min_length = 1, max_length = 100, pattern = "^[a-z0-9][a-z0-9._-]*$"))]
    pub sender_service: Option<ServiceName>,
    /// The saga's key.
    #[cfg_attr(feature = "openapi", schema(min_length = 1, max_length = 128))]
    pub key: String,
}

/// A signal for a step that waits.
#[skip_serializing_none]
#[derive(Clone, Debug, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[cfg_attr(feature = "openapi", schema(example = json!({"step": "pay", "value": {"charge": "ch_1"}})))]
pub struct SagaSignalInput<'a> {
    /// The name of the step.
    #[cfg_attr(feature = "openapi", schema(value_type = String, min_length = 1, max_length = 100, pattern = "^[a-z0-9][a-z0-9._-]*$"))]
    pub step: StepName,
    /// Any JSON of at most 4 KiB; default null. Later steps, compensations and the end message get it in
    /// `signals`.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<Value>))]
    pub value: Option<&'a RawValue>,
    /// A reason, in place of `value`: the saga compensates.
    #[cfg_attr(feature = "openapi", schema(min_length = 1, max_length = 1024))]
    pub reject: Option<String>,
}

/// A signal for the newest saga with a key.
#[derive(Clone, Debug, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[cfg_attr(feature = "openapi", schema(example = json!({"key": "order-7", "step": "approve", "value": {"by": "ada"}})))]
#[expect(missing_docs, reason = "OpenAPI shows the fields of its parts instead")]
pub struct SagaSignalByKeyInput<'a> {
    #[serde(flatten)]
    #[cfg_attr(feature = "openapi", schema(inline))]
    pub saga: SagaKeyInput,
    #[serde(flatten)]
    #[cfg_attr(feature = "openapi", schema(inline))]
    pub signal: SagaSignalInput<'a>,
}

/// The step whose wait is to end.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[cfg_attr(feature = "openapi", schema(example = json!({"step": "approve"})))]
pub struct SagaExpireInput {
    /// Its name.
    #[cfg_attr(feature = "openapi", schema(value_type = String, min_length = 1, max_length = 100, pattern = "^[a-z0-9][a-z0-9._-]*$"))]
    pub step: StepName,
}

/// What an operator has checked before a retry.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[cfg_attr(feature = "openapi", schema(example = json!({"nothing_undone": true})))]
pub struct SagaRetryInput {
    /// Confirms that no participant has compensated a step. Required if a restore has stopped a saga that has
    /// a compensation, before or at its pivot.
    #[serde(default, deserialize_with = "As::<DefaultOnNull>::deserialize")]
    pub nothing_undone: bool,
}

/// What an operator has found, or done by hand.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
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
