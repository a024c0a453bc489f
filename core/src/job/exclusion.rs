//! The messages that a job leaves alone although they meet its filter.

use std::collections::BTreeMap;

use hub_types::message::RESENT_FROM;
use serde::de::IgnoredAny;
use strum::IntoStaticStr;

use super::{Action, JobSpec};
use crate::hold;
use crate::message::{Record, Status};
use crate::saga::Sagas;
use crate::time::Timestamp;

/// Why a job leaves a message alone.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, IntoStaticStr)]
#[strum(serialize_all = "snake_case", const_into_str)]
pub enum Exclusion {
    /// It was held, and is not known to have been released.
    Unreleased,
    /// Its `expires_at` has passed.
    Expired,
    /// A saga has sent it.
    Saga,
    /// A saga waits for it.
    #[strum(serialize = "saga")]
    SagaStep,
    /// It has an ordering key.
    Ordered,
    /// It is a dead letter that its ordering key has not waited for.
    OutOfOrder,
    /// An earlier resend has made it.
    Resent,
    /// It is a subscriber's copy, and the job takes its publication.
    TopicCopy,
    Erased,
    /// It may still be delivered.
    Open,
    /// It is a dead letter, which may be replayed.
    DeadLetter,
    /// Its saga has not ended.
    OpenSaga,
    /// This node's copy cannot be read.
    Damaged,
}

impl Exclusion {
    /// Why the job must not take this message `now`, if it must not.
    #[must_use]
    pub fn find(spec: &JobSpec, record: &Record, now: Timestamp) -> Option<Self> {
        let message = &record.message;
        match spec.action {
            Action::Replay if spec.selector.skips_out_of_order && record.replays_out_of_order() => {
                return Some(Self::OutOfOrder);
            }
            Action::Replay | Action::Discard => return None,
            Action::Cancel => {
                return (message.saga().is_some() && spec.selector.ids.is_empty()).then_some(Self::SagaStep);
            }
            // It has counted those that were erased at its start. It must get to the later ones to count
            // them.
            Action::Backfill if message.erased_at().is_some_and(|at| at <= now) => return Some(Self::Erased),
            Action::Backfill => {
                return message.expires_at.is_some_and(|end| end <= now).then_some(Self::Expired);
            }
            _ if message.erased_at().is_some() => return Some(Self::Erased),
            Action::Erase => return None,
            Action::Resend => {}
        }

        let takes_publications = spec.selector.target.is_none() && record.status == Status::Delivered;
        if hold::is_unreleased(record.error_message.as_deref()) {
            Some(Self::Unreleased)
        } else if message.saga_id().is_some() {
            Some(Self::Saga)
        } else if record.status != Status::Expired && message.expires_at.is_some_and(|end| end <= now) {
            Some(Self::Expired)
        } else if !spec.selector.ids.is_empty() {
            // The others only keep a filter from taking more than was meant.
            None
        } else if message.ordering_key.is_some() {
            Some(Self::Ordered)
        } else if message.metadata.as_deref().is_some_and(names_original) {
            Some(Self::Resent)
        } else {
            (takes_publications && message.publication().is_some()).then_some(Self::TopicCopy)
        }
    }

    /// Why this message cannot be erased yet, if it cannot.
    #[must_use]
    pub fn from_erasure(record: &Record, sagas: &Sagas) -> Option<Self> {
        if record.message.saga().is_some_and(|saga| sagas.open().contains_key(&saga.origin.id)) {
            Some(Self::OpenSaga)
        } else if record.status == Status::DeadLetter {
            Some(Self::DeadLetter)
        } else {
            record.status.is_open().then_some(Self::Open)
        }
    }

    /// Whether an erasure leaves content behind for this reason.
    #[must_use]
    pub const fn keeps_content(self) -> bool {
        matches!(self, Self::Open | Self::DeadLetter | Self::OpenSaga | Self::Damaged)
    }

