//! Messages that the hub gave up on: the jobs for them, their groups by service, type and cause, and the
//! newest ones.

use askama::Template;
use axum::http::Method;
use futures::future::try_join;
use hub_types::command;
use hub_types::dead_letter::DeadLetterGroups;
use hub_types::job::{JobPage, JobView};
use hub_types::message::MessagePage;
use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::Offset;

use crate::api::Problem;
use crate::button::Button;
use crate::list::{List, Translated};
use crate::page::Page;
use crate::parts::dead_letters::{self, GroupTable};
use crate::parts::jobs;
use crate::query::Params;
use crate::request::PageRequest;
use crate::viewer::{Viewer, is_by_manager};
use crate::{random, text, time};

pub(super) const JOBS: &str = "/api/v1/dead-letters/jobs";

/// The parameters of the API that the page offers, besides [`times`].
pub(crate) const FILTER: [&str; 8] = [
    "service",
    "sender_service",
    "message_type",
    "tenant",
    "correlation_id",
    "reason",
    "error",
    "target_reason",
];

/// The time range. Without the page's script, a browser sends its times without a zone, and means UTC.
pub(crate) fn times(query: &Params) -> [Translated; 2] {
    ["died_after", "died_before"].map(|name| {
        let in_utc = |text: &str| Offset::UTC.to_timestamp(text.parse::<DateTime>().ok()?).ok();
        let value = query.get(name).map(|text| {
            // The API says what is wrong with any other text.
            let time = text.parse::<Timestamp>().ok().or_else(|| in_utc(text));
            time.map_or_else(|| text.to_owned(), |time| time.to_string())
        });
        Translated { name, api_name: name, value }
    })
}

#[derive(Template)]
#[template(path = "dead_letters.html")]
struct DeadLetterList<'a> {
    me: &'a Viewer,
    list: &'a List,
    letters: MessagePage<'a>,
    groups: Option<GroupTable<'a>>,
    jobs: Vec<JobView>,
    times: [Translated; 2],
}

pub(crate) async fn page(request: PageRequest, me: Viewer) -> Result<Page, Problem> {
    let query = request.query();
    let times = times(query);
    let (list, letters) = List::read(&request, "/api/v1/dead-letters", &FILTER, &times).await?;

    // Groups and the command know only the service, so they would show more than the filter asks for.
    let is_narrower = FILTER.iter().any(|name| *name != "service" && list.has(name))
        || times.iter().any(|time| time.value.is_some());
    let groups_path = format!("/api/v1/dead-letters/groups?{}", query.select(&["service"], &[]));
    let groups = request.get_if::<DeadLetterGroups>(!is_narrower, &groups_path);
    let (groups, jobs) = try_join(groups, request.get_optional::<JobPage>(JOBS)).await?;

    let content = DeadLetterList {
        me: &me,
        list: &list,
        letters,
        groups: GroupTable::new(&me, groups.as_ref(), None),
        jobs: jobs.map(|jobs| jobs.items).unwrap_or_default(),
        times,
    };
    let command = (!is_narrower).then(|| command::dead_letters_list(list.asked("service")));
    Ok(Page::new("Dead letters", &content).api_path(&list.api_path).command(command))
}

impl DeadLetterList<'_> {
    /// The label, the name and the value of each field for a time. A browser takes no zone in the value.
    fn time_fields(&self) -> impl Iterator<Item = (&str, &str, String)> {
        ["Died from", "Died before"].into_iter().zip(&self.times).map(|(label, time)| {
            let value = time.value.as_deref().unwrap_or_default();
            (label, time.name, value.chars().take("2026-11-23T08:55:00".len()).collect())
        })
    }

    fn may_start_job(&self) -> bool {
        dead_letters::may_start_job(self.me, self.list.has("service").then(|| self.list.asked("service")))
    }

    fn is_choosable(&self) -> bool {
        self.letters.items.iter().any(|message| dead_letters::may_choose(self.me, message))
    }

    fn stop_button(&self, job: &JobView, row: &usize) -> Button<'_> {
        Button::new(self.me, format!("stop-{row}"), "Stop")
            .allowed(is_by_manager(&job.started_by) || self.me.has("messages:admin"))
            .call(Method::DELETE, format!("/dead-letters/jobs/{}", job.id))
            .command(command::dead_letters_stop_job(job.id))
            .then("/ui/dead-letters")
            .done("stopped")
    }
}
