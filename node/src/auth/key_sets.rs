//! One set of keys that verify tokens: the cluster's secrets, a key set (JWKS) in a file, and one from an
//! identity provider. It is read again when it may have changed. The provider's part is saved, so that a
//! restart does not need the provider.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use aws_lc_rs::digest;
use hub_api::auth::{KeyError, KeyRefresher, KeySet, RefreshRequest};
use hub_core::error::{chain, code};
use serde_json::Value;
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

use crate::auth::identity_provider::Provider;
use crate::config::{Config, Issuer, Secret, with_key_file};
use crate::data_folder::{KEY_SET_PREFIX, write_json};
use crate::error::CodedError;

/// How often the file is checked, and a provider that has failed is asked again.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// The provider is asked after this many polls if there is no other reason to ask.
const POLLS_PER_REFRESH: u32 = 60;
/// Tokens with unknown keys cause no more requests to the provider than this allows.
const MIN_REFRESH_INTERVAL: Duration = Duration::from_secs(2);

/// Where the keys come from.
#[derive(Clone, Default)]
pub(crate) struct KeySource {
    secret: Option<Secret>,
    other_secret: Option<Secret>,
    file: Option<PathBuf>,
    provider: Option<Provider>,
    /// The data folder, if the provider's key set is saved there.
    folder: Option<PathBuf>,
    /// The provider's last usable key set.
    document: Option<Value>,
    /// Whether the last fetch has succeeded; `None` before the first.
    is_current: Option<bool>,
    /// Why the last fetch has failed.
    fetch_error: Option<String>,
    /// Until its keys are in use, a file without any is a mistake. Later, it withdraws them.
    is_watched: bool,
}

impl KeySource {
    /// The keys of all tokens that carry their scopes.
    pub(crate) fn main(config: &Config) -> Self {
        Self {
            secret: config.auth.secret_key.clone(),
            other_secret: config.auth.other_secret_key.clone(),
            file: config.auth.jwks_file.clone(),
            provider: Provider::from_config(config),
            ..Self::default()
        }
    }

    pub(crate) fn named(config: &Config, issuer: &Issuer) -> Self {
        let provider = issuer.jwks_file.is_none().then(|| Provider::named(config, issuer));
        Self { file: issuer.jwks_file.clone(), provider, ..Self::default() }
    }

