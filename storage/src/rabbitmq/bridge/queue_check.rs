//! Finds out whether a queue would lose messages when its consumer restarts. Pure: the session sends the
//! declarations.
//!
//! AMQP has no request for a queue's settings. But RabbitMQ refuses a declaration that differs from the
//! existing queue, and names the first difference. So each declaration adopts what the last refusal has
//! revealed. If a long queue name leaves no room for the value in the refusal, the declarations try the usual
//! values in turn.

use lapin::options::QueueDeclareOptions;
use lapin::types::{AMQPValue, FieldTable};

/// Each declaration has an invalid value for this argument, so that none recreates a queue that was just
/// deleted. RabbitMQ compares it after the settings that matter here.
const INVALID_ARGUMENT: &str = "x-queue-leader-locator";
const QUEUE_TYPE: &str = "x-queue-type";
const DELIVERY_LIMIT: &str = "x-delivery-limit";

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
         or with the argument x-dead-letter-exchange. If a policy gives it one, set `skip_queue_check: true` on the route"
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
        arguments.insert(INVALID_ARGUMENT.into(), text("message-hub-check"));
        Self { options: QueueDeclareOptions { durable: true, ..QueueDeclareOptions::default() }, arguments }
    }

    /// Takes the text with which the broker has refused the declaration. Returns `None` if another
    /// declaration is needed.
    pub(super) fn record_refusal(&mut self, refusal: &str) -> Option<QueueVerdict> {
        let lossy = |reason| Some(QueueVerdict::Lossy(reason));
        let unknown = || Some(QueueVerdict::Unknown(refusal.to_owned()));
        let Some(setting) = differing_setting(refusal) else { return unknown() };

        // The broker confirms a declared value by naming another setting.
        let known_value =
            |name| if name == setting { current_value(refusal) } else { self.declared(name).cloned() };
        if known_value(QUEUE_TYPE) == Some(text("stream")) {
            return lossy(LossyQueue::Stream);
        }
        if known_value(DELIVERY_LIMIT) == Some(AMQPValue::LongLongInt(0)) {
            return lossy(LossyQueue::NoRedelivery);
        }

        match setting {
            "durable" if self.options.durable => self.options.durable = false,
            "auto_delete" => return lossy(LossyQueue::AutoDelete),
            // RabbitMQ compares the exchange before the limit.
            "x-dead-letter-exchange" | INVALID_ARGUMENT => return Some(QueueVerdict::Suitable),
            // The limit is not 0, and its exact value does not matter.
            DELIVERY_LIMIT if self.declared(DELIVERY_LIMIT).is_some() => return Some(QueueVerdict::Suitable),
            DELIVERY_LIMIT => {
                self.arguments.insert(setting.into(), AMQPValue::LongLongInt(0));
            }
            _ => {
                let Some(value) = self.next_value(setting, refusal) else { return unknown() };
                self.arguments.insert(setting.into(), value);
            }
        }
        None
    }

    fn declared(&self, argument: &str) -> Option<&AMQPValue> {
        self.arguments.inner().get(argument)
    }

    /// Returns no value twice, so that the check ends.
    fn next_value(&self, argument: &str, refusal: &str) -> Option<AMQPValue> {
        let mut candidates = usual_values(argument).into_iter();
        match self.declared(argument) {
            None => current_value(refusal).or_else(|| candidates.next()),
            Some(refused) => candidates.skip_while(|value| value != refused).nth(1),
        }
    }
}

/// The usual values of an argument that has only a few.
fn usual_values(argument: &str) -> Vec<AMQPValue> {
    match argument {
        QUEUE_TYPE => ["quorum", "classic", "stream"].map(text).into(),
        "x-dead-letter-strategy" => ["at-most-once", "at-least-once"].map(text).into(),
        "x-quorum-initial-group-size" => [3, 5, 1, 7].map(AMQPValue::LongLongInt).into(),
        "x-overflow" => ["reject-publish", "drop-head", "reject-publish-dlx"].map(text).into(),
        "x-single-active-consumer" => [true, false].map(AMQPValue::Boolean).into(),
        _ => Vec::new(),
    }
}

fn text(value: &str) -> AMQPValue {
    AMQPValue::LongString(value.into())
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
        "longstr" => Some(text(value)),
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
    fn the_check_ends_if_the_broker_refuses_every_queue_type() {
        let refusal = "PRECONDITION_FAILED - inequivalent arg 'x-queue-type' for queue 'q...";
        let mut check = QueueCheck::new();

        let verdicts: Vec<_> = (0..4).map(|_| check.record_refusal(refusal)).collect();

        assert_eq!(verdicts, [None, None, None, Some(QueueVerdict::Unknown(refusal.to_owned()))]);
    }

    #[test]
    fn no_value_is_adopted_from_a_truncated_refusal() {
        for length in 0..REFUSAL.len() {
            let truncated: String = REFUSAL.chars().take(length).chain("...".chars()).collect();
            assert_eq!(QueueCheck::new().record_refusal(&truncated), Some(QueueVerdict::Unknown(truncated)));
        }
    }
}
