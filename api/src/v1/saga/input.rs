//! Reads the request that starts a saga, and checks it against the registry and the caller's rights.

use std::sync::Arc;

use hub_core::error::FieldError;
use hub_core::id::ServiceName;
use hub_core::message::{Fingerprint, MessageInput, Template, check_tenant};
use hub_core::saga::{Definition, MAX_STEPS, MAX_TIMEOUT_S, MAX_WAIT_S, Step};
use hub_types::saga::{SagaEndInput, SagaInput, SagaStepInput, SagaWaitInput};
use serde_json::json;
use serde_json::value::RawValue;

use super::key::{no_sender, read_key};
use crate::extract::bad_field;
use crate::json::{self, Reader, shape_of};
use crate::problem::Problem;
use crate::v1::admission::Admission;

const DEFAULT_TIMEOUT_S: u32 = 300;
/// The fields of [`SagaMessageInput`](hub_types::saga::SagaMessageInput).
const MESSAGE_FIELDS: [&str; 5] = ["message_type", "content", "metadata", "priority", "max_retries"];

pub(super) fn parse<'a>(body: &'a [u8]) -> Result<SagaInput<'a>, Problem> {
    let read_steps = |reader: &mut Reader<'a, '_, '_>, name: &str| {
        reader
            .array(name, MAX_STEPS, |step, path, errors| read_step(Reader::new(shape_of(step), path, errors)))
    };
    json::read_valid(body, |reader| SagaInput {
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
    input: SagaInput<'_>,
    admission: &Admission<'_>,
    idempotency_key: Option<(Arc<str>, Fingerprint)>,
) -> Result<Definition, Problem> {
    let caller = &admission.caller.0;
    let sender = input.sender_service.or_else(|| caller.service.clone()).ok_or_else(no_sender)?;
    admission.caller.require_sender(&sender)?;
    if let Some(tenant) = &input.tenant {
        check_tenant(tenant).map_err(|detail| bad_field("/tenant", detail))?;
    }

    let mut steps = Vec::new();
    let mut errors = Vec::new();
    for (index, step) in input.steps.iter().enumerate() {
        let mut own_errors = Vec::new();
        steps.extend(admit_step(step, admission, &sender, &mut own_errors).await?);
        errors.extend(own_errors.into_iter().map(|error| error.with_prefix(&format!("/steps/{index}"))));
    }
    let on_end = match &input.on_end {
        Some(on_end) => admit_end(on_end, admission, &sender, &mut errors).await?,
        None => None,
    };

    let mut definition = Definition {
        owner: caller.subject.as_str().into(),
        idempotency_key,
        key: input.key.map(Arc::from),
        timeout_s: input.timeout_seconds.unwrap_or(DEFAULT_TIMEOUT_S),
        steps,
        on_end,
        traceparent: admission.trace.parent.clone(),
    };
    let tenant = input.tenant.map(Arc::from);
    definition.templates_mut().for_each(|template| template.tenant.clone_from(&tenant));

    if errors.is_empty() {
        errors = definition.check();
    }
    if errors.is_empty() {
        let is_declined = |index: usize| input.steps.get(index).is_some_and(|step| step.pivot == Some(false));
        errors.extend(definition.infer_pivot(is_declined).err());
    }
    if errors.is_empty() { Ok(definition) } else { Err(Problem::fields(errors)) }
}

fn read_step<'a>(mut reader: Reader<'a, '_, '_>) -> Option<SagaStepInput<'a>> {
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
    Some(SagaStepInput { name: name?, target_service, action, compensation, pivot, wait })
}

/// The result counts only if `errors` stays empty.
async fn admit_step(
    input: &SagaStepInput<'_>,
    admission: &Admission<'_>,
    sender: &ServiceName,
    errors: &mut Vec<FieldError>,
) -> Result<Option<Step>, Problem> {
    let step = Step {
        name: input.name.clone(),
        target: input.target_service.as_ref().unwrap_or(sender).clone(),
        action: None,
        compensation: None,
        is_pivot: input.pivot.unwrap_or(false),
        wait_s: input.wait.as_ref().map(|wait| wait.timeout_seconds),
    };
    let Some(action) = input.action else {
        if input.compensation.is_some() {
            errors.push(FieldError::invalid("/compensation", "has nothing to undo: the step has no action"));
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
        result.map_err(|found| errors.extend(found.into_iter().map(|error| error.with_prefix(pointer)))).ok()
    };
    let action = valid("/action", admission.admit_template(action, &MESSAGE_FIELDS, complete).await?);
    let compensation = match input.compensation {
        Some(message) => {
            valid("/compensation", admission.admit_template(message, &MESSAGE_FIELDS, complete).await?)
        }
        None => None,
    };
    Ok(action.is_some().then_some(Step { action, compensation, ..step }))
}

/// Checks it like a message from the sender to itself. The result counts only if `errors` stays empty.
async fn admit_end(
    input: &SagaEndInput<'_>,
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
    let context = input.context.map_or("null", RawValue::get);
    let message = format!(r#"{{"message_type":{},"content":[{context}]}}"#, json!(input.message_type));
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
