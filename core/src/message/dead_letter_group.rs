//! Dead letters grouped by their target, their type, and why they were given up.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use crate::id::{MessageId, ServiceName};
use crate::target_reason;
use crate::time::Timestamp;

/// Dead letters for one target that have the same type and cause.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeadGroup {
    pub target: ServiceName,
    /// Why they were given up.
    pub reason: Arc<str>,
    /// The error of their last attempt; `None` if there was none.
    pub error: Option<Arc<str>>,
    pub message_type: Arc<str>,
    /// A store gives the [whole reason](super::Record::whole_target_reason). [`DeadGroups::by_pattern`] and
    /// [`DeadGroups::by_text`] make it what a filter takes.
    pub target_reason: Option<String>,
    /// How many there are.
    pub count: u64,
    /// When the first of them became a dead letter.
    pub oldest: Timestamp,
    /// When the last of them did.
    pub newest: Timestamp,
    /// The message among them that was accepted last.
    pub example: MessageId,
}

/// All groups, the largest first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeadGroups {
    pub groups: Vec<DeadGroup>,
    /// Whether every dead letter was looked at.
    pub complete: bool,
}

impl DeadGroup {
    fn cause(&self) -> (&ServiceName, &str, Option<&str>, &str, Option<&str>) {
        (&self.target, &self.reason, self.error.as_deref(), &self.message_type, self.target_reason.as_deref())
    }

    fn absorb(&mut self, other: &Self) {
        self.count += other.count;
        self.oldest = self.oldest.min(other.oldest);
        self.newest = self.newest.max(other.newest);
        self.example = self.example.max(other.example);
    }
}

impl DeadGroups {
    /// Merges the groups that have the same cause. Responses that differ can give the same reason.
    #[must_use]
    pub fn new(mut groups: Vec<DeadGroup>, complete: bool) -> Self {
        groups.sort_by(|one, other| one.cause().cmp(&other.cause()));
        groups.dedup_by(|next, kept| {
            let is_same = next.cause() == kept.cause();
            if is_same {
                kept.absorb(next);
            }
            is_same
        });

        groups.sort_by_key(|group| Reverse(group.count));
        Self { groups, complete }
    }

    /// Merges the groups whose reasons are shown alike.
    #[must_use]
    pub fn by_text(mut self) -> Self {
        for group in &mut self.groups {
            group.target_reason = group.target_reason.as_deref().map(target_reason::shortened);
        }
        Self::new(self.groups, self.complete)
    }

    /// Merges the groups whose reasons differ only in numbers and ids. The others keep their exact reasons,
    /// unless these are too long: their beginning could be that of another group, too.
    #[must_use]
    pub fn by_pattern(self) -> Self {
        let mut merged = BTreeMap::new();
        for mut group in self.groups {
            let pattern = group.target_reason.as_deref().map(target_reason::pattern);
            if group.target_reason.as_ref().is_some_and(|reason| reason.len() > target_reason::MAX_BYTES) {
                group.target_reason.clone_from(&pattern);
            }

            let DeadGroup { target, reason, error, message_type, .. } = group.clone();
            merged
                .entry((target, reason, error, message_type, pattern.clone()))
                .and_modify(|kept: &mut DeadGroup| {
                    kept.absorb(&group);
                    kept.target_reason = pattern;
                })
                .or_insert(group);
        }
        Self::new(merged.into_values().collect(), self.complete)
    }
}
