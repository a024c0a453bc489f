//! The sagas.

use hub_types::command;
use jiff::Timestamp;
use minijinja::context;
use minijinja::value::Serde;
use serde::Serialize;

use super::list as listed;
use super::messages::path_segment;
use crate::api::Problem;
use crate::page::Page;
use crate::request::PageRequest;

/// What happened to a saga. For one step at one time, these are in order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
enum EventKind {
    Message,
    Wait,
    Signal,
    End,
    LateSignal,
    Erasure,
}

/// An entry of a saga's timeline.
#[derive(Serialize)]
struct Event<'a> {
    kind: EventKind,
    at: &'a serde_json::Value,
    /// The index of its step, if it has one.
    step: Option<usize>,
    message: Option<&'a serde_json::Value>,
}

impl Event<'_> {
    /// A signal and what it causes often share a millisecond. The saga then went through its steps first, and
    /// compensated or ended afterwards.
    fn sort_key(&self) -> impl Ord + use<> {
        let at = self.at.as_str().and_then(|at| at.parse::<Timestamp>().ok());
        let is_compensation = self.message.is_some_and(|message| message["phase"] == "compensation");
        let step = self.step.filter(|_| !is_compensation && self.kind != EventKind::LateSignal);
        let number = self.message.and_then(|message| message["number"].as_u64());

        (at, step.unwrap_or(usize::MAX), self.kind, number)
    }
}

/// The list.
pub(crate) async fn list(request: PageRequest) -> Result<Page, Problem> {
    let names = ["status", "key", "idempotency_key", "sender_service", "owner", "waiting"];
    let (page, _) = listed(&request, ("sagas.html", "Sagas"), "/api/v1/sagas", &names, &[]).await?;

    // The command takes only one of the two keys.
    let query = request.query();
    if query.get("key").is_some() && query.get("idempotency_key").is_some() {
        return Ok(page);
    }

    let pattern = "sagas list --status={} --key={} --idempotency-key={} --sender={} --owner={} --waiting?";
    let command = command::render(pattern, &names.map(|name| query.text(name).to_owned()));
    Ok(Page { command, ..page })
}

/// One saga, with the messages, waits and signals of all its steps in order.
pub(crate) async fn detail(request: PageRequest) -> Result<Page, Problem> {
    let id = request.last_segment();
    let api_path = format!("/api/v1/sagas/{}", path_segment(&id));
    let saga = request.get(&api_path).await?;

    Ok(Page {
        template: "saga.html",
        title: format!("Saga {id}"),
        data: context! {
            saga => Serde(&saga),
            timeline => Serde(timeline(&saga)),
        },
        command: command::sagas_get(id),
        api_path,
    })
}

/// The sagas with this key that the person may see, newest first.
pub(super) async fn with_key(request: &PageRequest, key: &str) -> Result<Vec<serde_json::Value>, Problem> {
    let page = request.get_optional(&format!("/api/v1/sagas?key={}", path_segment(key))).await?;
    Ok(page["items"].as_array().cloned().unwrap_or_default())
}

fn timeline(saga: &serde_json::Value) -> Vec<Event<'_>> {
    let event = |kind, at, step| Event { kind, at, step, message: None };
    let mut events = vec![
        event(EventKind::End, &saga["ended_at"], None),
        event(EventKind::Erasure, &saga["erased_at"], None),
    ];

    for (index, step) in saga["steps"].as_array().into_iter().flatten().enumerate() {
        let index = Some(index);
        events.extend(step["messages"].as_array().into_iter().flatten().map(|message| Event {
            message: Some(message),
            ..event(EventKind::Message, &message["created_at"], index)
        }));
        events.extend([
            event(EventKind::Wait, &step["wait"]["began_at"], index),
            event(EventKind::Signal, &step["signal"]["received_at"], index),
            event(EventKind::LateSignal, &step["late_signal"]["received_at"], index),
        ]);
    }

    events.retain(|event| !event.at.is_null());
    events.sort_by_cached_key(Event::sort_key);
    events
}
