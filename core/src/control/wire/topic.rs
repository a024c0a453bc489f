//! Frozen shapes of subscriptions and backfills, and of the commands about topics.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::frozen::frozen;
use super::{
    KIND_END_BACKFILL_PHASE, KIND_SNAPSHOT_BACKFILL, KIND_SNAPSHOT_SUBSCRIPTION, KIND_SUBSCRIBE,
    KIND_SUBSCRIBE_SINCE, KIND_TOPIC_DELETE, KIND_UNSUBSCRIBE,
};
use crate::backfill::{Backfill, BackfillPhase, BackfillRequest};
use crate::codec::{CodecError, Envelope, Kind, decode_body};
use crate::control::{State, TopicCommand};
use crate::id::ServiceName;
use crate::job::JobId;
use crate::time::Timestamp;
use crate::topic::Subscription;

#[derive(Serialize, Deserialize)]
struct SubscriptionV1 {
    topic: ServiceName,
    service: ServiceName,
    message_types: Vec<Arc<str>>,
    metadata: BTreeMap<Arc<str>, Vec<Arc<str>>>,
}

/// A subscription with a label.
#[derive(Serialize, Deserialize)]
struct SubscriptionV2 {
    first: SubscriptionV1,
    label: Arc<str>,
}

frozen!(struct BackfillRequestV1 of BackfillRequest {
    since: Timestamp,
    per_second: u32,
    by: Arc<str>,
    reason: Option<Arc<str>>,
    at: Timestamp
});

#[derive(Serialize, Deserialize)]
struct SubscribeSinceV1 {
    subscription: SubscriptionV1,
    label: Option<Arc<str>>,
    request: BackfillRequestV1,
}

#[derive(Serialize, Deserialize)]
enum BackfillPhaseV1 {
    Holding,
    Closing,
    Done,
}

impl From<BackfillPhase> for BackfillPhaseV1 {
    fn from(phase: BackfillPhase) -> Self {
        match phase {
            BackfillPhase::Holding => Self::Holding,
            BackfillPhase::Closing => Self::Closing,
            BackfillPhase::Done => Self::Done,
        }
    }
}

impl From<BackfillPhaseV1> for BackfillPhase {
    fn from(phase: BackfillPhaseV1) -> Self {
        match phase {
            BackfillPhaseV1::Holding => Self::Holding,
            BackfillPhaseV1::Closing => Self::Closing,
            BackfillPhaseV1::Done => Self::Done,
        }
    }
}

#[derive(Serialize, Deserialize)]
struct EndBackfillPhaseV1 {
    topic: ServiceName,
    service: ServiceName,
    job: u64,
    phase: BackfillPhaseV1,
}

#[derive(Serialize, Deserialize)]
struct BackfillV1 {
    topic: ServiceName,
    service: ServiceName,
    job: u64,
    since: Option<Timestamp>,
    phase: BackfillPhaseV1,
}

fn encode_subscription(
    kind: Kind,
    topic: &ServiceName,
    service: &ServiceName,
    subscription: &Subscription,
) -> Envelope {
    let Subscription { message_types, metadata, label } = subscription.clone();
    let first = SubscriptionV1 { topic: topic.clone(), service: service.clone(), message_types, metadata };
    match label {
        Some(label) => Envelope::required(kind, 2, &SubscriptionV2 { first, label }),
        None => Envelope::required(kind, 1, &first),
    }
}

/// Reads version 1 or 2: the topic, the subscriber, and the subscription.
fn decode_subscription(
    envelope: &Envelope,
) -> Result<(ServiceName, ServiceName, Arc<Subscription>), CodecError> {
    let (SubscriptionV1 { topic, service, message_types, metadata }, label) = if envelope.version == 1 {
        (decode_body(&envelope.body)?, None)
    } else {
        let SubscriptionV2 { first, label } = decode_body(&envelope.body)?;
        (first, Some(label))
    };
    Ok((topic, service, Arc::new(Subscription { message_types, metadata, label })))
}

