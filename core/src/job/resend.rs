//! Makes a new message with the content of one that has ended.

use std::collections::BTreeMap;
use std::time::Duration;

use hub_types::message::RESENT_FROM;
use serde_json::value::{RawValue, to_raw_value};

use super::Job;
use crate::id::MessageId;
use crate::message::{Derivation, Fingerprint, IdempotencyKey, NewMessage, Record};
use crate::time::Timestamp;

/// The caller that the idempotency keys of these messages belong to.
const CALLER: &str = "message-hub/jobs";

/// The new message, with this id, time and maximum age. Its key makes the store accept it only once for each
/// job.
///
/// # Errors
/// The old metadata is not a JSON object.
pub fn resend_message(
    job: &Job,
    old: &Record,
    (id, now, max_age): (MessageId, Timestamp, Duration),
) -> Result<NewMessage, serde_json::Error> {
    let message = &old.message;
    let mut metadata: BTreeMap<String, Box<RawValue>> =
        serde_json::from_str(message.metadata.as_deref().unwrap_or("{}"))?;
    metadata.insert(RESENT_FROM.to_owned(), to_raw_value(&message.id)?);

    let idempotency = IdempotencyKey {
        caller: CALLER.to_owned(),
        key: format!("{} {} {}", job.id, job.spec.started_at.as_millis(), message.id),
        fingerprint: Fingerprint(*message.id.0.as_bytes()),
    };
    let deliver_at = old.deliver_at.filter(|time| *time > now);

    Ok(NewMessage {
        id,
        metadata: Some(serde_json::to_string(&metadata)?.into()),
        deliver_at,
        too_old_at: deliver_at.unwrap_or(now).plus(max_age),
        idempotency: Some(idempotency),
        ..NewMessage::derive(message, Derivation::Resend, now, max_age)
    })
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
    fn a_resent_message_names_its_original_and_has_a_stable_idempotency_key() {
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
