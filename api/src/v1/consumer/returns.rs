//! Ends the leases that consumers give back, with a nack or a release.

use std::collections::HashSet;
use std::time::Instant;

use hub_core::delivery::{Ack, Nack, SettleOutcome};
use hub_core::id::MessageId;
use hub_core::message::{Status, Summary, Transition};
use hub_core::port::{Consistency, ReturnedLease};
use hub_types::consumer::LeaseView;
use hub_types::message::MessageStatus;

use super::audit::ConsumerAudit;
use super::lease::{find_lease, lease_lost};
use super::{Outcome, is_stored, read_summaries, require_own};
use crate::hub::Hub;
use crate::problem::Problem;
use crate::v1::control::ChangeRequest;

/// A message that its consumer gives back.
pub(super) struct LeaseReturn {
    pub(super) id: MessageId,
    pub(super) attempt: u32,
    /// `None` for a release.
    pub(super) nack: Option<Nack>,
}

pub(super) async fn return_one(
    hub: &Hub,
    change: &ChangeRequest,
    returned: LeaseReturn,
) -> Result<LeaseView, Problem> {
    return_all(hub, change, vec![returned]).await?.pop().ok_or_else(Problem::internal)?
}

/// Ends the caller's leases in one write. Returns a result for each, in order.
pub(super) async fn return_all(
    hub: &Hub,
    change: &ChangeRequest,
    returns: Vec<LeaseReturn>,
) -> Result<Vec<Outcome>, Problem> {
    if returns.is_empty() {
        return Ok(Vec::new());
    }

    let deadline = hub.deadline();
    let ids: Vec<_> = returns.iter().map(|returned| returned.id).collect();
    let summaries = read_summaries(hub, &ids, Consistency::Linearizable, deadline).await?;
    let own = |(id, found)| require_own(hub, &change.caller, found).map_err(|problem| problem.message_id(id));
    let summaries: Vec<_> = ids.into_iter().zip(summaries).map(own).collect();

    let [nacks, releases] = [("message.nack", true), ("message.release", false)].map(|(action, is_nack)| {
        let messages = returns.iter().zip(&summaries).filter(|(one, _)| one.nack.is_some() == is_nack);
        let messages = messages.filter_map(|(one, summary)| Some((one.id, &summary.as_ref().ok()?.target)));
        ConsumerAudit::new(hub, change, action, messages)
    });

    let work = end_leases(hub, returns, summaries, deadline);
    let work = nacks.around(work, |outcomes, id| is_stored(outcomes, id));
    releases.around(work, |outcomes, id| is_stored(outcomes, id)).await
}

async fn end_leases(
    hub: &Hub,
    returns: Vec<LeaseReturn>,
    summaries: Vec<Result<Summary, Problem>>,
    deadline: Instant,
) -> Result<Vec<Outcome>, Problem> {
    let (mut leases, mut checks) = (Vec::new(), Vec::with_capacity(returns.len()));
    let mut seen = HashSet::new();
    for (LeaseReturn { id, attempt, nack }, summary) in returns.into_iter().zip(summaries) {
        if let Ok(summary) = &summary {
            unlock_key(hub, id, summary, attempt, deadline).await?;
        }
        checks.push(summary.and_then(|summary| {
            let lease = find_lease(id, &summary, attempt)?;
            if !seen.insert(id) {
                return Err(lease_lost(id, attempt));
            }
            let released = summary.status.after(Transition::Release, summary.retry_count > 0);
            let released = released.ok_or_else(|| lease_lost(id, attempt))?.into();
            leases.push(ReturnedLease { lease, summary, nack });
            Ok((id, attempt, released))
        }));
    }

    let outcomes = if leases.is_empty() {
        Vec::new()
    } else {
        hub.store_call(deadline, hub.consumers.return_leases(leases, deadline)).await?
    };
    let mut outcomes = outcomes.into_iter();
    let mut view = |(id, attempt, released)| match outcomes.next().ok_or_else(Problem::internal)? {
        Some(SettleOutcome::RetryAt { at, .. }) => {
            Ok(LeaseView { retry_at: Some(at), ..LeaseView::new(id, MessageStatus::Retrying) })
        }
        Some(SettleOutcome::Released) => Ok(LeaseView::new(id, released)),
        Some(_) => Ok(LeaseView::new(id, MessageStatus::DeadLetter)),
        None => Err(lease_lost(id, attempt)),
    };
    Ok(checks.into_iter().map(|check| check.and_then(&mut view)).collect())
}

/// After a late ack, the ordering key has waited for the holder of the last attempt to stop.
async fn unlock_key(
    hub: &Hub,
    id: MessageId,
    summary: &Summary,
    attempt: u32,
    deadline: Instant,
) -> Result<(), Problem> {
    if summary.has_ordering_key && summary.status == Status::Delivered && summary.attempt == attempt {
        hub.store_call(deadline, hub.consumer_queue.ack(vec![Ack::new(id)], deadline)).await?;
    }
    Ok(())
}
