//! Schedules as the API shows them.

use std::collections::BTreeMap;

use hub_core::access::Scope;
use hub_core::control::State;
use hub_core::id::MessageId;
use hub_core::message::{Priority, Status, Template};
use hub_core::ownership::{Owned, Owner};
use hub_core::port::Consistency;
use hub_core::schedule::{Definition, Schedule, ScheduleField, ScheduleValues, Timing};
use hub_core::time::Timestamp;
use serde::Serialize;
use serde_json::value::{RawValue, to_raw_value};
use serde_with::skip_serializing_none;
use utoipa::ToSchema;

use crate::extract::Caller;
use crate::hub::Hub;
use crate::json;
use crate::problem::Problem;
use crate::v1::owners;

const NEXT_RUNS: usize = 5;

/// A schedule. Its times have the offset of its time zone.
#[skip_serializing_none]
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct ScheduleView<'a> {
    /// Its name.
    name: &'a str,
    /// Its cron expression.
    cron: Option<&'a str>,
    /// The time zone of `cron`.
    time_zone: Option<&'a str>,
    /// Its interval.
    every_seconds: Option<u32>,
    /// What it sends.
    message: ScheduleMessage<'a>,
    /// True if the token may not see what the message says: `content` is null, and `metadata` is left out.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    contents_hidden: bool,
    /// Whether a run is sent while an earlier one is open.
    #[schema(value_type = crate::enums::OverlapPolicy)]
    overlap: &'static str,
    /// What happens to runs that are more than 60 seconds late.
    #[schema(value_type = crate::enums::CatchUpPolicy)]
    catch_up: &'static str,
    /// Whether it fires by itself.
    enabled: bool,
    /// True if an operator or a manifest has disabled it. Its sender can then neither enable nor run it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    disabled_by_operator: bool,
    /// Names the manifest that manages it.
    label: Option<&'a str>,
    /// Who has set `timing` (`cron`, `time_zone` and `every_seconds`), `message`, `overlap`, `catch_up` and
    /// `enabled`: `registration`, `manifest` or `operator`. Absent until the upgrade to 0.7 is finished.
    owners: Option<BTreeMap<String, String>>,
    /// By owner: the values that another owner overrides.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    #[schema(value_type = Object)]
    overridden: BTreeMap<String, Box<RawValue>>,
    /// The times of the next five runs, in RFC 3339; empty while it is disabled.
    next_runs: Vec<String>,
    /// The newest run that has a message.
    last_run: Option<ScheduleRunView>,
    /// The newest run that was left out.
    last_skip: Option<ScheduleSkipView>,
    /// Where `cron` may not mean what it does in other programs, and what another owner overrides of a
    /// change.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) warnings: Vec<String>,
}

/// The values of one owner, as a request has them.
#[skip_serializing_none]
#[derive(Serialize)]
struct ValuesView<'a> {
    cron: Option<&'a str>,
    time_zone: Option<&'a str>,
    every_seconds: Option<u32>,
    message: Option<ScheduleMessage<'a>>,
    overlap: Option<&'static str>,
    catch_up: Option<&'static str>,
    enabled: Option<bool>,
}

/// The message of a schedule. The fields are those of any message.
#[skip_serializing_none]
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct ScheduleMessage<'a> {
    /// Sending service, to which the schedule belongs. Default: as before, or the token's own.
    #[schema(required = false)]
    sender_service: &'a str,
    /// Target service. Required, unless there is a `topic`.
    target_service: Option<&'a str>,
    /// The topic to publish to.
    topic: Option<&'a str>,
    /// Type of the message.
    #[schema(min_length = 1, max_length = 100)]
    message_type: &'a str,
    /// Any JSON.
    #[schema(value_type = Value)]
    #[serialize_always]
    content: Option<&'a RawValue>,
    /// Without a `correlation_id`, each message gets `schedule:NAME`.
    #[schema(value_type = Option<Object>)]
    metadata: Option<&'a RawValue>,
    /// Messages with higher priority go first within a target; default 4.
    #[schema(minimum = 0, maximum = 9)]
    priority: Option<u8>,
    /// Retries after the first attempt; default: the service's setting, or else the hub's.
    #[schema(minimum = 0, maximum = 100)]
    max_retries: Option<u8>,
    /// With a key, a run waits until the one before it has ended.
    #[schema(min_length = 1, max_length = 128)]
    ordering_key: Option<&'a str>,
    /// On whose behalf it is sent.
    #[schema(min_length = 1, max_length = 128)]
    tenant: Option<&'a str>,
    /// No delivery attempt starts later than this after the run was due.
    #[schema(minimum = 1, maximum = 315_360_000)]
    ttl_seconds: Option<u64>,
    /// Keep the target's response as the message's `reply`.
    keep_reply: Option<bool>,
}

impl<'a> ScheduleMessage<'a> {
    pub(super) fn new(
        message: &'a Template,
        is_publication: bool,
        shows_contents: bool,
    ) -> Result<Self, Problem> {
        let shown = |text: Option<&'a str>| text.filter(|_| shows_contents).map(json::stored).transpose();
        Ok(Self {
            sender_service: message.sender.as_str(),
            target_service: (!is_publication).then(|| message.target.as_str()),
            topic: is_publication.then(|| message.target.as_str()),
            message_type: &message.message_type,
            content: shown(Some(&message.content))?,
            metadata: shown(message.metadata.as_deref())?,
            priority: (message.priority != Priority::default()).then(|| message.priority.get()),
            max_retries: message.max_retries,
            ordering_key: message.ordering_key.as_deref(),
            tenant: message.tenant.as_deref(),
            ttl_seconds: message.ttl_s,
            keep_reply: message.keep_reply.then_some(true),
        })
    }
}

