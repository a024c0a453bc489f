//! Frozen shapes of a whole service. The last is in [`super::owned_service`]. It holds only settings with
//! owners, so topics, and services that have not been registered since 0.6, are written in version 7 or 8.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::owned_service::ServiceV9;
use super::shared::{
    BodyFormatV1, DeliveryModeV1, DeliveryV1, HealthCheckV1, HealthCheckV2, HealthV1, LimitsV1, RetryV1,
    ServiceOptionsV1,
};
use super::{KIND_SNAPSHOT_SERVICE, tagged, v0_6};
use crate::codec::{CodecError, Envelope, decode_body};
use crate::formats::Formats;
use crate::id::{InstanceId, ServiceName};
use crate::registry::{Instance, KeyOrdering, Pause, PauseCause, Secret, Service};
use crate::time::Timestamp;

#[derive(Serialize, Deserialize)]
struct InstanceV1 {
    id: InstanceId,
    url: Arc<str>,
    weight: u16,
    health: HealthV1,
    maintenance: bool,
    health_since: Timestamp,
    registered_at: Timestamp,
}

impl From<&Instance> for InstanceV1 {
    fn from(instance: &Instance) -> Self {
        Self {
            id: instance.id.clone(),
            url: instance.url.clone(),
            weight: instance.weight,
            health: instance.health.into(),
            maintenance: instance.maintenance,
            health_since: instance.health_since,
            registered_at: instance.registered_at,
        }
    }
}

impl From<InstanceV1> for Instance {
    fn from(instance: InstanceV1) -> Self {
        Self {
            id: instance.id,
            url: instance.url,
            weight: instance.weight,
            health: instance.health.into(),
            maintenance: instance.maintenance,
            health_since: instance.health_since,
            registered_at: instance.registered_at,
        }
    }
}

