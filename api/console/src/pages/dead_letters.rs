//! Messages that the hub gave up on: by service, type and cause, and the preview of a job for all that match.

use axum::http::{HeaderMap, Method, StatusCode};
use futures::future::try_join;
use hub_types::command;
use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::Offset;
use minijinja::context;
use minijinja::value::Serde;
use serde_json::{Map, Value as Json, json};

use super::{Translated, list as listed};
use crate::api::{ApiRequest, Problem};
use crate::bulk;
use crate::page::Page;
use crate::query::Params;
use crate::request::PageRequest;

const JOBS: &str = "/api/v1/dead-letters/jobs";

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

/// Groups, jobs and the newest messages.
pub(crate) async fn page(request: PageRequest) -> Result<Page, Problem> {
    let query = request.query();
    let times = times(query);
    let (page, _) =
        listed(&request, ("dead_letters.html", "Dead letters"), "/api/v1/dead-letters", &FILTER, &times)
            .await?;

    // Groups and the command know only the service, so they would show more than the filter asks for.
    let is_narrower = FILTER.iter().any(|name| *name != "service" && query.get(name).is_some())
        || times.iter().any(|time| time.value.is_some());
    let groups = async {
        if is_narrower {
            Ok(Json::Null)
        } else {
            bulk::groups(&request, &query.select(&["service"], &[])).await
        }
    };
    let (groups, jobs) = try_join(groups, request.get_optional(JOBS)).await?;

    let [died_after, died_before] = times.map(|time| time.value);
    let data = context! {
        groups => Serde(groups),
        jobs => Serde(jobs),
        died_after,
        died_before,
        ..page.data
    };
    let command = if is_narrower { String::new() } else { command::dead_letters_list(query.text("service")) };
    Ok(Page { data, command, ..page })
}

/// Counts the dead letters that match, and offers the job that takes exactly these.
pub(crate) async fn preview(request: PageRequest) -> Result<Page, Problem> {
    request.require_filters(&[JOB_FILTER.as_slice(), &["action"]].concat())?;
    let query = request.query();
    let (action, title) = match query.get("action") {
        Some(action @ "replay") => (action, "Replay all that match"),
        Some(action @ "discard") => (action, "Discard all that match"),
        _ => {
            let detail = "`action` must be replay or discard";
            return Err(Problem::new(StatusCode::BAD_REQUEST, "There is no such action", detail));
        }
    };

    let mut filter = job_filter(query);
    let body = json!({"action": action, "filter": filter, "dry_run": true}).to_string();
    let dry_run =
        ApiRequest { method: Method::POST, path: JOBS, body: Some(body), headers: HeaderMap::new() };
    let preview = request.call(dry_run).await?.body;

    // The job must not take what dies while the person reads the page.
    filter.insert("died_before".to_owned(), preview["cutoff"].clone());
    let data = context! {
        action,
        filter => Serde(filter),
        preview => Serde(preview),
        selection => query.select(&JOB_FILTER, &[]),
    };
    Ok(Page::plain("dead_letters_preview.html", title, data))
}

/// The page's filter as a job takes it.
fn job_filter(query: &Params) -> Map<String, Json> {
    let field = |name| if name == "sender_service" { "sender" } else { name };
    let texts = FILTER.into_iter().map(|name| (field(name), query.get(name).map(str::to_owned)));
    let all = texts.chain(times(query).map(|time| (time.api_name, time.value)));
    all.filter_map(|(name, value)| Some((name.to_owned(), value?.into()))).collect()
}
