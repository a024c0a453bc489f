//! Commands as the log stores them.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::access::AccessCommandV1;
use super::database::DatabaseCommandV1;
use super::frozen::frozen;
use super::owners::{RuleUpdateV1, ScheduleUpdateV1, SubscriptionUpdateV1};
use super::schedule::{self, ScheduleCommandV1};
use super::shared::HealthV1;
use super::{
    KIND_ACCESS, KIND_ADMIT, KIND_CHANGE_AT, KIND_DATABASE, KIND_DEREGISTER, KIND_DEREGISTER_INSTANCE,
    KIND_EXPEDITE_RETRIES, KIND_FINISH_UPGRADE, KIND_INIT_CLUSTER, KIND_JOB_PROGRESS, KIND_OWN_CHANGE,
    KIND_OWN_DEREGISTER, KIND_PRUNE, KIND_RAISE_FROM_V0_1, KIND_REGISTER, KIND_REMOVE, KIND_REMOVE_EXPIRED,
    KIND_RESUME, KIND_ROTATE_SECRET, KIND_SAGA, KIND_SCHEDULE, KIND_SET_DRAINING, KIND_SET_HEALTH,
    KIND_SET_MAINTENANCE, KIND_SET_PAUSED, KIND_UPDATE_RULE, KIND_UPDATE_SCHEDULE, KIND_UPDATE_SUBSCRIPTION,
    breaker_command, job, registration, saga, service_update, topic, transaction_command, v0_6,
};
use crate::codec::{self, CodecError, Decoded, Envelope, Kind, decode_body};
use crate::control::{Command, DatabaseCommand, ExpiredInstance, Gone, HealthChange, ServiceChange};
use crate::formats::Formats;
use crate::id::{InstanceId, MessageId, NodeId, ServiceName};
use crate::port::RetryScope;
use crate::time::Timestamp;

#[derive(Serialize, Deserialize)]
struct InitClusterV1 {
    cluster: u128,
}

#[derive(Serialize, Deserialize)]
struct AdmitV1 {
    node: Option<NodeId>,
    incarnation: u128,
    raft_addr: Arc<str>,
    rest_url: Arc<str>,
    version: Arc<str>,
}

#[derive(Serialize, Deserialize)]
struct RemoveV1 {
    node: NodeId,
}

#[derive(Serialize, Deserialize)]
struct SetDrainingV1 {
    node: NodeId,
    draining: bool,
}

#[derive(Serialize, Deserialize)]
struct ExpiredV1 {
    service: ServiceName,
    instance: InstanceId,
    since: Timestamp,
}

