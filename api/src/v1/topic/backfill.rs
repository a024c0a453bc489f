//! The `since` of a subscription: its fields, its dry run, and the view of its job.

use std::sync::Arc;
use std::time::Duration;

use hub_core::control::{Refusal, State};
use hub_core::id::ServiceName;
use hub_core::job::MAX_PER_SECOND;
use hub_core::port::SubscriptionId;
use hub_core::time::Timestamp;
use hub_core::topic::{BackfillPhase, BackfillRequest, Subscription};
use hub_types::topic::{BackfillPreview, BackfillView, SubscribeInput, SubscriptionInput};

use crate::hub::Hub;
use crate::json::Reader;
use crate::problem::Problem;
use crate::v1::control::ChangeRequest;
use crate::v1::job::{exceeded_history, find_matches};

/// Default rate, in publications a second.
const DEFAULT_RATE: u32 = 1_000;
/// By how much a caller's clock may be ahead.
const MAX_CLOCK_SKEW: Duration = Duration::from_secs(5);

/// What a request with `since` asks for.
pub(super) struct RequestedBackfill {
    pub(super) request: BackfillRequest,
    pub(super) is_dry_run: bool,
}

impl RequestedBackfill {
    /// `None` if the body has no `since`.
    pub(super) fn new(input: &SubscribeInput, change: &ChangeRequest, now: Timestamp) -> Option<Self> {
        let request = BackfillRequest {
            since: input.since?,
            per_second: input.rate_per_second.unwrap_or(DEFAULT_RATE),
            by: change.actor(),
            reason: change.comment(),
            at: now,
        };
        Some(Self { request, is_dry_run: input.dry_run == Some(true) })
    }
}

/// Reads the fields that a body has besides its `subscription`.
pub(super) fn read(
    reader: &mut Reader<'_, '_, '_>,
    subscription: SubscriptionInput,
    now: Timestamp,
) -> SubscribeInput {
    let since = reader.text("since").map(|text| text.parse::<Timestamp>());
    let rate_per_second = reader.number("rate_per_second", 1, MAX_PER_SECOND);
    let dry_run = reader.typed("dry_run", "true or false");

    match since {
        Some(Ok(since)) if since > now.plus(MAX_CLOCK_SKEW) => {
            reader.invalid("since", "is in the future: leave it out to get the publications from now on");
        }
        Some(Err(error)) => reader.invalid("since", error.to_string()),
        None if rate_per_second.is_some() || dry_run == Some(true) => {
            reader.invalid("since", "is required with `rate_per_second` and `dry_run`");
        }
        _ => {}
    }
    SubscribeInput { subscription, since: since.and_then(Result::ok), rate_per_second, dry_run }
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
    state.topic(topic).ok_or(Refusal::NoTopic)?;
    state.services.get(subscriber).filter(|service| !service.is_topic()).ok_or(Refusal::NoService)?;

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
        status: job.status().as_str().to_owned(),
        matched: job.matched,
        done: job.counts.done,
        skipped: job.counts.skipped,
        failed: job.counts.failed,
        holds_new_copies: backfill.phase != BackfillPhase::Done,
    })
}