#[derive(Serialize, Deserialize)]
struct SecretV1 {
    value: Arc<str>,
    created_at: Timestamp,
    valid_until: Option<Timestamp>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct ServiceV1 {
    name: ServiceName,
    version: Option<Arc<str>>,
    instances: Vec<InstanceV1>,
    delivery: DeliveryV1,
    retry: RetryV1,
    health_check: HealthCheckV1,
    message_types: Vec<Arc<str>>,
    metadata: Option<Arc<str>>,
    tags: Vec<Arc<str>>,
    paused: bool,
    secrets: Vec<SecretV1>,
    revision: u64,
    created_at: Timestamp,
    updated_at: Timestamp,
}

impl From<&Service> for ServiceV1 {
    fn from(service: &Service) -> Self {
        let secret = |secret: &Secret| SecretV1 {
            value: secret.value.clone(),
            created_at: secret.created_at,
            valid_until: secret.valid_until,
        };
        Self {
            name: service.name.clone(),
            version: service.version.clone(),
            instances: service.instances.values().map(InstanceV1::from).collect(),
            delivery: (&service.delivery).into(),
            retry: (&service.retry).into(),
            health_check: (&service.health_check).into(),
            message_types: service.message_types.clone(),
            metadata: service.metadata.clone(),
            tags: service.tags.clone(),
            paused: service.paused,
            secrets: service.secrets.iter().map(secret).collect(),
            revision: service.revision,
            created_at: service.created_at,
            updated_at: service.updated_at,
        }
    }
}

impl From<ServiceV1> for Service {
    fn from(service: ServiceV1) -> Self {
        let secret = |secret: SecretV1| Secret {
            value: secret.value,
            created_at: secret.created_at,
            valid_until: secret.valid_until,
        };
        let instances = service.instances.into_iter().map(Instance::from);
        Self {
            name: service.name,
            version: service.version,
            instances: instances.map(|instance| (instance.id.clone(), instance)).collect(),
            delivery: service.delivery.into(),
            retry: service.retry.into(),
            health_check: service.health_check.into(),
            breaker: None,
            transactions_path: None,
            message_types: service.message_types,
            metadata: service.metadata,
            tags: service.tags,
            owners: None,
            label: None,
            paused: service.paused,
            pause: None,
            secrets: service.secrets.into_iter().map(secret).collect(),
            revision: service.revision,
            created_at: service.created_at,
            updated_at: service.updated_at,
        }
    }
}

/// A service with a health check that the first version cannot express.
#[derive(Serialize, Deserialize)]
pub(super) struct ServiceV2 {
    pub(super) first: ServiceV1,
    check: HealthCheckV2,
}

impl From<&Service> for ServiceV2 {
    fn from(service: &Service) -> Self {
        Self { first: service.into(), check: (&service.health_check).into() }
    }
}

impl From<ServiceV2> for Service {
    fn from(service: ServiceV2) -> Self {
        Self { health_check: service.check.into(), ..service.first.into() }
    }
}

/// A service with a rate limit or breaker settings.
#[derive(Serialize, Deserialize)]
pub(super) struct ServiceV3 {
    pub(super) second: ServiceV2,
    pub(super) limits: LimitsV1,
}

impl From<ServiceV3> for Service {
    fn from(service: ServiceV3) -> Self {
        let mut whole = Self::from(service.second);
        service.limits.apply(&mut whole.delivery, &mut whole.breaker);
        whole
    }
}

/// A service with a path for transactions.
#[derive(Serialize, Deserialize)]
pub(super) struct ServiceV4 {
    pub(super) second: ServiceV2,
    pub(super) limits: Option<LimitsV1>,
    pub(super) transactions_path: Arc<str>,
}

impl From<ServiceV4> for Service {
    fn from(service: ServiceV4) -> Self {
        let mut whole = Self::from(service.second);
        if let Some(limits) = service.limits {
            limits.apply(&mut whole.delivery, &mut whole.breaker);
        }
        whole.transactions_path = Some(service.transactions_path);
        whole
    }
}

#[derive(Serialize, Deserialize)]
enum PauseCauseV1 {
    Asked,
    Gone,
}

#[derive(Serialize, Deserialize)]
pub(super) struct PauseV1 {
    cause: PauseCauseV1,
    by: Arc<str>,
    comment: Option<Arc<str>>,
    since: Timestamp,
}

impl From<Pause> for PauseV1 {
    fn from(pause: Pause) -> Self {
        let cause = match pause.cause {
            PauseCause::Asked => PauseCauseV1::Asked,
            PauseCause::Gone => PauseCauseV1::Gone,
        };
        Self { cause, by: pause.by, comment: pause.comment, since: pause.since }
    }
}

impl From<PauseV1> for Pause {
    fn from(pause: PauseV1) -> Self {
        let cause = match pause.cause {
            PauseCauseV1::Asked => PauseCause::Asked,
            PauseCauseV1::Gone => PauseCause::Gone,
        };
        Self { cause, by: pause.by, comment: pause.comment, since: pause.since }
    }
}

/// A service with settings that version 0.2 added, or with details of its pause.
#[derive(Serialize, Deserialize)]
pub(super) struct ServiceV5 {
    pub(super) second: ServiceV2,
    pub(super) limits: Option<LimitsV1>,
    pub(super) transactions_path: Option<Arc<str>>,
    pub(super) options: ServiceOptionsV1,
    pause: Option<PauseV1>,
}

impl From<&Service> for ServiceV5 {
    fn from(service: &Service) -> Self {
        Self {
            second: service.into(),
            limits: LimitsV1::if_needed(&service.delivery, service.breaker),
            transactions_path: service.transactions_path.clone(),
            options: ServiceOptionsV1::new(&service.delivery, &service.retry, &service.health_check),
            pause: service.pause.clone().map(PauseV1::from),
        }
    }
}

impl From<ServiceV5> for Service {
    fn from(service: ServiceV5) -> Self {
        let mut whole = Self::from(service.second);
        if let Some(limits) = service.limits {
            limits.apply(&mut whole.delivery, &mut whole.breaker);
        }
        service.options.apply(&mut whole.delivery, &mut whole.retry, &mut whole.health_check);
        whole.transactions_path = service.transactions_path;
        whole.pause = service.pause.map(Pause::from);
        whole
    }
}

/// A service with another mode than `push`.
#[derive(Serialize, Deserialize)]
pub(super) struct ServiceV6 {
    fifth: ServiceV5,
    mode: DeliveryModeV1,
}

impl From<&Service> for ServiceV6 {
    fn from(service: &Service) -> Self {
        Self { fifth: service.into(), mode: service.delivery.mode.into() }
    }
}

impl From<ServiceV6> for Service {
    fn from(service: ServiceV6) -> Self {
        let mut whole = Self::from(service.fifth);
        whole.delivery.mode = service.mode.into();
        whole
    }
}

/// A service with a body format or a label.
#[derive(Serialize, Deserialize)]
pub(super) struct ServiceV7 {
    sixth: ServiceV6,
    body: BodyFormatV1,
    label: Option<Arc<str>>,
}

impl From<&Service> for ServiceV7 {
    fn from(service: &Service) -> Self {
        Self { sixth: service.into(), body: service.delivery.body.into(), label: service.label.clone() }
    }
}

impl From<ServiceV7> for Service {
    fn from(service: ServiceV7) -> Self {
        let mut whole = Self::from(service.sixth);
        whole.delivery.body = service.body.into();
        whole.label = service.label;
        whole
    }
}

/// A service with strict ordering. This version implies the flag.
#[derive(Serialize, Deserialize)]
pub(super) struct ServiceV8(ServiceV7);

impl ServiceV8 {
    /// `None` without strict ordering.
    pub(super) fn if_needed(service: &Service) -> Option<Self> {
        service.is_strict().then(|| Self(service.into()))
    }
}

impl From<ServiceV8> for Service {
    fn from(service: ServiceV8) -> Self {
        let mut whole = Self::from(service.0);
        whole.delivery.ordering = KeyOrdering::Strict;
        whole
    }
}

/// A service as snapshots store it.
pub(super) fn snapshot_part(service: &Service, formats: Formats) -> Envelope {
    if let Some(older) = v0_6::encode(service, formats) {
        return older;
    }

    if let Some(owned) = ServiceV9::if_needed(service) {
        tagged::envelope(KIND_SNAPSHOT_SERVICE, 9, &owned)
    } else if let Some(strict) = ServiceV8::if_needed(service) {
        Envelope::required(KIND_SNAPSHOT_SERVICE, 8, &strict)
    } else {
        Envelope::required(KIND_SNAPSHOT_SERVICE, 7, &ServiceV7::from(service))
    }
}

/// Reads a service of this or an earlier version.
pub(super) fn decode(envelope: &Envelope) -> Result<Service, CodecError> {
    let body = &envelope.body;
    Ok(match envelope.version {
        1 => decode_body::<ServiceV1>(body)?.into(),
        2 => decode_body::<ServiceV2>(body)?.into(),
        3 => decode_body::<ServiceV3>(body)?.into(),
        4 => decode_body::<ServiceV4>(body)?.into(),
        5 => decode_body::<ServiceV5>(body)?.into(),
        6 => decode_body::<ServiceV6>(body)?.into(),
        7 => decode_body::<ServiceV7>(body)?.into(),
        8 => decode_body::<ServiceV8>(body)?.into(),
        9 => tagged::decode::<ServiceV9>(body)?.try_into()?,
        version => return Err(CodecError::Unknown { kind: envelope.kind, version }),
    })
}