#[derive(Serialize, Deserialize)]
struct RemoveExpiredV1 {
    expired: Vec<ExpiredV1>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct DeregisterV1 {
    pub(super) service: ServiceName,
}

/// Can remove a service that takes part in open transactions.
#[derive(Serialize, Deserialize)]
struct DeregisterV2 {
    first: DeregisterV1,
    force: bool,
}

/// Removes a service only at this revision.
#[derive(Serialize, Deserialize)]
struct DeregisterV3 {
    service: ServiceName,
    force: bool,
    revision: u64,
}

#[derive(Serialize, Deserialize)]
struct DeregisterInstanceV1 {
    service: ServiceName,
    instance: InstanceId,
}

#[derive(Serialize, Deserialize)]
struct SetPausedV1 {
    service: ServiceName,
    paused: bool,
}

/// A pause that says who asked for it.
#[derive(Serialize, Deserialize)]
struct SetPausedV2 {
    service: ServiceName,
    by: Arc<str>,
    comment: Option<Arc<str>>,
}

// A pause because an instance answered 410.
frozen!(struct SetPausedV3 of Gone {
    service: ServiceName,
    instance: InstanceId,
    url: Arc<str>,
    as_of: Timestamp,
});

/// The same, with the message that got the answer.
#[derive(Serialize, Deserialize)]
struct SetPausedV4 {
    gone: SetPausedV3,
    message: MessageId,
}

#[derive(Serialize, Deserialize)]
struct SetMaintenanceV1 {
    service: ServiceName,
    instance: InstanceId,
    maintenance: bool,
}

#[derive(Serialize, Deserialize)]
struct HealthChangeV1 {
    service: ServiceName,
    instance: InstanceId,
    url: Arc<str>,
    health: HealthV1,
}

#[derive(Serialize, Deserialize)]
struct SetHealthV1 {
    changes: Vec<HealthChangeV1>,
}

#[derive(Serialize, Deserialize)]
struct RotateSecretV1 {
    service: ServiceName,
    secret: Arc<str>,
}

frozen!(enum ServiceChangeV1 of ServiceChange {
    SetPaused { paused: bool },
    Pause { by: Arc<str>, comment: Option<Arc<str>> },
    SetMaintenance { instance: InstanceId, maintenance: bool },
    DeregisterInstance { instance: InstanceId },
    RotateSecret { secret: Arc<str> },
});

#[derive(Serialize, Deserialize)]
struct ChangeAtV1 {
    service: ServiceName,
    revisions: Vec<u64>,
    change: ServiceChangeV1,
}

#[derive(Serialize, Deserialize)]
struct OwnChangeV1 {
    service: ServiceName,
    revisions: Option<Vec<u64>>,
    change: ServiceChangeV1,
}

#[derive(Serialize, Deserialize)]
struct OwnDeregisterV1 {
    service: ServiceName,
    force: bool,
    revision: Option<u64>,
}

#[derive(Serialize, Deserialize)]
struct PruneV1 {
    service: ServiceName,
    label: Option<Arc<str>>,
    force: bool,
    revision: Option<u64>,
}

frozen!(enum RetryScopeV1 of RetryScope { Nacked {}, Planned {}, All {} });

#[derive(Serialize, Deserialize)]
struct ExpediteRetriesV1 {
    service: ServiceName,
    retries: RetryScopeV1,
}

/// Reads a command of a later version than 1; `None` if it is not one of these.
fn decode_newer(envelope: &Envelope) -> Result<Option<Command>, CodecError> {
    let body = &envelope.body;
    Ok(match (envelope.kind, envelope.version) {
        (KIND_DEREGISTER, 2) => {
            let DeregisterV2 { first, force } = decode_body(body)?;
            Some(Command::Deregister { service: first.service, force })
        }
        (KIND_DEREGISTER, 3) => {
            let DeregisterV3 { service, force, revision } = decode_body(body)?;
            Some(Command::DeregisterAt { service, force, revision })
        }
        (KIND_SET_PAUSED, 2) => {
            let SetPausedV2 { service, by, comment } = decode_body(body)?;
            Some(Command::Pause { service, by, comment })
        }
        (KIND_SET_PAUSED, 3) => Some(Command::Gone(decode_body::<SetPausedV3>(body)?.into())),
        (KIND_SET_PAUSED, 4) => {
            let SetPausedV4 { gone, message } = decode_body(body)?;
            Some(Command::GoneForMessage(gone.into(), message))
        }
        (KIND_REGISTER, service_update::VERSION) => {
            Some(Command::UpdateService(Box::new(service_update::decode(body)?)))
        }
        (KIND_SAGA, _) => saga::decode(envelope)?.map(Command::Saga),
        (KIND_JOB_PROGRESS, 2) => Some(Command::Job(job::decode_progress_v2(body)?)),
        _ => match registration::decode(envelope)? {
            Some(registration) => Some(Command::Register(Box::new(registration))),
            None => transaction_command::decode_newer(envelope)?.map(Command::Transaction),
        },
    })
}

impl From<&ExpiredInstance> for ExpiredV1 {
    fn from(expired: &ExpiredInstance) -> Self {
        let ExpiredInstance { service, instance, since } = expired.clone();
        Self { service, instance, since }
    }
}

impl From<ExpiredV1> for ExpiredInstance {
    fn from(expired: ExpiredV1) -> Self {
        Self { service: expired.service, instance: expired.instance, since: expired.since }
    }
}

impl From<&HealthChange> for HealthChangeV1 {
    fn from(change: &HealthChange) -> Self {
        Self {
            service: change.service.clone(),
            instance: change.instance.clone(),
            url: change.url.clone(),
            health: change.health.into(),
        }
    }
}

impl From<HealthChangeV1> for HealthChange {
    fn from(change: HealthChangeV1) -> Self {
        Self {
            service: change.service,
            instance: change.instance,
            url: change.url,
            health: change.health.into(),
        }
    }
}

/// Reads a command that changes an existing service; `None` if it is of another kind.
fn decode_service_command(kind: Kind, body: &[u8]) -> Result<Option<Command>, CodecError> {
    Ok(Some(match kind {
        KIND_DEREGISTER_INSTANCE => {
            let DeregisterInstanceV1 { service, instance } = decode_body(body)?;
            Command::DeregisterInstance { service, instance }
        }
        KIND_SET_PAUSED => {
            let SetPausedV1 { service, paused } = decode_body(body)?;
            Command::SetPaused { service, paused }
        }
        KIND_SET_MAINTENANCE => {
            let SetMaintenanceV1 { service, instance, maintenance } = decode_body(body)?;
            Command::SetMaintenance { service, instance, maintenance }
        }
        KIND_SET_HEALTH => {
            let SetHealthV1 { changes } = decode_body(body)?;
            Command::SetHealth(changes.into_iter().map(HealthChange::from).collect())
        }
        KIND_REMOVE_EXPIRED => {
            let RemoveExpiredV1 { expired } = decode_body(body)?;
            Command::RemoveExpired(expired.into_iter().map(ExpiredInstance::from).collect())
        }
        KIND_ROTATE_SECRET => {
            let RotateSecretV1 { service, secret } = decode_body(body)?;
            Command::RotateSecret { service, secret }
        }
        KIND_CHANGE_AT => {
            let ChangeAtV1 { service, revisions, change } = decode_body(body)?;
            Command::ChangeAt { service, revisions, change: change.into() }
        }
        KIND_OWN_CHANGE => {
            let OwnChangeV1 { service, revisions, change } = decode_body(body)?;
            Command::OwnChange { service, revisions, change: change.into() }
        }
        KIND_OWN_DEREGISTER => {
            let OwnDeregisterV1 { service, force, revision } = decode_body(body)?;
            Command::OwnDeregister { service, force, revision }
        }
        KIND_PRUNE => {
            let PruneV1 { service, label, force, revision } = decode_body(body)?;
            Command::Prune { service, label, force, revision }
        }
        KIND_EXPEDITE_RETRIES => {
            let ExpediteRetriesV1 { service, retries } = decode_body(body)?;
            Command::ExpediteRetries { service, retries: retries.into() }
        }
        _ => return Ok(None),
    }))
}

fn deregister(service: &ServiceName, force: bool) -> Envelope {
    let first = DeregisterV1 { service: service.clone() };
    Envelope::required(KIND_DEREGISTER, 2, &DeregisterV2 { first, force })
}

fn change_at(service: &ServiceName, revisions: &[u64], change: &ServiceChange) -> Envelope {
    let service = service.clone();
    let revisions = revisions.to_vec();
    Envelope::required(KIND_CHANGE_AT, 1, &ChangeAtV1 { service, revisions, change: change.clone().into() })
}

fn own_change(service: &ServiceName, revisions: Option<Vec<u64>>, change: &ServiceChange) -> Envelope {
    let body = OwnChangeV1 { service: service.clone(), revisions, change: change.clone().into() };
    Envelope::required(KIND_OWN_CHANGE, 1, &body)
}

fn own_deregister(service: &ServiceName, force: bool, revision: Option<u64>) -> Envelope {
    Envelope::required(KIND_OWN_DEREGISTER, 1, &OwnDeregisterV1 { service: service.clone(), force, revision })
}

fn deregister_at(service: &ServiceName, force: bool, revision: u64) -> Envelope {
    Envelope::required(KIND_DEREGISTER, 3, &DeregisterV3 { service: service.clone(), force, revision })
}

fn gone_for_message(gone: &Gone, message: MessageId) -> Envelope {
    Envelope::required(KIND_SET_PAUSED, 4, &SetPausedV4 { gone: gone.clone().into(), message })
}

impl Command {
    /// Encodes it in the version that these formats write.
    #[must_use]
    pub fn encode_with(&self, formats: Formats) -> Envelope {
        v0_6::encode(self, formats).unwrap_or_else(|| self.newest_version())
    }

