//! One saga: where it is, what a person can do about it, and what happened.

mod forms;
mod history;

use askama::Template;
use hub_types::command;
use hub_types::saga::{SagaMessageView, SagaStepView, SagaView};
use hub_types::time::Timestamp;

use self::history::History;
use crate::api::Problem;
use crate::link::{self, path_segment};
use crate::page::Page;
use crate::request::PageRequest;
use crate::viewer::Viewer;
use crate::{html, text, time};

#[derive(Template)]
#[template(path = "saga.html")]
struct SagaPage<'a> {
    me: &'a Viewer,
    saga: &'a SagaView,
    /// The step that the saga is at.
    current: Option<&'a SagaStepView>,
    /// The last message of that step. One without an action has none.
    current_message: Option<&'a SagaMessageView>,
}

pub(crate) async fn page(request: PageRequest, me: Viewer) -> Result<Page, Problem> {
    let id = request.last_segment();
    let api_path = format!("/api/v1/sagas/{}", path_segment(&id));
    let saga: SagaView = request.get(&api_path).await?;

    let current = saga.steps.iter().find(|step| Some(&step.name) == saga.step.as_ref());
    let current_message = current.and_then(|step| step.messages.last());
    let is_abort_pending = request.query().get("done") == Some("aborted") && saga.cause.is_none();
    let notice = "The abort is stored. It takes effect unless the pivot has had an attempt.";

    Ok(Page::new(format!("Saga {id}"), &SagaPage { me: &me, saga: &saga, current, current_message })
        .api_path(api_path)
        .command(command::sagas_get(id))
        .notice(is_abort_pending.then_some(notice)))
}

/// Why a saga undoes its steps.
pub(super) fn cause(cause: &str) -> &str {
    match cause {
        "rejected" => "a step was rejected",
        "failed" => "a step failed",
        "timeout" => "its time ran out",
        "aborted" => "it was aborted",
        other => other,
    }
}

impl SagaPage<'_> {
    fn heading(&self) -> String {
        let status = if self.is_waiting() { "waiting" } else { &self.saga.status };
        let status = text::sentence(text::words(status));
        match (&self.saga.step, self.current_message) {
            (None, _) => status,
            (Some(step), Some(message)) if self.is_stuck() && !self.has_begun_to_wait() => {
                format!("{status} at the {} of {step}", message.phase)
            }
            (Some(step), _) => format!("{status} at the step {step}"),
        }
    }

    fn cause(&self) -> Option<String> {
        let timed_out =
            self.saga.steps.iter().find(|step| step.wait.as_ref().is_some_and(|wait| wait.timed_out));
        Some(match (self.saga.cause.as_deref()?, timed_out) {
            ("timeout", Some(step)) => format!("The wait of {} timed out", step.name),
            (other, _) => text::sentence(cause(other)),
        })
    }

    /// The service of the current step.
    fn target(&self) -> &str {
        self.current.map_or("", |step| &step.target_service)
    }

    fn message_type(&self) -> &str {
        self.current_message.map_or("", |message| &message.message_type)
    }

    fn is_stuck(&self) -> bool {
        self.saga.status == "stuck"
    }

    fn is_restored(&self) -> bool {
        self.saga.stuck_reason.as_deref() == Some("restored")
    }

    fn is_waiting(&self) -> bool {
        self.current.is_some_and(|step| step.status == "waiting")
    }

    fn is_at_pivot(&self) -> bool {
        self.current.is_some_and(|step| step.pivot)
    }

    fn has_begun_to_wait(&self) -> bool {
        self.current.and_then(|step| step.wait.as_ref()).is_some_and(|wait| wait.began_at.is_some())
    }

    fn waits_until(&self) -> Option<Timestamp> {
        self.current?.wait.as_ref()?.until
    }

    fn has_waits(&self) -> bool {
        self.saga.steps.iter().any(|step| step.wait.is_some())
    }

    const fn takes_signals(&self) -> bool {
        self.saga.cause.is_none() && self.saga.ended_at.is_none()
    }

    const fn history(&self) -> History<'_> {
        History { me: self.me, saga: self.saga }
    }
}
