//! The [backfills](crate::backfill::Backfill) in the control state: their start, their phases, and the end of
//! their subscriptions.

use std::sync::Arc;

use super::requests::CachedReply;
use super::services::{check_formats, invalid};
use super::{Refusal, State, topics};
use crate::backfill::{Backfill, BackfillPhase, BackfillRequest};
use crate::formats::Formats;
use crate::id::ServiceName;
use crate::job::JobId;
use crate::time::Timestamp;
use crate::topic::{Subscription, SubscriptionId};

impl State {
    /// The last backfill of a subscription.
    #[must_use]
    pub fn backfill(&self, topic: &ServiceName, subscriber: &ServiceName) -> Option<Backfill> {
        self.backfills.get(topic)?.get(subscriber).copied()
    }

    /// Whether the fan-out holds the subscriber's copies that have an ordering key.
    #[must_use]
    pub fn holds_copies(&self, topic: &ServiceName, subscriber: &ServiceName) -> bool {
        self.backfill(topic, subscriber).is_some_and(|backfill| backfill.phase == BackfillPhase::Holding)
    }

    /// Whether the last backfill had these filters, and reaches as far back. Each replica of a service asks
    /// at each start.
    #[must_use]
    pub fn is_repeated_backfill(
        &self,
        id: &SubscriptionId,
        subscription: &Subscription,
        since: Timestamp,
    ) -> bool {
        let SubscriptionId { topic, subscriber } = id;
        let reach = self.backfill(topic, subscriber).and_then(|backfill| backfill.since);

        reach.is_some_and(|reach| reach <= since)
            && self.subscription(topic, subscriber).is_some_and(|old| old.has_same_filters(subscription))
    }
}

pub(super) fn begin(
    state: &mut State,
    topic: &ServiceName,
    service: &ServiceName,
    subscription: &Arc<Subscription>,
    request: &BackfillRequest,
) -> Result<CachedReply, Refusal> {
    check_formats(state, Formats::V0_4)?;
    let id = SubscriptionId { topic: topic.clone(), subscriber: service.clone() };
    let spec = request.job_spec(&id);
    spec.check().map_err(invalid)?;

    // Either step may be refused, and then neither counts.
    let mut next = state.clone();
    let is_new = topics::subscribe(&mut next, topic, service, subscription)?;

    if !state.is_repeated_backfill(&id, subscription, request.since) {
        let last = state.backfill(topic, service);
        if let Some(last) = last {
            next.jobs.stop(last.job, &request.by, request.at);
        }

        let job = next.jobs.begin(spec).ok_or(Refusal::TooManyJobs)?;
        let phase = match last {
            _ if is_new => BackfillPhase::Holding,
            Some(last) => last.phase,
            None => BackfillPhase::Done,
        };
        put(&mut next, topic, service, Backfill { job, since: Some(request.since), phase });
    }

    *state = next;
    Ok(CachedReply::Changed(is_new.into()))
}

pub(super) fn end_phase(
    state: &mut State,
    topic: &ServiceName,
    service: &ServiceName,
    job: JobId,
    phase: BackfillPhase,
) {
    let Some(backfill) = state.backfill(topic, service) else { return };
    let waits_for_job = phase == BackfillPhase::Holding && state.jobs.is_running(job);
    if backfill.job != job || backfill.phase != phase || waits_for_job {
        return;
    }

    let phase = match phase {
        BackfillPhase::Holding => BackfillPhase::Closing,
        BackfillPhase::Closing | BackfillPhase::Done => BackfillPhase::Done,
    };
    put(state, topic, service, Backfill { phase, ..backfill });
}

/// After a change of the filters, the subscriber may lack publications of any age.
pub(super) fn forget_reach(state: &mut State, topic: &ServiceName, service: &ServiceName) {
    if let Some(backfill) = state.backfill(topic, service) {
        put(state, topic, service, Backfill { since: None, ..backfill });
    }
}

/// The same for the subscribers to which the topic's rule now denies copies.
pub(super) fn forget_reach_of_denied(state: &mut State, topic: &ServiceName) {
    for service in state.backfills.get(topic).cloned().unwrap_or_default().keys() {
        if state.access.withholds_copies(service, topic) {
            forget_reach(state, topic, service);
        }
    }
}

/// The same for all subscriptions of a service that accepts other types now.
pub(super) fn forget_reach_of_service(state: &mut State, service: &ServiceName) {
    for topic in state.backfills.clone().keys() {
        forget_reach(state, topic, service);
    }
}

/// Stops the backfill of a subscription that has ended. Its held copies are still released.
pub(super) fn abandon(state: &mut State, topic: &ServiceName, service: &ServiceName) {
    if let Some(backfill) = state.backfill(topic, service) {
        state.jobs.stop(backfill.job, &"unsubscribe".into(), state.clock);
        forget_reach(state, topic, service);
    }
}

/// Stores a backfill, or removes one that has neither a subscription nor held copies. The table holds no
/// empty entry.
fn put(state: &mut State, topic: &ServiceName, service: &ServiceName, backfill: Backfill) {
    let is_needed = backfill.phase != BackfillPhase::Done || state.subscription(topic, service).is_some();
    let subscribers = state.backfills.entry(topic.clone()).or_default();

    if is_needed {
        subscribers.insert(service.clone(), backfill);
    } else {
        subscribers.remove(service);
    }

    if subscribers.is_empty() {
        state.backfills.remove(topic);
    }
}

#[cfg(test)]
mod tests;