    fn newest_version(&self) -> Envelope {
        match self {
            Self::InitCluster { cluster } => {
                Envelope::required(KIND_INIT_CLUSTER, 1, &InitClusterV1 { cluster: *cluster })
            }
            Self::Admit { node, incarnation, raft_addr, rest_url, version } => {
                let body = AdmitV1 {
                    node: *node,
                    incarnation: *incarnation,
                    raft_addr: raft_addr.clone(),
                    rest_url: rest_url.clone(),
                    version: version.clone(),
                };
                Envelope::required(KIND_ADMIT, 1, &body)
            }
            Self::Remove { node } => Envelope::required(KIND_REMOVE, 1, &RemoveV1 { node: *node }),
            Self::SetDraining { node, draining } => {
                let body = SetDrainingV1 { node: *node, draining: *draining };
                Envelope::required(KIND_SET_DRAINING, 1, &body)
            }
            Self::Register(registration) => registration::encode(registration),
            Self::UpdateService(update) => service_update::encode(update),
            Self::Deregister { service, force } => deregister(service, *force),
            Self::DeregisterAt { service, force, revision } => deregister_at(service, *force, *revision),
            Self::DeregisterInstance { service, instance } => {
                let body = DeregisterInstanceV1 { service: service.clone(), instance: instance.clone() };
                Envelope::required(KIND_DEREGISTER_INSTANCE, 1, &body)
            }
            Self::SetPaused { service, paused } => {
                let body = SetPausedV1 { service: service.clone(), paused: *paused };
                Envelope::required(KIND_SET_PAUSED, 1, &body)
            }
            Self::Pause { service, by, comment } => {
                let service = service.clone();
                let by = by.clone();
                let comment = comment.clone();
                Envelope::required(KIND_SET_PAUSED, 2, &SetPausedV2 { service, by, comment })
            }
            Self::Gone(gone) => Envelope::required(KIND_SET_PAUSED, 3, &SetPausedV3::from(gone.clone())),
            Self::GoneForMessage(gone, message) => gone_for_message(gone, *message),
            Self::SetMaintenance { service, instance, maintenance } => {
                let service = service.clone();
                let instance = instance.clone();
                let body = SetMaintenanceV1 { service, instance, maintenance: *maintenance };
                Envelope::required(KIND_SET_MAINTENANCE, 1, &body)
            }
            Self::SetHealth(changes) => {
                let changes = changes.iter().map(HealthChangeV1::from).collect();
                Envelope::required(KIND_SET_HEALTH, 1, &SetHealthV1 { changes })
            }
            Self::RemoveExpired(expired) => {
                let expired = expired.iter().map(ExpiredV1::from).collect();
                Envelope::required(KIND_REMOVE_EXPIRED, 1, &RemoveExpiredV1 { expired })
            }
            Self::RotateSecret { service, secret } => {
                let body = RotateSecretV1 { service: service.clone(), secret: secret.clone() };
                Envelope::required(KIND_ROTATE_SECRET, 1, &body)
            }
            Self::ChangeAt { service, revisions, change } => change_at(service, revisions, change),
            Self::OwnChange { service, revisions, change } => own_change(service, revisions.clone(), change),
            Self::OwnDeregister { service, force, revision } => own_deregister(service, *force, *revision),
            Self::ExpediteRetries { service, retries } => {
                let body = ExpediteRetriesV1 { service: service.clone(), retries: (*retries).into() };
                Envelope::required(KIND_EXPEDITE_RETRIES, 1, &body)
            }
            Self::Prune { service, label, force, revision } => {
                let body = PruneV1 {
                    service: service.clone(),
                    label: label.clone(),
                    force: *force,
                    revision: *revision,
                };
                Envelope::required(KIND_PRUNE, 1, &body)
            }
            Self::UpdateSubscription(update) => Envelope::required(
                KIND_UPDATE_SUBSCRIPTION,
                1,
                &SubscriptionUpdateV1::from((**update).clone()),
            ),
            Self::UpdateSchedule(update) => {
                Envelope::required(KIND_UPDATE_SCHEDULE, 1, &ScheduleUpdateV1::from((**update).clone()))
            }
            Self::UpdateRule(update) => {
                Envelope::required(KIND_UPDATE_RULE, 1, &RuleUpdateV1::from((**update).clone()))
            }
            Self::Breaker(command) => breaker_command::encode(command),
            Self::Transaction(command) => transaction_command::encode(command),
            Self::Job(command) => job::encode(command),
            Self::Topic(command) => topic::encode(command),
            Self::Saga(command) => saga::encode(command),
            Self::Schedule(command) => {
                Envelope::required(KIND_SCHEDULE, 1, &ScheduleCommandV1::from(command.clone()))
            }
            Self::Database(command) => {
                Envelope::required(KIND_DATABASE, 1, &DatabaseCommandV1::from(command.clone()))
            }
            Self::Access(command) => {
                Envelope::required(KIND_ACCESS, 1, &AccessCommandV1::from(command.clone()))
            }
            Self::RaiseFromV0_1 => Envelope::required(KIND_RAISE_FROM_V0_1, 1, &()),
            Self::Resume => Envelope::required(KIND_RESUME, 1, &()),
            Self::FinishUpgrade(formats) => Envelope::required(KIND_FINISH_UPGRADE, 1, &formats.number()),
        }
    }
}

impl codec::Command for Command {
    fn encode(&self) -> Envelope {
        self.encode_with(Formats::OLDEST_SERVED)
    }

