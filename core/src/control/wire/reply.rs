//! Replies, as the leader sends them to the node that was asked, and as the request table stores them.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::breaker::RefusedV1;
use super::job::JobV1;
use super::owned_service::{ServiceReplyV1, ServiceV9};
use super::owners::ConflictV1;
use super::record::RecordV1;
use super::saga::{SagaRefusedV1, SagaV1, SagaV3};
use super::saga_tagged::SagaV4;
use super::schedule::{ScheduleRefusedV1, ScheduleV1};
use super::service::{
    ServiceV1, ServiceV2, ServiceV3, ServiceV4, ServiceV5, ServiceV6, ServiceV7, ServiceV8,
};
use super::shared::DeliveryModeV1;
use super::transaction::{TransactionRefusedV1, TransactionV1, TransactionV2};
use super::{KIND_REPLY, KIND_REPLY_SAGA, KIND_REPLY_SERVICE, KIND_REPLY_TRANSACTION, tagged, v0_6};
use crate::codec::{self, CodecError, Envelope, decode_body};
use crate::control::{Refusal, Reply};
use crate::formats::Formats;
use crate::id::{MessageId, NodeId, RequestId};
use crate::registry::Service;

#[derive(Serialize, Deserialize)]
pub(super) enum RefusalV1 {
    NoService,
    NoInstance,
    Revision { current: u64 },
    RegistryFull,
    Invalid { field: Arc<str>, problem: Arc<str> },
    NoNode,
    IdentityTaken,
    RequestTableFull,
    RequestReused,
    Breaker(RefusedV1),
    Transaction(TransactionRefusedV1),
    NoJob,
    TooManyJobs,
    OperatorDecision,
    WrongMode(DeliveryModeV1),
    NoTopic,
    NoSubscription,
    TooManySubscribers,
    SecretMismatch,
    Saga(SagaRefusedV1),
    Schedule(ScheduleRefusedV1),
    Owner(ConflictV1),
}

impl From<&Refusal> for RefusalV1 {
    fn from(refusal: &Refusal) -> Self {
        match refusal {
            Refusal::NoService => Self::NoService,
            Refusal::NoInstance => Self::NoInstance,
            Refusal::Revision { current } => Self::Revision { current: *current },
            Refusal::RegistryFull => Self::RegistryFull,
            Refusal::Invalid { field, problem } => {
                Self::Invalid { field: field.clone(), problem: problem.clone() }
            }
            Refusal::NoNode => Self::NoNode,
            Refusal::IdentityTaken => Self::IdentityTaken,
            Refusal::RequestTableFull => Self::RequestTableFull,
            Refusal::RequestReused => Self::RequestReused,
            Refusal::Breaker(refused) => Self::Breaker((*refused).into()),
            Refusal::Transaction(refused) => Self::Transaction(refused.clone().into()),
            Refusal::NoJob => Self::NoJob,
            Refusal::TooManyJobs => Self::TooManyJobs,
            Refusal::OperatorDecision => Self::OperatorDecision,
            Refusal::WrongMode(mode) => Self::WrongMode((*mode).into()),
            Refusal::NoTopic => Self::NoTopic,
            Refusal::NoSubscription => Self::NoSubscription,
            Refusal::TooManySubscribers => Self::TooManySubscribers,
            Refusal::SecretMismatch => Self::SecretMismatch,
            Refusal::Saga(refused) => Self::Saga((*refused).into()),
            Refusal::Schedule(refused) => Self::Schedule((*refused).into()),
            Refusal::Owner(conflict) => Self::Owner(conflict.clone().into()),
        }
    }
}

