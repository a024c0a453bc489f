//! A message as it enters the store: checked, with every default filled in.

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Deserializer, Serialize};

use super::{DeadReason, Extras, Message, Status};
use crate::backlog::BACKLOG_FULL_ERROR;
use crate::id::{MessageId, ServiceName};
use crate::json::MAX_CONTENT_DEPTH;
use crate::time::Timestamp;
use crate::transaction::TransactionId;

/// The limits of a message, from the configuration and the target's registration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Largest content in bytes; default 1 MiB, at most 3 MiB.
    pub max_content_bytes: usize,
    /// Deepest nesting of content.
    pub max_depth: usize,
    pub max_metadata_bytes: usize,
    pub max_metadata_entries: usize,
    /// How far ahead a delivery can be scheduled.
    pub max_delay: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            max_content_bytes: 1 << 20,
            max_depth: MAX_CONTENT_DEPTH,
            max_metadata_bytes: 16 << 10,
            max_metadata_entries: 64,
            max_delay: Duration::from_secs(365 * 24 * 3600),
        }
    }
}

/// A checked message, ready to be written.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewMessage {
    /// Assigned by the hub before the write: a write that is repeated after an unknown outcome uses the same
    /// id.
    pub id: MessageId,
    /// The sending service: the caller's own, unless an admin sends for another.
    pub sender: ServiceName,
    pub target: ServiceName,
    /// E.g. `character.created`; 1 to 100 characters.
    pub message_type: Arc<str>,
    /// JSON text, exactly as received.
    pub content: Arc<str>,
    /// JSON text of an object, exactly as received.
    pub metadata: Option<Arc<str>>,
    /// `metadata.correlation_id`, extracted for the index.
    pub correlation_id: Option<Arc<str>>,
    /// Higher first.
    pub priority: Priority,
    /// When it was accepted.
    pub created_at: Timestamp,
    /// No attempt before this.
    pub deliver_at: Option<Timestamp>,
    /// No attempt starts after this.
    pub expires_at: Option<Timestamp>,
    /// Becomes a dead letter if it is still open at this time.
    pub too_old_at: Timestamp,
    /// Retries after the first attempt; the service's setting if `None`.
    pub max_retries: Option<u8>,
    /// The trace that it belongs to: a [trace context](crate::trace).
    pub traceparent: Option<Arc<str>>,
    /// The caller's key, if given.
    pub idempotency: Option<IdempotencyKey>,
    /// What it waits for, if it may not be delivered yet: it is then stored as `held`.
    pub hold: Option<HoldKind>,
    /// Messages with the same target and key are delivered one at a time, in order.
    pub ordering_key: Option<Arc<str>>,
    /// What only some messages carry.
    pub extras: Option<Arc<Extras>>,
}

impl NewMessage {
    /// The first time at which it may be attempted.
    #[must_use]
    pub fn due_at(&self) -> Timestamp {
        self.deliver_at.unwrap_or(self.created_at)
    }

    /// Whether an attempt may begin right now: the message is not held, it is due, and it is neither expired
    /// nor too old. If it was due when it was accepted, it stays due, even if the clock of the accepting node
    /// is ahead.
    #[must_use]
    pub fn may_start(&self, now: Timestamp) -> bool {
        let is_over = self.expires_at.is_some_and(|end| end <= now) || self.too_old_at <= now;
        self.hold.is_none() && !self.is_denied() && !is_over && !self.is_scheduled(now)
    }

    /// The status that it is stored with, unless its backlog is full.
    #[must_use]
    pub const fn initial_status(&self) -> Status {
        if self.hold.is_some() { Status::Held } else { Status::Pending }
    }

    /// Whether its sender has scheduled it for a time after `now`.
    pub fn is_scheduled(&self, now: Timestamp) -> bool {
        self.due_at() > now.max(self.created_at)
    }

    /// On whose behalf it is sent.
    pub fn tenant(&self) -> Option<&str> {
        self.extras.as_ref()?.tenant.as_deref()
    }

    /// Whether it has a field that only the formats of version 0.3 can store.
    #[must_use]
    pub const fn needs_v0_3(&self) -> bool {
        self.ordering_key.is_some() || self.extras.is_some()
    }

    /// Whether the sender wants the target's response.
    #[must_use]
    pub fn keeps_reply(&self) -> bool {
        self.extras.as_ref().is_some_and(|extras| extras.keep_reply)
    }

    /// Its extras, which are added if it has none.
    pub fn extras_mut(&mut self) -> &mut Extras {
        Arc::make_mut(self.extras.get_or_insert_default())
    }

    /// Keeps later messages of its ordering key from passing it, if it has one. It never gets too old, so it
    /// can only become a dead letter as the head of its key.
    pub fn make_strict(&mut self) {
        if self.ordering_key.is_some() {
            self.extras_mut().strict = true;
            self.too_old_at = Timestamp::MAX;
        }
    }

    /// Whether it is a copy that the access rule of its target has not allowed.
    #[must_use]
    pub fn is_denied(&self) -> bool {
        self.extras.as_ref().is_some_and(|extras| extras.denied)
    }

