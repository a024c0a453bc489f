//! Prints schedules.

use hub_types::schedule::{ScheduleFiredView, ScheduleView};
use message_hub_client::Answer;
use serde_json::json;

use crate::output::{self, Column, json_cell, optional};
use crate::{Failure, Output};

pub(super) const LIST: &[Column<ScheduleView>] = &[
    ("SCHEDULE", |schedule| schedule.name.clone()),
    ("CRON", |schedule| optional(schedule.cron.as_ref())),
    ("ZONE", |schedule| optional(schedule.time_zone.as_ref())),
    ("EVERY (S)", |schedule| optional(schedule.every_seconds)),
    ("ENABLED", |schedule| schedule.enabled.to_string()),
    ("NEXT RUN", |schedule| optional(schedule.next_runs.first())),
    ("LAST RUN", last_run_time),
    ("STATUS", last_run_status),
];

const ITEM: &[Column<ScheduleView>] = &[
    ("schedule", |schedule| schedule.name.clone()),
    ("label", |schedule| optional(schedule.label.as_ref())),
    ("cron", |schedule| optional(schedule.cron.as_ref())),
    ("time zone", |schedule| optional(schedule.time_zone.as_ref())),
    ("every (s)", |schedule| optional(schedule.every_seconds)),
    ("enabled", |schedule| schedule.enabled.to_string()),
    ("overlap", |schedule| schedule.overlap.clone()),
    ("catch up", |schedule| schedule.catch_up.clone()),
    ("from", |schedule| schedule.message.sender_service.clone()),
    ("to", |schedule| optional(schedule.message.target_service.as_ref())),
    ("topic", |schedule| optional(schedule.message.topic.as_ref())),
    ("type", |schedule| schedule.message.message_type.clone()),
    ("content", |schedule| json_cell(schedule.message.content.as_deref())),
    ("metadata", |schedule| json_cell(schedule.message.metadata.as_deref())),
    ("ordering key", |schedule| optional(schedule.message.ordering_key.as_ref())),
    ("tenant", |schedule| optional(schedule.message.tenant.as_ref())),
    ("ttl (s)", |schedule| optional(schedule.message.ttl_seconds)),
    ("last run", last_run_time),
    ("last message", |schedule| optional(schedule.last_run.as_ref().map(|run| run.message_id))),
    ("its status", last_run_status),
    ("last skipped", |schedule| optional(schedule.last_skip.as_ref().map(|skip| &skip.scheduled_at))),
    ("why", |schedule| optional(schedule.last_skip.as_ref().map(|skip| &skip.reason))),
    ("disabled by an operator", |schedule| optional(schedule.disabled_by_operator.then_some(true))),
    ("set by", |schedule| optional(schedule.owners.as_ref().map(|owners| json!(owners)))),
];

pub(super) const FIRED: &[Column<ScheduleFiredView>] = &[("message", |run| run.message_id.to_string())];

fn last_run_time(schedule: &ScheduleView) -> String {
    optional(schedule.last_run.as_ref().map(|run| &run.scheduled_at))
}

fn last_run_status(schedule: &ScheduleView) -> String {
    optional(schedule.last_run.as_ref().and_then(|run| run.status.as_ref()))
}

pub(crate) fn print_warnings(schedule: &ScheduleView) {
    for warning in &schedule.warnings {
        output::note(&format!("warning: schedule {}: {warning}", schedule.name));
    }
}

/// Prints the schedule in a response, with its warnings and its next runs.
pub(super) fn show(output: Output, response: &Answer) -> Result<(), Failure> {
    let schedule: ScheduleView = response.json()?;
    print_warnings(&schedule);
    if !output.is_table() {
        return output.raw(&response.body);
    }

    output::print_item(&schedule, ITEM)?;
    if !schedule.enabled {
        output::note(&format!(
            "it does not fire until you run: message-hub schedules enable {}",
            schedule.name
        ));
    }
    output::print_list(&schedule.next_runs, &[("NEXT RUNS", String::clone)])
}
