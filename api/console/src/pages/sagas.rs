//! The sagas.

use std::collections::BTreeMap;

use minijinja::{Value, context};
use serde::Deserialize;
use serde_json::value::RawValue;

use super::list as listed;
use super::messages::path_segment;
use crate::api::Problem;
use crate::page::Page;
use crate::request::PageRequest;
use crate::shell::quoted;

/// The contents and replies of a saga as they were written. Parsing them could round a number.
#[derive(Deserialize)]
struct SagaTexts {
    steps: Vec<StepTexts>,
}

#[derive(Deserialize)]
struct StepTexts {
    messages: Vec<MessageTexts>,
}

#[derive(Deserialize)]
struct MessageTexts {
    number: usize,
    content: Option<Box<RawValue>>,
    reply: Option<Box<RawValue>>,
}

/// The list.
pub(crate) async fn list(request: PageRequest) -> Result<Page, Problem> {
    let (page, _) = listed(&request, ("sagas.html", "Sagas"), "/api/v1/sagas", &["status"], &[]).await?;
    let flag = request.query().get("status").map(|status| format!(" --status {}", quoted(status)));
    Ok(Page { command: format!("message-hub sagas list{}", flag.unwrap_or_default()), ..page })
}

/// One saga, with the messages of all its steps in order.
pub(crate) async fn detail(request: PageRequest) -> Result<Page, Problem> {
    let id = request.last_segment();
    let api_path = format!("/api/v1/sagas/{}", path_segment(&id));
    let response = request.get_response(&api_path).await?;
    let mut timeline = BTreeMap::new();
    for (step, texts) in response.parse::<SagaTexts>()?.steps.iter().enumerate() {
        for (message, MessageTexts { number, content, reply }) in texts.messages.iter().enumerate() {
            let [content, reply] = [content, reply].map(|json| json.as_deref().map(RawValue::get));
            timeline.insert(*number, context! { step, message, content, reply });
        }
    }
    Ok(Page {
        template: "saga.html",
        title: format!("Saga {id}"),
        data: context! { saga => Value::from_serialize(response.body), timeline => Value::from_iter(timeline.into_values()) },
        command: format!("message-hub sagas get {}", quoted(&id)),
        api_path,
    })
}