    /// Its reason and its error message, if a store accepts it as a dead letter.
    #[must_use]
    pub fn dead_letter_cause(&self) -> (DeadReason, &'static str) {
        if self.is_denied() {
            (
                DeadReason::AccessDenied,
                "the access rule of its target does not allow its publisher to send this type",
            )
        } else {
            (DeadReason::BacklogFull, BACKLOG_FULL_ERROR)
        }
    }

    /// The dead letter that it replaces.
    #[must_use]
    pub fn replaces(&self) -> Option<MessageId> {
        self.extras.as_ref()?.replaces
    }

    /// Whether a full backlog takes it, too: a replacement may be what lets the backlog drain, and the
    /// publication of a strict or held copy is accepted already.
    #[must_use]
    pub fn ignores_backlog_limits(&self) -> bool {
        self.extras.as_ref().is_some_and(|extras| {
            let must_arrive = extras.strict || self.hold.is_some();
            extras.replaces.is_some() || (must_arrive && extras.publication_id.is_some())
        })
    }

    /// The transaction that decides about it.
    #[must_use]
    pub const fn transaction(&self) -> Option<TransactionId> {
        match &self.hold {
            Some(HoldKind::Transaction(id)) => Some(*id),
            _ => None,
        }
    }

    /// The message as receivers and callers see it, without the fields that only the store needs.
    #[must_use]
    pub fn to_message(&self) -> Message {
        // No `..` here: decide for each new field whether receivers and callers see it.
        let Self {
            id,
            sender,
            target,
            message_type,
            content,
            metadata,
            correlation_id: _,
            priority,
            created_at,
            deliver_at: _,
            expires_at,
            too_old_at: _,
            max_retries,
            traceparent,
            idempotency: _,
            hold: _,
            ordering_key,
            extras,
        } = self;
        Message {
            id: *id,
            sender: sender.clone(),
            target: target.clone(),
            message_type: message_type.clone(),
            content: content.clone(),
            metadata: metadata.clone(),
            priority: *priority,
            created_at: *created_at,
            expires_at: *expires_at,
            max_retries: *max_retries,
            traceparent: traceparent.clone(),
            ordering_key: ordering_key.clone(),
            extras: extras.clone(),
        }
    }

    /// Bytes of its content and metadata, as received: its size in the target's backlog.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        let bytes = self.content.len() + self.metadata.as_deref().map_or(0, str::len);
        u64::try_from(bytes).unwrap_or(u64::MAX)
    }

    /// Approximate size in the log, in bytes.
    #[must_use]
    pub fn size_hint(&self) -> usize {
        let [metadata, trace, key] = [&self.metadata, &self.traceparent, &self.ordering_key]
            .map(|text| text.as_deref().map_or(0, str::len));
        let extras = self.extras.as_deref().map_or(0, Extras::size_hint);
        104 + self.content.len() + metadata + trace + key + extras
    }
}

/// Whose decision a message waits for.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum HoldKind {
    /// It is delivered only if this transaction commits.
    Transaction(TransactionId),
    /// It is delivered only if its sender confirms it (a two-phase message). A sender that does not decide is
    /// asked.
    Sender {
        /// Appended to the sender's URL.
        path: Arc<str>,
        /// When the sender is first asked.
        check_at: Timestamp,
    },
    /// It is a copy with an ordering key, and waits until its subscriber has the earlier publications.
    Backfill,
}

/// Hash of a request's body: the first 16 bytes of its SHA-256. Computed outside this crate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Fingerprint(pub [u8; 16]);

/// A caller's own name for a request, so that its repeats are recognised for 24 hours. Each caller has its
/// own keys.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct IdempotencyKey {
    /// The token's subject.
    pub caller: String,
    /// 1 to 255 characters (a batch adds `#i`).
    pub key: String,
    /// The body that the key was first used with.
    pub fingerprint: Fingerprint,
}

impl IdempotencyKey {
    /// The longest key that a caller may choose, in characters.
    pub const MAX_CHARS: usize = 255;

    /// Whether a caller may choose this key.
    #[must_use]
    pub fn is_valid(key: &str) -> bool {
        (1..=Self::MAX_CHARS).contains(&key.chars().count())
    }
}

/// 0 to 9; higher goes first within a target, best effort.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
#[serde(transparent)]
pub struct Priority(u8);

impl Priority {
    /// The highest.
    pub const MAX: u8 = 9;

    /// `None` above 9.
    #[must_use]
    pub const fn new(value: u8) -> Option<Self> {
        if value <= Self::MAX { Some(Self(value)) } else { None }
    }

    /// As a number.
    #[must_use]
    pub const fn get(self) -> u8 {
        self.0
    }
}

impl Default for Priority {
    fn default() -> Self {
        Self(4)
    }
}

impl<'de> Deserialize<'de> for Priority {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Self::new(u8::deserialize(deserializer)?).ok_or_else(|| serde::de::Error::custom("must be 0 to 9"))
    }
}
