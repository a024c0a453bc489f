//! The services: which of them are healthy, and everything about one.

use axum::http::StatusCode;
use futures::try_join;
use hub_types::command;
use hub_types::id::ServiceName;
use hub_types::message::MessageView;
use hub_types::raw_json::pretty;
use hub_types::service::{Setting, SettingsPatch};
use minijinja::value::Serde;
use minijinja::{Value, context};
use serde_json::Value as Json;

use super::list as listed;
use super::messages::path_segment;
use crate::advice::advise;
use crate::api::{ApiResponse, Problem};
use crate::filters::rate_unit;
use crate::page::Page;
use crate::request::PageRequest;
use crate::{bulk, stats};

/// How many changes of its circuit breaker the page of a service lists.
const MAX_BREAKER_CHANGES: usize = 10;

/// The list.
pub(crate) async fn list(request: PageRequest) -> Result<Page, Problem> {
    let names = ["status", "tag", "range", "sort"];
    let (page, response) =
        listed(&request, ("services.html", "Services"), "/api/v1/stats/services", &names, &[]).await?;
    let query = request.query();
    let unsorted = query.select(&["status", "tag", "range"], &[]);
    let items = response["items"].as_array().into_iter().flatten();
    let unit = rate_unit(items.filter_map(|item| item["traffic"]["rate"].as_f64()));

    let data = context! { unsorted, unit, coverage => Serde(&response["coverage"]), ..page.data };
    Ok(Page { data, command: command::services_list(query.text("status"), query.text("tag")), ..page })
}

/// One service or topic. It may get messages although it is not registered.
pub(crate) async fn detail(request: PageRequest) -> Result<Page, Problem> {
    let name = request.last_segment();
    if let Err(error) = name.parse::<ServiceName>() {
        return Err(Problem::new(
            StatusCode::NOT_FOUND,
            "No service can have this name",
            &format!("the name {error}"),
        ));
    }
    let part = path_segment(&name);
    let api_path = format!("/api/v1/services/{part}");
    let health = format!("{api_path}/health");
    let backlog = format!("{api_path}/backlog");
    let breaker = format!("/api/v1/circuit-breakers/{part}");
    let events = format!("{breaker}/events");
    let groups = format!("service={part}");
    let recent = format!("/api/v1/messages?target_service={part}&limit=50");
    let ((service, hidden), health, backlog, breaker, events, groups, recent, stats) = try_join!(
        service(&request, &api_path),
        request.get_optional(&health),
        request.get_optional(&backlog),
        request.get_optional(&breaker),
        request.get_optional(&events),
        bulk::groups(&request, &groups),
        request.get_optional(&recent),
        stats::load(&request, Some(&name))
    )?;
    let settings = service.as_ref().map(|response| pretty(&String::from_utf8_lossy(&response.text)));
    let service = service.map(|response| response.body).unwrap_or_default();
    let retrying = format!("/api/v1/messages?target_service={part}&status=retrying");
    let keys = format!("{api_path}/blocked-keys");
    let flows = format!("{api_path}/flows");
    let (retrying, keys, flows) = if backlog["depth"].as_u64() > Some(0) {
        try_join!(request.get_optional(&retrying), request.get_optional(&keys), request.get_optional(&flows))?
    } else {
        (Json::Null, Json::Null, Json::Null)
    };
    // Behind an open breaker, none of the newest messages has been tried.
    let failed = last_failed_message(&request, [&recent, &retrying]).await?;
    let topic = if hidden || service["delivery"]["mode"] == "topic" {
        request.get_optional(&format!("/api/v1/topics/{part}")).await?
    } else {
        Json::Null
    };
    let rule = request.get_optional(&format!("{api_path}/access")).await?;
    let lags = if topic.is_null() { Value::UNDEFINED } else { super::topics::lags(&request).await? };
    let command = match (topic.is_null(), service.is_null()) {
        (false, _) => command::topics_get(&name),
        (true, false) => command::services_get(&name),
        (true, true) => String::new(),
    };
    let api_path = if command.is_empty() { String::new() } else { api_path };
    Ok(Page {
        template: "service.html",
        title: name.clone(),
        data: context! {
            service => Serde(&service),
            hidden,
            topic => Serde(topic),
            health => Serde(health),
            backlog => Serde(backlog),
            breaker => Serde(breaker),
            changes => Serde(changes(&events)),
            groups => Serde(groups),
            recent => Serde(recent),
            settings,
            owned_settings => owned_settings(&service),
            stats,
            keys => Serde(keys),
            largest_flows => Serde(flows),
            lags,
            rule => Serde(rule),
            advice => Serde(failed.as_ref().and_then(advise)),
            failed => failed.map(|message| message.id.to_string()),
            name,
            part,
        },
        command,
        api_path,
    })
}

/// The service; `None` if it is not registered, or if the person may not see it. Then the second value is
/// true.
async fn service(request: &PageRequest, path: &str) -> Result<(Option<ApiResponse>, bool), Problem> {
    match request.get_response(path).await {
        Err(problem) if problem.status == StatusCode::FORBIDDEN => Ok((None, true)),
        Err(problem) if problem.status == StatusCode::NOT_FOUND => Ok((None, false)),
        response => Ok((Some(response?), false)),
    }
}

/// Each setting that has an owner, with its value, and with the values of other owners that it overrides.
fn owned_settings(service: &Json) -> Vec<Value> {
    // Metadata is JSON text already.
    let text = |value: &Json| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    let row = |(name, owner): (&String, &Json)| {
        let setting: Setting = name.parse().ok()?;
        let pointer = setting.pointer();
        let others = service["overridden"].as_object().into_iter().flatten();
        let overridden: Vec<_> = others
            .filter_map(|(owner, settings)| {
                Some(context! { owner, value => text(settings.pointer(&pointer)?) })
            })
            .collect();
        let unset = SettingsPatch { unset: [setting].into(), ..SettingsPatch::default() };

        Some(context! {
            name,
            owner => owner.as_str(),
            value => service.pointer(&pointer).map(text),
            overridden,
            unset => unset.to_json().to_string(),
        })
    };
    service["owners"].as_object().into_iter().flatten().filter_map(row).collect()
}

/// The last changes of a circuit breaker, newest first. While a service is down, the hub tries it again and
/// again. Only the last of these tries is listed, so that the page still shows when the trouble began.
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

/// The newest message that the service did not take, with its attempts; `None` if it took the last one that
/// was tried.
async fn last_failed_message(
    request: &PageRequest,
    lists: [&Json; 2],
) -> Result<Option<MessageView<'static>>, Problem> {
    let tried = ["delivered", "retrying", "dead_letter"];
    let last = lists
        .into_iter()
        .filter_map(|list| list["items"].as_array())
        .flatten()
        .find(|message| tried.iter().any(|status| message["status"] == *status));
    let Some(failed) = last.filter(|last| last["status"] != "delivered") else { return Ok(None) };
    let path = format!("/api/v1/messages/{}", failed["id"].as_str().unwrap_or_default());
    request.get_optional_response(&path).await?.map(|response| response.parse()).transpose()
}
