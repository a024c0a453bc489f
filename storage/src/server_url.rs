//! The URL of a server with its credentials. If it comes from a file, a refused login reads that file again,
//! so a password can be rotated without a restart.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use hub_core::parse;
use parking_lot::Mutex;
use secrecy::{ExposeSecret as _, SecretString};

/// Clones share what was read last.
#[derive(Clone, Debug)]
pub struct ServerUrl {
    text: Arc<Mutex<SecretString>>,
    file: Option<PathBuf>,
}

impl ServerUrl {
    /// `file` is where `text` was read from.
    #[must_use]
    pub fn new(text: SecretString, file: Option<PathBuf>) -> Self {
        Self { text: Arc::new(Mutex::new(text)), file }
    }

    /// The URL as it was read last.
    #[must_use]
    pub fn get(&self) -> SecretString {
        self.text.lock().clone()
    }

    /// Reads the file again, and returns what `parse` makes of it. A file that is missing or invalid changes
    /// nothing: it may be in the middle of its replacement.
    pub(crate) async fn reload<T>(&self, parse: impl FnOnce(&str) -> Option<T>) -> Option<T> {
        let file = self.file.as_deref()?;
        // Callers report the refused login, and come here several times a second.
        let text = read(file)
            .await
            .inspect_err(|error| tracing::debug!(%error, file = %file.display(), "cannot read the URL again"))
            .ok()?;
        let parsed = parse(text.expose_secret())?;

        let mut current = self.text.lock();
        if current.expose_secret() != text.expose_secret() {
            tracing::info!(file = %file.display(), "a login was refused; using the new URL in this file");
            *current = text;
        }
        Some(parsed)
    }
}

async fn read(file: &Path) -> io::Result<SecretString> {
    let text = parse::secret(&tokio::fs::read(file).await?).map_err(io::Error::other)?;
    Ok(parse::value(&text).into())
}

impl From<SecretString> for ServerUrl {
    fn from(text: SecretString) -> Self {
        Self::new(text, None)
    }
}

impl From<&SecretString> for ServerUrl {
    fn from(text: &SecretString) -> Self {
        text.clone().into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_a_valid_file_replaces_the_url_for_all_clones() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("url");
        let url = ServerUrl::new("redis://old".into(), Some(file.clone()));
        let reload = async || url.clone().reload(|text| text.starts_with("redis://").then_some(())).await;

        assert_eq!(reload().await, None);
        std::fs::write(&file, "red").unwrap();
        assert_eq!(reload().await, None);
        assert_eq!(url.get().expose_secret(), "redis://old");

        std::fs::write(&file, "\u{feff}redis://new\r\n").unwrap();
        assert_eq!(reload().await, Some(()));
        assert_eq!(url.get().expose_secret(), "redis://new");
    }
}
