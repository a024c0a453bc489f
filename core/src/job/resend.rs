//! Makes a new message with the content of one that has ended.

use std::collections::BTreeMap;
use std::time::Duration;

use hub_types::resend::RESENT_FROM;
use serde_json::value::{RawValue, to_raw_value};

use super::Job;
use crate::error::FieldError;
use crate::id::MessageId;
use crate::message::{Draft, Fingerprint, IdempotencyKey, Limits, MessageInput, NewMessage, Record};
use crate::time::Timestamp;

/// The caller that the idempotency keys of these messages belong to.
const CALLER: &str = "message-hub/jobs";

/// The new message. It keeps priority, retries, ordering key, schedule, and the times that have not come yet. Its key makes the
/// store accept it only once for each job. [`Draft::check`] explains `entry`.
///
/// # Errors
/// The old message breaks a rule that did not exist when it was sent.
pub fn resend_message(
    job: &Job,
    old: &Record,
    entry: (MessageId, Timestamp, Duration),
) -> Result<NewMessage, Vec<FieldError>> {
    let message = &old.message;
    let unread = |error: serde_json::Error| vec![FieldError::invalid("/metadata", error.to_string())];
    let mut metadata: BTreeMap<String, Box<RawValue>> = match &message.metadata {
        Some(text) => serde_json::from_str(text).map_err(unread)?,
        None => BTreeMap::new(),
    };
    metadata.insert(RESENT_FROM.to_owned(), to_raw_value(&message.id).map_err(unread)?);
    let (_, now, _) = entry;
    let if_ahead = |time: Option<Timestamp>| time.filter(|time| *time > now).map(|time| time.to_string());
    // No `..` here: decide for each new field whether a resent message keeps it.
    let input = MessageInput {
        sender_service: Some(message.sender.to_string()),
        target_service: Some(message.target.to_string()),
        message_type: Some(message.message_type.to_string()),
        content: Some(message.content.clone()),
        metadata: Some(serde_json::to_string(&metadata).map_err(unread)?.into()),
        priority: Some(message.priority.get().into()),
        max_retries: message.max_retries.map(Into::into),
        delay_seconds: None,
        deliver_at: if_ahead(old.deliver_at),
        ttl_seconds: None,
        expires_at: if_ahead(message.expires_at),
        idempotency_key: None,
        transaction_id: None,
        check: None,
        check_after_seconds: None,
        topic: None,
        ordering_key: message.ordering_key.as_deref().map(str::to_owned),
        keep_reply: message.keeps_reply().then_some(true),
    };
    // It was within the limits when it was sent.
    let limits = Limits {
        max_content_bytes: usize::MAX,
        max_depth: usize::MAX,
        max_metadata_bytes: usize::MAX,
        max_metadata_entries: usize::MAX,
        ..Limits::default()
    };
    let key = format!("{} {} {}", job.id, job.spec.started_at.as_millis(), message.id);
    let idempotency = Some(IdempotencyKey {
        caller: CALLER.to_owned(),
        key,
        fingerprint: Fingerprint(*message.id.0.as_bytes()),
    });

    let mut new = NewMessage { idempotency, ..Draft::from(input).check(&limits, entry, None)? };
    new.inherit_from(message);
    Ok(new)
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::super::record::tests::{dead, order};
    use super::super::{Action, JobId};
    use super::*;

    #[test]
    fn a_resent_message_keeps_the_times_that_are_still_ahead() {
        let job = Job::new(JobId(3), order(Action::Resend));
        let at = |millis| Some(Timestamp::from_millis(millis));
        let mut old = Record { deliver_at: at(30_000), ..dead(7, 5_000) };
        old.message.expires_at = at(40_000);
        for (now, expected) in [(20_000, (at(30_000), at(40_000))), (50_000, (None, None))] {
            let entry = (old.message.id, Timestamp::from_millis(now), Duration::from_secs(60));
            let new = resend_message(&job, &old, entry).unwrap();
            assert_eq!((new.deliver_at, new.expires_at), expected);
        }
    }

    #[test]
    fn it_names_its_origin_and_has_the_same_key_each_time() {
        let job = Job::new(JobId(3), order(Action::Resend));
        let mut old = dead(7, 5_000);
        old.message.metadata = Some(r#"{"correlation_id": "c", "x": 1.0}"#.into());
        let make = |number| {
            let id = MessageId(Uuid::from_u128(number));
            resend_message(&job, &old, (id, Timestamp::from_millis(20_000), Duration::from_secs(60))).unwrap()
        };
        let one = make(100);
        let other = make(101);
        assert_eq!(one.idempotency, other.idempotency);
        assert_eq!(one.correlation_id.as_deref(), Some("c"));
        let origin = format!(r#"{{"correlation_id":"c","resent_from":"{}","x":1.0}}"#, old.message.id);
        assert_eq!(one.metadata.as_deref(), Some(origin.as_str()));
        assert_eq!((one.created_at.as_millis(), one.content.as_ref()), (20_000, "1"));
    }
}
