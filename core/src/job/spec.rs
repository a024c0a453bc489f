//! The specification of a job: an action, and the messages that it is for.

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use strum::{IntoStaticStr, VariantNames};

use super::record::FORGOTTEN_REASON;
use crate::breaker::is_valid_comment;
use crate::delivery::status_error_message;
use crate::error::FieldError;
use crate::formats::Formats;
use crate::id::{MessageId, ServiceName};
use crate::message::{Filter, MAX_LABEL_CHARS, Message, Record, Status, check_tenant};
use crate::target_reason::{matches as reason_matches, shortened};
use crate::time::Timestamp;

/// Most messages that a job can name.
pub const MAX_IDS: usize = 1_000;
/// Most messages a second.
pub const MAX_PER_SECOND: u32 = 10_000;
/// Longest text of a condition, in bytes.
const MAX_TEXT_BYTES: usize = 255;
/// Longest text of an exact cause, in bytes.
const MAX_CAUSE_BYTES: usize = 1_024;
/// By how much the clocks of two nodes may differ. A job never takes a message twice, whatever the clocks
/// say.
pub(crate) const MAX_CLOCK_SKEW: Duration = Duration::from_secs(1);

/// What is done with each message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, IntoStaticStr, VariantNames)]
#[strum(serialize_all = "snake_case", const_into_str)]
pub enum Action {
    /// Sends a dead letter again.
    Replay,
    /// Gives a dead letter up for good.
    Discard,
    /// Cancels a message that waits.
    Cancel,
    /// Sends a message that has ended again, as a new one.
    Resend,
    /// Erases the content of a message or a saga that has ended.
    Erase,
    /// Gives a subscriber its copy of an earlier publication. Only a subscription begins it.
    Backfill,
}

impl Action {
    /// Whether it is for dead letters, and not for other messages.
    #[must_use]
    pub const fn is_for_dead_letters(self) -> bool {
        matches!(self, Self::Replay | Self::Discard)
    }

    /// Whether it adds to a backlog.
    #[must_use]
    pub const fn fills_backlog(self) -> bool {
        matches!(self, Self::Replay | Self::Resend | Self::Backfill)
    }

    /// Whether it takes the messages of an ordering key one by one, in the workers' `KeyOrder`.
    pub const fn follows_key_order(self) -> bool {
        matches!(self, Self::Cancel) || self.fills_backlog()
    }

    /// The states of messages that it can apply to. If the job names no state, it is for the first of them,
    /// as many as the number says.
    const fn statuses(self) -> (&'static [Status], usize) {
        match self {
            Self::Replay | Self::Discard => (&[Status::DeadLetter], 1),
            Self::Cancel => (&[Status::Pending, Status::Retrying], 2),
            Self::Resend => (&[Status::Delivered, Status::Cancelled, Status::Expired, Status::Discarded], 1),
            Self::Backfill => (&[Status::Delivered], 1),
            // It reads all states as one list.
            Self::Erase => (&[], 0),
        }
    }
}

/// Which messages a job is for: those that meet all conditions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Selector {
    pub target: Option<ServiceName>,
    pub sender: Option<ServiceName>,
    pub message_type: Option<Arc<str>>,
    pub tenant: Option<Arc<str>>,
    /// In this state; in the usual states for the action if `None`.
    pub status: Option<Status>,
    pub reason: Option<Arc<str>>,
    /// The last error, its class, or the target's reason for a dead letter contains this text, in upper or
    /// lower case.
    pub error_contains: Option<Arc<str>>,
    /// With exactly this last error; empty for none. Only for dead letters.
    pub error: Option<Arc<str>>,
    /// With this [reason of the target](Record::target_reason), or one of this pattern; empty for none. Only
    /// for dead letters.
    pub target_reason: Option<Arc<str>>,
    /// The target's last answer had this HTTP status.
    pub http_status: Option<u16>,
    /// Dead letters that died, or messages that were accepted, at or after this time.
    pub after: Option<Timestamp>,
    /// Like `after`, but before this time.
    pub before: Option<Timestamp>,
    /// One of these; any message if empty.
    pub ids: Arc<[MessageId]>,
    /// With this correlation id. Only for [`Action::Erase`].
    pub correlation_id: Option<Arc<str>>,
    /// Whether `target` is a topic, and stands for the copies of its publications, too. Only for
    /// [`Action::Erase`].
    pub with_copies: bool,
    /// The service that lacks the publications of `target`. Only for [`Action::Backfill`].
    pub subscriber: Option<ServiceName>,
    /// Whether to leave out what a replay would deliver [out of order](Record::replays_out_of_order). Only
    /// for [`Action::Replay`].
    pub skips_out_of_order: bool,
}

