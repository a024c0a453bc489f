//! The keys that verify tokens: the cluster's own secret, and an identity provider's key sets (JWKS), from a file or a URL.
//! Key sets are read again when they change.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use hub_api::auth::{KeySet, Verifier};
use hub_core::error::{chain, code};
use hub_core::reloadable::Reloadable;
use hub_node_workers::lifecycle::{OnCancel, OnError, Stage, TaskKind, Tasks};
use hub_outbound::{AllowAll, Outbound};
use tracing::{info, warn};

use crate::auth::identity_provider::Provider;
use crate::config::{Config, Secret, with_key_file};
use crate::context::NodeContext;
use crate::error::CodedError;
use crate::outbound;

/// How often the file is checked, and the minimum time between two requests to the provider.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// How often the provider is asked if there is no other reason to ask.
const REFRESH_INTERVAL: Duration = Duration::from_secs(300);

const TASK: TaskKind =
    TaskKind { name: "key_sets", stage: Stage::Base, on_error: OnError::Restart, on_cancel: OnCancel::Drop };

/// Where the keys come from. Cheap to clone.
#[derive(Clone)]
pub(crate) struct KeySets {
    config: Arc<Config>,
    provider: Option<(Outbound, Provider)>,
    /// The provider's key set, as it was fetched last.
    fetched: Reloadable<Option<String>>,
}

/// When the file or its permissions were last changed, and its length; `None` while it cannot be accessed.
fn file_stamp(path: &Path) -> Option<(i64, i64, u64)> {
    let found = std::fs::metadata(path).ok()?;
    Some((found.ctime(), found.ctime_nsec(), found.len()))
}

/// The secret, and the keys in the file.
///
/// # Errors
/// One of them cannot be used.
pub(crate) fn local(config: &Config) -> Result<KeySet, CodedError> {
    let auth = &config.auth;
    let mut keys = KeySet::default();
    let wrong = |error| CodedError::new(code::NO_KEY, "SECRET_KEY cannot be used").with_source(error);
    for secret in auth.secret_key.iter().flat_map(Secret::keys) {
        keys = keys.with_secret(secret.as_bytes()).map_err(wrong)?;
    }
    for secret in auth.other_secret_key.iter().flat_map(Secret::keys) {
        keys = keys.with_other_secret(secret.as_bytes()).map_err(wrong)?;
    }

    if let Some(path) = &auth.jwks_file {
        let wrong =
            || CodedError::new(code::CONFIG, format!("the key set {} cannot be used", path.display()));
        let document = std::fs::read(path).map_err(|error| wrong().with_source(error))?;
        keys = with_key_file(keys, &document).map_err(|error| wrong().with_source(error))?;
    }
    Ok(keys)
}

fn with_provider(local: KeySet, provider: &Provider, document: &str) -> Result<KeySet, CodedError> {
    let wrong =
        |error| CodedError::new(code::NO_KEY, format!("{provider} cannot be used")).with_source(error);
    local.with_jwks(document).map_err(wrong)
}

impl KeySets {
    /// Reads the settings.
    ///
    /// # Errors
    /// The client for the provider cannot be set up.
    pub(crate) fn new(context: &NodeContext) -> Result<Self, CodedError> {
        let config = Arc::clone(&context.config);
        let provider = match Provider::from_config(&config)? {
            Some(provider) => Some((outbound::client(context, Arc::new(AllowAll))?, provider)),
            None => None,
        };
        Ok(Self { config, provider, fetched: None::<String>.into() })
    }

    /// The first keys, and whether they are complete: if the provider does not answer but there is another key to start with,
    /// the provider is asked again later.
    ///
    /// # Errors
    /// There is no key, or one that cannot be used.
    pub(crate) async fn initial(&self) -> Result<(KeySet, bool), CodedError> {
        match self.fetch().await {
            Ok(keys) => Ok((keys, true)),
            Err(error) if error.code == code::NO_KEY && self.has_local() => {
                warn!(error = %chain(&error), "starting without the keys of the identity provider");
                Ok((local(&self.config)?.without_provider(), false))
            }
            Err(error) => Err(error),
        }
    }

    fn has_local(&self) -> bool {
        self.config.auth.secret_key.is_some() || self.config.auth.jwks_file.is_some()
    }

    /// All current keys.
    async fn fetch(&self) -> Result<KeySet, CodedError> {
        let Some((client, provider)) = &self.provider else { return local(&self.config) };
        let document = provider.fetch(client).await.map_err(|reason| {
            CodedError::new(code::NO_KEY, format!("{provider} cannot be fetched: {reason}"))
        })?;
        // The file may have changed while the provider was asked.
        let keys = with_provider(local(&self.config)?, provider, &document)?;
        self.fetched.set(Some(document));
        Ok(keys)
    }

    /// The keys that are known without asking the provider: the current local ones, and those that it showed last.
    fn cached(&self) -> Result<KeySet, CodedError> {
        let local = local(&self.config)?;
        match (&self.provider, &*self.fetched.get()) {
            (Some((_, provider)), Some(document)) => with_provider(local, provider, document),
            (Some(_), None) => Ok(local.without_provider()),
            (None, _) => Ok(local),
        }
    }

    /// Gives new keys to `verifier` from now on. `complete`: whether it already has all keys.
    pub(crate) fn watch(self, tasks: &Tasks, verifier: &Arc<Verifier>, complete: bool) {
        if self.provider.is_none() && self.config.auth.jwks_file.is_none() {
            return;
        }
        let verifier = Arc::clone(verifier);
        tasks.spawn_restarting(TASK, move |_| {
            let sets = self.clone();
            let verifier = Arc::clone(&verifier);
            async move {
                sets.run(&verifier, complete).await;
                Ok(())
            }
        });
    }

    async fn run(&self, verifier: &Verifier, mut complete: bool) {
        let stamp = || self.config.auth.jwks_file.as_deref().and_then(file_stamp);
        let mut seen = stamp();
        let mut age = Duration::ZERO;
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            age += POLL_INTERVAL;
            let now = stamp();
            let changed = now.is_some() && now != seen;
            let needs_refresh =
                self.provider.is_some() && (verifier.take_key_miss() || age >= REFRESH_INTERVAL);
            if complete && !changed && !needs_refresh {
                continue;
            }
            (seen, age) = (now.or(seen), Duration::ZERO);
            // A key that was taken out of the file is void at once, even if the provider does not answer.
            if changed && let Ok(keys) = self.cached() {
                verifier.set_keys(keys);
            }
            complete = match self.fetch().await {
                Ok(keys) => {
                    verifier.set_keys(keys);
                    info!("the keys for tokens were read again");
                    true
                }
                Err(error) => {
                    // It is tried again every few seconds: one line for an outage is enough.
                    if complete || changed {
                        warn!(error = %chain(&error), "some keys for tokens could not be read again; their last known versions stay in use");
                    }
                    false
                }
            };
        }
    }
}
