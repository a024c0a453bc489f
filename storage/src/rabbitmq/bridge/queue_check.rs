//! Finds out whether a queue would lose messages when its consumer restarts. Pure: the session sends the declarations.
//!
//! AMQP has no request for a queue's settings. But RabbitMQ refuses a declaration that differs from the existing queue, and names
//! the first difference. So each declaration adopts what the last refusal has revealed.

use lapin::options::QueueDeclareOptions;
use lapin::types::{AMQPValue, FieldTable};

/// Each declaration has an invalid value for this argument, so that none recreates a queue that was just deleted. RabbitMQ compares
/// it after the settings that matter here.
const INVALID_ARGUMENT: &str = "x-queue-leader-locator";

/// Why a bridge must not consume a queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LossyQueue {
    /// It is deleted when its last consumer leaves.
    #[error(
        "the queue is auto-delete, so a restart of the bridge would delete its messages: use a queue without auto-delete"
    )]
    AutoDelete,
    /// It drops each message that is requeued.
    #[error(
        "the queue has an x-delivery-limit of 0, so a restart of the bridge would drop messages: use a queue with a higher limit, \
         or with the argument x-dead-letter-exchange (the bridge cannot see policies)"
    )]
    NoRedelivery,
    /// It does not remember what was acked.
    #[error("the queue is a stream, so the bridge would miss messages: use a quorum or classic queue")]
    Stream,
}

/// What the broker has revealed about a queue. It reveals no policies.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum QueueVerdict {
    /// It is none of the lossy kinds.
    Suitable,
    /// It would lose messages.
    Lossy(LossyQueue),
    /// This refusal of the broker reveals nothing, for example because the user may not configure the queue.
    Unknown(String),
}

/// The next declaration to send.
pub(super) struct QueueCheck {
    pub(super) options: QueueDeclareOptions,
    pub(super) arguments: FieldTable,
}

impl QueueCheck {
    pub(super) fn new() -> Self {
        let mut arguments = FieldTable::default();
        arguments.insert(INVALID_ARGUMENT.into(), AMQPValue::LongString("message-hub-check".into()));
        Self { options: QueueDeclareOptions { durable: true, ..QueueDeclareOptions::default() }, arguments }
    }

    /// Takes the text with which the broker has refused the declaration. Returns `None` if another declaration is needed.
    pub(super) fn record_refusal(&mut self, refusal: &str) -> Option<QueueVerdict> {
        let lossy = |reason| Some(QueueVerdict::Lossy(reason));

        match (differing_setting(refusal), current_value(refusal)) {
            (Some("durable"), _) if self.options.durable => {
                self.options.durable = false;
                None
            }
            (Some("auto_delete"), _) => lossy(LossyQueue::AutoDelete),
            (Some("x-queue-type"), Some(AMQPValue::LongString(kind))) if kind.as_bytes() == b"stream" => {
                lossy(LossyQueue::Stream)
            }
            // RabbitMQ compares the exchange before the limit.
            (Some("x-dead-letter-exchange" | INVALID_ARGUMENT), _) => Some(QueueVerdict::Suitable),
            (Some("x-delivery-limit"), Some(AMQPValue::LongLongInt(0))) => lossy(LossyQueue::NoRedelivery),
            (Some(name), Some(value)) if !self.arguments.contains_key(name) => {
                self.arguments.insert(name.into(), value);
                None
            }
            _ => Some(QueueVerdict::Unknown(refusal.to_owned())),
        }
    }
}

fn differing_setting(refusal: &str) -> Option<&str> {
    Some(refusal.strip_prefix("PRECONDITION_FAILED - inequivalent arg '")?.split_once('\'')?.0)
}

/// `None` also if the broker has cut the text, which it does at 255 bytes.
fn current_value(refusal: &str) -> Option<AMQPValue> {
    let current = refusal.rsplit_once(" but current is ")?.1.strip_suffix('\'')?;
    let (value, kind) = match current.strip_prefix("the value '") {
        Some(typed) => typed.rsplit_once("' of type '")?,
        None => (current.strip_prefix('\'')?, "longstr"),
    };

    match kind {
        "longstr" => Some(AMQPValue::LongString(value.into())),
        "bool" => value.parse().ok().map(AMQPValue::Boolean),
        _ => value.parse().ok().map(AMQPValue::LongLongInt),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const REFUSAL: &str = "PRECONDITION_FAILED - inequivalent arg 'x-max-length' for queue 'q' in vhost '/': received none but \
                           current is the value '50' of type 'long'";

    #[test]
    fn the_check_ends_if_the_broker_refuses_an_adopted_value() {
        let mut check = QueueCheck::new();

        assert_eq!(check.record_refusal(REFUSAL), None);
        assert_eq!(check.record_refusal(REFUSAL), Some(QueueVerdict::Unknown(REFUSAL.to_owned())));
    }

    #[test]
    fn no_value_is_adopted_from_a_truncated_refusal() {
        for length in 0..REFUSAL.len() {
            let truncated: String = REFUSAL.chars().take(length).chain("...".chars()).collect();
            assert_eq!(QueueCheck::new().record_refusal(&truncated), Some(QueueVerdict::Unknown(truncated)));
        }
    }
}
