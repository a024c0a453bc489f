//! The sagas.

use std::collections::BTreeMap;

use hub_types::command;
use minijinja::{Value, context};

use super::list as listed;
use super::messages::path_segment;
use crate::api::Problem;
use crate::page::Page;
use crate::request::PageRequest;

/// The list.
pub(crate) async fn list(request: PageRequest) -> Result<Page, Problem> {
    let names = ["status", "idempotency_key", "owner"];
    let (page, _) = listed(&request, ("sagas.html", "Sagas"), "/api/v1/sagas", &names, &[]).await?;

    let values = names.map(|name| request.query().text(name).to_owned());
    let command = command::render("sagas list --status={} --idempotency-key={} --owner={}", &values);
    Ok(Page { command, ..page })
}

/// One saga, with the messages of all its steps in order.
pub(crate) async fn detail(request: PageRequest) -> Result<Page, Problem> {
    let id = request.last_segment();
    let api_path = format!("/api/v1/sagas/{}", path_segment(&id));
    let saga = request.get(&api_path).await?;
    let mut timeline = BTreeMap::new();
    for (step, one) in saga["steps"].as_array().into_iter().flatten().enumerate() {
        for (message, sent) in one["messages"].as_array().into_iter().flatten().enumerate() {
            timeline.insert(sent["number"].as_u64(), context! { step, message });
        }
    }
    Ok(Page {
        template: "saga.html",
        title: format!("Saga {id}"),
        data: context! { saga => Value::from_serialize(saga), timeline => Value::from_iter(timeline.into_values()) },
        command: command::sagas_get(id),
        api_path,
    })
}
