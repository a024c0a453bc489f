//! One change by an operator, and queries for such records.

use std::sync::Arc;

use hub_types::access::MANAGER_PREFIX;
use uuid::Uuid;

use crate::breaker::{Initiator, Mode, Transition, TransitionReason};
use crate::hash::StableHash;
use crate::id::ServiceName;
use crate::job::{Job, JobCounts};
use crate::time::Timestamp;

/// One change by an operator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// Its id, which begins with its time, so that newer ids are greater. Writing a record again under the
    /// same id changes nothing.
    pub id: Uuid,
    /// When the action took place.
    pub at: Timestamp,
    /// Who: the text of an [`Actor`](crate::access::Actor).
    pub actor: Arc<str>,
    /// What was done, such as `breaker.force_open` or `service.pause`.
    pub action: Arc<str>,
    /// The service, message or node it was done to.
    pub target: Arc<str>,
    /// Why, in the operator's words.
    pub reason: Option<Arc<str>>,
}

impl Record {
    /// What a job is to do. Like its end, it has the same id wherever it is recorded.
    pub fn from_job_start(job: &Job) -> Self {
        let details = format!("{} with {}", job.spec.action.into_str(), job.spec.selector.describe());
        Self::of_job(job, "job.start", job.spec.started_at, &details)
    }

    /// What a job has done; `None` while it runs.
    pub fn from_job_end(job: &Job) -> Option<Self> {
        let JobCounts { done, skipped, failed } = job.counts;
        let (action, status) = (job.spec.action.into_str(), job.status().into_str());
        let details = format!("{action} {status}: {done} done, {skipped} skipped, {failed} failed");
        Some(Self::of_job(job, "job.end", job.ended_at?, &details))
    }

    fn of_job(job: &Job, action: &str, at: Timestamp, details: &str) -> Self {
        Self {
            id: id(at, StableHash::default().text(action).number(job.id.0).finish()),
            at,
            actor: without_role(&job.spec.by),
            action: action.into(),
            target: job.id.to_string().into(),
            reason: Some(details.into()),
        }
    }

    /// The record of a breaker's transition, if an operator made it. The same transition gives the same
    /// record on every node: epochs are never reused, even if the service name is.
    #[must_use]
    pub fn from_breaker_transition(service: &ServiceName, transition: &Transition) -> Option<Self> {
        let Initiator::Operator { actor, reason } = &transition.initiator else { return None };
        let action = match transition.reason {
            TransitionReason::ModeSet { mode: Mode::Auto } => "breaker.auto",
            TransitionReason::ModeSet { mode: Mode::ForcedOpen } => "breaker.force_open",
            TransitionReason::ModeSet { mode: Mode::ForcedClosed } => "breaker.force_close",
            TransitionReason::ModeSet { mode: Mode::Observe } => "breaker.observe",
            TransitionReason::Reset => "breaker.reset",
            TransitionReason::Configured => "breaker.config",
            _ => return None,
        };
        let hash =
            StableHash::default().text("breaker").text(service.as_str()).number(transition.epoch).finish();
        Some(Self {
            id: id(transition.at, hash),
            at: transition.at,
            actor: without_role(actor),
            action: action.into(),
            target: service.as_str().into(),
            reason: reason.clone(),
        })
    }
}

/// A person has one name in the log, whether a manager or an operator.
fn without_role(by: &str) -> Arc<str> {
    by.strip_prefix(MANAGER_PREFIX).unwrap_or(by).into()
}

/// A UUIDv7 of this time; the other bits come from the hash.
fn id(at: Timestamp, hash: u64) -> Uuid {
    let millis = u64::try_from(at.as_millis()).unwrap_or(0);
    let mut random = [0; 10];
    let bytes = hash.to_be_bytes();
    random.iter_mut().zip(bytes.iter().cycle()).for_each(|(to, from)| *to = *from);
    uuid::Builder::from_unix_timestamp_millis(millis, &random).into_uuid()
}

/// Which records to return; all conditions must hold.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Filter {
    /// By this actor: its whole text, its id, or its name in upper or lower case.
    pub actor: Option<Arc<str>>,
    pub action: Option<Arc<str>>,
    /// Done to this target.
    pub target: Option<Arc<str>>,
    /// At or after.
    pub after: Option<Timestamp>,
    /// Only records from before this time.
    pub before: Option<Timestamp>,
}

/// Records, newest first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Page {
    pub items: Vec<Record>,
    /// The last record's id, if more follow.
    pub next: Option<Uuid>,
}

impl Page {
    /// Makes a page from up to `limit` + 1 records, newest first.
    #[must_use]
    pub fn from_overfetch(mut items: Vec<Record>, limit: u32) -> Self {
        let limit = usize::try_from(limit).unwrap_or(usize::MAX);
        let more = items.len() > limit;
        items.truncate(limit);
        let next = items.last().filter(|_| more).map(|last| last.id);
        Self { items, next }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::breaker::State;

    #[test]
    fn a_move_has_one_record_wherever_it_is_made() {
        let service: ServiceName = "stock".parse().unwrap();
        let transition = |millis, epoch, reason, initiator| Transition {
            at: Timestamp::from_millis(millis),
            epoch,
            from: State::Closed,
            to: State::Closed,
            reason,
            initiator,
        };
        let operator = || Initiator::Operator { actor: "ops".into(), reason: Some("x".into()) };
        let one = Record::from_breaker_transition(
            &service,
            &transition(1_000, 7, TransitionReason::Reset, operator()),
        )
        .unwrap();
        assert_eq!(
            Record::from_breaker_transition(
                &service,
                &transition(1_000, 7, TransitionReason::Reset, operator())
            )
            .as_ref(),
            Some(&one)
        );
        assert_eq!((&*one.action, &*one.target, &*one.actor), ("breaker.reset", "stock", "ops"));
        let next = Record::from_breaker_transition(
            &service,
            &transition(1_000, 8, TransitionReason::Configured, operator()),
        )
        .unwrap();
        assert_ne!(one.id, next.id);
        let later = Record::from_breaker_transition(
            &service,
            &transition(1_001, 9, TransitionReason::Reset, operator()),
        )
        .unwrap();
        assert!(later.id > one.id && later.id > next.id);
        assert_eq!(
            Record::from_breaker_transition(
                &service,
                &transition(1, 2, TransitionReason::ProbeFailed, Initiator::Cluster)
            ),
            None
        );
    }
}
