//! The schedules.

use askama::Template;
use askama::filters::HtmlSafe;
use axum::http::Method;
use hub_types::command;
use hub_types::raw_json::pretty;
use hub_types::schedule::{SchedulePage, ScheduleView};

use crate::api::Problem;
use crate::button::Button;
use crate::link::{self, path_segment};
use crate::list::List;
use crate::page::Page;
use crate::request::PageRequest;
use crate::viewer::Viewer;
use crate::{html, text, time};

#[derive(Template)]
#[template(path = "schedules.html")]
struct ScheduleList<'a> {
    me: &'a Viewer,
    list: &'a List,
    schedules: SchedulePage,
}

pub(crate) async fn list(request: PageRequest, me: Viewer) -> Result<Page, Problem> {
    let (list, schedules) = List::read(&request, "/api/v1/schedules", &[], &[]).await?;

    let content = ScheduleList { me: &me, list: &list, schedules };
    Ok(Page::new("Schedules", &content).api_path(&list.api_path).command(command::schedules_list()))
}

#[derive(Template)]
#[template(path = "schedule.html")]
struct ScheduleDetail<'a> {
    me: &'a Viewer,
    schedule: ScheduleView,
}

pub(crate) async fn detail(request: PageRequest, me: Viewer) -> Result<Page, Problem> {
    let name = request.last_segment();
    let api_path = format!("/api/v1/schedules/{}", path_segment(&name));
    let schedule = request.get(&api_path).await?;

    Ok(Page::new(format!("Schedule {name}"), &ScheduleDetail { me: &me, schedule })
        .api_path(api_path)
        .command(command::schedules_get(name)))
}

impl ScheduleDetail<'_> {
    fn buttons(&self) -> [Button<'_>; 3] {
        let name = &self.schedule.name;
        let is_allowed =
            self.me.has_for("messages:send messages:admin", &self.schedule.message.sender_service);
        let button = |id: &str, label: &str| {
            Button::new(self.me, id, label)
                .allowed(is_allowed)
                .call(Method::POST, format!("/schedules/{name}/{id}"))
                .then(format!("/ui/schedules/{name}"))
        };

        let run = button("run", "Run now")
            .command(command::schedules_run(name))
            .confirm(format!(
                "{} gets the message now. The next runs stay as they are.",
                target(&self.schedule)
            ))
            .done("sent");
        let switch = if self.schedule.enabled {
            button("disable", "Disable").command(command::schedules_disable(name))
        } else {
            button("enable", "Enable").command(command::schedules_enable(name))
        };
        let delete = button("delete", "Delete")
            .call(Method::DELETE, format!("/schedules/{name}"))
            .command(command::schedules_delete(name))
            .tone("danger")
            .confirm("It will not fire again. The messages of earlier runs are still delivered.")
            .then("/ui/schedules");
        [run, switch, delete]
    }

    /// That of the messages of all runs.
    fn correlation_id(&self) -> String {
        let ScheduleView { name, message, .. } = &self.schedule;
        text::correlation_id(&message.metadata).unwrap_or_else(|| format!("schedule:{name}"))
    }

    fn content(&self) -> String {
        pretty(self.schedule.message.content.as_ref().map_or("null", |json| json.get()))
    }
}

/// The service or topic that gets the messages.
fn target(schedule: &ScheduleView) -> &str {
    schedule.message.target_service.as_deref().or(schedule.message.topic.as_deref()).unwrap_or_default()
}

/// `2026-11-23T09:55:00+01:00` with spaces between the date, the time and the offset.
fn local_time(at: &str) -> String {
    let part = |part: Option<&str>| part.unwrap_or_default().to_owned();
    [at.get(..10), at.get(11..19), at.get(19..)].map(part).join(" ")
}

#[derive(Template)]
#[template(path = "parts/timing.html")]
struct Timing<'a> {
    schedule: &'a ScheduleView,
}

impl HtmlSafe for Timing<'_> {}

const fn timing(schedule: &ScheduleView) -> Timing<'_> {
    Timing { schedule }
}
