//! The encoders of version 0.6, which write each record in the lowest version that holds it. **This module
//! ends with version 0.8.**
//!
//! Before [`Formats::V0_7`], the replicas' hash and the fingerprints of requests must equal those of 0.6, so
//! these bytes never change. A record with a field that 0.6 lacks must get `None` here.
//!
//! Version 0.8 needs nothing in its place, and keeps no replicas' hash before `V0_7`. A fingerprint of 0.6
//! that it finds in an old snapshot decides only a reply, never a change of the state. The decoders stay.

use std::sync::Arc;

use super::command::DeregisterV1;
use super::frozen::convert_all;
use super::job::{JobProgressV1, JobV1};
use super::registration::{RegisterV3, RegisterV4, RegisterV5, RegisterV6};
use super::reply::ReplyV1;
use super::saga::{DefinitionV1, ErasedSagaV2, SagaCommandV1, SagaV1, SagaV3, StartV2, StepV1};
use super::service::{ServiceV1, ServiceV2, ServiceV3, ServiceV4, ServiceV5, ServiceV6};
use super::shared::ServiceOptionsV1;
use super::snapshot::HeaderV3;
use super::transaction::TransactionV1;
use super::transaction_command::{BeginV1, EnlistV1};
use super::{
    KIND_DEREGISTER, KIND_JOB_PROGRESS, KIND_REGISTER, KIND_REPLY, KIND_SAGA, KIND_SNAPSHOT,
    KIND_SNAPSHOT_JOB, KIND_SNAPSHOT_SAGA, KIND_SNAPSHOT_SERVICE, KIND_SNAPSHOT_TRANSACTION,
    KIND_TRANSACTION_BEGIN, KIND_TRANSACTION_ENLIST,
};
use crate::codec::Envelope;
use crate::control::{Command, JobCommand, Reply, SagaCommand, TransactionCommand};
use crate::formats::Formats;
use crate::id::SagaId;
use crate::job::Job;
use crate::registry::{BodyFormat, CheckKind, DeliveryMode, HealthCheck, KeyOrdering, Registration, Service};
use crate::saga::{Definition, Limits, Saga, Step};
use crate::transaction::{Participant, Transaction};

/// The record as 0.6 writes it; `None` if these formats write its newest version.
pub(super) fn encode(record: &impl OlderVersion, formats: Formats) -> Option<Envelope> {
    if formats < Formats::V0_7 { record.older_version() } else { None }
}

pub(super) trait OlderVersion {
    /// `None` if only the newest version holds it.
    fn older_version(&self) -> Option<Envelope>;
}

impl OlderVersion for Command {
    fn older_version(&self) -> Option<Envelope> {
        match self {
            Self::Register(registration) => register(registration),
            Self::Deregister { service, force: false } => {
                Some(Envelope::required(KIND_DEREGISTER, 1, &DeregisterV1 { service: service.clone() }))
            }
            Self::Transaction(TransactionCommand::Begin(begin)) if lack_metadata(&begin.participants) => {
                Some(Envelope::required(KIND_TRANSACTION_BEGIN, 1, &BeginV1::from(&**begin)))
            }
            Self::Transaction(TransactionCommand::Enlist { id, participants })
                if lack_metadata(participants) =>
            {
                let body = EnlistV1 { id: *id, participants: convert_all(participants.iter().cloned()) };
                Some(Envelope::required(KIND_TRANSACTION_ENLIST, 1, &body))
            }
            Self::Job(JobCommand::Progress(progress)) if progress.deferred.is_empty() => {
                Some(Envelope::required(KIND_JOB_PROGRESS, 1, &JobProgressV1::from((**progress).clone())))
            }
            Self::Saga(SagaCommand::Start { id, definition, limits }) if *limits == Limits::FIXED => {
                start_saga(*id, definition)
            }
            _ => None,
        }
    }
}

impl OlderVersion for Reply {
    fn older_version(&self) -> Option<Envelope> {
        let body = match self {
            Self::Service { service, created, secret } => {
                OlderService::new(service)?.into_reply(*created, secret.clone())
            }
            Self::Transaction(transaction) => ReplyV1::Transaction(Box::new(transaction_v1(transaction)?)),
            Self::Saga(saga) => match OlderSaga::new(saga)? {
                OlderSaga::V1(first) | OlderSaga::V2(ErasedSagaV2 { saga: first, .. }) => {
                    ReplyV1::Saga(Box::new(first))
                }
                OlderSaga::V3(third) => ReplyV1::SagaWithEnd(Box::new(third)),
            },
            _ => return None,
        };
        Some(Envelope::required(KIND_REPLY, 1, &body))
    }
}