    fn decode(envelope: Envelope) -> Result<Decoded<Self>, CodecError> {
        let body = &envelope.body;
        if let Some(command) = decode_newer(&envelope)? {
            return Ok(Decoded::Value(command));
        }
        if let Some(command) = topic::decode(&envelope)? {
            return Ok(Decoded::Value(Self::Topic(command)));
        }
        if envelope.version != 1 {
            return envelope.unknown();
        }
        Ok(Decoded::Value(match envelope.kind {
            KIND_INIT_CLUSTER => {
                let InitClusterV1 { cluster } = decode_body(body)?;
                Self::InitCluster { cluster }
            }
            KIND_ADMIT => {
                let AdmitV1 { node, incarnation, raft_addr, rest_url, version } = decode_body(body)?;
                Self::Admit { node, incarnation, raft_addr, rest_url, version }
            }
            KIND_REMOVE => {
                let RemoveV1 { node } = decode_body(body)?;
                Self::Remove { node }
            }
            KIND_SET_DRAINING => {
                let SetDrainingV1 { node, draining } = decode_body(body)?;
                Self::SetDraining { node, draining }
            }
            KIND_FINISH_UPGRADE => {
                // The formats of a later version are as unknown as its commands.
                let formats = Formats::from_number(decode_body(body)?);
                Self::FinishUpgrade(
                    formats.ok_or(CodecError::Unknown { kind: envelope.kind, version: envelope.version })?,
                )
            }
            KIND_RAISE_FROM_V0_1 => {
                decode_body::<()>(body)?;
                Self::RaiseFromV0_1
            }
            KIND_SCHEDULE => Self::Schedule(decode_body::<ScheduleCommandV1>(body)?.into()),
            KIND_DATABASE => Self::Database(decode_body::<DatabaseCommandV1>(body)?.into()),
            KIND_ACCESS => Self::Access(decode_body::<AccessCommandV1>(body)?.into()),
            KIND_UPDATE_SUBSCRIPTION => {
                Self::UpdateSubscription(Box::new(decode_body::<SubscriptionUpdateV1>(body)?.into()))
            }
            KIND_UPDATE_SCHEDULE => {
                Self::UpdateSchedule(Box::new(decode_body::<ScheduleUpdateV1>(body)?.into()))
            }
            KIND_UPDATE_RULE => Self::UpdateRule(Box::new(decode_body::<RuleUpdateV1>(body)?.into())),
            KIND_RESUME => {
                decode_body::<()>(body)?;
                Self::Resume
            }
            KIND_DEREGISTER => {
                let DeregisterV1 { service } = decode_body(body)?;
                Self::Deregister { service, force: false }
            }
            kind => {
                if let Some(command) = decode_service_command(kind, body)? {
                    command
                } else if let Some(command) = breaker_command::decode(kind, body)? {
                    Self::Breaker(command)
                } else if let Some(command) = transaction_command::decode(kind, body)? {
                    Self::Transaction(command)
                } else if let Some(command) = job::decode(kind, body)? {
                    Self::Job(command)
                } else {
                    return envelope.unknown();
                }
            }
        }))
    }

