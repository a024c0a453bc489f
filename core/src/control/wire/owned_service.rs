//! The last version of a whole service, with [tagged fields](super::tagged).
//!
//! It is written for a service whose settings have owners. Only a command of [`Formats::V0_6`] gives it
//! those, so all replicas switch at the same entry.
//!
//! [`Formats::V0_6`]: crate::formats::Formats::V0_6

use std::sync::Arc;

use prost::{Enumeration, Message};

use super::settings::OwnedSettingsV1;
use super::tagged::{malformed, narrow, parse};
use crate::codec::CodecError;
use crate::registry::{
    DeliveryMode, Health, Instance, OwnedSettings, Pause, PauseCause, Registration, Secret, Service,
};
use crate::time::Timestamp;

/// Times are milliseconds since 1970.
#[derive(Clone, PartialEq, Message)]
pub(super) struct ServiceV9 {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(message, required, tag = "2")]
    settings: OwnedSettingsV1,
    #[prost(message, repeated, tag = "3")]
    instances: Vec<InstanceV2>,
    #[prost(string, optional, tag = "4")]
    label: Option<String>,
    #[prost(bool, tag = "5")]
    paused: bool,
    #[prost(message, optional, tag = "6")]
    pause: Option<PauseV2>,
    #[prost(message, repeated, tag = "7")]
    secrets: Vec<SecretV2>,
    #[prost(uint64, tag = "8")]
    revision: u64,
    #[prost(int64, tag = "9")]
    created_at: i64,
    #[prost(int64, tag = "10")]
    updated_at: i64,
}

impl ServiceV9 {
    /// `None` if its settings have no owners.
    pub(super) fn if_needed(service: &Service) -> Option<Self> {
        Some(Self {
            settings: service.owners.as_deref()?.into(),
            name: service.name.to_string(),
            instances: service.instances.values().map(Into::into).collect(),
            label: service.label.as_deref().map(str::to_owned),
            paused: service.paused,
            pause: service.pause.as_ref().map(Into::into),
            secrets: service.secrets.iter().map(Into::into).collect(),
            revision: service.revision,
            created_at: service.created_at.as_millis(),
            updated_at: service.updated_at.as_millis(),
        })
    }
}

impl TryFrom<ServiceV9> for Service {
    type Error = CodecError;

    fn try_from(stored: ServiceV9) -> Result<Self, CodecError> {
        let owned = OwnedSettings::try_from(stored.settings)?;
        let registration = Registration::new(parse(stored.name)?, DeliveryMode::Push, "".into());
        let service =
            Self::new(registration.with_settings(&owned), Timestamp::from_millis(stored.created_at));
        let instances: Vec<Instance> =
            stored.instances.into_iter().map(Instance::try_from).collect::<Result<_, _>>()?;

        Ok(Self {
            owners: Some(Arc::new(owned)),
            instances: instances.into_iter().map(|instance| (instance.id.clone(), instance)).collect(),
            label: stored.label.map(Into::into),
            paused: stored.paused,
            pause: stored.pause.map(Pause::try_from).transpose()?,
            secrets: stored.secrets.into_iter().map(Into::into).collect(),
            revision: stored.revision,
            updated_at: Timestamp::from_millis(stored.updated_at),
            ..service
        })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Enumeration)]
enum HealthV2 {
    Passing = 0,
    Warning = 1,
    Critical = 2,
}

#[derive(Clone, PartialEq, Message)]
struct InstanceV2 {
    #[prost(string, tag = "1")]
    id: String,
    #[prost(string, tag = "2")]
    url: String,
    #[prost(uint32, tag = "3")]
    weight: u32,
    #[prost(enumeration = "HealthV2", tag = "4")]
    health: i32,
    #[prost(bool, tag = "5")]
    maintenance: bool,
    #[prost(int64, tag = "6")]
    health_since: i64,
    #[prost(int64, tag = "7")]
    registered_at: i64,
}