/// A run of a schedule.
#[derive(Debug, Serialize, ToSchema)]
struct ScheduleRunView {
    /// When it was due.
    #[schema(format = DateTime)]
    scheduled_at: String,
    /// Its message.
    #[schema(value_type = String, format = "uuid")]
    message_id: MessageId,
    /// The state of the message, which may lag. Absent if the store does not have it, or does not answer.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<crate::enums::MessageStatus>)]
    status: Option<Status>,
}

/// A run that was left out.
#[derive(Debug, Serialize, ToSchema)]
struct ScheduleSkipView {
    /// When it was due.
    #[schema(format = DateTime)]
    scheduled_at: String,
    /// Why it was left out.
    #[schema(value_type = crate::enums::SkipReason)]
    reason: &'static str,
}

/// A run that a caller has started.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct ScheduleFiredView {
    /// Its message.
    #[schema(value_type = String, format = "uuid")]
    pub(super) message_id: MessageId,
}

/// A page of schedules, sorted by name.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct SchedulePage<'a> {
    /// The schedules.
    pub(super) items: Vec<ScheduleView<'a>>,
    /// Where the next page starts; null at the end.
    #[schema(required = true)]
    pub(super) next_cursor: Option<String>,
}

/// Shows schedules, each with its owners, and with the state of its last message.
pub(super) async fn views<'a>(
    hub: &Hub,
    caller: &Caller,
    state: &State,
    schedules: &[(&'a Schedule, Owned<ScheduleValues>)],
) -> Result<Vec<ScheduleView<'a>>, Problem> {
    let now = hub.clock.moment().date;
    let mut views = schedules
        .iter()
        .map(|(schedule, values)| view(caller, state, schedule, values, now))
        .collect::<Result<Vec<_>, _>>()?;
    let runs: Vec<_> = views.iter_mut().filter_map(|view| view.last_run.as_mut()).collect();
    let ids: Vec<_> = runs.iter().map(|run| run.message_id).collect();
    let deadline = hub.deadline();
    match hub.store_call(deadline, hub.consumer_queue.statuses(&ids, Consistency::Stale, deadline)).await {
        Ok(summaries) => {
            for (run, summary) in runs.into_iter().zip(summaries) {
                run.status = summary.map(|summary| summary.status);
            }
        }
        Err(error) => tracing::debug!(%error, "schedules are shown without the states of their messages"),
    }
    Ok(views)
}

fn view<'a>(
    caller: &Caller,
    state: &State,
    schedule: &'a Schedule,
    values: &Owned<ScheduleValues>,
    now: Timestamp,
) -> Result<ScheduleView<'a>, Problem> {
    let Definition { timing, message, is_publication, overlap, catch_up, label } = &*schedule.definition;
    let (cron, time_zone, every_seconds) = timing_fields(timing);
    let shows_contents = may_see_contents(caller, message);
    let overridden =
        owners::overridden(values).into_iter().map(|(owner, own)| Ok((owner, values_view(caller, &own)?)));
    // Only a newer node may know the zone.
    let timetable = timing.timetable().ok().filter(|_| schedule.enabled);
    let next_runs = timetable.iter().flat_map(|timetable| timetable.runs_after(now.max(schedule.cursor)));
    Ok(ScheduleView {
        name: schedule.name.as_str(),
        cron,
        time_zone,
        every_seconds,
        message: ScheduleMessage::new(message, *is_publication, shows_contents)?,
        contents_hidden: !shows_contents,
        overlap: overlap.into_str(),
        catch_up: catch_up.into_str(),
        enabled: schedule.enabled,
        disabled_by_operator: !schedule.enabled
            && values.owner_of(&ScheduleField::Enabled) > Some(Owner::Registration),
        label: label.as_deref(),
        owners: owners::owner_names(state, values),
        overridden: overridden.collect::<Result<_, Problem>>()?,
        next_runs: next_runs.take(NEXT_RUNS).map(|date| timing.format(date)).collect(),
        last_run: schedule.last_run.map(|run| ScheduleRunView {
            scheduled_at: timing.format(run.date),
            message_id: run.message,
            status: None,
        }),
        last_skip: schedule.last_skip.map(|skip| ScheduleSkipView {
            scheduled_at: timing.format(skip.date),
            reason: skip.reason.into_str(),
        }),
        warnings: timing.warnings(),
    })
}

fn values_view(caller: &Caller, values: &ScheduleValues) -> Result<Box<RawValue>, Problem> {
    let (cron, time_zone, every_seconds) = values.timing.as_ref().map(timing_fields).unwrap_or_default();
    let message = values.message.as_ref().map(|one| {
        ScheduleMessage::new(&one.template, one.is_publication, may_see_contents(caller, &one.template))
    });
    let view = ValuesView {
        cron,
        time_zone,
        every_seconds,
        message: message.transpose()?,
        overlap: values.overlap.map(|overlap| overlap.into_str()),
        catch_up: values.catch_up.map(|catch_up| catch_up.into_str()),
        enabled: values.enabled,
    };
    to_raw_value(&view).map_err(|error| Problem::internal().with_cause(error.to_string()))
}

/// `cron`, `time_zone` and `every_seconds`.
fn timing_fields(timing: &Timing) -> (Option<&str>, Option<&str>, Option<u32>) {
    match timing {
        Timing::Cron { expression, time_zone } => (Some(expression), Some(time_zone), None),
        Timing::Every { seconds } => (None, None, Some(*seconds)),
    }
}

fn may_see_contents(caller: &Caller, message: &Template) -> bool {
    let is_reader = caller.0.has_scope(Scope::MessagesRead) && caller.0.is_service(&message.sender);
    is_reader || caller.0.may_send_as(&message.sender)
}