/// The specification of a job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobSpec {
    /// What to do.
    pub action: Action,
    /// Which messages to do it with.
    pub selector: Selector,
    /// Most messages a second.
    pub per_second: u32,
    /// Who started it: 1 to 200 bytes, no control characters.
    pub by: Arc<str>,
    /// Why, in the same form as `by`.
    pub reason: Option<Arc<str>>,
    /// When it was started, by the clock of the message store. Messages that died or were accepted later are
    /// not part of it.
    pub started_at: Timestamp,
}

impl JobSpec {
    /// The formats that the job needs.
    #[must_use]
    pub const fn formats(&self) -> Formats {
        if self.selector.skips_out_of_order {
            return Formats::V0_7;
        }
        if self.selector.tenant.is_some() {
            return Formats::V0_5;
        }

        let is_new =
            matches!(self.action, Action::Erase | Action::Backfill) || self.selector.has_exact_cause();
        if is_new { Formats::V0_4 } else { Formats::V0_2 }
    }

    /// The service whose backlog grows if the job takes this message.
    #[must_use]
    pub fn destination<'a>(&'a self, message: &'a Message) -> &'a ServiceName {
        self.selector.subscriber.as_ref().unwrap_or(&message.target)
    }

    /// The first field that is out of range, by its place in a request.
    ///
    /// # Errors
    /// That field.
    pub fn check(&self) -> Result<(), FieldError> {
        let selector = &self.selector;
        let ensure = |holds: bool, pointer: &str, detail: String| {
            if holds { Ok(()) } else { Err(FieldError::invalid(pointer, detail)) }
        };
        let rate = format!("must be a whole number from 1 to {MAX_PER_SECOND}");
        ensure((1..=MAX_PER_SECOND).contains(&self.per_second), "/rate_per_second", rate)?;
        for (pointer, text) in [
            ("/filter/message_type", &selector.message_type),
            ("/filter/reason", &selector.reason),
            ("/filter/error_contains", &selector.error_contains),
        ] {
            let fits = text.as_ref().is_none_or(|text| (1..=MAX_TEXT_BYTES).contains(&text.len()));
            ensure(fits, pointer, format!("must have 1 to {MAX_TEXT_BYTES} bytes"))?;
        }
        for (pointer, text) in
            [("/filter/error", &selector.error), ("/filter/target_reason", &selector.target_reason)]
        {
            let Some(text) = text else { continue };
            ensure(self.action.is_for_dead_letters(), pointer, "works only with dead letters".into())?;
            ensure(
                text.len() <= MAX_CAUSE_BYTES,
                pointer,
                format!("must have at most {MAX_CAUSE_BYTES} bytes"),
            )?;
        }
        if let Some(tenant) = &selector.tenant {
            check_tenant(tenant).map_err(|detail| FieldError::invalid("/filter/tenant", detail))?;
        }
        ensure(selector.ids.len() <= MAX_IDS, "/filter/ids", format!("must have at most {MAX_IDS} items"))?;
        self.check_erasure()?;
        let (possible, _) = self.action.statuses();
        let words: Vec<&str> = possible.iter().map(|status| status.into_str()).collect();
        let fits = selector.status.is_none_or(|status| possible.contains(&status));
        ensure(fits, "/filter/status", format!("must be one of: {}", words.join(", ")))?;
        // A job for all dead letters makes sense; one for all messages is a mistake.
        let is_chosen = self.action.is_for_dead_letters() || !selector.is_unfiltered();
        ensure(is_chosen, "/filter", "needs at least one condition besides `status`".into())?;
        let remark = "must be 1 to 200 bytes without control characters";
        ensure(is_valid_comment(&self.by), "/by", remark.into())?;
        ensure(self.reason.as_deref().is_none_or(is_valid_comment), "/reason", remark.into())
    }

