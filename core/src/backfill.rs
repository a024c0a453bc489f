//! A backfill gives one subscriber the stored publications of a topic. A [job](crate::job) copies them.
//!
//! For a new subscription, the past must arrive before the present. So the fan-out stores its copies with an
//! ordering key as held. They are durable, and hold up nobody else. Once the job has ended, the leader
//! releases them in order, while more arrive. The [`BackfillPhase`]s hand the last ones over to the fan-out.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::job::{Action, JobId, JobSpec, Selector};
use crate::time::Timestamp;
use crate::topic::SubscriptionId;

/// What a caller asks for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackfillRequest {
    /// The earliest time at which a publication was accepted.
    pub since: Timestamp,
    /// Most publications a second.
    pub per_second: u32,
    pub by: Arc<str>,
    /// The caller's reason for the backfill.
    pub reason: Option<Arc<str>>,
    /// When, by the clock of the message store.
    pub at: Timestamp,
}

impl BackfillRequest {
    /// The job that copies the publications.
    #[must_use]
    pub fn job_spec(&self, subscription: &SubscriptionId) -> JobSpec {
        let selector = Selector {
            target: Some(subscription.topic.clone()),
            subscriber: Some(subscription.subscriber.clone()),
            after: Some(self.since),
            ..Selector::default()
        };

        JobSpec {
            action: Action::Backfill,
            selector,
            per_second: self.per_second,
            by: Arc::clone(&self.by),
            reason: self.reason.clone(),
            started_at: self.at,
        }
    }
}

/// The last backfill of a subscription. It outlasts the subscription while copies are held.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Backfill {
    /// Its job, which may be forgotten.
    pub job: JobId,
    /// How far back it reaches; `None` once the subscriber may lack publications of that time, or has left.
    pub since: Option<Timestamp>,
    /// What happens to new copies with an ordering key.
    pub phase: BackfillPhase,
}

/// What the fan-out does with a subscriber's copies that have an ordering key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BackfillPhase {
    /// It stores them as held.
    Holding,
    /// Few are left. It releases these before it stores new ones.
    Closing,
    /// None is held.
    Done,
}