    /// Begins with the key set that is saved in this folder, and saves each new one there.
    pub(super) fn saved_in(mut self, folder: &Path) -> Self {
        self.folder = Some(folder.to_owned());
        let Some(path) = self.saved_name().map(|name| folder.join(name)) else { return self };

        match std::fs::read(&path).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?)) {
            Ok(document) => {
                self.document = Some(document).filter(|document| self.keys_with(Some(document)).is_ok())
            }
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => {
                warn!(%error, path = %path.display(), "cannot read the saved keys of an identity provider")
            }
        }
        self
    }

    pub(crate) const fn provider(&self) -> Option<&Provider> {
        self.provider.as_ref()
    }

    /// Whether it has a key without asking the provider.
    pub(crate) const fn has_keys(&self) -> bool {
        self.secret.is_some() || self.file.is_some() || self.document.is_some()
    }

    /// The current local keys, and those that the provider showed last.
    pub(crate) fn keys(&self) -> Result<KeySet, CodedError> {
        self.keys_with(self.document.as_ref())
    }

    /// Asks the provider, if there is one, and returns all current keys.
    pub(crate) async fn fetch(&mut self) -> Result<KeySet, CodedError> {
        self.is_current = Some(false);
        let document = match &self.provider {
            Some(provider) => Some(fetch_document(provider).await?),
            None => None,
        };
        if document.as_ref().is_some_and(withdraws_all_keys) && self.document.take().is_some() {
            self.save();
        }

        let keys = self.keys_with(document.as_ref())?;
        self.is_current = Some(true);

        if document != self.document {
            self.document = document;
            self.save();
        }
        Ok(keys)
    }

    /// Gives the keys to `install` now, and whenever it has read them again. Runs until it is dropped.
    pub(super) async fn watch(mut self, install: impl Fn(KeySet)) {
        self.is_watched = true;
        let (refresher, mut requests) = KeyRefresher::channel();
        let mut kids = BTreeSet::new();
        let mut install = |keys: KeySet| {
            let keys = keys.with_former_kids(kids.clone()).refreshed_by(refresher.clone());
            kids.extend(keys.kids().map(str::to_owned));
            install(keys);
        };

        let mut waiting = Vec::new();
        let mut seen = None;
        let mut polls = 0;

        loop {
            // A key that was taken out of the file is void at once, even if the provider does not answer.
            let stamp = self.file.as_deref().and_then(file_stamp);
            if seen.replace(stamp) != Some(stamp) {
                match self.keys() {
                    Ok(keys) => install(keys),
                    Err(error) => warn_of_stale_keys(&error),
                }
            }

            if self.is_current != Some(true) || !waiting.is_empty() || polls >= POLLS_PER_REFRESH {
                polls = 0;
                let asked = std::mem::take(&mut waiting);
                self.refresh(&mut install, asked).await;
                sleep(MIN_REFRESH_INTERVAL).await;
            }

            if timeout(POLL_INTERVAL, requests.recv_many(&mut waiting, usize::MAX)).await.is_err() {
                polls += 1;
            }
        }
    }

    async fn refresh(&mut self, install: impl FnOnce(KeySet), waiting: Vec<RefreshRequest>) {
        let had_failed = self.is_current == Some(false);
        let had_document = self.document.is_some();
        let last_error = self.fetch_error.take();

        let error = match self.fetch().await {
            Ok(keys) => {
                install(keys);
                for request in waiting {
                    // The request may have timed out.
                    let _ = request.send(());
                }
                if had_failed {
                    info!("the keys for tokens were read again");
                }
                return;
            }
            Err(error) => error,
        };

        // It is tried again every few seconds: one line for an outage is enough.
        let is_withdrawn = had_document && self.document.is_none();
        if is_withdrawn {
            warn!(error = %chain(&error), "an identity provider has withdrawn all its keys");
        } else if !had_failed {
            warn_of_stale_keys(&error);
        }

        // The callers who need these keys learn why they are missing.
        self.fetch_error = Some(chain(&error));
        if is_withdrawn || self.fetch_error != last_error {
            match self.keys() {
                Ok(keys) => install(keys),
                Err(error) if is_withdrawn => warn_of_stale_keys(&error),
                // The file is at fault, which the warning above has said.
                Err(_) => {}
            }
        }
    }

    fn keys_with(&self, document: Option<&Value>) -> Result<KeySet, CodedError> {
        let mut keys = KeySet::default().with_fetch_error(self.fetch_error.clone());
        let wrong = |error| CodedError::new(code::NO_KEY, "SECRET_KEY cannot be used").with_source(error);
        for secret in self.secret.iter().flat_map(Secret::keys) {
            keys = keys.with_secret(secret.as_bytes()).map_err(wrong)?;
        }
        for secret in self.other_secret.iter().flat_map(Secret::keys) {
            keys = keys.with_other_secret(secret.as_bytes()).map_err(wrong)?;
        }

        if let Some(path) = &self.file {
            let wrong =
                || CodedError::new(code::CONFIG, format!("the key set {} cannot be used", path.display()));
            let content = std::fs::read(path).map_err(|error| wrong().with_source(error))?;
            if self.is_watched
                && serde_json::from_slice(&content).is_ok_and(|document| withdraws_all_keys(&document))
            {
                warn!(path = %path.display(), "a key set holds no key that can be used");
            } else {
                keys = with_key_file(keys, &content).map_err(|error| wrong().with_source(error))?;
            }
        }

        match (&self.provider, document) {
            (Some(provider), Some(document)) => {
                keys.with_jwks(&document.to_string()).map_err(|error| unusable(provider).with_source(error))
            }
            (Some(_), None) => Ok(keys.without_provider()),
            (None, _) => Ok(keys),
        }
    }

    fn saved_name(&self) -> Option<String> {
        let hash = digest::digest(&digest::SHA256, self.provider.as_ref()?.address().as_bytes());
        Some(format!("{KEY_SET_PREFIX}{:.16}.json", hex::encode(hash)))
    }

    /// Nothing waits for the disk: the keys work without their copy.
    fn save(&self) {
        let (Some(folder), Some(name)) = (self.folder.clone(), self.saved_name()) else { return };
        let document = self.document.clone();

        tokio::task::spawn_blocking(move || match write_json(&folder, &name, &document) {
            Ok(()) => info!(file = name, "saved the keys of an identity provider"),
            Err(error) => warn!(error = %chain(&error), "cannot save the keys of an identity provider"),
        });
    }
}

async fn fetch_document(provider: &Provider) -> Result<Value, CodedError> {
    let fetched = provider.fetch_keys().await;
    let text = fetched
        .map_err(|reason| CodedError::new(code::NO_KEY, format!("{provider} cannot be fetched: {reason}")))?;
    serde_json::from_str(&text).map_err(|error| unusable(provider).with_source(error))
}

/// Tells a key set without a usable key from a damaged file or an error page, which leave the last keys in
/// use.
fn withdraws_all_keys(document: &Value) -> bool {
    document["keys"].is_array()
        && matches!(KeySet::default().with_jwks(&document.to_string()), Err(KeyError::Empty(_)))
}

fn unusable(provider: &Provider) -> CodedError {
    CodedError::new(code::NO_KEY, format!("{provider} cannot be used"))
}

fn warn_of_stale_keys(error: &CodedError) {
    warn!(error = %chain(error), "some keys for tokens could not be read again; their last known versions stay in use");
}

/// When the file or its permissions were last changed, and its length; `None` while it cannot be accessed.
fn file_stamp(path: &Path) -> Option<(i64, i64, u64)> {
    let found = std::fs::metadata(path).ok()?;
    Some((found.ctime(), found.ctime_nsec(), found.len()))
}