impl From<RefusalV1> for Refusal {
    fn from(refusal: RefusalV1) -> Self {
        match refusal {
            RefusalV1::NoService => Self::NoService,
            RefusalV1::NoInstance => Self::NoInstance,
            RefusalV1::Revision { current } => Self::Revision { current },
            RefusalV1::RegistryFull => Self::RegistryFull,
            RefusalV1::Invalid { field, problem } => Self::Invalid { field, problem },
            RefusalV1::NoNode => Self::NoNode,
            RefusalV1::IdentityTaken => Self::IdentityTaken,
            RefusalV1::RequestTableFull => Self::RequestTableFull,
            RefusalV1::RequestReused => Self::RequestReused,
            RefusalV1::Breaker(refused) => Self::Breaker(refused.into()),
            RefusalV1::Transaction(refused) => Self::Transaction(refused.into()),
            RefusalV1::NoJob => Self::NoJob,
            RefusalV1::TooManyJobs => Self::TooManyJobs,
            RefusalV1::OperatorDecision => Self::OperatorDecision,
            RefusalV1::WrongMode(mode) => Self::WrongMode(mode.into()),
            RefusalV1::NoTopic => Self::NoTopic,
            RefusalV1::NoSubscription => Self::NoSubscription,
            RefusalV1::TooManySubscribers => Self::TooManySubscribers,
            RefusalV1::SecretMismatch => Self::SecretMismatch,
            RefusalV1::Saga(refused) => Self::Saga(refused.into()),
            RefusalV1::Schedule(refused) => Self::Schedule(refused.into()),
            RefusalV1::Owner(conflict) => Self::Owner(conflict.into()),
        }
    }
}

#[derive(Serialize, Deserialize)]
pub(super) enum ReplyV1 {
    Done,
    Cluster(u128),
    Admitted(NodeId),
    Service { service: Box<ServiceV1>, created: bool, secret: Option<Arc<str>> },
    Changed(u32),
    Refused(RefusalV1),
    Skipped,
    Breaker(Box<RecordV1>),
    CheckedService { service: Box<ServiceV2>, created: bool, secret: Option<Arc<str>> },
    LimitedService { service: Box<ServiceV3>, created: bool, secret: Option<Arc<str>> },
    TransactingService { service: Box<ServiceV4>, created: bool, secret: Option<Arc<str>> },
    Transaction(Box<TransactionV1>),
    ServiceWithOptions { service: Box<ServiceV5>, created: bool, secret: Option<Arc<str>> },
    Job(Box<JobV1>),
    ServiceWithMode { service: Box<ServiceV6>, created: bool, secret: Option<Arc<str>> },
    LabelledService { service: Box<ServiceV7>, created: bool, secret: Option<Arc<str>> },
    Saga(Box<SagaV1>),
    Schedule { schedule: Box<ScheduleV1>, created: bool },
    Fired(MessageId),
    StrictService { service: Box<ServiceV8>, created: bool, secret: Option<Arc<str>> },
    SagaWithEnd(Box<SagaV3>),
}

fn service(service: &Service, created: bool, secret: Option<Arc<str>>) -> Envelope {
    if let Some(service) = ServiceV9::if_needed(service) {
        let body = ServiceReplyV1 { service, created, secret: secret.as_deref().map(str::to_owned) };
        return tagged::envelope(KIND_REPLY_SERVICE, 1, &body);
    }

    let body = match ServiceV8::if_needed(service) {
        Some(strict) => ReplyV1::StrictService { service: Box::new(strict), created, secret },
        None => ReplyV1::LabelledService { service: Box::new(service.into()), created, secret },
    };
    Envelope::required(KIND_REPLY, 1, &body)
}

fn newest_version(reply: &Reply) -> Envelope {
    let first = match reply {
        Reply::Service { service: shown, created, secret } => {
            return service(shown, *created, secret.clone());
        }
        Reply::Transaction(transaction) => {
            return Envelope::required(KIND_REPLY_TRANSACTION, 1, &TransactionV2::from(&**transaction));
        }
        Reply::Saga(saga) => return tagged::envelope(KIND_REPLY_SAGA, 1, &SagaV4::from(&**saga)),
        Reply::Done => ReplyV1::Done,
        Reply::Cluster(cluster) => ReplyV1::Cluster(*cluster),
        Reply::Admitted(node) => ReplyV1::Admitted(*node),
        Reply::Changed(count) => ReplyV1::Changed(*count),
        Reply::Refused(refusal) => ReplyV1::Refused(refusal.into()),
        Reply::Skipped => ReplyV1::Skipped,
        Reply::Breaker(record) => ReplyV1::Breaker(Box::new(RecordV1::from(&**record))),
        Reply::Job(job) => ReplyV1::Job(Box::new((**job).clone().into())),
        Reply::Schedule { schedule, created } => {
            ReplyV1::Schedule { schedule: Box::new((**schedule).clone().into()), created: *created }
        }
        Reply::Fired(message) => ReplyV1::Fired(*message),
    };
    Envelope::required(KIND_REPLY, 1, &first)
}

