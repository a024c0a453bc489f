//! The `since` of a subscription: its fields, its dry run, and the view of its job.

use std::sync::Arc;
use std::time::Duration;

use hub_core::backfill::{BackfillPhase, BackfillRequest};
use hub_core::control::State;
use hub_core::id::ServiceName;
use hub_core::job::MAX_PER_SECOND;
use hub_core::time::Timestamp;
use hub_core::topic::{Subscription, SubscriptionId};
use hub_types::topic::{BackfillPreview, BackfillView};

use crate::hub::Hub;
use crate::json::Reader;
use crate::problem::Problem;
use crate::v1::control::ChangeRequest;
use crate::v1::job::{exceeded_history, find_matches};

/// Default rate, in publications a second.
const DEFAULT_RATE: u32 = 1_000;
/// By how much a caller's clock may be ahead.
const MAX_CLOCK_SKEW: Duration = Duration::from_secs(5);

/// Reads the fields of a backfill; `None` if the body has no valid `since`.
pub(super) fn read(
    reader: &mut Reader<'_, '_, '_>,
    change: &ChangeRequest,
    now: Timestamp,
) -> Option<BackfillRequest> {
    let has_since = reader.has("since");
    let since: Option<Timestamp> = reader.parsed("since");
    let per_second = reader.number("rate_per_second", 1, MAX_PER_SECOND);

    if since.is_some_and(|since| since > now.plus(MAX_CLOCK_SKEW)) {
        reader.invalid("since", "is in the future: leave it out to get the publications from now on");
    } else if per_second.is_some() && !has_since {
        reader.invalid("since", "is required with `rate_per_second`");
    }
    Some(BackfillRequest {
        since: since?,
        per_second: per_second.unwrap_or(DEFAULT_RATE),
        by: change.actor(),
        reason: change.comment(),
        at: now,
    })
}

/// Counts the publications that the subscriber would get.
pub(super) async fn preview(
    hub: &Hub,
    state: &State,
    id: &SubscriptionId,
    subscription: &Arc<Subscription>,
    request: &BackfillRequest,
) -> Result<BackfillPreview, Problem> {
    let SubscriptionId { topic, subscriber } = id;
    if state.is_repeated_backfill(id, subscription, request.since) {
        return Ok(BackfillPreview { is_repeat: true, ..BackfillPreview::default() });
    }

    let mut subscribed = state.clone();
    let old = subscribed
        .subscriptions
        .entry(topic.clone())
        .or_default()
        .insert(subscriber.clone(), Arc::clone(subscription));
    let matches = find_matches(hub, &subscribed, &request.job_spec(id)).await?;

    Ok(BackfillPreview {
        matched: matches.count,
        more: matches.more,
        skipped: matches.excluded.iter().map(|exclusion| exclusion.count).sum(),
        in_order: old.is_none(),
        is_repeat: false,
    })
}

/// Where the history begins, if the topic may have had publications since `since` that are deleted.
pub(super) fn missing_history(
    hub: &Hub,
    state: &State,
    topic: &ServiceName,
    since: Timestamp,
) -> Option<Timestamp> {
    exceeded_history(hub, since.max(state.topic(topic)?.created_at))
}

/// The last backfill of a subscription, unless its job is forgotten.
pub(super) fn view(state: &State, topic: &ServiceName, subscriber: &ServiceName) -> Option<BackfillView> {
    let backfill = state.backfill(topic, subscriber)?;
    let job = state.jobs.get(backfill.job)?;

    Some(BackfillView {
        job: job.id.0,
        since: job.spec.selector.after?,
        status: job.status().into_str().to_owned(),
        matched: job.matched,
        done: job.counts.done,
        skipped: job.counts.skipped,
        failed: job.counts.failed,
        holds_new_copies: backfill.phase != BackfillPhase::Done,
    })
}
