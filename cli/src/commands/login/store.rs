//! The tokens that `login` has stored, by the origin of their hub, in a file that only the user can read.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::OnceLock;
use std::{fs, io};

use hub_devtools::private_file;
use secrecy::SecretString;
use url::Url;

use crate::commands::context::file::config_folder;

/// The hub that this command has sent a stored token to.
pub(super) static USED_ORIGIN: OnceLock<String> = OnceLock::new();

/// The token that was made for this node's origin. No other node gets it.
pub(crate) fn token_for(node: &Url) -> io::Result<Option<SecretString>> {
    let Some((origin, token)) = load()?.remove_entry(&origin(node)) else { return Ok(None) };
    USED_ORIGIN.get_or_init(|| origin);
    Ok(Some(token.into()))
}

/// Stores the token of a hub, or forgets it. Returns whether there was one before.
pub(super) fn replace(hub: &Url, token: Option<String>) -> io::Result<bool> {
    let mut tokens = load()?;
    let earlier = match token {
        Some(token) => tokens.insert(origin(hub), token),
        None => tokens.remove(&origin(hub)),
    };

    let path = path().ok_or_else(|| io::Error::other("no folder for tokens: set HOME or XDG_CONFIG_HOME"))?;
    private_file::write(&path, &serde_json::to_vec_pretty(&tokens)?)
        .map_err(|error| io::Error::other(format!("{}: {error}", path.display())))?;
    Ok(earlier.is_some())
}

pub(super) fn origin(url: &Url) -> String {
    url.origin().ascii_serialization()
}

fn load() -> io::Result<BTreeMap<String, String>> {
    // A daemon's home may be missing or closed to it, and it has never logged in.
    let Some(path) = path().filter(|path| path.exists()) else { return Ok(BTreeMap::new()) };

    let tokens = fs::read(&path).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?));
    tokens.map_err(|error| {
        io::Error::other(format!("{} cannot be read: {error}; delete it, and log in again", path.display()))
    })
}

fn path() -> Option<PathBuf> {
    Some(config_folder()?.join("logins.json"))
}