impl OlderVersion for HeaderV3 {
    fn older_version(&self) -> Option<Envelope> {
        (self.transactions == 0).then(|| Envelope::required(KIND_SNAPSHOT, 2, &self.second))
    }
}

impl OlderVersion for Service {
    fn older_version(&self) -> Option<Envelope> {
        Some(match OlderService::new(self)? {
            OlderService::V1(body) => Envelope::required(KIND_SNAPSHOT_SERVICE, 1, &body),
            OlderService::V2(body) => Envelope::required(KIND_SNAPSHOT_SERVICE, 2, &body),
            OlderService::V3(body) => Envelope::required(KIND_SNAPSHOT_SERVICE, 3, &body),
            OlderService::V4(body) => Envelope::required(KIND_SNAPSHOT_SERVICE, 4, &body),
            OlderService::V5(body) => Envelope::required(KIND_SNAPSHOT_SERVICE, 5, &body),
            OlderService::V6(body) => Envelope::required(KIND_SNAPSHOT_SERVICE, 6, &body),
        })
    }
}

impl OlderVersion for Transaction {
    fn older_version(&self) -> Option<Envelope> {
        Some(Envelope::required(KIND_SNAPSHOT_TRANSACTION, 1, &transaction_v1(self)?))
    }
}

impl OlderVersion for Saga {
    fn older_version(&self) -> Option<Envelope> {
        Some(match OlderSaga::new(self)? {
            OlderSaga::V1(body) => Envelope::required(KIND_SNAPSHOT_SAGA, 1, &body),
            OlderSaga::V2(body) => Envelope::required(KIND_SNAPSHOT_SAGA, 2, &body),
            OlderSaga::V3(body) => Envelope::required(KIND_SNAPSHOT_SAGA, 3, &body),
        })
    }
}

impl OlderVersion for Job {
    fn older_version(&self) -> Option<Envelope> {
        self.deferred.is_empty().then(|| Envelope::required(KIND_SNAPSHOT_JOB, 1, &JobV1::from(self.clone())))
    }
}

fn register(registration: &Registration) -> Option<Envelope> {
    let delivery = &registration.delivery;
    if delivery.ordering == KeyOrdering::Strict
        || delivery.body != BodyFormat::Envelope
        || registration.label.is_some()
        || registration.is_own_secret
    {
        return None;
    }
    if delivery.mode != DeliveryMode::Push {
        let sixth = || Envelope::required(KIND_REGISTER, 6, &RegisterV6::from(registration));
        return (!registration.publications_only).then(sixth);
    }

    let fifth = RegisterV5::from(registration);
    if has_options(&fifth.options) {
        return Some(Envelope::required(KIND_REGISTER, 5, &fifth));
    }

    let second = fifth.second;
    Some(match (fifth.transactions_path, fifth.limits) {
        (Some(transactions_path), limits) => {
            Envelope::required(KIND_REGISTER, 4, &RegisterV4 { second, limits, transactions_path })
        }
        (None, Some(limits)) => Envelope::required(KIND_REGISTER, 3, &RegisterV3 { second, limits }),
        (None, None) if needs_check_v2(&registration.health_check) => {
            Envelope::required(KIND_REGISTER, 2, &second)
        }
        (None, None) => Envelope::required(KIND_REGISTER, 1, &second.first),
    })
}

enum OlderService {
    V1(ServiceV1),
    V2(ServiceV2),
    V3(ServiceV3),
    V4(ServiceV4),
    V5(ServiceV5),
    V6(ServiceV6),
}

impl OlderService {
    fn new(service: &Service) -> Option<Self> {
        if service.owners.is_some()
            || service.is_strict()
            || service.delivery.body != BodyFormat::Envelope
            || service.label.is_some()
        {
            return None;
        }
        if !service.is_pushed() {
            return Some(Self::V6(service.into()));
        }

        let fifth = ServiceV5::from(service);
        if has_options(&fifth.options) || service.pause.is_some() {
            return Some(Self::V5(fifth));
        }

        let second = fifth.second;
        Some(match (fifth.transactions_path, fifth.limits) {
            (Some(transactions_path), limits) => Self::V4(ServiceV4 { second, limits, transactions_path }),
            (None, Some(limits)) => Self::V3(ServiceV3 { second, limits }),
            (None, None) if needs_check_v2(&service.health_check) => Self::V2(second),
            (None, None) => Self::V1(second.first),
        })
    }

