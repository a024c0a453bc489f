//! The transactions.

use minijinja::{Value, context};
use serde_json::Value as Json;

use super::list as listed;
use super::messages::path_part;
use crate::api::Problem;
use crate::ask::Ask;
use crate::page::Page;
use crate::shell::quoted;

/// The list.
pub(crate) async fn list(ask: Ask) -> Result<Page, Problem> {
    let names = ["status", "participant", "stuck"];
    let (page, answer) =
        listed(&ask, ("transactions.html", "Transactions"), "/api/v1/transactions", &names, &[]).await?;
    let flag = |name: &str| match (name, ask.query().get(name)?) {
        ("stuck", _) => Some(" --stuck".to_owned()),
        (name, value) => Some(format!(" --{name} {}", quoted(value))),
    };
    let flags: String = names.into_iter().filter_map(flag).collect();
    let pause = &answer["pause"];
    let cluster = if pause.is_null() { Json::Null } else { ask.find("/api/v1/cluster").await? };
    let data = context! {
        pause => Value::from_serialize(pause),
        restored => !cluster["standstill"].is_null(),
        ..page.data
    };
    Ok(Page { data, command: format!("message-hub transactions list{flags}"), ..page })
}

/// One transaction.
pub(crate) async fn one(ask: Ask) -> Result<Page, Problem> {
    let id = ask.name();
    let reads = format!("/api/v1/transactions/{}", path_part(&id));
    let transaction = ask.get(&reads).await?;
    Ok(Page {
        template: "transaction.html",
        title: format!("Transaction {id}"),
        data: context! { transaction => Value::from_serialize(transaction) },
        command: format!("message-hub transactions show {}", quoted(&id)),
        reads,
    })
}