impl From<&Instance> for InstanceV2 {
    fn from(instance: &Instance) -> Self {
        let health = match instance.health {
            Health::Passing => HealthV2::Passing,
            Health::Warning => HealthV2::Warning,
            Health::Critical => HealthV2::Critical,
        };

        Self {
            id: instance.id.to_string(),
            url: instance.url.to_string(),
            weight: instance.weight.into(),
            health: health.into(),
            maintenance: instance.maintenance,
            health_since: instance.health_since.as_millis(),
            registered_at: instance.registered_at.as_millis(),
        }
    }
}

impl TryFrom<InstanceV2> for Instance {
    type Error = CodecError;

    fn try_from(stored: InstanceV2) -> Result<Self, CodecError> {
        let health = match HealthV2::try_from(stored.health).map_err(malformed)? {
            HealthV2::Passing => Health::Passing,
            HealthV2::Warning => Health::Warning,
            HealthV2::Critical => Health::Critical,
        };

        Ok(Self {
            id: parse(stored.id)?,
            url: stored.url.into(),
            weight: narrow(stored.weight)?,
            health,
            maintenance: stored.maintenance,
            health_since: Timestamp::from_millis(stored.health_since),
            registered_at: Timestamp::from_millis(stored.registered_at),
        })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Enumeration)]
enum PauseCauseV2 {
    Asked = 0,
    Gone = 1,
}

#[derive(Clone, PartialEq, Message)]
struct PauseV2 {
    #[prost(enumeration = "PauseCauseV2", tag = "1")]
    cause: i32,
    #[prost(string, tag = "2")]
    by: String,
    #[prost(string, optional, tag = "3")]
    comment: Option<String>,
    #[prost(int64, tag = "4")]
    since: i64,
}

impl From<&Pause> for PauseV2 {
    fn from(pause: &Pause) -> Self {
        let cause = match pause.cause {
            PauseCause::Asked => PauseCauseV2::Asked,
            PauseCause::Gone => PauseCauseV2::Gone,
        };

        Self {
            cause: cause.into(),
            by: pause.by.to_string(),
            comment: pause.comment.as_deref().map(str::to_owned),
            since: pause.since.as_millis(),
        }
    }
}

impl TryFrom<PauseV2> for Pause {
    type Error = CodecError;

    fn try_from(stored: PauseV2) -> Result<Self, CodecError> {
        let cause = match PauseCauseV2::try_from(stored.cause).map_err(malformed)? {
            PauseCauseV2::Asked => PauseCause::Asked,
            PauseCauseV2::Gone => PauseCause::Gone,
        };

        Ok(Self {
            cause,
            by: stored.by.into(),
            comment: stored.comment.map(Into::into),
            since: Timestamp::from_millis(stored.since),
        })
    }
}

#[derive(Clone, PartialEq, Message)]
struct SecretV2 {
    #[prost(string, tag = "1")]
    value: String,
    #[prost(int64, tag = "2")]
    created_at: i64,
    #[prost(int64, optional, tag = "3")]
    valid_until: Option<i64>,
}

impl From<&Secret> for SecretV2 {
    fn from(secret: &Secret) -> Self {
        Self {
            value: secret.value.to_string(),
            created_at: secret.created_at.as_millis(),
            valid_until: secret.valid_until.map(Timestamp::as_millis),
        }
    }
}

impl From<SecretV2> for Secret {
    fn from(stored: SecretV2) -> Self {
        Self {
            value: stored.value.into(),
            created_at: Timestamp::from_millis(stored.created_at),
            valid_until: stored.valid_until.map(Timestamp::from_millis),
        }
    }
}

/// The reply that shows such a service.
#[derive(Clone, PartialEq, Message)]
pub(super) struct ServiceReplyV1 {
    #[prost(message, required, tag = "1")]
    pub(super) service: ServiceV9,
    #[prost(bool, tag = "2")]
    pub(super) created: bool,
    #[prost(string, optional, tag = "3")]
    pub(super) secret: Option<String>,
}

/// The settings that wait for a service that has removed itself.
#[derive(Clone, PartialEq, Message)]
pub(super) struct KeptSettingsV1 {
    #[prost(string, tag = "1")]
    pub(super) service: String,
    #[prost(message, required, tag = "2")]
    pub(super) settings: OwnedSettingsV1,
    #[prost(string, optional, tag = "3")]
    pub(super) label: Option<String>,
}
