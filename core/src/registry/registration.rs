//! The registration of a service, as the log holds it.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{BodyFormat, DeliveryMode, DeliverySettings, HealthCheck, KeyFormat, KeyOrdering};
use crate::breaker;
use crate::delivery::RetryPolicy;
use crate::formats::Formats;
use crate::id::{InstanceId, ServiceName};

/// A service with a value for every setting. The log holds it for topics, and for services before
/// [`Formats::V0_6`]. The API checks it, and `apply` checks it again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Registration {
    pub name: ServiceName,
    /// Its own version.
    pub version: Option<Arc<str>>,
    /// Instances to add or update, as `(id, url, weight)`. All others stay as they are.
    pub instances: Vec<(InstanceId, Arc<str>, u16)>,
    pub delivery: DeliverySettings,
    pub retry: RetryPolicy,
    pub health_check: HealthCheck,
    /// The path that it takes part in transactions under: `/prepare`, `/commit`, `/abort` and `/status` are
    /// appended to it. `/transactions` if `None`.
    pub transactions_path: Option<Arc<str>>,
    /// Settings of its breaker, unless an operator has set others. The cluster's defaults if `None`.
    pub breaker: Option<breaker::Config>,
    /// The message types that it accepts; all if empty.
    pub message_types: Vec<Arc<str>>,
    /// A JSON object, as text.
    pub metadata: Option<Arc<str>>,
    /// Tags to filter services by.
    pub tags: Vec<Arc<str>>,
    /// Names the manifest that manages it. With `None`, an existing service keeps its label.
    pub label: Option<Arc<str>>,
    /// The first signing secret of a new service. An existing service keeps its own.
    pub fresh_secret: Arc<str>,
    /// Whether the caller chose `fresh_secret`, not the node. It must then be a valid secret of an existing
    /// service.
    pub is_own_secret: bool,
    /// Whether a new topic refuses the messages that were accepted for a service of its name.
    pub publications_only: bool,
    /// Register only if the service is at this revision, or, with [`Self::NEW`], if it does not exist.
    pub if_revision: Option<u64>,
}

impl Registration {
    /// As `if_revision`: register only a new service. Until the cluster writes the formats of version 0.2,
    /// every such registration is refused.
    pub const NEW: u64 = 0;

    /// A service without instances, with the default settings.
    #[must_use]
    pub fn new(name: ServiceName, mode: DeliveryMode, fresh_secret: Arc<str>) -> Self {
        Self {
            name,
            version: None,
            instances: Vec::new(),
            delivery: DeliverySettings { mode, ..DeliverySettings::default() },
            retry: RetryPolicy::default(),
            health_check: HealthCheck::default(),
            transactions_path: None,
            breaker: None,
            message_types: Vec::new(),
            metadata: None,
            tags: Vec::new(),
            label: None,
            fresh_secret,
            is_own_secret: false,
            publications_only: false,
            if_revision: None,
        }
    }

    /// The newest formats that a field needs, with its JSON pointer; `None` if the first formats hold all
    /// fields.
    #[must_use]
    pub fn required_formats(&self) -> Option<(Formats, &'static str)> {
        const MAX_HEADER_VALUE_V0_4: usize = 1_024;
        let has_long_value = |headers: &[(Arc<str>, Arc<str>)]| {
            headers.iter().any(|(_, value)| value.len() > MAX_HEADER_VALUE_V0_4)
        };

        let needs = [
            (self.delivery.tenant_concurrency.is_some(), Formats::V0_6, "/delivery/tenant_concurrency"),
            (self.delivery.min_concurrency.is_some(), Formats::V0_6, "/delivery/min_concurrency"),
            (has_long_value(&self.delivery.headers), Formats::V0_5, "/delivery/headers"),
            (
                self.health_check.headers.as_deref().is_some_and(has_long_value),
                Formats::V0_5,
                "/health_check/headers",
            ),
            (
                self.delivery.max_concurrency > DeliverySettings::MAX_CONCURRENCY_V0_4,
                Formats::V0_5,
                "/delivery/max_concurrency",
            ),
            (self.delivery.ordering == KeyOrdering::Strict, Formats::V0_4, "/delivery/ordering"),
            (self.publications_only, Formats::V0_4, "/delivery/mode"),
            (self.delivery.mode != DeliveryMode::Push, Formats::V0_3, "/delivery/mode"),
            (self.delivery.body != BodyFormat::Envelope, Formats::V0_3, "/delivery/body"),
            (self.label.is_some(), Formats::V0_3, "/label"),
            (self.is_own_secret, Formats::V0_3, "/signing_secret"),
            (
                self.delivery.idempotency_key != KeyFormat::default(),
                Formats::V0_2,
                "/delivery/idempotency_key",
            ),
            (!self.retry.never_on.is_empty(), Formats::V0_2, "/retry/never_on"),
            (self.health_check.headers.is_some(), Formats::V0_2, "/health_check/headers"),
        ];
        needs.into_iter().find_map(|(needs, formats, field)| needs.then_some((formats, field)))
    }
}

#[cfg(test)]
impl Registration {
    pub(crate) fn named(name: &str) -> Self {
        Self::new(name.parse().unwrap(), DeliveryMode::Push, format!("whsec_{:032}", 1).into())
    }
}
