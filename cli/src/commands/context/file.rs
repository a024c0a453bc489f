//! Contexts: the clusters that a user works with, by name, in a file that only the user can read.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use hub_core::parse;
use hub_devtools::private_file;
use secrecy::SecretString;
use serde::{Deserialize, Serialize};

use crate::{Failure, arg_parsers, output};

/// Where a context's token comes from.
#[derive(Clone, Deserialize, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum TokenSource {
    /// The file that holds it.
    File(PathBuf),
    /// The environment variable that holds it.
    Env(String),
    /// The token itself.
    Stored(String),
}

/// How to reach one cluster.
#[derive(Clone, Deserialize, Serialize)]
pub(crate) struct Context {
    /// Its nodes.
    pub(crate) urls: Vec<String>,
    /// The access token.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) token: Option<TokenSource>,
    /// Authorities that may have signed the nodes' certificates.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) ca_file: Option<PathBuf>,
}

impl Context {
    /// The file that holds the token, if one does.
    pub(crate) const fn token_file(&self) -> Option<&PathBuf> {
        if let Some(TokenSource::File(path)) = &self.token { Some(path) } else { None }
    }

    /// The token as it is now.
    pub(crate) fn token(&self) -> Result<Option<SecretString>, Failure> {
        let text = match &self.token {
            None => return Ok(None),
            Some(TokenSource::Stored(text)) => text.clone(),
            Some(TokenSource::Env(name)) => {
                std::env::var(name).ok().filter(|text| !text.is_empty()).ok_or_else(|| {
                    Failure::Usage(format!("the context's token is in {name}, which is not set"))
                })?
            }
            Some(TokenSource::File(path)) => {
                let text = parse::secret(&arg_parsers::read_file(path)?);
                text.map_err(|error| Failure::Usage(format!("{}: {error}", path.display())))?
            }
        };
        Ok(Some(text.into()))
    }
}

/// All contexts of a user.
#[derive(Default, Deserialize, Serialize)]
pub(crate) struct Contexts {
    /// The one that is used when none is named.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) current: Option<String>,
    #[serde(default)]
    pub(crate) contexts: BTreeMap<String, Context>,
}

impl Contexts {
    /// Reads the file; without one there are no contexts.
    pub(crate) fn load() -> Result<Self, Failure> {
        default_path().map_or_else(|| Ok(Self::default()), |path| Self::read(&path))
    }

    fn read(path: &Path) -> Result<Self, Failure> {
        let wrong = |error: &dyn std::fmt::Display| Failure::Usage(format!("{}: {error}", path.display()));
        let bytes = match fs::read(path) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(Self::default()),
            bytes => bytes.map_err(|error| wrong(&error))?,
        };
        let text = parse::text(&bytes).map_err(|error| wrong(&error))?;
        let contexts: Self = serde_json::from_str(&text).map_err(|error| wrong(&error))?;
        let holds_tokens =
            contexts.contexts.values().any(|one| matches!(one.token, Some(TokenSource::Stored(_))));
        let mode = fs::metadata(path).map_err(|error| wrong(&error))?.mode();
        if holds_tokens && mode & 0o077 != 0 {
            output::note(&format!("warning: others may read your tokens: chmod 600 {}", path.display()));
        }
        Ok(contexts)
    }

    /// Replaces the file.
    pub(crate) fn save(&self) -> Result<(), Failure> {
        let path = default_path().ok_or_else(|| {
            Failure::Usage("no folder for contexts: set HOME or XDG_CONFIG_HOME".to_owned())
        })?;
        self.write(&path).map_err(|error| Failure::failed(anyhow::anyhow!("{}: {error}", path.display())))
    }

    fn write(&self, path: &Path) -> std::io::Result<()> {
        private_file::write(path, &serde_json::to_vec_pretty(self)?)
    }

    /// The context of this name.
    pub(crate) fn get(&self, name: &str) -> Result<&Context, Failure> {
        self.contexts.get(name).ok_or_else(|| {
            let names: Vec<&str> = self.contexts.keys().map(String::as_str).collect();
            let names = if names.is_empty() { "none".to_owned() } else { names.join(", ") };
            Failure::Usage(format!("there is no context {name:?}; there are: {names}"))
        })
    }
}

fn default_path() -> Option<PathBuf> {
    Some(config_folder()?.join("contexts.json"))
}

/// The user's folder for the files of `message-hub`.
pub(crate) fn config_folder() -> Option<PathBuf> {
    let set = |name: &str| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    let folder = set("XDG_CONFIG_HOME").filter(|path| path.is_absolute());
    let folder = folder.or_else(|| set("HOME").map(|home| home.join(".config")))?;
    Some(folder.join("message-hub"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_user_can_read_the_file() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("a/contexts.json");
        assert!(Contexts::read(&path).unwrap().contexts.is_empty(), "no file is no mistake");
        let context = Context {
            urls: vec!["http://hub-1:8200".to_owned()],
            token: Some(TokenSource::Stored("t".to_owned())),
            ca_file: None,
        };
        let mut contexts = Contexts::default();
        contexts.contexts.insert("prod".to_owned(), context);
        contexts.write(&path).unwrap();
        contexts.write(&path).unwrap();
        assert_eq!(fs::metadata(&path).unwrap().mode() & 0o777, 0o600);
        let read = Contexts::read(&path).unwrap();
        assert_eq!(read.get("prod").unwrap().urls, ["http://hub-1:8200"]);
        assert!(read.get("test").err().unwrap().to_string().contains("prod"));
        fs::write(&path, "{").unwrap();
        assert_eq!(Contexts::read(&path).err().unwrap().exit(), crate::Exit::Usage);
    }
}
