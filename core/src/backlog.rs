//! The size of a target's backlog, and its limits.

use std::time::Duration;

use crate::time::Timestamp;

/// The error message of a dead letter `backlog_full`.
pub const BACKLOG_FULL_ERROR: &str = "the backlog of its target was full";

/// A bound of a target's backlog.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BacklogBound {
    /// How many messages are open.
    Count,
    /// How many bytes they take.
    Bytes,
    /// How long the first deliverable message has been waiting for its turn.
    Age,
    /// How many are scheduled for later, or their bytes.
    Scheduled,
}

impl std::fmt::Display for BacklogBound {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Count => "too many messages",
            Self::Bytes => "too many bytes",
            Self::Age => "its messages have waited too long",
            Self::Scheduled => "too many scheduled messages",
        })
    }
}

/// How much may be open for each target; messages beyond that are refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BacklogLimits {
    /// Most open messages; `u64::MAX` for no bound.
    pub count: u64,
    /// Most bytes of them, content and metadata; `u64::MAX` for no bound.
    pub bytes: u64,
    /// No more messages are accepted while one that is due has been waiting for this long. No bound if
    /// `None`.
    pub age: Option<Duration>,
    /// Whether `count` and `bytes` come from the limit on scheduled messages.
    pub is_for_scheduled: bool,
}

impl BacklogLimits {
    /// No bound at all.
    pub const NONE: Self = Self { count: u64::MAX, bytes: u64::MAX, age: None, is_for_scheduled: false };

    /// The limits for a sender. One that has little in the backlog gets half as much again, so that no other
    /// can shut it out.
    #[must_use]
    pub fn for_sender(self, is_light_sender: bool) -> Self {
        if !is_light_sender {
            return self;
        }
        let more = |limit: u64| limit.saturating_add(limit / 2);
        Self { count: more(self.count), bytes: more(self.bytes), ..self }
    }

    /// The limits on count and size.
    pub const fn size(self) -> BacklogSize {
        BacklogSize { count: self.count, bytes: self.bytes }
    }

    /// These limits with more room.
    #[must_use]
    pub const fn plus(self, room: BacklogSize) -> Self {
        let BacklogSize { count, bytes } = self.size().plus(room);
        Self { count, bytes, ..self }
    }

    /// The limits on all open messages, up to which a target takes a scheduled one. `others` were not
    /// accepted as scheduled, so they cannot be more than a backlog with its extra room.
    #[must_use]
    pub fn for_scheduled(self, limit: BacklogSize, others: BacklogSize) -> Self {
        let BacklogSize { count, bytes } = limit.plus(others.at_most(self.for_sender(true).size()));
        Self { count, bytes, is_for_scheduled: true, ..self }
    }

    /// The bound, if any, for which a target refuses one more message of `more` bytes. It has `depth` open
    /// messages of `bytes` bytes together, and its first deliverable message has been waiting for `age`.
    #[must_use]
    pub fn exceeded_bound(
        &self,
        depth: u64,
        bytes: u64,
        more: u64,
        age: Option<Duration>,
    ) -> Option<BacklogBound> {
        let named = |bound| if self.is_for_scheduled { BacklogBound::Scheduled } else { bound };
        if depth >= self.count {
            return Some(named(BacklogBound::Count));
        }
        // One message always fits.
        if bytes > 0 && bytes.saturating_add(more) > self.bytes {
            return Some(named(BacklogBound::Bytes));
        }
        let late = self.age.zip(age).is_some_and(|(limit, age)| age >= limit);
        late.then_some(BacklogBound::Age)
    }
}

impl Default for BacklogLimits {
    /// 100,000 messages, 1 GiB, three days.
    fn default() -> Self {
        Self {
            count: 100_000,
            bytes: 1 << 30,
            age: Some(Duration::from_secs(3 * 24 * 3600)),
            is_for_scheduled: false,
        }
    }
}

/// A target's waiting messages, from counters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Backlog {
    /// Open messages: waiting, retrying or being delivered. Dead letters that block their ordering keys
    /// count, too.
    pub depth: u64,
    /// Bytes of their contents and metadata.
    pub bytes: u64,
    /// How many of them are claimed now.
    pub in_flight: u64,
    /// When the oldest open one was accepted.
    pub oldest: Option<Timestamp>,
    /// Accepted since the store was created.
    pub accepted_total: u64,
    /// Delivered since the store was created.
    pub delivered_total: u64,
    /// Dead letters now.
    pub dead_letters: u64,
}

impl Backlog {
    /// All open messages.
    pub const fn size(&self) -> BacklogSize {
        BacklogSize { count: self.depth, bytes: self.bytes }
    }

    /// Those that are neither claimed nor `scheduled`. The bytes include the claimed ones.
    pub const fn waiting(&self, scheduled: BacklogSize) -> BacklogSize {
        self.size().minus(scheduled).minus(BacklogSize { count: self.in_flight, bytes: 0 })
    }
}

/// A number of messages, and their size. Its arithmetic saturates.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BacklogSize {
    /// How many messages.
    pub count: u64,
    /// Bytes of their contents and metadata.
    pub bytes: u64,
}

impl BacklogSize {
    #[must_use]
    pub const fn plus(self, other: Self) -> Self {
        Self { count: self.count.saturating_add(other.count), bytes: self.bytes.saturating_add(other.bytes) }
    }

    #[must_use]
    pub const fn minus(self, other: Self) -> Self {
        Self { count: self.count.saturating_sub(other.count), bytes: self.bytes.saturating_sub(other.bytes) }
    }

    /// The smaller count, and the smaller size.
    #[must_use]
    pub fn at_most(self, limit: Self) -> Self {
        Self { count: self.count.min(limit.count), bytes: self.bytes.min(limit.bytes) }
    }

    /// Both values times a factor.
    #[must_use]
    pub fn scaled(self, factor: f64) -> Self {
        Self { count: (self.count as f64 * factor) as u64, bytes: (self.bytes as f64 * factor) as u64 }
    }

    /// Whether the count or the size has reached this limit.
    pub const fn reaches(self, limit: Self) -> bool {
        self.count >= limit.count || self.bytes >= limit.bytes
    }
}
