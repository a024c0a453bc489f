//! Turns jobs into the views of `hub_types::job`.

use std::sync::Arc;

use hub_core::job::{Job, JobSpec, Selector};
use hub_core::target_reason::NONE;
use hub_types::job::{JobFilter, JobView};

fn filter_view(spec: &JobSpec) -> JobFilter {
    let selector = &spec.selector;
    let Selector { after, before, .. } = *selector;
    let is_dead = spec.action.is_for_dead_letters();
    let or_none = |text: &str| String::from(if text.is_empty() { NONE } else { text });

    JobFilter {
        service: selector.target.clone(),
        sender: selector.sender.clone(),
        message_type: selector.message_type.as_deref().map(String::from),
        tenant: selector.tenant.as_deref().map(String::from),
        status: selector.status.map(|status| status.into_str().to_owned()),
        reason: selector.reason.as_deref().map(String::from),
        error_contains: selector.error_contains.as_deref().map(String::from),
        error: selector.error.as_deref().map(or_none),
        target_reason: selector.target_reason.as_deref().map(or_none),
        http_status: selector.http_status,
        died_after: after.filter(|_| is_dead),
        died_before: before.filter(|_| is_dead),
        created_after: after.filter(|_| !is_dead),
        created_before: before.filter(|_| !is_dead),
        ids: selector.ids.to_vec(),
        correlation_id: selector.correlation_id.as_deref().map(String::from),
    }
}

pub(super) fn job_view(job: &Job) -> JobView {
    JobView {
        id: job.id.0,
        action: job.spec.action.into_str().to_owned(),
        filter: filter_view(&job.spec),
        subscriber: job.spec.selector.subscriber.as_ref().map(ToString::to_string),
        rate_per_second: job.spec.per_second,
        status: job.status().into_str().to_owned(),
        waiting_for: job.waits_for.as_ref().map(ToString::to_string),
        matched: job.matched,
        done: job.counts.done,
        skipped: job.counts.skipped,
        failed: job.counts.failed,
        remaining: job.remaining(),
        started_by: Arc::clone(&job.spec.by),
        started_at: job.spec.started_at,
        reason: job.spec.reason.clone(),
        stopped_by: job.stopped_by.clone(),
        ended_at: job.ended_at,
    }
}
