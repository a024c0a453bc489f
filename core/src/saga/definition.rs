//! What the caller says about a saga, and the rules for it.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::error::FieldError;
use crate::id::StepName;
use crate::message::{Fingerprint, Template};

/// Most steps of a saga.
pub const MAX_STEPS: usize = 20;
/// Most bytes of a definition.
pub const MAX_DEFINITION_BYTES: usize = 64 << 10;
/// The longest timeout: a week.
pub const MAX_TIMEOUT_S: u32 = 7 * 86_400;

/// A step of a saga.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Step {
    /// Its name.
    pub name: StepName,
    /// The message that does it.
    pub action: Template,
    /// The message that undoes it, to the same service.
    pub compensation: Option<Template>,
    /// Whether it cannot be undone: once it is done, the saga only goes forward.
    pub is_pivot: bool,
}

/// The part of a saga that never changes.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Definition {
    /// The subject of the token that started it.
    pub owner: Arc<str>,
    /// The owner's idempotency key, with the body that it came with.
    pub key: Option<(Arc<str>, Fingerprint)>,
    /// The time for all actions before the pivot, in seconds.
    pub timeout_s: u32,
    /// The steps, in order.
    pub steps: Vec<Step>,
    /// The message that announces its end. Its content is the context of the caller.
    pub on_end: Option<Template>,
    /// The [trace](crate::trace) of its messages.
    pub traceparent: Option<Arc<str>>,
}

impl Definition {
    /// The index of the pivot. Without one, it is the number of steps: all are before the pivot.
    #[must_use]
    pub fn pivot(&self) -> usize {
        self.steps.iter().position(|step| step.is_pivot).unwrap_or(self.steps.len())
    }

    /// Bytes of its messages.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.templates().map(Template::bytes).sum()
    }

    /// All messages that it can send.
    pub fn templates(&self) -> impl Iterator<Item = &Template> {
        self.steps.iter().flat_map(|step| step.compensation.iter().chain([&step.action])).chain(&self.on_end)
    }

    /// The same, to change them.
    pub fn templates_mut(&mut self) -> impl Iterator<Item = &mut Template> {
        let steps = self
            .steps
            .iter_mut()
            .flat_map(|step| std::iter::once(&mut step.action).chain(&mut step.compensation));
        steps.chain(&mut self.on_end)
    }

    /// What is wrong with it, whatever is registered.
    #[must_use]
    pub fn check(&self) -> Vec<FieldError> {
        if !(1..=MAX_STEPS).contains(&self.steps.len()) {
            return vec![FieldError::invalid("/steps", format!("must have 1 to {MAX_STEPS} steps"))];
        }
        let mut errors = Vec::new();
        if !(1..=MAX_TIMEOUT_S).contains(&self.timeout_s) {
            errors.push(FieldError::invalid("/timeout_seconds", format!("must be 1 to {MAX_TIMEOUT_S}")));
        }
        if self.bytes() > MAX_DEFINITION_BYTES {
            errors.push(FieldError::too_large(
                "/steps",
                format!("must be at most {MAX_DEFINITION_BYTES} bytes"),
            ));
        }
        let pivot = self.pivot();
        for (index, step) in self.steps.iter().enumerate() {
            let mut reject =
                |field, detail| errors.push(FieldError::invalid(format!("/steps/{index}/{field}"), detail));
            if self.steps.iter().take(index).any(|earlier| earlier.name == step.name) {
                reject("name", "is the name of an earlier step");
            }
            if index > pivot && step.is_pivot {
                reject("pivot", "is set for an earlier step: a saga has at most one pivot");
            }
            if index >= pivot && step.compensation.is_some() {
                reject("compensation", "would never be sent: the pivot and later steps are not undone");
            }
        }
        errors
    }
}
