//! The finished messages that running jobs still have to read.

use std::time::Duration;

use super::{Action, Jobs};
use crate::id::{MessageId, ServiceName};
use crate::time::Timestamp;

/// A backfill also takes what was fanned out just after its start, by a node that did not know of the
/// subscription yet.
const FAN_OUT_LAG: Duration = Duration::from_secs(60);

/// Holds all messages of one job. It may hold others, too: only the conditions that need no further read
/// count here.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HistoryRange {
    /// For this target; any if `None`.
    pub target: Option<ServiceName>,
    /// From this sender; any if `None`.
    pub sender: Option<ServiceName>,
    /// One of these; any if empty.
    pub ids: Vec<MessageId>,
    /// Accepted at this time or later.
    pub from: Timestamp,
    /// Accepted at this time or earlier.
    pub until: Timestamp,
}

impl HistoryRange {
    /// Whether the job may read this message.
    pub fn contains(&self, id: MessageId, sender: &str, target: &str) -> bool {
        (self.from..=self.until).contains(&id.time())
            && self.target.as_ref().is_none_or(|own| own.as_str() == target)
            && self.sender.as_ref().is_none_or(|own| own.as_str() == sender)
            && (self.ids.is_empty() || self.ids.contains(&id))
    }
}

impl Jobs {
    /// What the running jobs with these actions make their messages from.
    pub fn needed_history(&self, actions: &[Action]) -> Vec<HistoryRange> {
        let specs = self.running().map(|job| &job.spec).filter(|spec| actions.contains(&spec.action));

        specs
            .map(|spec| HistoryRange {
                target: spec.selector.target.clone(),
                sender: spec.selector.sender.clone(),
                ids: spec.selector.ids.to_vec(),
                from: spec.selector.after.unwrap_or(Timestamp::EPOCH),
                until: spec
                    .latest_time()
                    .min(spec.started_at.plus(FAN_OUT_LAG))
                    .min(spec.selector.before.unwrap_or(Timestamp::MAX)),
            })
            .collect()
    }
}
