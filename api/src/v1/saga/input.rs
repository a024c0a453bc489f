//! The bodies of requests about sagas: their description for the OpenAPI document, and how they are read.

use std::sync::Arc;

use hub_core::error::FieldError;
use hub_core::id::{ServiceName, StepName};
use hub_core::message::{Fingerprint, MessageInput, Template, check_tenant, is_ordering_key};
use hub_core::saga::{Definition, MAX_STEPS, MAX_TIMEOUT_S, MAX_WAIT_S, Saga, Step};
use hub_types::enums::SagaResolution;
use hub_types::resolve::SagaResolveInput;
use serde_json::value::RawValue;
use serde_json::{Value, json};
use utoipa::ToSchema;

use crate::extract::{Caller, bad_field};
use crate::json::{self, Reader, shape_of};
use crate::problem::Problem;
use crate::v1::admission::Admission;
use crate::v1::note::read_note;

const DEFAULT_TIMEOUT_S: u32 = 300;
const MESSAGE_FIELDS: [&str; 5] = ["message_type", "content", "metadata", "priority", "max_retries"];

/// A saga to start. The whole body has at most 64 KiB.
#[derive(ToSchema)]
#[schema(example = json!({"timeout_seconds": 300, "steps": [{
    "name": "reserve",
    "target_service": "demo",
    "action": {"message_type": "stock.reserve", "content": {"item": "lamp"}},
    "compensation": {"message_type": "stock.release", "content": {"item": "lamp"}}
}]}))]
pub(super) struct SagaInput<'a> {
    /// The sender of its messages: the token's own service, which is also the default.
    #[schema(value_type = Option<String>, min_length = 1, max_length = 100, pattern = "^[a-z0-9][a-z0-9._-]*$")]
    sender_service: Option<ServiceName>,
    /// Its name among the sagas of its sender, such as `order-7`. A key starts another saga only after its
    /// last one was compensated.
    #[schema(min_length = 1, max_length = 128)]
    key: Option<String>,
    /// The time for all actions before the pivot; default 300. After that, the saga compensates. Waits do not
    /// count.
    #[schema(minimum = 1, maximum = 604_800)]
    timeout_seconds: Option<u32>,
    /// The steps, in order.
    #[schema(min_items = 1, max_items = 20)]
    steps: Vec<SagaStepInput<'a>>,
    /// Asks for a message when the saga has ended.
    on_end: Option<SagaEndInput<'a>>,
    /// The tenant of all its messages.
    #[schema(min_length = 1, max_length = 128)]
    tenant: Option<String>,
}

/// The message that the sender service gets once the saga is completed or compensated. Its content is a
/// `SagaEnd`.
#[derive(ToSchema)]
struct SagaEndInput<'a> {
    /// Type of the message.
    #[schema(min_length = 1, max_length = 100)]
    message_type: String,
    /// Any JSON that the handler needs, such as the id of an order.
    #[schema(value_type = Option<Value>)]
    context: Option<&'a RawValue>,
}

/// A step of a saga. It needs an `action`, a `wait`, or both.
#[derive(ToSchema)]
struct SagaStepInput<'a> {
    /// Its name, unique within the saga.
    #[schema(value_type = String, min_length = 1, max_length = 100, pattern = "^[a-z0-9][a-z0-9._-]*$")]
    name: StepName,
    /// The participant: a registered service. Required with `action`, and not allowed without it.
    #[schema(value_type = Option<String>, min_length = 1, max_length = 100, pattern = "^[a-z0-9][a-z0-9._-]*$")]
    target_service: Option<ServiceName>,
    /// The message that does the step.
    #[schema(value_type = Option<SagaMessageInput>)]
    action: Option<&'a RawValue>,
    /// The message that undoes it. Not allowed for the pivot and later steps.
    #[schema(value_type = Option<SagaMessageInput>)]
    compensation: Option<&'a RawValue>,
    /// The step cannot be undone: once it is done, the saga only goes forward. At most one step is the pivot.
    /// If a saga has a compensation and names no pivot, a single action after its last compensation or wait
    /// is the pivot, unless it says `false`. Of several such actions, one must say `true`, or all `false`.
    pivot: Option<bool>,
    /// The step is done only when its signal has come, too. Not allowed for the pivot and later steps.
    wait: Option<SagaWaitInput>,
}

/// The wait of a step for its signal.
#[derive(ToSchema)]
struct SagaWaitInput {
    /// Counted from the success of the action, or from when a step without one is reached. After that, the
    /// saga compensates.
    #[schema(minimum = 1, maximum = 7_776_000)]
    timeout_seconds: u32,
}

/// Names the newest saga that a service has started with a key.
#[derive(ToSchema)]
#[schema(as = SagaKeyInput, example = json!({"key": "order-7"}))]
pub(super) struct SagaKey {
    /// The saga's sender; default: the token's own service.
    #[schema(value_type = Option<String>, min_length = 1, max_length = 100, pattern = "^[a-z0-9][a-z0-9._-]*$")]
    sender_service: Option<ServiceName>,
    /// The saga's key.
    #[schema(min_length = 1, max_length = 128)]
    pub(super) key: String,
}