    /// An erasure takes only conditions that hold alike for a publication and its copies, and that a saga can
    /// meet.
    fn check_erasure(&self) -> Result<(), FieldError> {
        let selector = &self.selector;
        let refuse = |name: &str, detail: &str| Err(FieldError::invalid(format!("/filter/{name}"), detail));

        if let Some(id) = &selector.correlation_id {
            if self.action != Action::Erase {
                return refuse("correlation_id", "works only with the action erase");
            }
            if !(1..=MAX_LABEL_CHARS).contains(&id.chars().count()) {
                return refuse("correlation_id", &format!("must have 1 to {MAX_LABEL_CHARS} characters"));
            }
        }

        let unsupported = [
            ("status", selector.status.is_some()),
            ("error_contains", selector.error_contains.is_some()),
            ("http_status", selector.http_status.is_some()),
            ("ids", !selector.ids.is_empty()),
        ];
        match unsupported.into_iter().find(|(_, is_set)| *is_set && self.action == Action::Erase) {
            Some((name, _)) => {
                refuse(name, "does not work with the action erase: erase single messages by their ids")
            }
            None => Ok(()),
        }
    }

    /// The states whose messages the job goes through, in this order.
    pub(crate) fn statuses(&self) -> Vec<Status> {
        let (possible, usual) = self.action.statuses();
        let mut statuses = match self.selector.status {
            Some(status) => vec![status],
            None => possible.iter().copied().take(usual).collect(),
        };
        // A running attempt may fail, and the message is then retrying.
        if statuses.contains(&Status::Retrying) {
            statuses.push(Status::Delivering);
        }
        statuses
    }

    /// What the store can filter by itself, so that it reads no other messages.
    pub(crate) fn filter(&self, status: Option<Status>) -> Filter {
        let selector = &self.selector;
        let is_created = !self.action.is_for_dead_letters();
        let status_error = selector.http_status.map(|status| status_error_message(status).into());

        Filter {
            status,
            target: selector.target.clone().filter(|_| !selector.with_copies),
            correlation_id: selector.correlation_id.clone(),
            sender: selector.sender.clone(),
            message_type: selector.message_type.clone(),
            tenant: selector.tenant.clone(),
            // The times of a job for dead letters are times of death. A letter that died after a time may
            // have been created before it.
            created_after: selector.after.filter(|_| is_created),
            created_before: selector.before.map(|before| before.plus(MAX_CLOCK_SKEW)),
            dead_reason: selector.reason.as_deref().and_then(|reason| reason.parse().ok()),
            // Stores cannot filter open messages by their error.
            error: selector.error.clone().or(status_error).filter(|_| !is_created),
            ..Filter::default()
        }
    }

    /// Whether the job needs the last attempt of a message to tell if it takes it.
    pub(crate) const fn needs_last_attempt(&self) -> bool {
        let Selector { error_contains, target_reason, subscriber, .. } = &self.selector;
        error_contains.is_some() || target_reason.is_some() || subscriber.is_some()
    }

