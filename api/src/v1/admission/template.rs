//! Admits a message that the hub sends later, for a saga or a schedule.

use hub_core::error::{FieldError, code};
use hub_core::json::pointer;
use hub_core::message::{Draft, MessageContext, MessageInput, Template};
use serde_json::value::RawValue;

use super::admit::not_json;
use super::{Admission, AdmissionResult, LookupCache};
use crate::json::{Shape, shape_of};
use crate::problem::Problem;

impl Admission<'_> {
    /// Checks the message as a send does. It may have only the `allowed` fields, and `complete` adds those
    /// that the request gives elsewhere. The inner error lists the fields of the message that are wrong. With
    /// `allow_unregistered`, the caller checks the access rules.
    pub(crate) async fn admit_template(
        &self,
        message: &RawValue,
        allowed: &[&str],
        complete: impl FnOnce(&mut MessageInput),
    ) -> Result<Result<Template, Vec<FieldError>>, Problem> {
        let errors = check_field_names(message, allowed);
        if !errors.is_empty() {
            return Ok(Err(errors));
        }
        let text = message.get();
        let mut draft = Draft::parse(text).map_err(|error| not_json(text, error))?;
        complete(&mut draft.input);
        let mut cache = LookupCache::for_template(self.hub);
        // The caller is about to register the target, perhaps with other message types.
        if let Some(target) = draft.input.target_service.as_deref().filter(|_| self.allow_unregistered) {
            cache.forget_service(target);
        }
        if self.allow_unregistered {
            cache.forget_access_rules();
        }

        let mut errors = match self.admit_draft(draft, text, MessageContext::default(), &mut cache).await {
            Ok(AdmissionResult::New(message)) => return Ok(Ok(message.into())),
            Ok(AdmissionResult::Rejected(problem)) | Err(problem) => problem.into_fields("")?,
            // Only a message with a key can be a repeat.
            Ok(AdmissionResult::PossibleRepeat(_)) => return Err(Problem::internal()),
        };
        // A 404 would say that the saga or the schedule is missing.
        for error in errors.iter_mut().filter(|error| error.code == code::UNKNOWN_TARGET) {
            error.code = code::INVALID_FIELDS;
        }
        Ok(Err(errors))
    }
}

fn check_field_names(message: &RawValue, allowed: &[&str]) -> Vec<FieldError> {
    let Shape::Object(fields) = shape_of(message) else {
        return vec![FieldError::invalid("", "must be an object with message_type and content")];
    };
    let others = fields.iter().filter(|(name, _)| !allowed.contains(&name.as_ref()));
    others
        .map(|(name, _)| {
            FieldError::invalid(
                pointer(name),
                format!("is not one of the fields allowed here: {}", allowed.join(", ")),
            )
        })
        .collect()
}
