//! The fields of the shared bodies that have a fixed set of values. Each set is a schema of the OpenAPI
//! document.
//!
//! Requests hold these types. Responses hold text and name the type in `value_type`, because a newer node may
//! add a value.

use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// A text is none of the words of an enum.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("must be {}", alternatives(.0))]
pub struct UnknownWord(&'static [&'static str]);

/// For example `"a", "b" or "c"`.
fn alternatives(words: &[&str]) -> String {
    let mut quoted: Vec<_> = words.iter().map(|word| format!("\"{word}\"")).collect();
    let last = quoted.pop().unwrap_or_default();

    if quoted.is_empty() { last } else { format!("{} or {last}", quoted.join(", ")) }
}

/// Declares enums, each variant with its word in JSON.
macro_rules! enums {
    ($($(#[doc = $doc:tt])+ $name:ident { $($variant:ident = $word:tt),+ $(,)? })+) => {$(
        $(#[doc = $doc])+
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
        #[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
        pub enum $name {
            $(
                #[doc = $word]
                #[serde(rename = $word)]
                $variant,
            )+
        }

        impl $name {
            /// The words of all variants.
            pub const WORDS: &[&str] = &[$($word),+];

            /// Its word in JSON.
            #[must_use]
            pub const fn as_str(self) -> &'static str {
                match self {
                    $(Self::$variant => $word,)+
                }
            }
        }

        impl FromStr for $name {
            type Err = UnknownWord;

            fn from_str(text: &str) -> Result<Self, UnknownWord> {
                match text {
                    $($word => Ok(Self::$variant),)+
                    _ => Err(UnknownWord(Self::WORDS)),
                }
            }
        }
    )+};
}

enums! {
    /// The state of a message.
    MessageStatus {
        Held = "held", Pending = "pending", Delivering = "delivering", Retrying = "retrying",
        Delivered = "delivered", Cancelled = "cancelled", Expired = "expired", DeadLetter = "dead_letter",
        Discarded = "discarded",
    }

    /// How an attempt to deliver ended.
    AttemptOutcome {
        Delivered = "delivered", Failed = "failed", Rejected = "rejected", NotSent = "not_sent",
        NoAnswer = "no_answer", HubFault = "hub_fault",
    }

    /// Why a target gave no answer. `retry_after`: it asked for a pause. `reply_cut`: its reply was not kept.
    /// `damaged`: the node's copy of the message is damaged. `snoozed`: it asked for a delay that uses no
    /// retry.
    ErrorClass {
        NameNotFound = "name_not_found", Connect = "connect", ConnectTimeout = "connect_timeout", Tls = "tls",
        Broken = "broken", Timeout = "timeout", Guarded = "guarded", Proxy = "proxy", Local = "local",
        LeaseExpired = "lease_expired", RetryAfter = "retry_after", ReplyCut = "reply_cut",
        Damaged = "damaged", Snoozed = "snoozed",
    }

    /// Why the hub gave up on a message.
    DeadReason {
        Gone = "gone", Rejected = "rejected", Exhausted = "exhausted", TooOld = "too_old",
        NoTarget = "no_target", BacklogFull = "backlog_full", AccessDenied = "access_denied",
    }

    /// What a message or a saga waits for.
    WaitReason {
        Answer = "answer", Transaction = "transaction", Sender = "sender", ClusterResume = "cluster_resume",
        TransactionsResume = "transactions_resume", Registration = "registration",
        ServiceResume = "service_resume", Instance = "instance", CircuitBreaker = "circuit_breaker",
        RetryAfter = "retry_after", HubFault = "hub_fault", Schedule = "schedule", Retry = "retry",
        Turn = "turn", Replay = "replay", Ack = "ack", Consumer = "consumer", OrderingKey = "ordering_key",
        FanOut = "fan_out", Backfill = "backfill", Operator = "operator", Signal = "signal",
        TenantPaused = "tenant_paused", TenantLimit = "tenant_limit", Snooze = "snooze",
    }

    /// The limit that keeps due messages of a service waiting.
    DeliveryLimit {
        SlowStart = "slow_start", Capacity = "capacity", MaxConcurrency = "max_concurrency", Rate = "rate",
        Slots = "slots", Bytes = "bytes", Instances = "instances", Rejections = "rejections", Errors = "errors",
        Timeouts = "timeouts", RetryAfter = "retry_after", Breaker = "breaker",
    }

    /// What the relays of a service report about its outbox table.
    OutboxStatus {
        Working = "working", Stopped = "stopped", Stuck = "stuck", Failing = "failing", Shared = "shared",
        Silent = "silent",
    }

    /// What delays a message beyond its own schedule.
    HeldBackBy {
        Pause = "pause", CircuitBreaker = "circuit_breaker", RetryAfter = "retry_after",
        HubFault = "hub_fault",
    }

    /// What a job does with each message.
    JobAction {
        Replay = "replay", Discard = "discard", Cancel = "cancel", Resend = "resend", Erase = "erase",
        Backfill = "backfill",
    }

    /// What a replay does with a dead letter that would arrive after newer messages of its ordering key.
    OutOfOrder { Send = "send", Skip = "skip" }

    /// An operator's word on a stuck step.
    SagaResolution { Done = "done", Failed = "failed" }

    /// How a service gets its messages.
    DeliveryMode { Push = "push", Pull = "pull" }

    /// What a dead letter does to its ordering key.
    KeyOrdering { SkipDeadLetters = "skip_dead_letters", Strict = "strict" }

    /// What the body of a pushed message holds.
    BodyFormat { Envelope = "envelope", Content = "content" }

    /// How the `Idempotency-Key` header is written.
    KeyForm { Bare = "bare", Quoted = "quoted" }

    /// How instances are checked.
    HealthCheckKind { Http = "http", Tcp = "tcp", Ttl = "ttl", None = "none" }

    /// How a service gets its messages, or that it is a topic.
    ServiceMode { Push = "push", Pull = "pull", Topic = "topic" }

    /// Health of a service.
    ServiceStatus { Passing = "passing", Warning = "warning", Critical = "critical", Maintenance = "maintenance" }

    /// Health of an instance.
    HealthView { Passing = "passing", Warning = "warning", Critical = "critical" }

    /// Why deliveries to a service are paused.
    PauseReason { Asked = "asked", Gone = "gone" }

    /// Who has set a setting, a weight, or a field of a subscription, a schedule or an access rule. The value
    /// of a later one in this list overrides that of an earlier.
    SettingOwner { Registration = "registration", Manifest = "manifest", Operator = "operator" }

    /// A group of nodes that replicate the same data.
    Group { Control = "control", Messages = "messages" }
}

impl SettingOwner {
    /// As a sentence names it.
    #[must_use]
    pub const fn with_article(self) -> &'static str {
        match self {
            Self::Registration => "a registration",
            Self::Manifest => "a manifest",
            Self::Operator => "an operator",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_word_is_answered_with_those_that_are_valid() {
        assert_eq!("pull".parse(), Ok(DeliveryMode::Pull));

        let two = "Pull".parse::<DeliveryMode>().unwrap_err();
        assert_eq!(two.to_string(), r#"must be "push" or "pull""#);

        let four = "".parse::<HealthCheckKind>().unwrap_err();
        assert_eq!(four.to_string(), r#"must be "http", "tcp", "ttl" or "none""#);
    }
}
