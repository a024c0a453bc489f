//! The transactions.

use hub_types::command;
use minijinja::context;
use minijinja::value::Serde;
use serde_json::Value as Json;

use super::list as listed;
use super::messages::path_segment;
use crate::api::Problem;
use crate::page::Page;
use crate::request::PageRequest;

/// The list.
pub(crate) async fn list(request: PageRequest) -> Result<Page, Problem> {
    let names = ["status", "participant", "stuck"];
    let (page, response) =
        listed(&request, ("transactions.html", "Transactions"), "/api/v1/transactions", &names, &[]).await?;
    let [status, participant, stuck] = names.map(|name| request.query().text(name));
    let pause = &response["pause"];
    let cluster = if pause.is_null() { Json::Null } else { request.get_optional("/api/v1/cluster").await? };
    let data = context! {
        pause => Serde(pause),
        restored => !cluster["standstill"].is_null(),
        ..page.data
    };
    Ok(Page {
        data,
        command: command::transactions_list(status, participant, if stuck == "true" { stuck } else { "" }),
        ..page
    })
}

/// One transaction.
pub(crate) async fn detail(request: PageRequest) -> Result<Page, Problem> {
    let id = request.last_segment();
    let api_path = format!("/api/v1/transactions/{}", path_segment(&id));
    let transaction = request.get(&api_path).await?;
    Ok(Page {
        template: "transaction.html",
        title: format!("Transaction {id}"),
        data: context! { transaction => Serde(transaction) },
        command: command::transactions_show(id),
        api_path,
    })
}
