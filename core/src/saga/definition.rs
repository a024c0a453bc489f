//! What the caller says about a saga, and the rules for it.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::error::FieldError;
use crate::id::{ServiceName, StepName};
use crate::message::{Fingerprint, Template};
use crate::origin::SagaPhase;

/// Most steps of a saga.
pub const MAX_STEPS: usize = 20;
/// Most bytes of a definition.
pub const MAX_DEFINITION_BYTES: usize = 64 << 10;
/// The longest timeout: a week.
pub const MAX_TIMEOUT_S: u32 = 7 * 86_400;
/// The longest wait for a signal: 90 days.
pub const MAX_WAIT_S: u32 = 90 * 86_400;

/// A step of a saga.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Step {
    pub name: StepName,
    /// The service that gets its messages. A step without an action has the saga's sender here.
    pub target: ServiceName,
    /// The message that does it. Only a step that waits can do without one.
    pub action: Option<Template>,
    /// The message that undoes it, to the same service.
    pub compensation: Option<Template>,
    /// Whether it cannot be undone: once it is done, the saga only goes forward.
    pub is_pivot: bool,
    /// If set, the step also needs a signal, and waits this many seconds for it after its action.
    pub wait_s: Option<u32>,
}

impl Step {
    /// A step that is done when this action has succeeded.
    #[must_use]
    pub fn new(name: StepName, action: Template) -> Self {
        let target = action.target.clone();
        Self { name, target, action: Some(action), compensation: None, is_pivot: false, wait_s: None }
    }

    /// Its action or its compensation.
    #[must_use]
    pub const fn template(&self, phase: SagaPhase) -> Option<&Template> {
        match phase {
            SagaPhase::Action => self.action.as_ref(),
            SagaPhase::Compensation => self.compensation.as_ref(),
        }
    }
}

/// The part of a saga that never changes.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Definition {
    /// The subject of the token that started it.
    pub owner: Arc<str>,
    /// The owner's idempotency key, with the body that it came with.
    pub idempotency_key: Option<(Arc<str>, Fingerprint)>,
    /// Its name among the sagas of its sender.
    pub key: Option<Arc<str>>,
    /// The time for all actions before the pivot, in seconds. Waits do not count.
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

    /// Chooses the pivot of a new saga that has a compensation, but names no pivot. An action after the last
    /// compensation or wait is never undone, so nothing may be compensated while it may have happened.
    /// `is_declined` says whether the caller has ruled out the step with this index.
    ///
    /// # Errors
    /// There are several such actions, and the caller has not ruled out all of them.
    pub fn infer_pivot(&mut self, is_declined: impl Fn(usize) -> bool) -> Result<(), FieldError> {
        if !self.has_compensations() || self.steps.iter().any(|step| step.is_pivot) {
            return Ok(());
        }

        let last = self.steps.iter().rposition(|step| step.compensation.is_some() || step.wait_s.is_some());
        let first = last.map_or(0, |last| last + 1);
        let Some(undecided) = (first..self.steps.len()).find(|index| !is_declined(*index)) else {
            return Ok(());
        };

        match self.steps.get_mut(first..).unwrap_or_default() {
            [only] => {
                only.is_pivot = true;
                Ok(())
            }
            several => {
                let names: Vec<&str> = several.iter().map(|step| step.name.as_str()).collect();
                let detail = format!(
                    "is required, because the last steps ({}) have no compensation: set `pivot: true` for the \
                     first that cannot be undone, or `pivot: false` for all if the saga may compensate after them",
                    names.join(", ")
                );
                Err(FieldError::invalid(format!("/steps/{undecided}/pivot"), detail))
            }
        }
    }

    /// Whether any step can be undone.
    #[must_use]
    pub fn has_compensations(&self) -> bool {
        self.steps.iter().any(|step| step.compensation.is_some())
    }

    /// The service in whose name it runs. Every valid definition has one.
    #[must_use]
    pub fn sender(&self) -> Option<&ServiceName> {
        self.steps.first().map(|step| step.action.as_ref().map_or(&step.target, |action| &action.sender))
    }

    /// Whether any step waits for a signal.
    #[must_use]
    pub fn has_waits(&self) -> bool {
        self.steps.iter().any(|step| step.wait_s.is_some())
    }

    /// The step of this name with its index, if it waits for a signal.
    #[must_use]
    pub fn waiting_step(&self, name: &StepName) -> Option<(usize, &Step)> {
        self.steps.iter().enumerate().find(|(_, step)| step.name == *name && step.wait_s.is_some())
    }

    /// Bytes of its messages.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.templates().map(Template::bytes).sum()
    }

    /// All messages that it can send.
    pub fn templates(&self) -> impl Iterator<Item = &Template> {
        self.steps.iter().flat_map(|step| step.compensation.iter().chain(&step.action)).chain(&self.on_end)
    }

    /// The same, to change them.
    pub fn templates_mut(&mut self) -> impl Iterator<Item = &mut Template> {
        let steps =
            self.steps.iter_mut().flat_map(|step| step.action.iter_mut().chain(&mut step.compensation));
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
            if step.action.is_none() && step.wait_s.is_none() {
                reject("action", "is required, unless the step has `wait`");
            }
            if step.action.is_none() && step.compensation.is_some() {
                reject("compensation", "has nothing to undo: the step has no action");
            }
            if index >= pivot && step.wait_s.is_some() {
                reject("wait", "is allowed only before the pivot: a later timeout could not be compensated");
            }
            if step.wait_s.is_some_and(|seconds| !(1..=MAX_WAIT_S).contains(&seconds)) {
                reject("wait/timeout_seconds", "must be at least a second, and at most 90 days");
            }
        }
        errors
    }
}
