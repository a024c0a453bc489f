//! The bodies of requests about sagas: their description for the OpenAPI document, and how they are read.

use std::sync::Arc;

use hub_core::error::FieldError;
use hub_core::id::{ServiceName, StepName};
use hub_core::message::{Fingerprint, MessageInput, Template, check_tenant};
use hub_core::saga::{Definition, MAX_STEPS, MAX_TIMEOUT_S, Step};
use hub_types::enums::SagaResolution;
use hub_types::resolve::SagaResolveInput;
use serde_json::value::RawValue;
use serde_json::{Value, json};
use utoipa::ToSchema;

use crate::extract::bad_field;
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
    /// The time for all actions before the pivot; default 300. After that, the saga compensates.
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

/// A step of a saga.
#[derive(ToSchema)]
struct SagaStepInput<'a> {
    /// Its name, unique within the saga.
    #[schema(value_type = String, min_length = 1, max_length = 100, pattern = "^[a-z0-9][a-z0-9._-]*$")]
    name: StepName,
    /// The participant: a registered service.
    #[schema(value_type = String, min_length = 1, max_length = 100, pattern = "^[a-z0-9][a-z0-9._-]*$")]
    target_service: ServiceName,
    /// The message that does the step.
    #[schema(value_type = SagaMessageInput)]
    action: &'a RawValue,
    /// The message that undoes it. Not allowed for the pivot and later steps.
    #[schema(value_type = Option<SagaMessageInput>)]
    compensation: Option<&'a RawValue>,
    /// The step cannot be undone: once it is done, the saga only goes forward. At most one step is the pivot.
    pivot: Option<bool>,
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
        key: Option<(Arc<str>, Fingerprint)>,
    ) -> Result<Definition, Problem> {
        let caller = &admission.caller.0;
        let sender = self.sender_service.or_else(|| caller.service.clone());
        let sender = sender
            .ok_or_else(|| bad_field("/sender_service", "is required: the token speaks for no service"))?;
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
            key,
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
        if errors.is_empty() { Ok(definition) } else { Err(Problem::fields(errors)) }
    }
}

impl<'a> SagaStepInput<'a> {
    fn read(mut reader: Reader<'a, '_, '_>) -> Option<Self> {
        let name = reader.required("name", Reader::parsed);
        let target_service = reader.required("target_service", Reader::parsed);
        let action = reader.required("action", Reader::value);
        let compensation = reader.value("compensation");
        let pivot = reader.typed("pivot", "true or false");
        reader.finish();
        Some(Self { name: name?, target_service: target_service?, action: action?, compensation, pivot })
    }

    /// The result counts only if `errors` stays empty.
    async fn admit(
        &self,
        admission: &Admission<'_>,
        sender: &ServiceName,
        errors: &mut Vec<FieldError>,
    ) -> Result<Option<Step>, Problem> {
        let target = &self.target_service;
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
        let action =
            valid("/action", admission.admit_template(self.action, &MESSAGE_FIELDS, complete).await?);
        let compensation = match self.compensation {
            Some(message) => {
                valid("/compensation", admission.admit_template(message, &MESSAGE_FIELDS, complete).await?)
            }
            None => None,
        };
        Ok(action.map(|action| Step {
            name: self.name.clone(),
            action,
            compensation,
            is_pivot: self.pivot.unwrap_or(false),
        }))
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
            .required("outcome", |reader, name| reader.choice(name, &outcomes, SagaResolution::as_str))
            .unwrap_or(SagaResolution::Failed),
        note: read_note(reader),
        step: reader.parsed("step"),
    }
}
