//! A registered service: where it is, and how it wants its messages delivered.

use std::sync::Arc;
use std::time::Duration;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};
use strum::{IntoStaticStr, VariantNames};
use subtle::ConstantTimeEq as _;

use super::{Health, HealthCheck, OwnedSettings, Registration};
use crate::breaker;
use crate::delivery::RetryPolicy;
use crate::id::{InstanceId, ServiceName};
use crate::limit::Rate;
use crate::time::Timestamp;

/// How the `Idempotency-Key` header of a delivery is written.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[derive(IntoStaticStr, VariantNames)]
#[strum(serialize_all = "snake_case", const_into_str)]
pub enum KeyFormat {
    /// The message's id as it is.
    #[default]
    Bare,
    /// In quotes: a string as in structured header fields.
    Quoted,
}

/// What the body of a pushed message holds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[derive(IntoStaticStr, VariantNames)]
#[strum(serialize_all = "snake_case", const_into_str)]
pub enum BodyFormat {
    /// The whole message.
    #[default]
    Envelope,
    /// Only the content. The other fields are `ce-*` headers.
    Content,
}

/// What a dead letter does to its ordering key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[derive(IntoStaticStr, VariantNames)]
#[strum(serialize_all = "snake_case", const_into_str)]
pub enum KeyOrdering {
    /// The key goes on without it.
    #[default]
    SkipDeadLetters,
    /// It stays the head of its key.
    Strict,
}

/// How a service gets its messages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[derive(IntoStaticStr, VariantNames)]
#[strum(serialize_all = "snake_case", const_into_str)]
pub enum DeliveryMode {
    /// The hub calls one of its instances.
    #[default]
    Push,
    /// Its consumers ask the hub for them.
    Pull,
    /// It is a topic: the hub copies each message for its subscribers.
    Topic,
}

/// How messages are delivered.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeliverySettings {
    /// Push, pull or topic.
    #[serde(default)]
    pub mode: DeliveryMode,
    /// Appended to the instance's URL; default `/messages`.
    pub path: Arc<str>,
    /// Time limit for an attempt, 100 ms to 300 s; default 10 s.
    pub timeout_ms: u32,
    /// Maximum attempts at a time on one node, 1 to 10,000. The adaptive limit stays at or below it. The
    /// default of a registration depends on the cluster; the one here is valid in all formats.
    pub max_concurrency: u16,
    /// The lowest adaptive limit on one node; 1 if `None`. `max_concurrency` goes before it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub min_concurrency: Option<u16>,
    /// Extra headers for every delivery: lower-case names, none hop-by-hop, none of the hub's own.
    pub headers: Vec<(Arc<str>, Arc<str>)>,
    /// In seconds: older messages become dead letters; the hub's `max_age` (7 days) if `None`.
    pub max_age_s: Option<u32>,
    /// Deliveries a second, from all nodes together, 1 to 100,000; not limited if `None`.
    pub rate_per_second: Option<u32>,
    /// Maximum claims of one tenant in the whole cluster, 1 to 10,000; not limited if `None`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tenant_concurrency: Option<u16>,
    /// How `Idempotency-Key` is written.
    pub idempotency_key: KeyFormat,
    /// What the body of a pushed message holds.
    #[serde(default)]
    pub body: BodyFormat,
    /// What a dead letter does to its ordering key.
    #[serde(default)]
    pub ordering: KeyOrdering,
}

impl DeliverySettings {
    /// The highest valid `max_concurrency`.
    pub const MAX_CONCURRENCY: u16 = 10_000;
    /// The highest that versions before 0.5 accept, and their default.
    pub const MAX_CONCURRENCY_V0_4: u16 = 200;
    /// The highest valid `rate_per_second`.
    pub const MAX_PER_SECOND: u32 = 100_000;

    /// How deliveries are spread over time, if their rate is limited: at most a tenth of a second's worth at
    /// once.
    #[must_use]
    pub fn rate(&self) -> Option<Rate> {
        let each_second = self.rate_per_second?;
        Rate::per_second(each_second, (each_second / 10).max(1))
    }
}

