//! The services: which of them are healthy, and everything about one.

use axum::http::StatusCode;
use futures::try_join;
use minijinja::{Value, context};
use serde_json::Value as Json;

use super::list as listed;
use super::messages::path_part;
use crate::advice::advise;
use crate::api::Problem;
use crate::ask::Ask;
use crate::bulk;
use crate::page::Page;
use crate::shell::quoted;

/// How many changes of its circuit breaker the page of a service lists.
const CHANGES: usize = 10;

/// The list.
pub(crate) async fn list(ask: Ask) -> Result<Page, Problem> {
    let names = ["status", "tag"];
    let (page, _) =
        listed(&ask, ("services.html", "Services"), "/api/v1/services/health", &names, &[]).await?;
    let flags = names.iter().filter_map(|name| Some(format!(" --{name} {}", quoted(ask.query().get(name)?))));
    let command = format!("message-hub services list{}", flags.collect::<String>());
    Ok(Page { command, ..page })
}

/// One service. It may get messages although it is not registered.
pub(crate) async fn one(ask: Ask) -> Result<Page, Problem> {
    let name = ask.name();
    let part = path_part(&name);
    let reads = format!("/api/v1/services/{part}");
    let health = format!("{reads}/health");
    let backlog = format!("{reads}/backlog");
    let breaker = format!("/api/v1/circuit-breakers/{part}");
    let events = format!("{breaker}/events");
    let groups = format!("/api/v1/dead-letters/groups?service={part}");
    let recent = format!("/api/v1/messages?target_service={part}&limit=50");
    let ((service, hidden), health, backlog, breaker, events, mut groups, recent) = try_join!(
        service(&ask, &reads),
        ask.find(&health),
        ask.find(&backlog),
        ask.find(&breaker),
        ask.find(&events),
        ask.find(&groups),
        ask.find(&recent)
    )?;
    bulk::mark(&mut groups);
    let failed = failed(&ask, &recent).await?;
    Ok(Page {
        template: "service.html",
        title: name.clone(),
        data: context! {
            service => Value::from_serialize(&service),
            hidden,
            health => Value::from_serialize(health),
            backlog => Value::from_serialize(backlog),
            breaker => Value::from_serialize(breaker),
            changes => Value::from_serialize(changes(&events)),
            groups => Value::from_serialize(groups),
            recent => Value::from_serialize(recent),
            settings => serde_json::to_string_pretty(&service).ok(),
            advice => advise(&failed),
            failed => failed["id"].as_str(),
            name,
            part,
        },
        command: format!("message-hub services get {}", quoted(&name)),
        reads,
    })
}

/// The service; null if it is not registered, or if the person may not see it. Then the second value is true.
async fn service(ask: &Ask, path: &str) -> Result<(Json, bool), Problem> {
    match ask.get(path).await {
        Err(problem) if problem.status == StatusCode::FORBIDDEN => Ok((Json::Null, true)),
        Err(problem) if problem.status == StatusCode::NOT_FOUND => Ok((Json::Null, false)),
        answer => Ok((answer?, false)),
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
    changes.truncate(CHANGES);
    changes
}

/// The newest message that the service did not take, with its attempts; null if it took the last one that was tried.
async fn failed(ask: &Ask, recent: &Json) -> Result<Json, Problem> {
    let tried = ["delivered", "retrying", "dead_letter"];
    let mut recent = recent["items"].as_array().into_iter().flatten();
    match recent.find(|message| tried.iter().any(|status| message["status"] == *status)) {
        Some(last) if last["status"] != "delivered" => {
            ask.find(&format!("/api/v1/messages/{}", last["id"].as_str().unwrap_or_default())).await
        }
        _ => Ok(Json::Null),
    }
}