impl SagaKey {
    pub(super) fn read(reader: &mut Reader<'_, '_, '_>) -> Self {
        Self {
            sender_service: reader.parsed("sender_service"),
            key: reader.required("key", read_key).unwrap_or_default(),
        }
    }

    pub(super) fn sender<'a>(&'a self, caller: &'a Caller) -> Result<&'a ServiceName, Problem> {
        self.sender_service.as_ref().or(caller.0.service.as_ref()).ok_or_else(no_sender)
    }
}

fn no_sender() -> Problem {
    bad_field("/sender_service", "is required: the token speaks for no service")
}

fn read_key(reader: &mut Reader<'_, '_, '_>, name: &str) -> Option<String> {
    let key = reader.string(name)?;
    if !is_ordering_key(&key) {
        reader.invalid(name, "must be 1 to 128 characters, none of them a control character");
    }
    Some(key)
}

/// The step that a request names in `step`, with its index. It must be one that waits.
pub(super) fn waiting_step<'a>(saga: &'a Saga, name: &StepName) -> Result<(usize, &'a Step), Problem> {
    saga.definition.waiting_step(name).ok_or_else(|| {
        let waiting = saga.definition.steps.iter().filter(|step| step.wait_s.is_some());
        let names: Vec<&str> = waiting.map(|step| step.name.as_str()).collect();
        let choice = if names.is_empty() { "it has none".to_owned() } else { names.join(", ") };
        bad_field("/step", format!("must be a step of the saga that waits for a signal: {choice}"))
    })
}

/// The action or the compensation of a step. The fields are those of any message.
#[derive(ToSchema)]
#[expect(dead_code, reason = "it only describes `MESSAGE_FIELDS`")]
struct SagaMessageInput {
    /// Type of the message.
    #[schema(min_length = 1, max_length = 100)]
    message_type: String,
    /// Any JSON.
    content: Value,
    /// Without a `correlation_id`, the message gets `saga:ID`.
    #[schema(value_type = Option<Object>)]
    metadata: Option<Value>,
    /// Messages with higher priority go first within a target; default 4.
    #[schema(minimum = 0, maximum = 9)]
    priority: Option<u8>,
    /// Retries after the first attempt; default: the service's setting, or else the hub's.
    #[schema(minimum = 0, maximum = 100)]
    max_retries: Option<u8>,
}

impl<'a> SagaInput<'a> {
    pub(super) fn parse(body: &'a [u8]) -> Result<Self, Problem> {
        let read_steps = |reader: &mut Reader<'a, '_, '_>, name: &str| {
            reader.array(name, MAX_STEPS, |step, path, errors| {
                SagaStepInput::read(Reader::new(shape_of(step), path, errors))
            })
        };
        json::read_valid(body, |reader| Self {
            sender_service: reader.parsed("sender_service"),
            key: read_key(reader, "key"),
            tenant: reader.string("tenant"),
            timeout_seconds: reader.number("timeout_seconds", 1, MAX_TIMEOUT_S),
            steps: reader.required("steps", read_steps).unwrap_or_default(),
            on_end: reader.object("on_end", |reader| SagaEndInput {
                message_type: reader.required("message_type", Reader::string).unwrap_or_default(),
                context: reader.value("context"),
            }),
        })
    }

    /// Checks the steps against the registry, the caller's rights, and the rules of sagas.
    pub(super) async fn admit(
        self,
        admission: &Admission<'_>,
        idempotency_key: Option<(Arc<str>, Fingerprint)>,
    ) -> Result<Definition, Problem> {
        let caller = &admission.caller.0;
        let sender = self.sender_service.or_else(|| caller.service.clone()).ok_or_else(no_sender)?;
        admission.caller.require_sender(&sender)?;
        if let Some(tenant) = &self.tenant {
            check_tenant(tenant).map_err(|detail| bad_field("/tenant", detail))?;
        }

        let mut steps = Vec::new();
        let mut errors = Vec::new();
        for (index, step) in self.steps.iter().enumerate() {
            let mut own_errors = Vec::new();
            steps.extend(step.admit(admission, &sender, &mut own_errors).await?);
            errors.extend(own_errors.into_iter().map(|error| error.with_prefix(&format!("/steps/{index}"))));
        }
        let on_end = match &self.on_end {
            Some(on_end) => on_end.admit(admission, &sender, &mut errors).await?,
            None => None,
        };

        let mut definition = Definition {
            owner: caller.subject.as_str().into(),
            idempotency_key,
            key: self.key.map(Arc::from),
            timeout_s: self.timeout_seconds.unwrap_or(DEFAULT_TIMEOUT_S),
            steps,
            on_end,
            traceparent: admission.trace.parent.clone(),
        };
        let tenant = self.tenant.map(Arc::from);
        definition.templates_mut().for_each(|template| template.tenant.clone_from(&tenant));

        if errors.is_empty() {
            errors = definition.check();
        }
        if errors.is_empty() {
            let is_declined =
                |index: usize| self.steps.get(index).is_some_and(|step| step.pivot == Some(false));
            errors.extend(definition.infer_pivot(is_declined).err());
        }
        if errors.is_empty() { Ok(definition) } else { Err(Problem::fields(errors)) }
    }
}

