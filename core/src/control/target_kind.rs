//! Keeps a message from a target of another kind than the one that it was accepted for.
//!
//! A message can be stored long after its admission, and a name can pass from a service to a topic meanwhile,
//! or back. So a publication is marked when it is admitted, and whoever hands a message out compares the mark
//! with the target. Messages for services are the usual case, and carry no mark.

use std::time::Duration;

use super::State;
use crate::delivery::{SettleOutcome, Settlement};
use crate::formats::Formats;
use crate::id::ServiceName;
use crate::message::{DeadReason, NewMessage, Record};
use crate::port::Claimed;
use crate::time::Timestamp;
use crate::topic;

/// How long a publication waits after a node has claimed it that does not know its topic yet.
const LAG_BACKOFF: Duration = Duration::from_secs(1);

/// A name has passed to another kind of target than the one that a message was accepted for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KindMismatch {
    /// The message is for a service.
    TargetIsTopic,
    /// The message is a publication.
    TargetIsService,
}

impl KindMismatch {
    /// The error message of its dead letter.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::TargetIsTopic => "it was sent to a service, and a topic has that name now",
            Self::TargetIsService => "it was published to a topic, and a service has that name now",
        }
    }

    /// The mismatch that has this error message.
    #[must_use]
    pub fn from_error(error: &str) -> Option<Self> {
        [Self::TargetIsTopic, Self::TargetIsService].into_iter().find(|mismatch| mismatch.as_str() == error)
    }
}

impl State {
    /// Records that the message is for a topic. Version 0.3 would drop the mark, so there is none before the
    /// upgrade is finished.
    pub fn mark_publication(&self, message: &mut NewMessage) {
        if self.formats >= Formats::V0_4 {
            message.extras_mut().topic_as_of = Some(self.clock.as_millis());
        }
    }

    /// Whether a message was accepted as a publication. One from before the finished upgrade has no mark: it
    /// was fanned out, or is older than the deletion of its topic. Needs the last attempt.
    #[must_use]
    pub fn is_publication(&self, record: &Record) -> bool {
        let message = &record.message;
        let deleted_at = self.replaced_topics.get(&message.target);

        topic::is_publication(record)
            || deleted_at.is_some_and(|deleted_at| message.created_at <= *deleted_at)
    }

    /// Why the present owner of a name must not get a publication, or a message without that mark; `None` if
    /// it may.
    #[must_use]
    pub fn kind_mismatch(&self, name: &ServiceName, is_publication: bool) -> Option<KindMismatch> {
        if !self.services.get(name)?.is_topic() {
            return is_publication.then_some(KindMismatch::TargetIsService);
        }

        (!is_publication && self.publications_only.contains(name)).then_some(KindMismatch::TargetIsTopic)
    }

    /// The settlement that takes the place of an attempt, if a message that was claimed for a service is a
    /// publication.
    #[must_use]
    pub fn settlement_if_publication(&self, claimed: &Claimed, now: Timestamp) -> Option<Settlement> {
        let Claimed { message, claim, .. } = claimed;

        // In a state that lags, the service may be an earlier owner of the name.
        let is_lagging = self.clock < message.topic_as_of()?;
        let mismatch = self.kind_mismatch(&message.target, true).filter(|_| !is_lagging);

        let outcome = match mismatch {
            Some(_) => SettleOutcome::Dead(DeadReason::NoTarget),
            None => SettleOutcome::RetryAt { at: now.plus(LAG_BACKOFF), counted: false },
        };
        let error = mismatch.map(|mismatch| mismatch.as_str().into());
        Some(Settlement { error, urgent: true, ..Settlement::without_attempt(claim.clone(), outcome) })
    }
}