    /// Whether the job is for this message. Only the store can check its correlation id. The class of the
    /// error and the target's reason are those of the record's last attempt.
    #[must_use]
    pub fn matches(&self, record: &Record) -> bool {
        let selector = &self.selector;
        let message = &record.message;
        let at = Self::time_of(self.action, record);
        let error = record.error_message.as_deref().unwrap_or_default();
        let error_class =
            record.attempts.last().and_then(|last| last.error_class.as_deref()).unwrap_or_default();
        let target_reason =
            record.whole_target_reason().filter(|_| record.status == Status::DeadLetter).unwrap_or_default();
        let topic = message.publication().filter(|_| selector.with_copies).map(|(topic, _)| topic);

        selector.target.as_ref().is_none_or(|target| *target == message.target || topic == Some(target))
            && selector.sender.as_ref().is_none_or(|sender| *sender == message.sender)
            && selector.message_type.as_ref().is_none_or(|kind| *kind == message.message_type)
            && selector.tenant.as_deref().is_none_or(|tenant| message.tenant() == Some(tenant))
            && selector.reason.as_ref().is_none_or(|reason| record.dead_reason.as_ref() == Some(reason))
            && selector.error_contains.as_ref().is_none_or(|part| {
                [error, error_class, &shortened(&target_reason)].iter().any(|text| contains(text, part))
            })
            && selector.error.as_deref().is_none_or(|exact| exact == error)
            && selector.target_reason.as_deref().is_none_or(|wanted| reason_matches(wanted, &target_reason))
            && selector.http_status.is_none_or(|status| error == status_error_message(status))
            && selector.after.is_none_or(|after| at >= after)
            && selector.before.is_none_or(|before| at < before)
            && at <= self.latest_time()
    }

    /// The job takes no message that died or was accepted later.
    pub(super) fn latest_time(&self) -> Timestamp {
        let selector = &self.selector;

        if self.action == Action::Backfill {
            // The fan-out learns of the subscription later than this. What it has served since then names the
            // subscriber.
            Timestamp::MAX
        } else if selector.before.is_some() || !selector.ids.is_empty() {
            // A request that bounds the set itself does not depend on the clock of the node that took it.
            self.started_at.plus(MAX_CLOCK_SKEW)
        } else {
            self.started_at
        }
    }

    /// The time that `after` and `before` are compared with: when the letter died, or the message was
    /// accepted.
    pub(super) fn time_of(action: Action, record: &Record) -> Timestamp {
        let died = record.processed_at.filter(|_| action.is_for_dead_letters());
        died.unwrap_or(record.message.created_at)
    }
}

impl Selector {
    /// Its conditions, for the audit log. No erasure reaches that, so it has none of a target's words, which
    /// may quote a content.
    pub fn describe(&self) -> String {
        fn text(value: Option<impl ToString>) -> Option<String> {
            value.map(|value| value.to_string())
        }
        let hidden = |words: &Option<Arc<str>>| text(words.as_ref().map(|_| FORGOTTEN_REASON));
        let ids: Vec<_> = self.ids.iter().map(ToString::to_string).collect();

        let conditions = [
            ("service", text(self.target.as_ref())),
            ("subscriber", text(self.subscriber.as_ref())),
            ("sender", text(self.sender.as_ref())),
            ("message_type", text(self.message_type.as_ref())),
            ("tenant", text(self.tenant.as_ref())),
            ("correlation_id", text(self.correlation_id.as_ref())),
            ("status", text(self.status)),
            ("reason", text(self.reason.as_ref())),
            ("error", text(self.error.as_ref())),
            ("error_contains", hidden(&self.error_contains)),
            ("target_reason", hidden(&self.target_reason)),
            ("http_status", text(self.http_status)),
            ("after", text(self.after)),
            ("before", text(self.before)),
            ("ids", (!ids.is_empty()).then(|| ids.join(","))),
        ];
        let set: Vec<_> =
            conditions.into_iter().filter_map(|(name, value)| Some(format!("{name}={:?}", value?))).collect();
        if set.is_empty() { "no filter".to_owned() } else { set.join(" ") }
    }

    /// Whether it names the exact cause of dead letters.
    #[must_use]
    pub const fn has_exact_cause(&self) -> bool {
        self.error.is_some() || self.target_reason.is_some()
    }

    /// Whether it has no condition besides the state.
    fn is_unfiltered(&self) -> bool {
        *self == Self { status: self.status, ..Self::default() }
    }
}

fn contains(text: &str, part: &str) -> bool {
    text.to_lowercase().contains(&part.to_lowercase())
}

#[cfg(test)]
mod tests {
    use super::super::record::tests::{dead, order};
    use super::*;
    use crate::id::NodeId;
    use crate::message::{Attempt, AttemptOutcome, DeadReason};

