//! Counts the dead letters that match a filter, and offers the job that takes exactly these.

use askama::Template;
use axum::http::{HeaderMap, Method, StatusCode};
use hub_types::enums::{JobAction, OutOfOrder};
use hub_types::job::JobPreview;
use serde_json::json;

use super::dead_letters::{JOBS, times};
use crate::api::{ApiRequest, Problem};
use crate::button::Button;
use crate::page::Page;
use crate::parts::dead_letters::{self, Selection};
use crate::query::Params;
use crate::request::PageRequest;
use crate::viewer::Viewer;
use crate::{text, time};

/// The conditions that a job can take.
const JOB_FILTER: [&str; 9] = [
    "service",
    "sender_service",
    "message_type",
    "tenant",
    "reason",
    "error",
    "target_reason",
    "died_after",
    "died_before",
];

#[derive(Template)]
#[template(path = "job_preview.html")]
struct PreviewPage<'a> {
    me: &'a Viewer,
    title: &'a str,
    action: JobAction,
    filter: Selection,
    preview: JobPreview<'a>,
    /// The list with this filter.
    back: String,
}

pub(crate) async fn page(request: PageRequest, me: Viewer) -> Result<Page, Problem> {
    request.require_filters(&[JOB_FILTER.as_slice(), &["action"]].concat())?;
    let query = request.query();
    let (action, title) = match query.get("action") {
        Some("replay") => (JobAction::Replay, "Replay all that match"),
        Some("discard") => (JobAction::Discard, "Discard all that match"),
        _ => {
            let detail = "`action` must be replay or discard";
            return Err(Problem::new(StatusCode::BAD_REQUEST, "There is no such action", detail));
        }
    };

    let mut filter = selection(query);
    let body = json!({"action": action, "filter": filter, "dry_run": true}).to_string();
    let dry_run =
        ApiRequest { method: Method::POST, path: JOBS, body: Some(body), headers: HeaderMap::new() };
    let preview: JobPreview<'_> = request.call(dry_run).await?.parse()?;

    // The job must not take what dies while the person reads the page.
    filter.died_before = Some(preview.cutoff.to_string());
    let back = format!("/ui/dead-letters?{}", query.select(&JOB_FILTER, &[]));
    Ok(Page::new(title, &PreviewPage { me: &me, title, action, filter, preview, back }))
}

fn selection(query: &Params) -> Selection {
    let value = |name| query.get(name).map(str::to_owned);
    let [died_after, died_before] = times(query).map(|time| time.value);
    Selection {
        service: value("service"),
        sender: value("sender_service"),
        message_type: value("message_type"),
        tenant: value("tenant"),
        reason: value("reason"),
        error: value("error"),
        target_reason: value("target_reason"),
        died_after,
        died_before,
    }
}

impl PreviewPage<'_> {
    /// The filter without its times, as labels and values.
    fn conditions(&self) -> impl Iterator<Item = (&str, &str)> {
        let filter = &self.filter;
        let all = [
            ("To", filter.service.as_deref().or(Some("all services"))),
            ("From", filter.sender.as_deref()),
            ("Type", filter.message_type.as_deref()),
            ("Tenant", filter.tenant.as_deref()),
            ("Reason", filter.reason.as_deref()),
            ("Error", filter.error.as_deref()),
            ("The target said", filter.target_reason.as_deref()),
        ];
        all.into_iter().filter_map(|(label, value)| Some((label, value?)))
    }

    fn amount(&self) -> String {
        let JobPreview { matched, more, .. } = self.preview;
        let bound = if more { "at least " } else { "" };
        format!("{bound}{} {}", text::count(matched), text::plural(matched, "dead letter", "dead letters"))
    }

    fn discards(&self) -> bool {
        self.action == JobAction::Discard
    }

    fn out_of_order(&self) -> u64 {
        self.preview.out_of_order.unwrap_or_default()
    }

    fn buttons(&self) -> Vec<Button<'_>> {
        let job = |id: &str, label: &str, choice| {
            self.filter.job(self.me, Button::new(self.me, id, label), self.action, choice).then(&self.back)
        };
        let JobPreview { matched, more, .. } = self.preview;

        let mut buttons = Vec::new();
        if self.out_of_order() > 0 {
            if more || self.out_of_order() < matched {
                buttons.push(job("others", "Replay only the others", Some(OutOfOrder::Skip)));
            }
            buttons.push(job("all", "Replay all, out of order", Some(OutOfOrder::Send)).tone("danger"));
        } else if matched > 0 || more {
            let (verb, tone) = if self.discards() { ("Discard", "danger") } else { ("Replay", "main") };
            buttons.push(job("all", &format!("{verb} {}", self.amount()), None).tone(tone));
        }
        buttons
    }
}
