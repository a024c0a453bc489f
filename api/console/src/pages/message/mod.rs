//! What became of one message, and what a person can do about it.

mod buttons;
mod correction;
mod history;

use askama::Template;
use futures::try_join;
use hub_types::audit::{AuditPage, AuditView};
use hub_types::breaker::BreakerView;
use hub_types::command;
use hub_types::message::{MessageStatus, MessageView};
use hub_types::raw_json::pretty;
use hub_types::service::ServiceView;

use self::buttons::NextStep;
use self::correction::{Correction, correction};
use self::history::History;
use crate::advice::{Advice, Remedy, advise};
use crate::api::Problem;
use crate::link::{self, path_segment};
use crate::page::Page;
use crate::request::PageRequest;
use crate::viewer::Viewer;
use crate::{text, time};

/// With one of these for its sender, a person may change a message.
const SENDER_SCOPES: &str = "messages:send messages:admin";

#[derive(Template)]
#[template(path = "message.html")]
struct MessagePage<'a> {
    me: &'a Viewer,
    message: &'a MessageView<'a>,
    sender: &'a str,
    target: &'a str,
    advice: Option<Advice>,
    correction: Option<Correction>,
    service: Option<ServiceView>,
    breaker: Option<BreakerView>,
    audit: Vec<AuditView>,
}

pub(crate) async fn page(request: PageRequest, me: Viewer) -> Result<Page, Problem> {
    let id = request.last_segment();
    let api_path = format!("/api/v1/messages/{}", path_segment(&id));
    let message: MessageView<'static> = request.get(&api_path).await?;

    let target = path_segment(&message.target_service);
    let service = format!("/api/v1/services/{target}");
    let audit = format!("/api/v1/audit?target={}", path_segment(&id));
    let breaker = format!("/api/v1/circuit-breakers/{target}");
    // Only for these does the page offer to change the breaker.
    let needs_breaker = waits_for(&message, &["circuit_breaker", "retry_after", "retry", "hub_fault"]);
    let (service, audit, breaker) = try_join!(
        request.get_optional(&service),
        request.get_optional::<AuditPage>(&audit),
        request.get_if(needs_breaker, &breaker)
    )?;

    let content = MessagePage {
        me: &me,
        message: &message,
        sender: &message.sender_service,
        target: &message.target_service,
        advice: advise(&message),
        correction: correction(&message).map_err(|error| Problem::unreadable(&error))?,
        service,
        breaker,
        audit: audit.map(|audit| audit.items).unwrap_or_default(),
    };
    Ok(Page::new(format!("Message {id}"), &content)
        .api_path(api_path)
        .command(command::messages_get(message.id)))
}

fn waits_for(message: &MessageView<'_>, reasons: &[&str]) -> bool {
    message.waiting_for.as_ref().is_some_and(|wait| reasons.contains(&&*wait.reason))
}

impl MessagePage<'_> {
    fn heading(&self) -> String {
        match &self.message.status {
            MessageStatus::Pending | MessageStatus::Retrying | MessageStatus::Held => {
                "Not delivered yet".to_owned()
            }
            status => text::sentence(text::words(status)),
        }
    }

    fn waits_for(&self, reasons: &[&str]) -> bool {
        waits_for(self.message, reasons)
    }

    fn is_dead(&self) -> bool {
        self.message.status == MessageStatus::DeadLetter
    }

    /// Whether the hub gave up because the target refused the content.
    fn is_refused(&self) -> bool {
        self.is_dead() && self.advice.as_ref().is_some_and(|advice| advice.cure == Remedy::Content)
    }

    fn attempt_count(&self) -> usize {
        self.message.attempts.as_ref().map_or(0, Vec::len)
    }

    /// The circuit breaker of the target, if somebody holds it open.
    fn held_breaker(&self) -> Option<&BreakerView> {
        self.breaker.as_ref().filter(|breaker| breaker.mode == "forced_open")
    }

    /// The advice, if the message waits because of its last attempt.
    fn current_advice(&self) -> Option<&Advice> {
        let is_current = self.waits_for(&["replay", "retry", "retry_after", "circuit_breaker", "answer"]);
        self.advice.as_ref().filter(|_| is_current)
    }

    fn may_correct(&self) -> bool {
        self.me.has_for(SENDER_SCOPES, self.sender)
    }

    fn may_replay(&self) -> bool {
        self.may_correct() || self.me.manages(self.target)
    }

    fn sees_saga(&self) -> bool {
        self.me.may("cluster:admin", self.sender)
            || self.me.manages(self.target)
            || (self.me.speaks_for(self.sender) && self.me.has("transactions"))
    }

    fn sees_schedule(&self) -> bool {
        self.me.speaks_for(self.sender)
            || self.me.may("messages:track messages:admin cluster:admin", self.sender)
    }

    fn content(&self) -> String {
        pretty(self.message.content.get())
    }

    fn metadata(&self) -> Option<String> {
        text::json(&self.message.metadata).filter(|json| json != "{}").map(|json| pretty(&json))
    }

    fn key_list(&self) -> String {
        link::messages_of_key(self.target, self.message.ordering_key.as_deref().unwrap_or_default())
    }

    fn history(&self) -> History<'_> {
        History {
            message: self.message,
            audit: &self.audit,
            names_instances: self.service.as_ref().is_some_and(|service| service.instances.len() > 1),
            is_held_back: self.held_breaker().is_some(),
        }
    }
}
