//! The schedules.

use hub_types::command;
use minijinja::context;
use minijinja::value::Serde;

use super::list as listed;
use super::messages::path_segment;
use crate::api::Problem;
use crate::page::Page;
use crate::request::PageRequest;

/// The list.
pub(crate) async fn list(request: PageRequest) -> Result<Page, Problem> {
    let (page, _) = listed(&request, ("schedules.html", "Schedules"), "/api/v1/schedules", &[], &[]).await?;
    Ok(Page { command: command::schedules_list(), ..page })
}

/// One schedule.
pub(crate) async fn detail(request: PageRequest) -> Result<Page, Problem> {
    let name = request.last_segment();
    let api_path = format!("/api/v1/schedules/{}", path_segment(&name));
    let schedule = request.get(&api_path).await?;
    Ok(Page {
        template: "schedule.html",
        title: format!("Schedule {name}"),
        data: context! { schedule => Serde(schedule) },
        command: command::schedules_get(name),
        api_path,
    })
}
