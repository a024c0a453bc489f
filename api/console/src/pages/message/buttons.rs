//! The buttons of a message that waits.

use axum::http::Method;
use hub_types::command;
use hub_types::message::MessageStatus;

use super::MessagePage;
use crate::advice::Remedy;
use crate::button::Button;
use crate::parts::remedies::{AddressForm, Cures, Remedies, is_own_pause, is_pushed};

/// What ends the wait of a message.
pub(super) enum NextStep<'a> {
    Buttons(Vec<Button<'a>>),
    Register(Box<AddressForm<'a>>),
    SeeOrderingKey,
    SeeCluster,
}

impl MessagePage<'_> {
    fn remedies(&self) -> Remedies<'_> {
        Remedies { me: self.me, name: self.target, then: self.here() }
    }

    fn here(&self) -> String {
        format!("/ui/messages/{}", self.message.id)
    }

    fn button(&self, id: &str, label: &str) -> Button<'_> {
        Button::new(self.me, id, label).then(self.here())
    }

    /// Whether the API names this command as the way to end the wait.
    fn is_advised(&self, command: &str) -> bool {
        self.message.waiting_for.as_ref().is_some_and(|wait| wait.action.as_deref() == Some(command))
    }

    fn can_be_sent_again(&self) -> bool {
        !self.is_advised(&command::dead_letters_discard(self.message.id))
    }

    pub(super) fn correct_button(&self) -> Option<Button<'_>> {
        let correction =
            self.correction.as_ref().filter(|_| self.is_refused() && self.can_be_sent_again())?;
        let button = Button::new(self.me, "correct", "Correct and send")
            .allowed(self.may_correct())
            .call(Method::POST, format!("/messages?replaces={}", self.message.id))
            .body(&correction.body)
            .body_by_hand(&correction.by_hand)
            .command(&correction.command)
            .tone("main")
            .then("/ui/messages/{id}")
            .done("sent")
            .without_reason();
        Some(button)
    }

    pub(super) fn next_step(&self) -> Option<NextStep<'_>> {
        let (id, target) = (self.message.id, self.target);
        let one = |button| Some(NextStep::Buttons(vec![button]));
        let is_breaker_automatic = self.breaker.as_ref().is_some_and(|breaker| breaker.mode == "auto");

        if self.is_dead() {
            self.can_be_sent_again().then(|| self.replay_button()).and_then(one)
        } else if self.waits_for(&["service_resume"]) {
            one(self.resume_button())
        } else if self.waits_for(&["ordering_key"]) {
            Some(NextStep::SeeOrderingKey)
        } else if self.waits_for(&["registration"]) {
            let is_new = self.is_advised(&command::services_register(target, command::ADDRESS_PLACEHOLDER));
            is_new.then(|| NextStep::Register(Box::new(self.remedies().register())))
        } else if self.waits_for(&["sender"]) {
            Some(self.decision(self.may_correct()))
        } else if self.waits_for(&["transaction"]) && self.is_advised(&command::messages_confirm(id)) {
            // Its transaction may be lost. Then only an administrator can decide.
            Some(self.decision(self.me.has("messages:admin")))
        } else if self.held_breaker().is_some() {
            one(self.remedies().release_breaker(None).tone("main"))
        } else if self.is_advised(&command::services_retry(target)) {
            one(self.remedies().retry(&format!("Retry the messages of {target} now")).tone("main"))
        } else if is_breaker_automatic && is_pushed(self.service.as_ref()) {
            one(self.remedies().reset_breaker().tone("main"))
        } else {
            (self.waits_for(&["cluster_resume"]) && self.me.can_open("/cluster"))
                .then_some(NextStep::SeeCluster)
        }
    }

    fn replay_button(&self) -> Button<'_> {
        let id = self.message.id;
        let has_other_remedy = self.advice.as_ref().is_some_and(|advice| advice.cure != Remedy::Service);
        self.button("replay", "Replay")
            .allowed(self.may_replay())
            .call(Method::POST, format!("/dead-letters/{id}/replay"))
            .command(command::dead_letters_replay(id))
            .tone(if has_other_remedy { "" } else { "main" })
            .done("replayed")
    }

    fn resume_button(&self) -> Button<'_> {
        let pause = self.service.as_ref().and_then(|service| service.pause.as_ref());
        let is_own =
            self.me.manages(self.target) && pause.is_some_and(|pause| is_own_pause(pause, self.target));
        self.remedies()
            .resume(&format!("Resume deliveries to {}", self.target))
            .allowed(is_own || self.me.has("cluster:admin"))
    }

    /// Confirms or discards a held message.
    fn decision(&self, is_allowed: bool) -> NextStep<'_> {
        let id = self.message.id;
        let confirm = self
            .button("confirm", "Confirm")
            .call(Method::POST, format!("/messages/{id}/confirm"))
            .command(command::messages_confirm(id))
            .tone("main");
        let discard = self
            .discard_button()
            .call(Method::POST, format!("/messages/{id}/discard"))
            .command(command::messages_discard(id));
        NextStep::Buttons(vec![confirm.allowed(is_allowed), discard.allowed(is_allowed)])
    }

    fn discard_button(&self) -> Button<'_> {
        self.button("discard", "Discard")
            .tone("danger")
            .confirm(format!("{} will never get this message.", self.target))
            .done("discarded")
    }

    pub(super) fn cures(&self) -> Option<Cures<'_>> {
        let helps = self.advice.is_some()
            && !self.is_refused()
            && self.waits_for(&["replay", "retry", "circuit_breaker"]);
        helps.then(|| self.remedies().for_advice(self.advice.as_ref(), self.service.as_ref()))
    }

    /// Discards a dead letter, or cancels an open message.
    pub(super) fn give_up_button(&self) -> Option<Button<'_>> {
        let (id, target) = (self.message.id, self.target);
        match self.message.status {
            MessageStatus::DeadLetter => Some(
                self.discard_button()
                    .allowed(self.may_replay())
                    .call(Method::DELETE, format!("/dead-letters/{id}"))
                    .command(command::dead_letters_discard(id)),
            ),
            MessageStatus::Pending | MessageStatus::Retrying | MessageStatus::Delivering => Some(
                self.button("cancel", "Cancel")
                    .allowed(self.may_correct() || (self.message.saga.is_none() && self.me.manages(target)))
                    .call(Method::DELETE, format!("/messages/{id}"))
                    .command(command::messages_cancel(id))
                    .tone("danger")
                    .confirm(format!(
                        "The hub stops trying. If an attempt ended without an answer, {target} may have the \
                         message already."
                    ))
                    .done("cancelled"),
            ),
            _ => None,
        }
    }
}
