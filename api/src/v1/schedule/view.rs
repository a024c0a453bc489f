//! Converts schedules to their views.

use hub_core::access::Scope;
use hub_core::control::State;
use hub_core::message::{Priority, Template};
use hub_core::ownership::{Owned, Owner};
use hub_core::port::Consistency;
use hub_core::schedule::{Definition, Schedule, ScheduleField, ScheduleValues, Timing};
use hub_core::time::Timestamp;
use hub_types::schedule::{
    ScheduleMessage, ScheduleRunView, ScheduleSkipView, ScheduleValuesView, ScheduleView,
};

use crate::extract::Caller;
use crate::hub::Hub;
use crate::json;
use crate::problem::Problem;
use crate::v1::owners;

const NEXT_RUNS: usize = 5;

/// Shows schedules, each with its owners, and with the state of its last message.
pub(super) async fn views(
    hub: &Hub,
    caller: &Caller,
    state: &State,
    schedules: &[(&Schedule, Owned<ScheduleValues>)],
) -> Result<Vec<ScheduleView>, Problem> {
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
                run.status = summary.map(|summary| summary.status.into_str().to_owned());
            }
        }
        Err(error) => tracing::debug!(%error, "schedules are shown without the states of their messages"),
    }
    Ok(views)
}

fn view(
    caller: &Caller,
    state: &State,
    schedule: &Schedule,
    values: &Owned<ScheduleValues>,
    now: Timestamp,
) -> Result<ScheduleView, Problem> {
    let Definition { timing, message, is_publication, overlap, catch_up, label } = &*schedule.definition;
    let (cron, time_zone, every_seconds) = timing_fields(timing);
    let shows_contents = may_see_contents(caller, message);
    let overridden =
        owners::overridden(values).into_iter().map(|(owner, own)| Ok((owner, values_view(caller, &own)?)));
    // Only a newer node may know the zone.
    let timetable = timing.timetable().ok().filter(|_| schedule.enabled);
    let next_runs = timetable.iter().flat_map(|timetable| timetable.runs_after(now.max(schedule.cursor)));
    Ok(ScheduleView {
        name: schedule.name.to_string(),
        cron,
        time_zone,
        every_seconds,
        message: message_view(message, *is_publication, shows_contents)?,
        contents_hidden: !shows_contents,
        overlap: overlap.into_str().to_owned(),
        catch_up: catch_up.into_str().to_owned(),
        enabled: schedule.enabled,
        disabled_by_operator: !schedule.enabled
            && values.owner_of(&ScheduleField::Enabled) > Some(Owner::Registration),
        label: label.as_deref().map(str::to_owned),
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
            reason: skip.reason.into_str().to_owned(),
        }),
        warnings: timing.warnings(),
    })
}

fn values_view(caller: &Caller, values: &ScheduleValues) -> Result<ScheduleValuesView, Problem> {
    let (cron, time_zone, every_seconds) = values.timing.as_ref().map(timing_fields).unwrap_or_default();
    let message = values
        .message
        .as_ref()
        .map(|one| message_view(&one.template, one.is_publication, may_see_contents(caller, &one.template)));

    Ok(ScheduleValuesView {
        cron,
        time_zone,
        every_seconds,
        message: message.transpose()?,
        overlap: values.overlap.map(|overlap| overlap.into_str().to_owned()),
        catch_up: values.catch_up.map(|catch_up| catch_up.into_str().to_owned()),
        enabled: values.enabled,
    })
}

pub(super) fn message_view(
    message: &Template,
    is_publication: bool,
    shows_contents: bool,
) -> Result<ScheduleMessage, Problem> {
    Ok(ScheduleMessage {
        sender_service: message.sender.to_string(),
        target_service: (!is_publication).then(|| message.target.to_string()),
        topic: is_publication.then(|| message.target.to_string()),
        message_type: message.message_type.to_string(),
        content: json::stored_if(shows_contents, Some(&message.content))?,
        metadata: json::stored_if(shows_contents, message.metadata.as_deref())?,
        priority: (message.priority != Priority::default()).then(|| message.priority.get()),
        max_retries: message.max_retries,
        ordering_key: message.ordering_key.as_deref().map(str::to_owned),
        tenant: message.tenant.as_deref().map(str::to_owned),
        ttl_seconds: message.ttl_s,
        keep_reply: message.keep_reply.then_some(true),
    })
}

/// `cron`, `time_zone` and `every_seconds`.
fn timing_fields(timing: &Timing) -> (Option<String>, Option<String>, Option<u32>) {
    match timing {
        Timing::Cron { expression, time_zone } => {
            (Some(expression.to_string()), Some(time_zone.to_string()), None)
        }
        Timing::Every { seconds } => (None, None, Some(*seconds)),
    }
}

fn may_see_contents(caller: &Caller, message: &Template) -> bool {
    let is_reader = caller.0.has_scope(Scope::MessagesRead) && caller.0.is_service(&message.sender);
    is_reader || caller.0.may_send_as(&message.sender)
}
