//! Registrations with a value for every setting, as the log stores them. New settings go into
//! [`super::settings`].

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::KIND_REGISTER;
use super::shared::{
    BodyFormatV1, DeliveryModeV1, DeliveryV1, HealthCheckV1, HealthCheckV2, LimitsV1, RetryV1,
    ServiceOptionsV1,
};
use crate::codec::{CodecError, Envelope, decode_body};
use crate::id::{InstanceId, ServiceName};
use crate::registry::{KeyOrdering, Registration};

#[derive(Serialize, Deserialize)]
pub(super) struct RegisterV1 {
    name: ServiceName,
    version: Option<Arc<str>>,
    instances: Vec<(InstanceId, Arc<str>, u16)>,
    delivery: DeliveryV1,
    retry: RetryV1,
    health_check: HealthCheckV1,
    message_types: Vec<Arc<str>>,
    metadata: Option<Arc<str>>,
    tags: Vec<Arc<str>>,
    fresh_secret: Arc<str>,
    if_revision: Option<u64>,
}

/// A registration with a health check that the first version cannot express.
#[derive(Serialize, Deserialize)]
pub(super) struct RegisterV2 {
    pub(super) first: RegisterV1,
    check: HealthCheckV2,
}

/// A registration with a rate limit or breaker settings.
#[derive(Serialize, Deserialize)]
pub(super) struct RegisterV3 {
    pub(super) second: RegisterV2,
    pub(super) limits: LimitsV1,
}

/// A registration with a path for transactions.
#[derive(Serialize, Deserialize)]
pub(super) struct RegisterV4 {
    pub(super) second: RegisterV2,
    pub(super) limits: Option<LimitsV1>,
    pub(super) transactions_path: Arc<str>,
}

/// A registration with settings that version 0.2 added.
#[derive(Serialize, Deserialize)]
pub(super) struct RegisterV5 {
    pub(super) second: RegisterV2,
    pub(super) limits: Option<LimitsV1>,
    pub(super) transactions_path: Option<Arc<str>>,
    pub(super) options: ServiceOptionsV1,
}

/// A registration with another mode than `push`.
#[derive(Serialize, Deserialize)]
pub(super) struct RegisterV6 {
    fifth: RegisterV5,
    mode: DeliveryModeV1,
}

/// A registration with a body format, a label, or the caller's own secret.
#[derive(Serialize, Deserialize)]
struct RegisterV7 {
    sixth: RegisterV6,
    body: BodyFormatV1,
    label: Option<Arc<str>>,
    is_own_secret: bool,
}

/// A registration with strict ordering. This version and the next imply their flags.
#[derive(Serialize, Deserialize)]
struct RegisterV8(RegisterV7);

/// A topic that takes only publications.
#[derive(Serialize, Deserialize)]
struct RegisterV9(RegisterV7);

impl From<&Registration> for RegisterV1 {
    fn from(registration: &Registration) -> Self {
        Self {
            name: registration.name.clone(),
            version: registration.version.clone(),
            instances: registration.instances.clone(),
            delivery: (&registration.delivery).into(),
            retry: (&registration.retry).into(),
            health_check: (&registration.health_check).into(),
            message_types: registration.message_types.clone(),
            metadata: registration.metadata.clone(),
            tags: registration.tags.clone(),
            fresh_secret: registration.fresh_secret.clone(),
            if_revision: registration.if_revision,
        }
    }
}

impl From<RegisterV1> for Registration {
    fn from(register: RegisterV1) -> Self {
        Self {
            name: register.name,
            version: register.version,
            instances: register.instances,
            delivery: register.delivery.into(),
            retry: register.retry.into(),
            health_check: register.health_check.into(),
            transactions_path: None,
            breaker: None,
            message_types: register.message_types,
            metadata: register.metadata,
            tags: register.tags,
            label: None,
            fresh_secret: register.fresh_secret,
            is_own_secret: false,
            publications_only: false,
            if_revision: register.if_revision,
        }
    }
}

impl From<RegisterV2> for Registration {
    fn from(register: RegisterV2) -> Self {
        Self { health_check: register.check.into(), ..register.first.into() }
    }
}

impl From<RegisterV3> for Registration {
    fn from(register: RegisterV3) -> Self {
        let mut whole = Self::from(register.second);
        register.limits.apply(&mut whole.delivery, &mut whole.breaker);
        whole
    }
}

impl From<RegisterV4> for Registration {
    fn from(register: RegisterV4) -> Self {
        let mut whole = Self::from(register.second);
        if let Some(limits) = register.limits {
            limits.apply(&mut whole.delivery, &mut whole.breaker);
        }
        whole.transactions_path = Some(register.transactions_path);
        whole
    }
}