pub(super) fn encode(command: &TopicCommand) -> Envelope {
    match command {
        TopicCommand::Delete { topic } => Envelope::required(KIND_TOPIC_DELETE, 1, topic),
        TopicCommand::Subscribe { topic, service, subscription } => {
            encode_subscription(KIND_SUBSCRIBE, topic, service, subscription)
        }
        TopicCommand::SubscribeSince { topic, service, subscription, request } => {
            let Subscription { message_types, metadata, label } = (**subscription).clone();
            let subscription =
                SubscriptionV1 { topic: topic.clone(), service: service.clone(), message_types, metadata };
            let body = SubscribeSinceV1 { subscription, label, request: (**request).clone().into() };
            Envelope::required(KIND_SUBSCRIBE_SINCE, 1, &body)
        }
        TopicCommand::EndBackfillPhase { topic, service, job, phase } => {
            let body = EndBackfillPhaseV1 {
                topic: topic.clone(),
                service: service.clone(),
                job: job.0,
                phase: (*phase).into(),
            };
            Envelope::required(KIND_END_BACKFILL_PHASE, 1, &body)
        }
        TopicCommand::Unsubscribe { topic, service } => {
            Envelope::required(KIND_UNSUBSCRIBE, 1, &(topic, service))
        }
    }
}

/// Reads a command; `None` if it is of another kind, or of a later version.
pub(super) fn decode(envelope: &Envelope) -> Result<Option<TopicCommand>, CodecError> {
    let body = &envelope.body;
    Ok(Some(match (envelope.kind, envelope.version) {
        (KIND_TOPIC_DELETE, 1) => TopicCommand::Delete { topic: decode_body(body)? },
        (KIND_SUBSCRIBE, 1 | 2) => {
            let (topic, service, subscription) = decode_subscription(envelope)?;
            TopicCommand::Subscribe { topic, service, subscription }
        }
        (KIND_SUBSCRIBE_SINCE, 1) => {
            let SubscribeSinceV1 { subscription, label, request } = decode_body(body)?;
            let SubscriptionV1 { topic, service, message_types, metadata } = subscription;
            let subscription = Arc::new(Subscription { message_types, metadata, label });
            TopicCommand::SubscribeSince { topic, service, subscription, request: Box::new(request.into()) }
        }
        (KIND_END_BACKFILL_PHASE, 1) => {
            let EndBackfillPhaseV1 { topic, service, job, phase } = decode_body(body)?;
            TopicCommand::EndBackfillPhase { topic, service, job: JobId(job), phase: phase.into() }
        }
        (KIND_UNSUBSCRIBE, 1) => {
            let (topic, service) = decode_body(body)?;
            TopicCommand::Unsubscribe { topic, service }
        }
        _ => return Ok(None),
    }))
}

/// One part for each subscription.
pub(super) fn snapshot_parts(state: &State) -> impl Iterator<Item = Envelope> {
    state.subscriptions.iter().flat_map(|(topic, subscribers)| {
        subscribers.iter().map(move |(service, subscription)| {
            encode_subscription(KIND_SNAPSHOT_SUBSCRIPTION, topic, service, subscription)
        })
    })
}

pub(super) fn decode_part(state: &mut State, envelope: &Envelope) -> Result<(), CodecError> {
    let (topic, service, subscription) = decode_subscription(envelope)?;
    state.subscriptions.entry(topic).or_default().insert(service, subscription);
    Ok(())
}

/// One part for each backfill.
pub(super) fn backfill_parts(state: &State) -> impl Iterator<Item = Envelope> {
    state.backfills.iter().flat_map(|(topic, subscribers)| {
        subscribers.iter().map(move |(service, backfill)| {
            let Backfill { job, since, phase } = *backfill;
            let body = BackfillV1 {
                topic: topic.clone(),
                service: service.clone(),
                job: job.0,
                since,
                phase: phase.into(),
            };
            Envelope::required(KIND_SNAPSHOT_BACKFILL, 1, &body)
        })
    })
}

pub(super) fn decode_backfill_part(state: &mut State, body: &[u8]) -> Result<(), CodecError> {
    let BackfillV1 { topic, service, job, since, phase } = decode_body(body)?;

    let backfill = Backfill { job: JobId(job), since, phase: phase.into() };
    state.backfills.entry(topic).or_default().insert(service, backfill);
    Ok(())
}