impl Default for DeliverySettings {
    fn default() -> Self {
        Self {
            mode: DeliveryMode::Push,
            path: "/messages".into(),
            timeout_ms: 10_000,
            max_concurrency: Self::MAX_CONCURRENCY_V0_4,
            headers: Vec::new(),
            max_age_s: None,
            rate_per_second: None,
            tenant_concurrency: None,
            min_concurrency: None,
            idempotency_key: KeyFormat::Bare,
            body: BodyFormat::Envelope,
            ordering: KeyOrdering::SkipDeadLetters,
        }
    }
}

/// A signing secret (Standard Webhooks v1): `whsec_` and base64 of the key.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Secret {
    /// The secret as the service got it.
    pub value: Arc<str>,
    /// When it was made.
    pub created_at: Timestamp,
    /// Signs until then; for ever if `None`.
    pub valid_until: Option<Timestamp>,
}

impl Secret {
    /// Compares it with a caller's secret, in constant time.
    #[must_use]
    pub fn has_value(&self, value: &str) -> bool {
        self.value.as_bytes().ct_eq(value.as_bytes()).into()
    }

    /// Whether it signs at this time.
    #[must_use]
    pub fn is_valid_at(&self, now: Timestamp) -> bool {
        self.valid_until.is_none_or(|until| now < until)
    }
}

impl std::fmt::Debug for Secret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Secret").field("created_at", &self.created_at).finish_non_exhaustive()
    }
}

/// A service as the cluster knows it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Service {
    /// Its unique name.
    pub name: ServiceName,
    /// Its own version, for people.
    pub version: Option<Arc<str>>,
    /// Its running copies.
    pub instances: OrdMap<InstanceId, Instance>,
    /// How messages are delivered.
    pub delivery: DeliverySettings,
    /// How failed deliveries are retried.
    pub retry: RetryPolicy,
    /// How instances are checked.
    pub health_check: HealthCheck,
    /// The settings of its breaker, unless an operator has set others. The cluster's defaults if `None`.
    pub breaker: Option<breaker::Config>,
    /// Path for calls about transactions; [`Self::TRANSACTIONS_PATH`] if `None`.
    pub transactions_path: Option<Arc<str>>,
    /// The message types that it accepts; all if empty.
    pub message_types: Vec<Arc<str>>,
    /// A JSON object, as text, for people and tools.
    pub metadata: Option<Arc<str>>,
    /// Tags to filter services by.
    pub tags: Vec<Arc<str>>,
    /// Who has set the settings above, which follow from this. `None` for a topic, and for a service whose
    /// settings have not changed since the upgrade to 0.6.
    #[serde(default)]
    pub owners: Option<Arc<OwnedSettings>>,
    /// Names the manifest that manages it.
    pub label: Option<Arc<str>>,
    /// Whether deliveries are paused.
    pub paused: bool,
    /// Why they are paused; also `None` if an early version paused them.
    pub pause: Option<Pause>,
    /// Valid signing secrets, newest first.
    pub secrets: Vec<Secret>,
    /// Log index of its last change.
    pub revision: u64,
    /// When it was first registered.
    pub created_at: Timestamp,
    /// When it was last changed (health not counted).
    pub updated_at: Timestamp,
}

impl Service {
    /// A service with the settings, the label and the secret of a registration, but without its instances.
    #[must_use]
    pub fn new(registration: Registration, now: Timestamp) -> Self {
        Self {
            name: registration.name,
            version: registration.version,
            instances: OrdMap::new(),
            delivery: registration.delivery,
            retry: registration.retry,
            health_check: registration.health_check,
            breaker: registration.breaker,
            transactions_path: registration.transactions_path,
            message_types: registration.message_types,
            metadata: registration.metadata,
            tags: registration.tags,
            owners: None,
            label: registration.label,
            paused: false,
            pause: None,
            secrets: vec![Secret { value: registration.fresh_secret, created_at: now, valid_until: None }],
            revision: 0,
            created_at: now,
            updated_at: now,
        }
    }

    /// The age at which its messages become dead letters, if it differs from that of the hub.
    #[must_use]
    pub fn max_age(&self) -> Option<Duration> {
        self.delivery.max_age_s.map(|seconds| Duration::from_secs(seconds.into()))
    }

