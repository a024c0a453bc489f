//! Acts as the hub towards a participant: makes the same calls with the same headers, but without a real
//! transaction.

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use hub_core::id::{BranchId, ServiceName};
use hub_core::registry::{
    DeliverySettings, Health, HealthCheck, Instance, Secret, Service, TargetUrl, UrlError,
};
use hub_core::time::Timestamp;
use hub_core::transaction::{Begin, Context, Participant, Refused, Transaction, TransactionId};
use hub_outbound::{self as outbound, AllowAll, BuildError, Outbound, SystemResolver};
use message_hub_client::source::{self, NoRandomness};
use secrecy::{ExposeSecret as _, SecretString};

use super::branch::Branch;

/// The name of the one branch of each transaction, and of the service.
const NAME: &str = "check";

/// The participant to check, and how to call it.
#[derive(Clone, Debug)]
pub struct Options {
    /// Where it is registered.
    pub url: String,
    /// Appended to it.
    pub path: Arc<str>,
    /// Signs the calls.
    pub secret: Option<SecretString>,
    /// JSON text of an object: the metadata of each transaction.
    pub metadata: Option<Arc<str>>,
    /// The same, sent as the participant's own metadata.
    pub own_metadata: Option<Arc<str>>,
    /// For one call.
    pub timeout: Duration,
}

/// Why a participant cannot be examined.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The address is not valid.
    #[error("the URL {0}")]
    Url(#[from] UrlError),
    /// The client could not be created.
    #[error(transparent)]
    Client(#[from] BuildError),
    /// The system has no randomness for ids.
    #[error(transparent)]
    Randomness(#[from] NoRandomness),
    /// A name that the check uses is not valid.
    #[error("{0}")]
    Name(#[from] hub_core::id::NameError),
    /// A transaction that the check uses is not valid.
    #[error("{0}")]
    Begin(#[from] Refused),
    /// Nothing answers.
    #[error("the participant does not answer ({0}){1}")]
    Unreachable(&'static str, &'static str),
}

/// Acts as the hub towards one participant.
#[derive(Debug)]
pub struct Coordinator {
    pub(super) outbound: Outbound,
    pub(super) service: Service,
    pub(super) instance: Instance,
    pub(super) timeout: Duration,
    metadata: Option<Arc<str>>,
    own_metadata: Option<Arc<str>>,
}

impl Coordinator {
    /// Knows the participant as a registered service.
    ///
    /// # Errors
    /// When the address is not valid, or the client cannot be created.
    pub fn new(options: &Options) -> Result<Self, Error> {
        let url = options.url.parse::<TargetUrl>()?.to_string();
        let now = now();
        let secret = options.secret.as_ref().map(|secret| Secret {
            value: secret.expose_secret().into(),
            created_at: now,
            valid_until: None,
        });
        let instance = Instance {
            id: hub_core::id::InstanceId::from_url(&url),
            url: url.into(),
            weight: 100,
            health: Health::Passing,
            maintenance: false,
            health_since: now,
            registered_at: now,
        };
        let service = Service {
            name: NAME.parse()?,
            version: None,
            instances: std::iter::once((instance.id.clone(), instance.clone())).collect(),
            delivery: DeliverySettings::default(),
            retry: hub_core::delivery::RetryPolicy::default(),
            health_check: HealthCheck::default(),
            breaker: None,
            transactions_path: Some(Arc::clone(&options.path)),
            message_types: Vec::new(),
            metadata: None,
            tags: Vec::new(),
            owners: None,
            label: None,
            paused: false,
            pause: None,
            secrets: secret.into_iter().collect(),
            revision: 1,
            created_at: now,
            updated_at: now,
        };
        let outbound = outbound::Options::default().build(Arc::new(AllowAll), Arc::new(SystemResolver))?;
        let metadata = options.metadata.clone();
        let own_metadata = options.own_metadata.clone();
        Ok(Self { outbound, service, instance, timeout: options.timeout, metadata, own_metadata })
    }

    /// What may help if the participant refuses calls, or hangs up on them.
    pub(super) fn signature_hint(&self) -> &'static str {
        if self.service.secrets.is_empty() {
            "; it may want signed calls: give its signing secret with --secret"
        } else {
            "; it may know another signing secret than the one of --secret"
        }
    }

    /// Begins a new transaction, which the participant does not know yet.
    ///
    /// # Errors
    /// When the system has no randomness.
    pub(super) fn begin(&self) -> Result<Branch<'_>, Error> {
        let mut chance = [0; 20];
        source::fill(&mut chance)?;
        let (cluster, chance) = chance.split_at(16);
        let number = |bytes: &[u8]| bytes.iter().fold(0, |number, byte| (number << 8) | u128::from(*byte));
        let chance = u32::try_from(number(chance)).unwrap_or(u32::MAX);
        let service: ServiceName = self.service.name.clone();
        let participant = Participant {
            id: BranchId::from(&service),
            service,
            path: None,
            timeout_ms: None,
            read_only: false,
            metadata: self.own_metadata.clone(),
        };
        let begin = Begin {
            owner: NAME.into(),
            key: None,
            participants: vec![participant.clone()],
            timeout_s: 60,
            metadata: self.metadata.clone(),
            requested_phase: None,
            limit: 1,
        };
        let cx = Context { clock: now(), index: 1, term: 1 };
        let transaction = Transaction::begin(TransactionId::issue(number(cluster), 1, chance), &begin, cx)?;
        Ok(Branch { coordinator: self, transaction, participant, epoch: Cell::new(1) })
    }

    /// Runs a test with a new branch. After a failure, it tries to roll the branch back.
    pub(super) async fn with_new_branch(
        &self,
        test: impl AsyncFnOnce(&Branch<'_>) -> Result<(), String>,
    ) -> Result<(), String> {
        let branch = self.begin().map_err(|error| error.to_string())?;
        let result = test(&branch).await;
        if result.is_err() {
            branch.try_abort().await;
        }
        result
    }
}

/// The time, by this machine's clock.
pub(super) fn now() -> Timestamp {
    let seconds = i64::try_from(source::unix_seconds()).unwrap_or(i64::MAX);
    Timestamp::from_millis(seconds.saturating_mul(1_000))
}