    fn failed_attempt(class: &str) -> Attempt {
        Attempt {
            number: 1,
            node: NodeId(1),
            instance: None,
            started_at: Timestamp::EPOCH,
            duration_ms: 1,
            outcome: AttemptOutcome::NoAnswer,
            http_status: None,
            error_class: Some(class.into()),
            response: None,
        }
    }

    #[test]
    fn every_condition_must_hold() {
        let letter = dead(7, 5_000);
        let takes = |change: fn(&mut Selector)| {
            let mut spec = order(Action::Replay);
            change(&mut spec.selector);
            spec.matches(&letter)
        };
        assert!(takes(|_| {}));
        assert!(takes(|selector| selector.error_contains = Some("ANSWERED 50".into())));
        assert!(!takes(|selector| selector.error_contains = Some("timeout".into())));
        assert!(takes(|selector| selector.http_status = Some(503)));
        assert!(!takes(|selector| selector.http_status = Some(50)));
        assert!(takes(|selector| selector.reason = Some("exhausted".into())));
        assert!(!takes(|selector| selector.reason = Some("rejected".into())));
        assert!(takes(|selector| selector.after = Some(Timestamp::from_millis(5_000))));
        assert!(!takes(|selector| selector.before = Some(Timestamp::from_millis(5_000))));
        assert!(!takes(|selector| selector.target = Some("other".parse().unwrap())));
    }

    #[test]
    fn the_store_reads_only_dead_letters_with_the_chosen_cause() {
        let mut spec = order(Action::Replay);
        spec.selector.reason = Some("exhausted".into());
        spec.selector.http_status = Some(503);
        let filter = spec.filter(Some(Status::DeadLetter));
        assert_eq!(filter.dead_reason, Some(DeadReason::Exhausted));
        assert_eq!(filter.error, dead(7, 5_000).error_message);
    }

    #[test]
    fn a_job_leaves_out_letters_that_die_after_its_start() {
        let spec = order(Action::Replay);
        let just = spec.started_at.as_millis();
        assert!(spec.matches(&dead(1, just)));
        assert!(!spec.matches(&dead(1, just + 1)));
    }

    #[test]
    fn an_error_is_found_by_the_class_of_the_last_attempt_whatever_its_text() {
        let mut spec = order(Action::Replay);
        spec.selector.error_contains = Some("Timeout".into());
        let takes = |classes: &[&str]| {
            let attempts = classes.iter().map(|class| failed_attempt(class)).collect();
            spec.matches(&Record { attempts, ..dead(1, 5_000) })
        };

        assert!(takes(&["timeout"]));
        assert!(takes(&["connect", "connect_timeout"]));
        assert!(!takes(&["timeout", "connect"]));
        assert!(!takes(&[]));
    }

    #[test]
    fn a_job_that_looks_for_an_error_reads_the_last_attempts() {
        for action in [Action::Replay, Action::Discard, Action::Cancel, Action::Resend] {
            let mut spec = order(action);
            assert!(!spec.needs_last_attempt(), "{action:?}");

            spec.selector.error_contains = Some("timeout".into());
            assert!(spec.needs_last_attempt(), "{action:?}");
        }
    }

    #[test]
    fn a_spec_out_of_range_is_refused_with_its_field() {
        let wrong = |action, change: fn(&mut JobSpec)| {
            let mut spec = order(action);
            change(&mut spec);
            spec.check().err().map(|error| error.pointer)
        };
        assert_eq!(wrong(Action::Replay, |_| {}), None);
        assert_eq!(wrong(Action::Replay, |spec| spec.per_second = 0).unwrap(), "/rate_per_second");
        assert_eq!(wrong(Action::Resend, |spec| spec.selector = Selector::default()).unwrap(), "/filter");
        let delivered = |spec: &mut JobSpec| spec.selector.status = Some(Status::Delivered);
        assert_eq!(wrong(Action::Cancel, delivered).unwrap(), "/filter/status");
        assert_eq!(wrong(Action::Resend, delivered), None);
        let many = |spec: &mut JobSpec| spec.selector.ids = vec![dead(1, 1).message.id; MAX_IDS + 1].into();
        assert_eq!(wrong(Action::Discard, many).unwrap(), "/filter/ids");
    }
}
