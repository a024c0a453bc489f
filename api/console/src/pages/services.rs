//! The services: which of them are healthy, and everything about one.

use axum::http::StatusCode;
use futures::try_join;
use hub_types::message::MessageView;
use minijinja::{Value, context};
use serde_json::Value as Json;

use super::list as listed;
use super::messages::path_segment;
use crate::advice::advise;
use crate::api::Problem;
use crate::bulk;
use crate::page::Page;
use crate::request::PageRequest;
use crate::shell::quoted;

/// How many changes of its circuit breaker the page of a service lists.
const MAX_BREAKER_CHANGES: usize = 10;

/// The list.
pub(crate) async fn list(request: PageRequest) -> Result<Page, Problem> {
    let names = ["status", "tag"];
    let (page, _) =
        listed(&request, ("services.html", "Services"), "/api/v1/services/health", &names, &[]).await?;
    let flags =
        names.iter().filter_map(|name| Some(format!(" --{name} {}", quoted(request.query().get(name)?))));
    let command = format!("message-hub services list{}", flags.collect::<String>());
    Ok(Page { command, ..page })
}

/// One service or topic. It may get messages although it is not registered.
pub(crate) async fn detail(request: PageRequest) -> Result<Page, Problem> {
    let name = request.last_segment();
    let part = path_segment(&name);
    let api_path = format!("/api/v1/services/{part}");
    let health = format!("{api_path}/health");
    let backlog = format!("{api_path}/backlog");
    let breaker = format!("/api/v1/circuit-breakers/{part}");
    let events = format!("{breaker}/events");
    let groups = format!("/api/v1/dead-letters/groups?service={part}");
    let recent = format!("/api/v1/messages?target_service={part}&limit=50");
    let ((service, hidden), health, backlog, breaker, events, mut groups, recent) = try_join!(
        service(&request, &api_path),
        request.get_optional(&health),
        request.get_optional(&backlog),
        request.get_optional(&breaker),
        request.get_optional(&events),
        request.get_optional(&groups),
        request.get_optional(&recent)
    )?;
    bulk::mark_disjoint(&mut groups);
    let failed = last_failed_message(&request, &recent).await?;
    let topic = if hidden || service["delivery"]["mode"] == "topic" {
        request.get_optional(&format!("/api/v1/topics/{part}")).await?
    } else {
        Json::Null
    };
    let noun = if topic.is_null() { "services" } else { "topics" };
    Ok(Page {
        template: "service.html",
        title: name.clone(),
        data: context! {
            service => Value::from_serialize(&service),
            hidden,
            topic => Value::from_serialize(topic),
            health => Value::from_serialize(health),
            backlog => Value::from_serialize(backlog),
            breaker => Value::from_serialize(breaker),
            changes => Value::from_serialize(changes(&events)),
            groups => Value::from_serialize(groups),
            recent => Value::from_serialize(recent),
            settings => serde_json::to_string_pretty(&service).ok(),
            advice => failed.as_ref().and_then(advise),
            failed => failed.map(|message| message.id.to_string()),
            name,
            part,
        },
        command: format!("message-hub {noun} get {}", quoted(&name)),
        api_path,
    })
}

/// The service; null if it is not registered, or if the person may not see it. Then the second value is true.
async fn service(request: &PageRequest, path: &str) -> Result<(Json, bool), Problem> {
    match request.get(path).await {
        Err(problem) if problem.status == StatusCode::FORBIDDEN => Ok((Json::Null, true)),
        Err(problem) if problem.status == StatusCode::NOT_FOUND => Ok((Json::Null, false)),
        response => Ok((response?, false)),
    }
}

/// The last changes of a circuit breaker, newest first. While a service is down, the hub tries it again and again. Only the last
/// of these tries is listed, so that the page still shows when the trouble began.
fn changes(events: &Json) -> Vec<&Json> {
    let is_try = |event: &Json| event["to"] == "open" && event["from"] == "half_open";
    let mut changes: Vec<&Json> = Vec::new();
    for event in events["items"].as_array().into_iter().flatten() {
        let is_repeated = is_try(event) && changes.last().is_some_and(|newer| is_try(newer));
        if event["why"] != "probe_granted" && !is_repeated {
            changes.push(event);
        }
    }
    changes.truncate(MAX_BREAKER_CHANGES);
    changes
}

/// The newest message that the service did not take, with its attempts; `None` if it took the last one that was tried.
async fn last_failed_message(
    request: &PageRequest,
    recent: &Json,
) -> Result<Option<MessageView<'static>>, Problem> {
    let tried = ["delivered", "retrying", "dead_letter"];
    let mut recent = recent["items"].as_array().into_iter().flatten();
    let last = recent.find(|message| tried.iter().any(|status| message["status"] == *status));
    let Some(failed) = last.filter(|last| last["status"] != "delivered") else { return Ok(None) };
    let path = format!("/api/v1/messages/{}", failed["id"].as_str().unwrap_or_default());
    match request.get_response(&path).await {
        Ok(response) => response.parse().map(Some),
        Err(problem) if matches!(problem.status, StatusCode::FORBIDDEN | StatusCode::NOT_FOUND) => Ok(None),
        Err(problem) => Err(problem),
    }
}
