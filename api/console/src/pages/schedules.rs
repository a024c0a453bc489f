//! The schedules.

use minijinja::{Value, context};
use serde::Deserialize;
use serde_json::value::RawValue;

use super::list as listed;
use super::messages::path_segment;
use crate::api::Problem;
use crate::page::Page;
use crate::request::PageRequest;
use crate::shell::quoted;

/// The content of a schedule's message as it was written.
#[derive(Deserialize)]
struct ScheduleText {
    message: MessageText,
}

#[derive(Deserialize)]
struct MessageText {
    content: Box<RawValue>,
}

/// The list.
pub(crate) async fn list(request: PageRequest) -> Result<Page, Problem> {
    let (page, _) = listed(&request, ("schedules.html", "Schedules"), "/api/v1/schedules", &[], &[]).await?;
    Ok(Page { command: "message-hub schedules list".to_owned(), ..page })
}

/// One schedule.
pub(crate) async fn detail(request: PageRequest) -> Result<Page, Problem> {
    let name = request.last_segment();
    let api_path = format!("/api/v1/schedules/{}", path_segment(&name));
    let response = request.get_response(&api_path).await?;
    let content = response.parse::<ScheduleText>()?.message.content;
    Ok(Page {
        template: "schedule.html",
        title: format!("Schedule {name}"),
        data: context! { schedule => Value::from_serialize(response.body), content => content.get() },
        command: format!("message-hub schedules get {}", quoted(&name)),
        api_path,
    })
}
