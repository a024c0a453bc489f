//! The buttons and forms that move a saga on. Who gets them follows the rules of the API.

use askama::Template;
use askama::filters::HtmlSafe;
use axum::http::Method;
use hub_types::command;
use hub_types::saga::SagaStepView;
use serde_json::json;

use super::SagaPage;
use crate::button::Button;

#[derive(Template)]
#[template(path = "saga_signal.html")]
pub(super) struct SignalForms<'a> {
    step: &'a SagaStepView,
    go_on: Button<'a>,
    reject: Button<'a>,
}

impl HtmlSafe for SignalForms<'_> {}

impl SagaPage<'_> {
    fn here(&self) -> String {
        format!("/ui/sagas/{}", self.saga.id)
    }

    /// For operators, unless the caller says otherwise.
    fn button(&self, id: &str, label: &str, call: &str) -> Button<'_> {
        Button::new(self.me, id, label)
            .allowed(self.me.has("cluster:admin"))
            .call(Method::POST, format!("/sagas/{}/{call}", self.saga.id))
            .then(self.here())
    }

    /// Whether the API names this command as the way to go on.
    fn is_advised(&self, command: &str) -> bool {
        self.saga.waiting_for.as_ref().is_some_and(|wait| wait.action.as_deref() == Some(command))
    }

    fn is_sender(&self) -> bool {
        self.me.speaks_for(&self.saga.sender_service)
    }

    fn is_owner(&self) -> bool {
        self.me.session.subject == self.saga.owner || (self.saga.key.is_some() && self.is_sender())
    }

    fn may_abort(&self) -> bool {
        (self.is_owner() && self.me.has("transactions"))
            || self.me.may("cluster:admin", &self.saga.sender_service)
    }

    fn may_signal(&self, step: &SagaStepView) -> bool {
        let is_party = self.is_owner() || self.is_sender() || self.me.speaks_for(&step.target_service);
        let own_service = self.me.session.service.as_ref();
        let may_send = self.me.has("transactions")
            || own_service.is_some_and(|own| self.me.has_for("messages:send", own.as_str()));
        self.may_abort() || self.me.manages(&step.target_service) || (is_party && may_send)
    }

    pub(super) fn signal_forms<'a>(&'a self, step: &'a SagaStepView, tone: &'static str) -> SignalForms<'a> {
        let (id, name) = (self.saga.id, &step.name);
        let button = |action: &str, label| {
            self.button(&format!("{action}-{name}"), label, "signal")
                .allowed(self.may_signal(step))
                .body(json!({"step": name}))
                .done("signalled")
        };

        let go_on = button("signal", "Go on")
            .body_by_hand(format!(r#"{{"step":{},"value":‹value›}}"#, json!(name)))
            .command(command::sagas_signal_value(id, name, "‹value›"))
            .tone(tone);
        let reject = button("reject", "Reject")
            .body_by_hand(format!(r#"{{"step":{},"reject":"‹reason›"}}"#, json!(name)))
            .command(command::sagas_reject(id, name, "‹reason›"))
            .tone("danger")
            .without_reason();
        SignalForms { step, go_on, reject }
    }

    /// `None` unless the saga goes on once the dead letter of its current step is replayed.
    pub(super) fn replay_button(&self) -> Option<Button<'_>> {
        let id = self.current_message?.id;
        let command = command::dead_letters_replay(id);
        self.is_advised(&command).then(|| {
            Button::new(self.me, "replay", "Replay")
                .allowed(self.me.may("messages:admin", self.target()))
                .call(Method::POST, format!("/dead-letters/{id}/replay"))
                .command(command)
                .tone("main")
                .then(self.here())
        })
    }

    pub(super) fn retry_needs_confirmation(&self) -> bool {
        self.is_advised(&command::sagas_retry_confirmed(self.saga.id))
    }

    pub(super) fn retry_button(&self) -> Button<'_> {
        let button = self.button("retry", "Retry", "retry").tone("main");
        if self.retry_needs_confirmation() {
            button
                .command(command::sagas_retry_confirmed(self.saga.id))
                .body_by_hand(json!({"nothing_undone": true}))
        } else {
            button.command(command::sagas_retry(self.saga.id))
        }
    }

    /// The ways to settle the current step by hand, each with its explanation.
    pub(super) fn resolutions(&self) -> Vec<(Button<'_>, String)> {
        let (target, work) = (self.target(), self.message_type());
        let has_signal = self.current.is_some_and(|step| step.signal.is_some());
        let done = if self.has_begun_to_wait() && !has_signal && self.takes_signals() {
            "First make sure that no step was undone, and that no later one has run. The saga then waits for \
             the signal again, and repeats no action."
                .to_owned()
        } else if self.current_message.is_none() {
            "First make sure that no step was undone. The saga then goes on, and repeats no action."
                .to_owned()
        } else {
            format!(
                "First make sure that the work of {work} is done in {target}. The saga then goes on, and does \
                 not send it again."
            )
        };

        let mut resolutions = vec![(self.resolve_button("done"), done)];
        if self.is_at_pivot() {
            let failed = format!(
                "First make sure that {target} has not done {work}, and will not. The saga then undoes the \
                 earlier steps."
            );
            resolutions.push((self.resolve_button("failed"), failed));
        }
        resolutions
    }

    fn resolve_button(&self, outcome: &str) -> Button<'_> {
        let step = self.saga.step.as_deref().unwrap_or_default();
        self.button(&format!("resolve-{outcome}"), &format!("Resolve as {outcome}"), "resolve")
            .body(json!({"outcome": outcome, "step": step}))
            .body_by_hand(json!({"outcome": outcome, "step": step, "note": "‹note›"}))
            .command(command::sagas_resolve(self.saga.id, step, outcome, "‹note›"))
            .without_reason()
    }

    pub(super) fn abort_button(&self) -> Button<'_> {
        let needs_operator = self.is_restored() || self.saga.was_restored;
        let button = self
            .button("abort", "Abort", "abort")
            .allowed(self.me.has("cluster:admin") || (self.may_abort() && !needs_operator))
            .command(command::sagas_abort(self.saga.id))
            .tone("danger");

        if self.is_at_pivot() {
            button.done("aborted").confirm(
                "The saga undoes its steps, unless its pivot has had an attempt. Then it is too late, and the \
                 saga goes on.",
            )
        } else {
            button.confirm("The saga sends no further action, and undoes its steps.")
        }
    }
}