    /// If fewer instances than this (in percent) are healthy, all are used, because the fault may be the
    /// hub's.
    pub const PROTECT_PERCENT: usize = 30;
    /// While most instances look dead, each stays registered for at least this long.
    pub const DEREGISTER_GRACE: Duration = Duration::from_secs(86_400);
    /// Default path for calls about transactions.
    pub const TRANSACTIONS_PATH: &'static str = "/transactions";

    /// Whether so few instances look healthy that all are used, except those under maintenance. If they
    /// really are dead, the breaker stops deliveries.
    #[must_use]
    pub fn is_protected(&self) -> bool {
        let standing = self.instances.values().filter(|instance| !instance.maintenance).count();
        let available = self.instances.values().filter(|instance| instance.is_available()).count();
        available * 100 < standing * Self::PROTECT_PERCENT
    }

    /// How long a critical instance stays registered at least. While most instances look dead, the fault may
    /// be the hub's. If some are healthy, the dead ones may still be removed after a day: otherwise,
    /// instances of past releases would protect each other for ever. If none is healthy, all stay.
    #[must_use]
    pub fn deregister_grace(&self) -> Duration {
        if !self.is_protected() {
            Duration::ZERO
        } else if self.instances.values().any(Instance::is_available) {
            Self::DEREGISTER_GRACE
        } else {
            Duration::MAX
        }
    }

    /// The instances that may get deliveries, and that lookups of the service return.
    pub fn deliverable(&self) -> impl Iterator<Item = &Instance> {
        let protected = self.is_protected();
        self.instances
            .values()
            .filter(move |instance| instance.is_available() || (protected && !instance.maintenance))
    }

    /// The health check with the headers that it sends: those of deliveries, unless it has its own.
    #[must_use]
    pub fn effective_check(&self) -> HealthCheck {
        let mut check = self.health_check.clone();
        check.headers.get_or_insert_with(|| self.delivery.headers.clone());
        check
    }

    /// Whether the hub calls it. Only then does it have instances, health checks and a breaker.
    #[must_use]
    pub fn is_pushed(&self) -> bool {
        self.delivery.mode == DeliveryMode::Push
    }

    /// Whether it gets every message of an ordering key, or none after it.
    #[must_use]
    pub fn is_strict(&self) -> bool {
        self.delivery.ordering == KeyOrdering::Strict
    }

    #[must_use]
    pub fn is_topic(&self) -> bool {
        self.delivery.mode == DeliveryMode::Topic
    }

    #[must_use]
    pub fn accepts(&self, message_type: &str) -> bool {
        self.message_types.is_empty() || self.message_types.iter().any(|taken| &**taken == message_type)
    }
}

/// The address of one running copy of a service, and its health.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Instance {
    /// Unique within its service.
    pub id: InstanceId,
    /// Base URL, `http` or `https`, without credentials, query or fragment, without a trailing slash.
    pub url: Arc<str>,
    /// Share of deliveries, 1 to 1000; default 100.
    pub weight: u16,
    /// Its health, as last replicated.
    pub health: Health,
    /// Set by an operator: the instance gets no deliveries, whatever the checks say.
    pub maintenance: bool,
    /// When `health` last changed.
    pub health_since: Timestamp,
    /// When it was first registered.
    pub registered_at: Timestamp,
}

impl Instance {
    /// The weight of an instance to which nobody has given one.
    pub const DEFAULT_WEIGHT: u16 = 100;

    /// Whether it may take deliveries, as far as is known.
    #[must_use]
    pub const fn is_available(&self) -> bool {
        !self.maintenance && !matches!(self.health, Health::Critical)
    }
}

/// What caused a pause. This decides how it ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, IntoStaticStr, VariantNames)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case", const_into_str)]
pub enum PauseCause {
    /// A person or program asked for it. It lasts until one of them ends it.
    Asked,
    /// An instance answered 410. It lasts until the service registers again, or until it is ended by request.
    Gone,
}

/// The details of a pause.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pause {
    pub cause: PauseCause,
    /// Who asked for it, or the instance that answered 410.
    pub by: Arc<str>,
    pub comment: Option<Arc<str>>,
    pub since: Timestamp,
}