impl<'a> SagaStepInput<'a> {
    fn read(mut reader: Reader<'a, '_, '_>) -> Option<Self> {
        let name = reader.required("name", Reader::parsed);
        let wait = reader.object("wait", |reader| SagaWaitInput {
            timeout_seconds: reader.required_number("timeout_seconds", 1, MAX_WAIT_S).unwrap_or_default(),
        });
        let action =
            if wait.is_some() { reader.value("action") } else { reader.required("action", Reader::value) };
        let target_service = if wait.is_some() && action.is_none() {
            if reader.value("target_service").is_some() {
                reader.invalid(
                    "target_service",
                    "is not allowed without `action`: such a step waits for the sender's signal",
                );
            }
            None
        } else {
            reader.required("target_service", Reader::parsed)
        };
        let compensation = reader.value("compensation");
        let pivot = reader.typed("pivot", "true or false");
        reader.finish();
        Some(Self { name: name?, target_service, action, compensation, pivot, wait })
    }

    /// The result counts only if `errors` stays empty.
    async fn admit(
        &self,
        admission: &Admission<'_>,
        sender: &ServiceName,
        errors: &mut Vec<FieldError>,
    ) -> Result<Option<Step>, Problem> {
        let step = Step {
            name: self.name.clone(),
            target: self.target_service.as_ref().unwrap_or(sender).clone(),
            action: None,
            compensation: None,
            is_pivot: self.pivot.unwrap_or(false),
            wait_s: self.wait.as_ref().map(|wait| wait.timeout_seconds),
        };
        let Some(action) = self.action else {
            if self.compensation.is_some() {
                errors.push(FieldError::invalid(
                    "/compensation",
                    "has nothing to undo: the step has no action",
                ));
            }
            return Ok(Some(step));
        };

        let target = &step.target;
        let obstacle = match admission.hub.target(target, admission.deadline).await? {
            Some(service) => service
                .is_topic()
                .then(|| format!("{target} is a topic, but a step needs a service that replies")),
            None => Some(format!("no service {target} is registered")),
        };
        if let Some(detail) = obstacle {
            errors.push(FieldError::invalid("/target_service", detail));
            return Ok(None);
        }
        let complete = |input: &mut MessageInput| {
            input.sender_service = Some(sender.to_string());
            input.target_service = Some(target.to_string());
        };
        let mut valid = |pointer: &str, result: Result<Template, Vec<FieldError>>| {
            result
                .map_err(|found| errors.extend(found.into_iter().map(|error| error.with_prefix(pointer))))
                .ok()
        };
        let action = valid("/action", admission.admit_template(action, &MESSAGE_FIELDS, complete).await?);
        let compensation = match self.compensation {
            Some(message) => {
                valid("/compensation", admission.admit_template(message, &MESSAGE_FIELDS, complete).await?)
            }
            None => None,
        };
        Ok(action.is_some().then_some(Step { action, compensation, ..step }))
    }
}

impl SagaEndInput<'_> {
    /// Checks it like a message from the sender to itself. The result counts only if `errors` stays empty.
    async fn admit(
        &self,
        admission: &Admission<'_>,
        sender: &ServiceName,
        errors: &mut Vec<FieldError>,
    ) -> Result<Option<Template>, Problem> {
        let Admission { hub, deadline, .. } = *admission;
        if hub.target(sender, deadline).await?.is_none_or(|service| service.is_topic()) {
            let detail = format!("goes to the sender, but no service {sender} is registered");
            errors.push(FieldError::invalid("/on_end", detail));
            return Ok(None);
        }

        // The context becomes a part of the content, and has its limits.
        let context = self.context.map_or("null", RawValue::get);
        let message = format!(r#"{{"message_type":{},"content":[{context}]}}"#, json!(self.message_type));
        let complete = |input: &mut MessageInput| {
            input.sender_service = Some(sender.to_string());
            input.target_service = Some(sender.to_string());
        };
        match admission.admit_template(json::stored(&message)?, &MESSAGE_FIELDS, complete).await? {
            Ok(template) => Ok(Some(Template { content: context.into(), ..template })),
            Err(found) => {
                for error in found {
                    let field = if error.pointer == "/content" { "/context" } else { &error.pointer };
                    errors.push(FieldError { pointer: format!("/on_end{field}"), ..error });
                }
                Ok(None)
            }
        }
    }
}

pub(super) fn read_resolve(reader: &mut Reader<'_, '_, '_>) -> SagaResolveInput {
    let outcomes = [SagaResolution::Done, SagaResolution::Failed];

    SagaResolveInput {
        outcome: reader
            .required("outcome", |reader, name| reader.choice(name, &outcomes, <&str>::from))
            .unwrap_or(SagaResolution::Failed),
        note: read_note(reader),
        step: reader.parsed("step"),
    }
}