impl From<RegisterV5> for Registration {
    fn from(register: RegisterV5) -> Self {
        let mut whole = Self::from(register.second);
        if let Some(limits) = register.limits {
            limits.apply(&mut whole.delivery, &mut whole.breaker);
        }
        register.options.apply(&mut whole.delivery, &mut whole.retry, &mut whole.health_check);
        whole.transactions_path = register.transactions_path;
        whole
    }
}

impl From<RegisterV6> for Registration {
    fn from(register: RegisterV6) -> Self {
        let mut whole = Self::from(register.fifth);
        whole.delivery.mode = register.mode.into();
        whole
    }
}

impl From<RegisterV7> for Registration {
    fn from(register: RegisterV7) -> Self {
        let mut whole = Self::from(register.sixth);
        whole.delivery.body = register.body.into();
        Self { label: register.label, is_own_secret: register.is_own_secret, ..whole }
    }
}

impl From<RegisterV8> for Registration {
    fn from(register: RegisterV8) -> Self {
        let mut whole = Self::from(register.0);
        whole.delivery.ordering = KeyOrdering::Strict;
        whole
    }
}

impl From<RegisterV9> for Registration {
    fn from(register: RegisterV9) -> Self {
        Self { publications_only: true, ..register.0.into() }
    }
}

impl From<&Registration> for RegisterV5 {
    fn from(registration: &Registration) -> Self {
        let Registration { delivery, retry, health_check, .. } = registration;
        Self {
            second: RegisterV2 { first: registration.into(), check: health_check.into() },
            limits: LimitsV1::if_needed(delivery, registration.breaker),
            transactions_path: registration.transactions_path.clone(),
            options: ServiceOptionsV1::new(delivery, retry, health_check),
        }
    }
}

impl From<&Registration> for RegisterV6 {
    fn from(registration: &Registration) -> Self {
        Self { fifth: registration.into(), mode: registration.delivery.mode.into() }
    }
}

pub(super) fn encode(registration: &Registration) -> Envelope {
    let seventh = RegisterV7 {
        sixth: registration.into(),
        body: registration.delivery.body.into(),
        label: registration.label.clone(),
        is_own_secret: registration.is_own_secret,
    };

    if registration.delivery.ordering == KeyOrdering::Strict {
        Envelope::required(KIND_REGISTER, 8, &RegisterV8(seventh))
    } else if registration.publications_only {
        Envelope::required(KIND_REGISTER, 9, &RegisterV9(seventh))
    } else {
        Envelope::required(KIND_REGISTER, 7, &seventh)
    }
}

/// Reads a registration; `None` if it is something else, or of a later version.
pub(super) fn decode(envelope: &Envelope) -> Result<Option<Registration>, CodecError> {
    let body = &envelope.body;
    Ok(Some(match (envelope.kind, envelope.version) {
        (KIND_REGISTER, 1) => decode_body::<RegisterV1>(body)?.into(),
        (KIND_REGISTER, 2) => decode_body::<RegisterV2>(body)?.into(),
        (KIND_REGISTER, 3) => decode_body::<RegisterV3>(body)?.into(),
        (KIND_REGISTER, 4) => decode_body::<RegisterV4>(body)?.into(),
        (KIND_REGISTER, 5) => decode_body::<RegisterV5>(body)?.into(),
        (KIND_REGISTER, 6) => decode_body::<RegisterV6>(body)?.into(),
        (KIND_REGISTER, 7) => decode_body::<RegisterV7>(body)?.into(),
        (KIND_REGISTER, 8) => decode_body::<RegisterV8>(body)?.into(),
        (KIND_REGISTER, 9) => decode_body::<RegisterV9>(body)?.into(),
        _ => return Ok(None),
    }))
}

pub(super) fn size_hint(registration: &Registration) -> usize {
    let text = |text: &Option<Arc<str>>| text.as_deref().map_or(0, str::len);
    let instances: usize = registration.instances.iter().map(|(_, url, _)| 110 + url.len()).sum();
    let checked = registration.health_check.headers.iter().flatten();
    let headers = registration.delivery.headers.iter().chain(checked);
    let headers: usize = headers.map(|(name, value)| 4 + name.len() + value.len()).sum();
    let lists = registration.message_types.iter().chain(&registration.tags);
    let lists: usize = lists.map(|item| 2 + item.len()).sum();
    512 + instances + headers + lists + text(&registration.metadata) + text(&registration.label)
}