    fn size_hint(&self) -> usize {
        match self {
            Self::Register(registration) => registration::size_hint(registration),
            Self::SetHealth(changes) => {
                64 + changes.iter().map(|change| 210 + change.url.len()).sum::<usize>()
            }
            Self::RemoveExpired(expired) => 64 + expired.len() * 220,
            Self::Breaker(command) => breaker_command::size_hint(command),
            Self::Transaction(command) => transaction_command::size_hint(command),
            Self::Job(command) => job::size_hint(command),
            Self::Saga(command) => saga::size_hint(command),
            Self::Schedule(command) => schedule::size_hint(command),
            Self::UpdateService(_)
            | Self::UpdateSubscription(_)
            | Self::UpdateSchedule(_)
            | Self::UpdateRule(_)
            | Self::Prune { .. }
            | Self::Topic(_)
            | Self::Access(_) => 64 + self.encode().body.len(),
            Self::Gone(gone) | Self::GoneForMessage(gone, _) => 256 + gone.url.len(),
            Self::ChangeAt { revisions, .. } => 512 + 9 * revisions.len(),
            Self::OwnChange { revisions, .. } => 512 + 9 * revisions.as_ref().map_or(0, Vec::len),
            Self::Database(DatabaseCommand::MessagesLost { messages }) => 64 + 34 * messages.len(),
            _ => 256,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::Command as _;

    #[test]
    fn changes_that_are_tied_to_a_revision_are_read_as_written() {
        let instance: InstanceId = "i".parse().unwrap();
        for change in [
            ServiceChange::SetPaused { paused: false },
            ServiceChange::Pause { by: "ops".into(), comment: Some("Wartung".into()) },
            ServiceChange::SetMaintenance { instance: instance.clone(), maintenance: true },
            ServiceChange::DeregisterInstance { instance },
            ServiceChange::RotateSecret { secret: "whsec_1".into() },
        ] {
            let command =
                Command::ChangeAt { service: "stock".parse().unwrap(), revisions: vec![7, 70_000], change };
            assert_eq!(Command::decode(command.encode()), Ok(Decoded::Value(command)));
        }
    }
}