    /// A readable description.
    #[must_use]
    pub const fn describe(self) -> &'static str {
        match self {
            Self::Unreleased => "no record of a release by the sender or the transaction",
            Self::Expired => "past the expiry that the sender has set",
            Self::Saga => "part of a saga, which would not know the new message",
            Self::SagaStep => {
                "part of a saga, which waits for it; an operator can abort the saga, or cancel by id"
            }
            Self::Ordered => "ordered by a key, so it would arrive after newer ones; resend by id",
            Self::OutOfOrder => "ordered by a key, so it would arrive after newer ones",
            Self::Resent => "made by an earlier resend",
            Self::TopicCopy => "copied from a publication, which is resent itself",
            Self::Erased => "already erased",
            Self::Open => "still to be delivered; wait for that, cancel it, or discard it if it is held",
            Self::DeadLetter => "kept as a dead letter; replay or discard it first",
            Self::OpenSaga => "part of a saga that has not ended; wait for that, or abort the saga",
            Self::Damaged => "damaged on this node; repeat this once another node's copy has replaced it",
        }
    }
}

fn names_original(metadata: &str) -> bool {
    serde_json::from_str::<BTreeMap<String, IgnoredAny>>(metadata)
        .is_ok_and(|entries| entries.contains_key(RESENT_FROM))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::super::record::tests::{dead, order};
    use super::*;
    use crate::id::SagaId;
    use crate::message::{Extras, SagaExtras};
    use crate::origin::{SagaOrigin, SagaPhase};

    fn exclusion(status: Status, change: impl FnOnce(&mut JobSpec, &mut Record)) -> Option<Exclusion> {
        let mut spec = order(Action::Resend);
        let mut record = Record { status, ..dead(1, 5_000) };
        change(&mut spec, &mut record);
        Exclusion::find(&spec, &record, spec.started_at)
    }

    #[test]
    fn the_message_of_a_saga_is_cancelled_only_by_its_id() {
        let mut spec = order(Action::Cancel);
        let mut record = Record { status: Status::Pending, ..dead(1, 5_000) };
        let origin = SagaOrigin {
            id: SagaId(record.message.id.0),
            step: "pay".parse().unwrap(),
            phase: SagaPhase::Compensation,
        };
        let saga = Some(SagaExtras::new(origin, "{}"));
        record.message.extras = Some(Arc::new(Extras { saga, ..Extras::default() }));
        assert_eq!(Exclusion::find(&spec, &record, spec.started_at), Some(Exclusion::SagaStep));

        spec.selector.ids = [record.message.id].into();
        assert_eq!(Exclusion::find(&spec, &record, spec.started_at), None);
    }

    #[test]
    fn an_unreleased_message_is_not_resent_even_by_its_id() {
        assert_eq!(exclusion(Status::Cancelled, |_, _| {}), None);
        for (status, error) in [
            (Status::Cancelled, "rolled_back"),
            (Status::Cancelled, "not_attached"),
            (Status::Cancelled, "discarded"),
            (Status::Expired, "never_released"),
        ] {
            let found = exclusion(status, |spec, record| {
                spec.selector.ids = [record.message.id].into();
                record.error_message = Some(error.into());
            });
            assert_eq!(found, Some(Exclusion::Unreleased), "{error}");
        }
    }

    #[test]
    fn only_a_job_for_expired_messages_overrides_their_expiry() {
        let expire =
            |spec: &mut JobSpec, record: &mut Record| record.message.expires_at = Some(spec.started_at);
        assert_eq!(exclusion(Status::Delivered, expire), Some(Exclusion::Expired));
        assert_eq!(exclusion(Status::Expired, expire), None);
    }

    #[test]
    fn a_filter_takes_no_resent_and_no_ordered_messages() {
        let with_metadata = |text: &str| {
            exclusion(Status::Delivered, |_, record| record.message.metadata = Some(text.into()))
        };
        assert_eq!(with_metadata(r#"{"a": 1e400, "resent_from": "1"}"#), Some(Exclusion::Resent));
        assert_eq!(with_metadata(r#"{"a": {"resent_from": "1"}}"#), None);
        let ordered =
            exclusion(Status::Delivered, |_, record| record.message.ordering_key = Some("k".into()));
        assert_eq!(ordered, Some(Exclusion::Ordered));
    }

    #[test]
    fn a_subscriber_does_not_get_both_the_publication_and_its_copy() {
        let copy_for = |target: Option<&str>| {
            exclusion(Status::Delivered, |spec, record| {
                spec.selector.target = target.map(|name| name.parse().unwrap());
                record.message.extras = Some(Arc::new(Extras {
                    topic: "news".parse().ok(),
                    publication_id: Some(record.message.id),
                    ..Extras::default()
                }));
            })
        };
        assert_eq!((copy_for(None), copy_for(Some("stock"))), (Some(Exclusion::TopicCopy), None));
    }
}