impl From<ReplyV1> for Reply {
    fn from(reply: ReplyV1) -> Self {
        match reply {
            ReplyV1::Done => Self::Done,
            ReplyV1::Cluster(cluster) => Self::Cluster(cluster),
            ReplyV1::Admitted(node) => Self::Admitted(node),
            ReplyV1::Service { service, created, secret } => {
                Self::Service { service: Arc::new((*service).into()), created, secret }
            }
            ReplyV1::CheckedService { service, created, secret } => {
                Self::Service { service: Arc::new((*service).into()), created, secret }
            }
            ReplyV1::LimitedService { service, created, secret } => {
                Self::Service { service: Arc::new((*service).into()), created, secret }
            }
            ReplyV1::TransactingService { service, created, secret } => {
                Self::Service { service: Arc::new((*service).into()), created, secret }
            }
            ReplyV1::ServiceWithOptions { service, created, secret } => {
                Self::Service { service: Arc::new((*service).into()), created, secret }
            }
            ReplyV1::ServiceWithMode { service, created, secret } => {
                Self::Service { service: Arc::new((*service).into()), created, secret }
            }
            ReplyV1::StrictService { service, created, secret } => {
                Self::Service { service: Arc::new((*service).into()), created, secret }
            }
            ReplyV1::LabelledService { service, created, secret } => {
                Self::Service { service: Arc::new((*service).into()), created, secret }
            }
            ReplyV1::Changed(count) => Self::Changed(count),
            ReplyV1::Refused(refusal) => Self::Refused(refusal.into()),
            ReplyV1::Skipped => Self::Skipped,
            ReplyV1::Breaker(record) => Self::Breaker(Arc::new((*record).into())),
            ReplyV1::Transaction(transaction) => Self::Transaction(Arc::new((*transaction).into())),
            ReplyV1::Job(job) => Self::Job(Arc::new((*job).into())),
            ReplyV1::SagaWithEnd(saga) => Self::Saga(Arc::new((*saga).into())),
            ReplyV1::Saga(saga) => Self::Saga(Arc::new((*saga).into())),
            ReplyV1::Schedule { schedule, created } => {
                Self::Schedule { schedule: Arc::new((*schedule).into()), created }
            }
            ReplyV1::Fired(message) => Self::Fired(message),
        }
    }
}

impl Reply {
    /// Encodes it in the version that these formats write.
    #[must_use]
    pub fn encode_with(&self, formats: Formats) -> Vec<u8> {
        let envelope = v0_6::encode(self, formats).unwrap_or_else(|| newest_version(self));

        let mut out = BytesMut::new();
        envelope.write(RequestId(Uuid::nil()), &mut out);
        out.to_vec()
    }
}

impl codec::Reply for Reply {
    fn encode(&self) -> Vec<u8> {
        self.encode_with(Formats::OLDEST_SERVED)
    }

    fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        let mut bytes = Bytes::copy_from_slice(bytes);
        let (_, envelope) = Envelope::read(&mut bytes)?;
        if !bytes.is_empty() {
            return Err(CodecError::Body(format!("{} bytes left over", bytes.len())));
        }
        match (envelope.kind, envelope.version) {
            (KIND_REPLY, 1) => Ok(decode_body::<ReplyV1>(&envelope.body)?.into()),
            (KIND_REPLY_TRANSACTION, 1) => {
                Ok(Self::Transaction(Arc::new(decode_body::<TransactionV2>(&envelope.body)?.into())))
            }
            (KIND_REPLY_SERVICE, 1) => {
                let ServiceReplyV1 { service, created, secret } = tagged::decode(&envelope.body)?;
                Ok(Self::Service {
                    service: Arc::new(service.try_into()?),
                    created,
                    secret: secret.map(Into::into),
                })
            }
            (KIND_REPLY_SAGA, 1) => {
                Ok(Self::Saga(Arc::new(tagged::decode::<SagaV4>(&envelope.body)?.try_into()?)))
            }
            (kind, version) => Err(CodecError::Unknown { kind, version }),
        }
    }

    fn skipped() -> Self {
        Self::Skipped
    }
}