    fn into_reply(self, created: bool, secret: Option<Arc<str>>) -> ReplyV1 {
        match self {
            Self::V1(body) => ReplyV1::Service { service: Box::new(body), created, secret },
            Self::V2(body) => ReplyV1::CheckedService { service: Box::new(body), created, secret },
            Self::V3(body) => ReplyV1::LimitedService { service: Box::new(body), created, secret },
            Self::V4(body) => ReplyV1::TransactingService { service: Box::new(body), created, secret },
            Self::V5(body) => ReplyV1::ServiceWithOptions { service: Box::new(body), created, secret },
            Self::V6(body) => ReplyV1::ServiceWithMode { service: Box::new(body), created, secret },
        }
    }
}

const fn has_options(options: &ServiceOptionsV1) -> bool {
    options.quoted_key || !options.never_on.is_empty() || options.check_headers.is_some()
}

const fn needs_check_v2(check: &HealthCheck) -> bool {
    matches!(check.kind, CheckKind::Tcp | CheckKind::Ttl) || check.deregister_after_s.is_some()
}

fn transaction_v1(transaction: &Transaction) -> Option<TransactionV1> {
    lack_metadata(transaction.branches.iter().map(|branch| &branch.participant)).then(|| transaction.into())
}

fn lack_metadata<'a>(participants: impl IntoIterator<Item = &'a Participant>) -> bool {
    participants.into_iter().all(|participant| participant.metadata.is_none())
}

fn start_saga(id: SagaId, definition: &Definition) -> Option<Envelope> {
    let first = definition_v1(definition)?;
    Some(match definition.on_end.clone() {
        None => Envelope::required(KIND_SAGA, 1, &SagaCommandV1::Start { id, definition: first }),
        Some(on_end) => {
            Envelope::required(KIND_SAGA, 2, &StartV2 { id, definition: first, on_end: on_end.into() })
        }
    })
}

enum OlderSaga {
    V1(SagaV1),
    V2(ErasedSagaV2),
    V3(SagaV3),
}

impl OlderSaga {
    fn new(saga: &Saga) -> Option<Self> {
        let Saga {
            id,
            definition,
            progress,
            cause,
            is_abort_pending: false,
            was_restored,
            history,
            current,
            created_at,
            updated_at,
            erased_at,
            // Only a saga with a step that waits has these.
            signals: _,
            waited: _,
        } = saga
        else {
            return None;
        };

        let first = SagaV1 {
            id: *id,
            definition: definition_v1(definition)?,
            progress: (*progress).into(),
            cause: cause.map(Into::into),
            was_restored: *was_restored,
            history: convert_all(history.iter().cloned()),
            current: current.clone().into(),
            created_at: *created_at,
            updated_at: *updated_at,
        };
        Some(match (definition.on_end.clone(), *erased_at) {
            (None, None) => Self::V1(first),
            (None, Some(erased_at)) => Self::V2(ErasedSagaV2 { saga: first, erased_at }),
            (Some(on_end), erased_at) => Self::V3(SagaV3 { saga: first, erased_at, on_end: on_end.into() }),
        })
    }
}

/// Leaves out the end message.
fn definition_v1(definition: &Definition) -> Option<DefinitionV1> {
    let Definition { owner, idempotency_key, key: None, timeout_s, steps, traceparent, on_end: _ } =
        definition
    else {
        return None;
    };

    Some(DefinitionV1 {
        steps: steps.iter().map(step_v1).collect::<Option<_>>()?,
        owner: Arc::clone(owner),
        idempotency_key: idempotency_key.clone(),
        timeout_s: *timeout_s,
        traceparent: traceparent.clone(),
    })
}

fn step_v1(step: &Step) -> Option<StepV1> {
    let Step { name, action: Some(action), compensation, is_pivot, wait_s: None, target: _ } = step.clone()
    else {
        return None;
    };

    Some(StepV1 { name, action: action.into(), compensation: compensation.map(Into::into), is_pivot })
}
